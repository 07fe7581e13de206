"""Decides what a starting pod does next about its store's identity. Pure.

A new root key over existing data loses every secret, and two keys at the first start make two stores. So no key is
created if there is evidence of an earlier one in any of three places: the Secret that holds the key, the ConfigMap that
records its ID, or the pod's own volume.
"""

import dataclasses
from typing import Final

from raftsafe.install.installation import IDENTITY
from raftsafe.version import DOCS

FILES: Final = ("root.key", "seal.key", "peer-ca.key", "peer-ca.crt", "server-ca.key", "server-ca.crt")
"""The keys of the Secret, which are also the files in a node's identity directory."""
ROTATED_KEYS_FILE: Final = "keys.json"
"""An additional file that exists after a key rotation, and holds both the old and the new keys."""
ENCRYPTED_FILE: Final = "kms.json"
"""The Secret's only key when a KMS encrypts the identity."""
_LOST_KEY_URL: Final = f"{DOCS}/recovery.md#the-root-key"
_WRONG_KEY_URL: Final = f"{DOCS}/recovery.md#if-no-store-node-is-running"


@dataclasses.dataclass(frozen=True)
class Observation:
    """What a starting pod has read from the API server and its volume."""

    secret_key_id: str
    """The ID of the root key in the Secret, or "" if there is no Secret."""
    defect: str
    """Why the Secret is not a complete identity, or "" if it is."""
    recorded_key_id: str
    """The ID of the root key that the ConfigMap records, or "" if there is none."""
    has_data: bool
    """Whether a node has written to this pod's volume."""
    locked: bool = False
    """Whether the Secret is encrypted by a KMS while this pod has no KMS plugin."""


@dataclasses.dataclass(frozen=True)
class Create:
    """Generate an identity and try to create the Secret. Then read it again, as another pod may have been first."""


@dataclasses.dataclass(frozen=True)
class RecordKeyId:
    """Record the ID of the Secret's root key in the ConfigMap, then read both again. The Secret is created first, so
    that a crash in between cannot record a key that was never stored.
    """


@dataclasses.dataclass(frozen=True)
class Use:
    """Write the Secret's files for the node."""


@dataclasses.dataclass(frozen=True)
class Refuse:
    """Exit with this error."""

    message: str
    hint: str


Step = Create | RecordKeyId | Use | Refuse


def decide(observed: Observation, namespace: str) -> Step:
    wait = "nothing was changed or deleted, and a running node restores the Secret within seconds. If none is running"
    # `kubectl apply` would fail on an existing Secret, and print the copy's keys in its error.
    create = f"{wait}, run kubectl -n {namespace} create -f COPY. If you have no copy, see {_LOST_KEY_URL}"
    replace = f"{wait}, see {_WRONG_KEY_URL}"
    if observed.locked:
        hint = "run `safe keys kms off` before you remove the plugin, or install with --kms again"
        return Refuse(f"the Secret {IDENTITY} is encrypted by a KMS, and this pod has no KMS plugin", hint)
    if observed.defect:
        return Refuse(f"the Secret {IDENTITY} is not a complete identity: {observed.defect}", replace)
    if not observed.secret_key_id:
        missing = f"the Secret {IDENTITY} is missing"
        if observed.recorded_key_id:
            return Refuse(f"{missing}; the store was created with root key {observed.recorded_key_id}", create)
        if observed.has_data:
            return Refuse(f"{missing}, and this pod's volume contains data that needs it", create)
        return Create()
    if not observed.recorded_key_id:
        return RecordKeyId()
    if observed.recorded_key_id != observed.secret_key_id:
        message = (
            f"the Secret {IDENTITY} has root key {observed.secret_key_id}; "
            f"the store was created with root key {observed.recorded_key_id}"
        )
        return Refuse(message, replace)
    return Use()
