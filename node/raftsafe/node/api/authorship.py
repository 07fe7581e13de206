"""Recognizes the writes of SafeSecrets and restores, and converts stored authors (node/store/authors.py).

The history reports these kinds of author:

    user, serviceaccount  the caller, as Kubernetes authenticated it; a name of more than 347 bytes is shortened
    safesecret            safe-control, when it applied the SafeSecret of that name
    schedule              the store, when it began a scheduled rotation
    rotation              the store, in a later step of a rotation
    undo                  the store, when it undid a canary that no caller had asked it to undo

A restored version keeps the author and the time that it had in the backup, with `restored: true`.
"""

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET, UnsetType

from raftsafe.model.api.answers import Author
from raftsafe.model.kube import control
from raftsafe.node.store import authors, commands
from raftsafe.node.store.records import SUPERSEDED, UNDONE, Record, Version

_SERVICE_ACCOUNT: Final = "system:serviceaccount:"


def is_safe_control(actor: str, store_namespace: str) -> bool:
    return actor == f"{_SERVICE_ACCOUNT}{store_namespace or control.DEFAULT_NAMESPACE}:{control.ACCOUNT}"


def credit_safesecret(batch: commands.Batch, store_namespace: str) -> commands.Batch:
    """Name the SafeSecret as the author if this store's safe-control has sent the apply, as it does for nothing else.

    Only the authenticated identity decides.
    """
    if not is_safe_control(batch.actor, store_namespace):
        return batch
    return commands.with_author(batch, authors.SAFESECRET)


def is_from_safesecret(record: Record, version: int) -> bool:
    """Return whether a SafeSecret is known to have written this earlier version."""
    written = record.find(version)
    return written is not None and written.author == authors.SAFESECRET


def describe(secret: str, stored: str) -> Author | UnsetType:
    """Return the author of a version of `secret`. It can be of any namespace, so responses must use privacy.py."""
    if not stored:
        return UNSET
    kind, name = authors.kind_and_name(stored)
    if stored == authors.SAFESECRET:
        name = secret
    elif kind == "user" and name.startswith(_SERVICE_ACCOUNT):
        kind = "serviceaccount"
    return Author(kind=kind, name=name)


def restored_versions(record: Record) -> set[int]:
    """Return the numbers of the versions that a restore from a backup has written.

    Such a version keeps the author and the time that it had in the backup, but its difference from the version before
    it is not that author's change. No stored field says "restored", so this reads the traces that a restore leaves:

    - The version that it replaced has `access`, which is saved for an undo.
    - If it replaced nothing, its first version has `untouched` fields, which no other first version can have.
    - All versions that it writes for one secret have the same time.

    A version is missed once the one that it replaced has left the history, but then it has no changes to show.
    """
    versions = (*record.history, record.content())
    first = versions[0]
    restored = set()
    if first.untouched and first.created_ms == record.created_ms:
        restored.add(first.version)
    for position in range(1, len(versions)):
        before = versions[position - 1]
        version = versions[position]
        if before.version + 1 != version.version:
            continue
        begins_restore = before.access is not None and not _was_settled_during_canary(before, versions[position:])
        continues_restore = before.version in restored and before.created_ms == version.created_ms
        if begins_restore or continues_restore:
            restored.add(version.version)
    return restored


def _was_settled_during_canary(saved: Version, later: Sequence[Version]) -> bool:
    """A restore during a canary saves `access` twice: with the settled version, and with the last one on trial."""
    if later[0].created_ms < saved.created_ms:
        return False  # only a version from a backup is older than the one before it
    for version in later:
        if version.mark not in (SUPERSEDED, UNDONE):
            return False
        if version.access is not None:
            return True
    return False
