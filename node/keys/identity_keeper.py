"""Puts the store's identity back into the cluster: the Secret with its keys, and the ConfigMap that remembers which
root key it is. Without them no pod starts, and a running node has both in its memory.

A Secret is replaced only where the ConfigMap says that ours is the right one, and what was there is kept beside it: it
may be the last copy of another store's keys. An earlier revision of our own is not kept: it may hold retired keys.

The Secret is also how the nodes hear that a key is rotated: rings of a higher revision are taken from it.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import json
import logging
from collections.abc import Mapping
from typing import Any, Final

from node.audit.audit_log import NodeAudit
from node.clock import Clock
from node.crypto import rings, rootkey
from node.crypto.rings import ROOT, SERVER_CA, Rings
from node.crypto.rootkey import RootKey
from node.errors import Fatal, Retry
from node.keys.node_keys import CHANGED, NodeKeys, Step
from node.tokens.kube_api import ApiUnavailable, KubeApi

log = logging.getLogger("node.identity")

NAME: Final = "raftsafe-identity"
"""Of both objects. What is in them is made by `safe-control identity` (statefulset/identity)."""
LOOK_EVERY: Final = (4.0, 6.0)
"""Seconds between two looks: not all nodes at the same moment."""
LABELS: Final = {
    "app.kubernetes.io/name": "raftsafe",
    "app.kubernetes.io/component": "node",
    "app.kubernetes.io/part-of": "raftsafe",
}

Document = dict[str, Any]
Data = Mapping[str, str]


def ours(own: str, secret: str, mark: str) -> bool:
    """Whether this node's root key is the store's: `own`, that of the Secret and that of the ConfigMap, "" for none.
    One of the two may be wrong, or both gone. Two that agree on another key are another store's."""
    return own in (secret, mark) or not (secret or mark)


class IdentityKeeper:
    """A node_keys.Keeper. `keys`: what this node runs with."""

    def __init__(self, api: KubeApi, namespace: str, keys: NodeKeys, clock: Clock, audit: NodeAudit) -> None:
        self._api, self._namespace, self._clock = api, namespace, clock
        self._keys, self._audit = keys, audit

    def pause(self) -> float:
        return self._clock.uniform(*LOOK_EVERY)

    async def look(self) -> str:
        """Once. What is wrong and stays so, "" if nothing is. Raises ApiUnavailable."""
        secret, mark = await self._get("secrets"), await self._get("configmaps")
        held, noted = _data(secret), _data(mark)
        self._take(held)
        own, own_mark = _packed(self._keys.rings), _mark(self._keys.rings)
        if held == own and noted == own_mark:
            return ""
        found = _key_of(held) if secret else "", noted.get("root-key", "") if mark else ""
        if not ours(self._keys.root.id, *map(self._known, found)):
            return (
                f"the Secret {NAME} holds root key {found[0] or 'none'}, its ConfigMap remembers {found[1] or 'none'}, "
                f"and this node runs with {self._keys.root.id}: nothing is changed. If the store is this one, delete "
                f"both: kubectl -n {self._namespace} delete secret,configmap {NAME}"
            )
        # The Secret first: the ConfigMap alone would be the memory of a key that is nowhere.
        if held != own and (refusal := await self._put("secrets", secret, own)):
            return refusal
        return await self._put("configmaps", mark, own_mark) if noted != own_mark else ""

    async def take_newer(self) -> None:
        """Raises ApiUnavailable."""
        self._take(_data(await self._get("secrets")))

    def _take(self, held: Data) -> None:
        """If it is newer, and of the same store by the root key that both have."""
        if rings.FILE not in held or held == _packed(self._keys.rings):
            return
        if (found := _unpacked(held)) is None:
            return
        if found.revision > self._keys.rings.revision and self._keys.root.id in {key.id for key in found[ROOT].keys}:
            self._keys.take(found)

    def _outdated(self, held: Data) -> bool:
        """Whether it is this store's identity as it was before a rotation. The audit key never changes."""
        found, own = _unpacked(held), self._keys.rings
        return found is not None and found.audit_key == own.audit_key and found.revision < own.revision

    def _known(self, root_key: str) -> str:
        """One that was turned is as good as the one in use."""
        return self._keys.root.id if root_key in {key.id for key in self._keys.rings[ROOT].keys} else root_key

    async def change(self, step: Step) -> None:
        """Raises Retry if it could not be; then nothing was changed, or the next look finds that it was."""
        before = self._keys.rings
        try:
            secret = await self._get("secrets")
            if secret is None or _data(secret) != _packed(before):
                raise Retry(CHANGED, hint="try again")
            if (found := step(before)) is before:
                return
            # With the version of what was read: the API server refuses it if somebody was faster.
            changed = {**secret, "data": _packed(found)}
            status, _, _ = await self._api.request("PUT", f"{self._path('secrets')}/{NAME}", changed)
            if status != 200:
                raise Retry(f"the API server did not take the Secret {NAME}: {status}", hint="try again")
            self._keys.take(found)
            await self.look()  # the ConfigMap
        except ApiUnavailable as error:
            raise Retry(f"the Secret {NAME} cannot be changed now: {error}", hint="try again later") from None

    async def _put(self, plural: str, present: Document | None, data: Data) -> str:
        """ "" or why it could not be."""
        what = f"the {'Secret' if plural == 'secrets' else 'ConfigMap'} {NAME}"
        beside = None
        if present is None:
            status = await self._create(plural, NAME, data)
        else:
            if plural == "secrets" and (kept := _data(present)) and not self._outdated(kept):
                beside = f"{NAME}-{hashlib.sha256(json.dumps(kept, sort_keys=True).encode()).hexdigest()[:8]}"
                if await self._create(plural, beside, kept) not in (201, 409):
                    return f"{what} was changed, and could not be kept beside the right one"
                log.warning("%s was changed; what it held is kept as %s", what, beside)
            changed = {**present, "data": data}
            status, _, _ = await self._api.request("PUT", f"{self._path(plural)}/{NAME}", changed)
        if status in (200, 201):
            log.warning("%s was %s, and is back", what, "gone" if present is None else "changed")
            if plural == "secrets":  # the ConfigMap also follows each rotation
                self._audit.write("keys.identity_restored", key=ROOT, key_id=self._keys.root.id, kept_as=beside)
        elif status not in (404, 409):  # then somebody else was at it: it is looked at again
            return f"{what} is {'gone' if present is None else 'changed'}, and the API server refused ours: {status}"
        return ""

    async def _create(self, plural: str, name: str, data: Data) -> int:
        about = {"name": name, "labels": LABELS, "annotations": {"raftsafe.io/about": "Written by a running node."}}
        status, _, _ = await self._api.request("POST", self._path(plural), {"metadata": about, "data": data})
        return status

    async def _get(self, plural: str) -> Document | None:
        """Raises ApiUnavailable for whatever is no answer to the question."""
        status, _, body = await self._api.request("GET", f"{self._path(plural)}/{NAME}")
        if status == 404:
            return None
        if status != 200:
            raise ApiUnavailable(f"it answered {status}")
        found: Document = json.loads(body)
        return found

    def _path(self, plural: str) -> str:
        return f"/api/v1/namespaces/{self._namespace}/{plural}"


def _packed(found: Rings) -> Data:
    return {name: base64.b64encode(data).decode() for name, data in found.files().items()}


def _unpacked(held: Data) -> Rings | None:
    try:
        return rings.read({name: base64.b64decode(text) for name, text in held.items()})
    except (Fatal, KeyError, binascii.Error):
        return None


def _mark(found: Rings) -> Data:
    """The ConfigMap: `ca.crt` is what clients trust."""
    return {"root-key": found[ROOT].current.id, "ca.crt": found[SERVER_CA].certificates.decode()}


def _data(document: Document | None) -> Data:
    return (document or {}).get("data") or {}


def _key_of(data: Data) -> str:
    """The id of the root key there, or a word that is none."""
    try:
        return RootKey(base64.b64decode(data.get(rootkey.FILE, ""))).id
    except (ValueError, Fatal):
        return "damaged"
