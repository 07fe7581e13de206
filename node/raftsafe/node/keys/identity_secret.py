"""Reads and writes the Secret that holds the store's identity, and the ConfigMap that records its root key's ID.

The Secret holds either the identity's files in plaintext, or one file that a KMS protects (kms.json).

With a KMS, a saved copy of the Secret is encrypted with the KMS key of its time. To use it, an operator puts its data
into `raftsafe-identity` while that key is still enabled.
"""

import base64
import binascii
import json
from collections.abc import Mapping
from typing import Final, Literal

from raftsafe.model.errors import Fatal
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.node.crypto import encrypted_identity, rings, rootkey
from raftsafe.node.crypto.encrypted_identity import EncryptedIdentity
from raftsafe.node.crypto.rings import ROOT, SERVER_CA, Rings
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi

NAME: Final = "raftsafe-identity"
"""The name of both the Secret and the ConfigMap. `safe-control identity` (control/identity) creates them."""
LABELS: Final = {
    "app.kubernetes.io/name": "raftsafe",
    "app.kubernetes.io/component": "node",
    "app.kubernetes.io/part-of": "raftsafe",
}
ENCRYPTED_LABEL: Final = "raftsafe.io/encrypted"
"""The label of a saved copy of the Secret that contains no plaintext."""
LAST_APPLIED_ANNOTATION: Final = "kubectl.kubernetes.io/last-applied-configuration"
"""The annotation in which `kubectl apply` repeats an object's data. It is removed because it may contain keys."""

Data = Mapping[str, str]
"""The `data` field of a Secret (with base64 values) or of a ConfigMap."""
Plural = Literal["secrets", "configmaps"]


class IdentityObjects:
    """The identity's Secret and ConfigMap in one namespace. Every method may raise ApiUnavailable."""

    def __init__(self, api: KubeApi, namespace: str) -> None:
        self._api = api
        self._path = kube_paths.NAMESPACES.named(namespace)

    async def get(self, plural: Plural) -> MutableDocument | None:
        """Return the Secret or the ConfigMap, or None if it does not exist."""
        status, _, body = await self._api.request("GET", kube_paths.below(self._path, plural, NAME))
        if status == 404:
            return None
        if status != 200:
            raise ApiUnavailable(f"it returned {status}")
        document: MutableDocument = json.loads(body)
        return document

    async def put(self, plural: Plural, present: MutableDocument | None, data: Data) -> int:
        """Replace the object's data, or create the object if `present` is None. Return the HTTP status.

        `present` is the object as it was read. The API server rejects the write if the object has changed since.
        """
        if present is None:
            return await self._create(plural, NAME, data, LABELS)
        annotations = {
            key: text
            for key, text in (present["metadata"].get("annotations") or {}).items()
            if key != LAST_APPLIED_ANNOTATION
        }
        changed = {**present, "metadata": {**present["metadata"], "annotations": annotations}, "data": data}
        return (await self._api.request("PUT", kube_paths.below(self._path, plural, NAME), changed))[0]

    async def save_copy(self, name: str, data: Data) -> int:
        """Create another Secret with this data, and return the HTTP status."""
        return await self._create(
            "secrets", name, data, LABELS if plaintext_part(data) else {**LABELS, ENCRYPTED_LABEL: "true"}
        )

    async def _create(self, plural: Plural, name: str, data: Data, labels: Mapping[str, str]) -> int:
        metadata = {"name": name, "labels": labels, "annotations": {"raftsafe.io/about": "Written by a running node."}}
        return (
            await self._api.request("POST", kube_paths.below(self._path, plural), {"metadata": metadata, "data": data})
        )[0]


def data_of(document: MutableDocument | None) -> Data:
    return (document or {}).get("data") or {}


def secret_data(identity: Rings | EncryptedIdentity) -> Data:
    files = identity.files() if isinstance(identity, Rings) else {encrypted_identity.FILE: identity.file()}
    return {name: base64.b64encode(data).decode() for name, data in files.items()}


def files_of(data: Data) -> dict[str, bytes]:
    return {name: base64.b64decode(text) for name, text in data.items()}


def plaintext_part(data: Data) -> Data:
    """Return a Secret's data without the encrypted identity.

    A Secret contains both forms if `kubectl apply` has merged a copy in the other form into it.
    """
    return {name: text for name, text in data.items() if name != encrypted_identity.FILE}


def rings_in(files: Mapping[str, bytes]) -> Rings | None:
    """Return the plaintext identity in these files, or None if it is missing or invalid."""
    try:
        return rings.read(files)
    except Fatal, KeyError:
        return None


def encrypted_in(data: Data) -> EncryptedIdentity | None:
    """Return the encrypted identity in a Secret's data, or None if it is missing or invalid."""
    try:
        return encrypted_identity.read(base64.b64decode(data[encrypted_identity.FILE]))
    except Fatal, KeyError, binascii.Error:
        return None


def root_key_in(data: Data) -> str:
    """Return the ID of the root key in a Secret's data, or "damaged" if there is no valid one."""
    if (encrypted := encrypted_in(data)) is not None:
        return encrypted.label.root_key
    try:
        return RootKey(base64.b64decode(data.get(rootkey.FILE, ""))).id
    except ValueError, Fatal:
        return "damaged"


def configmap_data(identity: Rings) -> Data:
    """Return the data of the ConfigMap: the root key's ID, and the CA bundle that clients trust.

    `kms` informs a node that has missed the change that the KMS is on.
    """
    data = {"root-key": identity[ROOT].current.id, "ca.crt": identity[SERVER_CA].certificates.decode()}
    return data if identity.kms is None else {**data, "kms": "on"}
