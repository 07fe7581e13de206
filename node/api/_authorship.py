"""Recognizes the writes of SafeSecrets, and converts stored authors (node/store/_authors.py) to responses."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET, UnsetType

from node.model import _control
from node.model.answers import Author
from node.store import _authors, commands

_SERVICE_ACCOUNT: Final = "system:serviceaccount:"


def is_safe_control(actor: str, store_namespace: str) -> bool:
    return actor == f"{_SERVICE_ACCOUNT}{store_namespace or _control.DEFAULT_NAMESPACE}:{_control.ACCOUNT}"


def credit_safesecret(batch: commands.Batch, store_namespace: str) -> commands.Batch:
    """Name the SafeSecret as the author if this store's safe-control has sent the apply, as it does for nothing else.

    Only the authenticated identity decides, so this also holds for a safe-control of an earlier release.
    """
    if not is_safe_control(batch.actor, store_namespace):
        return batch
    return commands.with_author(batch, _authors.SAFESECRET)


def describe(secret: str, stored: str) -> Author | UnsetType:
    """Return the author of a version of `secret`. It can be of any namespace, so responses must use privacy.py."""
    if not stored:
        return UNSET
    kind, _, name = stored.partition(":")
    if stored == _authors.SAFESECRET:
        name = secret
    elif kind == "user" and name.startswith(_SERVICE_ACCOUNT):
        kind = "serviceaccount"
    return Author(kind=kind, name=name)
