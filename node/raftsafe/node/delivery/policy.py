"""Decides which workload may have which secret, when, and in which version. node/api/auth.py authorizes users. Pure.

A workload is a namespace and a service account. A grant is `namespace/serviceaccount`, where a part that is exactly `*`
matches anything. There are no prefixes and no globs, and a malformed grant matches nobody. Without a grant nobody gets
a secret, not even in the secret's own namespace.

An allowed secret can still be withheld, for example if the pod does not ask for it, but no other module can allow one.

The plan of a canary names the pods that get its version first.

Only the history shows which withdrawals a pod has missed, and it records no revocation or expiry. So a pod that
reconnects after a new grant or a renewal keeps its version until it has written the current one. A pod that cannot get
or write the current version loses the whole secret if a removed field was added again, or if its own version never
passed a canary and the settled one before it was deleted or has left the history.

A pod that cannot take a new version, as with a full volume, still loses a field that the version removes. It loses the
whole secret if it cannot keep the other fields alone, or if its version is no longer in the history.

A workload without a grant learns only whether the secret exists.
"""

import functools
from collections.abc import Collection, Container, Sequence
from dataclasses import dataclass
from typing import Final, NoReturn, final

from msgspec.structs import replace

from raftsafe.model.attributes import NEXT_SUFFIX, NONE, PREVIOUS_SUFFIX
from raftsafe.node.store import records
from raftsafe.node.store.canary import Wave
from raftsafe.node.store.preserved import recent_history
from raftsafe.node.store.records import Record, Version
from raftsafe.sidecar.wire import names, reasons


class _Decision:
    """An access decision. It has no truth value, so `if decision:` raises instead of treating a denial as a yes."""

    __slots__ = ()

    def __bool__(self) -> NoReturn:
        raise TypeError("an access decision has no truth value; use isinstance(decision, Allowed)")


@final
@dataclass(frozen=True, slots=True)
class Allowed(_Decision):
    """The workload may have the secret. Test for this class, so that any other value counts as a denial."""


@final
@dataclass(frozen=True, slots=True)
class Denied(_Decision):
    """The workload may not have the secret."""

    code: str
    """The reason, from raftsafe.sidecar.wire.reasons."""


Access = Allowed | Denied

# A decision is made for every pod and every change, so each possible one is allocated only once.
ALLOWED: Final = Allowed()
NOT_FOUND: Final = Denied(reasons.NOT_FOUND)
NOT_GRANTED: Final = Denied(reasons.NOT_GRANTED)
DELETED: Final = Denied(reasons.DELETED)
NOT_YET_VALID: Final = Denied(reasons.NOT_YET_VALID)
EXPIRED: Final = Denied(reasons.EXPIRED)
_NOT_RELEASED: Final = Denied(reasons.APPLIER)


def check_access(
    record: Record | None, namespace: str, serviceaccount: str, wall_ms: int, grants: Container[str] | None = None
) -> Access:
    """Decide whether a workload may have a secret at `wall_ms` (milliseconds since the epoch).

    The grant is checked first, so that a workload without one learns only that the secret exists. A caller that has
    the record's grants in a container that is faster to search can pass it as `grants`.
    """
    if record is None:
        return NOT_FOUND
    if not is_granted(record.grants if grants is None else grants, namespace, serviceaccount):
        return NOT_GRANTED
    return _check_validity(record, wall_ms)


def _check_validity(record: Record, wall_ms: int) -> Access:
    """Deny a secret that is deleted or outside its window, which includes `not_before` and excludes `expires`."""
    if record.deleted:
        return DELETED
    if record.attributes is NONE:  # nearly every secret, and this runs for each write
        return ALLOWED
    if record.attributes.starts_after(wall_ms):
        return NOT_YET_VALID
    if record.attributes.has_expired(wall_ms):
        return EXPIRED
    return ALLOWED


def check_release(due: Record) -> Access:
    """Deny version 0, which is due until the applier has confirmed a first version. Call `check_access` first."""
    return ALLOWED if due.version else _NOT_RELEASED


def is_allowed(record: Record | None, namespace: str, serviceaccount: str, wall_ms: int) -> bool:
    """Return whether a workload may have a secret, for callers that do not need the reason for a denial."""
    return isinstance(check_access(record, namespace, serviceaccount, wall_ms), Allowed)


def is_valid(record: Record, wall_ms: int) -> bool:
    """Return whether a secret is not deleted and within its validity window. Grants are not checked."""
    return isinstance(_check_validity(record, wall_ms), Allowed)


def withdraws_kept_value(record: Record, namespace: str, serviceaccount: str, wall_ms: int) -> bool:
    """Return whether a workload must give up a value that its pods still have from a store that was lost.

    It must whenever this store would not give it the secret, with one exception. If the secret was recreated without
    naming grants, and nobody has revoked it from this workload, a restore from a backup will bring the grant back. Then
    only a deletion or the validity window withdraws the value.
    """
    if not record.version:  # the pod does not wait for a later value without a file
        record = replace(record, attributes=replace(record.attributes, not_before_ms=None))
    awaits_restore = record.open_grants and not is_granted(record.revoked, namespace, serviceaccount)
    if awaits_restore:
        return not is_valid(record, wall_ms)
    return not is_allowed(record, namespace, serviceaccount, wall_ms)


def missed_withdrawal(newest: Record, due: Record, passed: Sequence[Version]) -> Denied | None:
    """Return why a pod must not keep its older version, or None if it may until it has written the version `due`.

    `passed` is the history from the pod's version on. If that version has left the history, it is empty: nothing then
    proves that the version was not purged or deleted.
    """
    if any(old.mark == records.DELETED for old in passed):
        return DELETED
    if not passed or not due.version or _may_be_deleted_on_trial(newest, passed[0]):
        return NOT_FOUND
    # The sidecar sees for itself which fields `due` lacks, but not that one was removed and has been added again.
    has_returned = len(passed) > 1 and not removed_fields(newest, passed).isdisjoint(dict(due.fields))
    return NOT_FOUND if has_returned else None


def was_never_withdrawn(newest: Record, passed: Sequence[Version]) -> bool:
    """Return whether the history proves that a pod with a lost store's value has missed no withdrawal in this store.

    That value is older than every version here, so `passed` is the history from version 1 on. After a purge it is
    empty, because the numbers continue. The pod's fields are unknown, so the removal of any field counts.
    """
    if any(old.mark == records.DELETED for old in passed):
        return False
    if not passed:
        return newest.version == 1
    settled = [old for old in passed if old.mark not in (records.UNDONE, records.SUPERSEDED)]
    return not any(removed_fields(newest, settled[start:]) for start in range(len(settled)))


def _may_be_deleted_on_trial(newest: Record, in_pod: Version) -> bool:
    """Return whether a deletion may have ended the trial of `in_pod`. That marks only the settled version."""
    unsettled = (records.UNDONE, records.SUPERSEDED)
    if in_pod.mark not in unsettled:
        return False
    history = recent_history(newest)
    earlier = [old for old in history if old.version < in_pod.version and old.mark not in unsettled]
    if earlier:
        return earlier[-1].mark == records.DELETED
    is_complete = bool(history) and history[0].created_ms == newest.created_ms
    return not is_complete


def removed_fields(newest: Record, passed: Sequence[Version]) -> set[str]:
    """Return the fields of a pod's version that a released version has removed. `passed` begins with the pod's.

    The fields of an overlap do not count, because their values move to other fields.
    """
    versions = [*passed, newest.content()]
    in_pod, *later_versions = versions
    fields = {field for field, _ in in_pod.fields if not field.endswith((NEXT_SUFFIX, PREVIOUS_SUFFIX))}
    released = newest.released().version
    removed: set[str] = set()
    for later in later_versions:
        if later.version <= released and later.mark not in (records.UNDONE, records.SUPERSEDED):
            removed |= fields.difference(dict(later.fields))
    return removed


def version_for(record: Record, namespace: str, serviceaccount: str, wall_ms: int, *, on_trial: bool) -> Record:
    """Return the version of a secret that is meant for a pod. This does not check access.

    Version 0 means that the pod waits until the applier has confirmed a first version. Pass the result of `gets_trial`
    as `on_trial`.
    """
    if is_applier(record, namespace, serviceaccount):
        return record.for_applier(wall_ms)
    if record.awaits_applier:
        return record.released()
    return record if on_trial else record.settled()


def gets_trial(record: Record, pod: str, uid: str, in_pod: int, *, can_change: bool) -> bool:
    """Return whether a pod (namespace/name) gets the version on trial, or keeps it.

    `in_pod` is the highest version that the pod has had, because it accepts no older one. `can_change` is false for a
    running pod that reads the secret only at startup: a container that restarts would read the version, and keep it
    after an undo.
    """
    canary = record.trying
    if canary is None:
        return False
    plan = canary.plan
    if in_pod > canary.before and _latest_edit(record, in_pod) == record.version:
        return canary.has_admitted or (plan is not None and plan.has_admitted)
    # Below the level PLANS, a new canary takes over the pods of a wave, which cannot go back to the settled version.
    has_wave = bool(canary.pods) or canary.wave > Wave.ONE_POD
    if can_change and has_wave and in_pod > canary.before:
        return True
    return can_change and plan is not None and plan.admits(pod, uid)


def _latest_edit(record: Record, version: int) -> int:
    """Return the last version in which the canary of `version` has continued, or `version` itself."""
    while (old := record.find(version)) is not None and old.continued_in:
        version = old.continued_in
    return version


def is_witness(record: Record, pod: str) -> bool:
    """Return whether a canary asks this pod (namespace/name) to repeat its check."""
    plan = None if record.trying is None else record.trying.plan
    return plan is not None and any(each.witness == pod for each in plan.participants)


def asks_for(name: str, namespace: str, want: Collection[str], named: Container[str]) -> bool:
    """Return whether a pod asks for a secret. The webhook lists in `want` all that the pod's annotations name.

    A pod without that list asks for the secrets of its own namespace, and for those `named` by its templates.
    """
    return name in want if want else name.startswith(f"{namespace}/") or name in named


def uses_secret(name: str, want: Collection[str], named: Collection[str]) -> bool:
    """Return whether an application uses a secret.

    `want` is the list of secrets that its pod asks for. Without one, the secrets `named` by its variables and rendered
    files count, and if it names none, all do.
    """
    return name in want if want else not named or name in named


def is_applier(record: Record, namespace: str, serviceaccount: str) -> bool:
    """Return whether a workload is the secret's applier. That selects its version; it still needs a grant."""
    applier = record.attributes.applier
    return bool(applier) and applier == f"{namespace}/{serviceaccount}"


def is_pinned(mode: str, pinned: Container[str], name: str) -> bool:
    """Return whether the application reads this secret only at startup, according to its sidecar's HELLO."""
    return mode == "init" or names.is_pinned(pinned, name)


def is_granted(grants: Container[str], namespace: str, serviceaccount: str) -> bool:
    exact, any_account, any_namespace, everybody = matching_grants(namespace, serviceaccount)
    return exact in grants or any_account in grants or any_namespace in grants or everybody in grants


@functools.lru_cache(maxsize=1024)  # every delivery needs them twice
def matching_grants(namespace: str, serviceaccount: str) -> tuple[str, str, str, str]:
    """Return the four grants that match this workload.

    Comparing for equality leaves nothing to escape, and lets an index use grants as keys. A name with a `*` or a `/` in
    it cannot come from a verified token; if it ever does, it matches only `*/*`.
    """
    if "*" in namespace or "/" in namespace or "*" in serviceaccount or "/" in serviceaccount:
        return ("*/*",) * 4
    return (f"{namespace}/{serviceaccount}", f"{namespace}/*", f"*/{serviceaccount}", "*/*")


def next_change_ms(record: Record | None, wall_ms: int) -> int | None:
    """Return the next time after `wall_ms` at which a validity window of the secret opens or closes, if any."""
    if record is None or record.deleted:
        return None
    boundaries: tuple[int | None, ...] = record.attributes.window
    # An older version that pods keep has its own window.
    for older in (record.trying, record.kept, record.kept_trial):
        if older is not None:
            boundaries += older.attributes.window
    return min((at_ms for at_ms in boundaries if at_ms is not None and at_ms > wall_ms), default=None)
