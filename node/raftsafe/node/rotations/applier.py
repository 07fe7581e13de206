"""Decides whether a secret's applier has confirmed a version, and whether applications must wait for that. Pure.

The applier confirms a version when all its pods have passed their `verify` check with it.

`verify` should itself apply the values, because a pod that has missed a version is verified, but not notified.

If a repeated check of an applier fails, `safe doctor` fails and RaftsafeApplierFailing fires, but `safe rollout status`
only warns. An applier without pods is reported only by doctor, unless a change waits for it.
`safe backup restore --replace` also restores or removes a secret's applier. The store sometimes writes the last
released values again, as a new version for the applier.

If a value that the other system refuses was forced on the applications, only `safe rotate --now` removes it. A rollback
keeps it in `.previous`, so the applier would fail on it again.

A version that is refused also delays the applier's other secrets, because a pod has one check for all of them. Removing
the applier releases any version that waits. A revocation, a deletion and a purge do not wait, and end no login. The old
login ends at once if the new version has no overlap, if a field that is not generated changes, after a restore of other
values, or if the old value had expired or was deleted. `safe undelete` before the write avoids the last case.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, cast, get_args

from msgspec.structs import replace

from raftsafe.node.delivery import policy
from raftsafe.node.kube.census import Pod
from raftsafe.node.rotations.progress import Waiting
from raftsafe.node.store import overlap
from raftsafe.node.store.applier import Cause
from raftsafe.node.store.records import Record, Version

Decrypt = Callable[[Version], Mapping[str, bytes]]

CLOCK_MARGIN_MS: Final = 2000
"""How long after its expiry a store node with a slow clock is assumed to deliver a version."""


def awaited(record: Record, wall_ms: int) -> Record | None:
    """Return the version that the applier must confirm, as a secret that is granted to the applier alone.

    Returns None if it cannot have that version now, or has confirmed all that it can have."""
    assert record.applying is not None and record.attributes.applier
    version = record.for_applier(wall_ms)
    if version.version <= record.applying.confirmed or not policy.is_valid(version, wall_ms):
        return None
    if record.kept_trial is not None and version.version == record.kept_trial.version:  # that canary has ended
        return None
    applier = record.attributes.applier
    grants = (applier,) if policy.is_granted(record.grants, *applier.split("/")) else ()
    return replace(version, grants=grants, canary=None, applying=replace(record.applying, released=version.version))


def served(record: Record, wall_ms: int) -> Record | None:
    """Return the version that all applications have during the wait, or None if there is no such one."""
    if record.trying is not None or record.kept_trial is not None or (record.awaits_applier and record.kept is None):
        return None
    return next((version.without_wait() for version in overlap.versions_in_use(record, wall_ms)), None)


def retires_meanwhile(record: Record, wall_ms: int) -> bool:
    """Return whether the applier has the released version, because the newest is outside its validity window."""
    return record.awaits_applier and not record.is_valid(wall_ms) and record.kept is not None


def must_replace_again(record: Record, wall_ms: int) -> bool:
    """Return whether applications keep values that `rotate --now` has replaced, because the replacement has expired."""
    if record.kept is None or not record.kept.withdrawn or overlap.is_live(record.settled(), wall_ms):
        return False
    return overlap.is_outside_window(record, wall_ms) and bool(overlap.replaced_at_once(record).attributes.patterns)


def must_reissue(record: Record, wall_ms: int) -> bool:
    """Return whether the applier should have what applications have, but may have had a newer version.

    That is one which was superseded or has expired before its release, or that of a cancelled canary. A pod accepts no
    older version (docs/internals/delivery.md#invariants), so the leader must then write the released one again.
    """
    if record.kept is None or record.kept.withdrawn or not record.released().is_valid(wall_ms):
        return False
    offered = record.for_applier(wall_ms)
    if offered.version > max(kept.version for kept in (record.kept, record.kept_trial) if kept is not None):
        return False
    # Pods return from a cancelled canary, unless only its version can accept the logins of both.
    due = offered.version if _has_slots_only(offered) and not record.kept.attributes.overlap else record.kept.version
    waiting = {version.version: version for version in (record.settled(), record) if version.version > due}
    once_live = (each for each in waiting.values() if not each.attributes.has_expired(each.written_ms))
    has_expired = any(each.attributes.has_expired(wall_ms - CLOCK_MARGIN_MS) for each in once_live)
    return has_expired or record.version - due > len(waiting)


def _has_slots_only(version: Record) -> bool:
    """Return whether every field of a version has overlap, so that it accepts the login that it has replaced."""
    attributes = version.attributes
    return bool(attributes.overlap) and dict(version.fields).keys() <= {*attributes.patterns, *attributes.reserved}


def cause(version: Record, waiting: Waiting, live_pods: Sequence[Pod] | None) -> Cause | None:
    """Return why `version`, from `awaited`, is not confirmed; None if every live pod of the applier has verified it.

    `live_pods`: the applier's scheduled pods, or None until they have been listed.

    `waiting` has the pods that the version waits for. Its `first` lists some of them as (pod, reason).
    """
    if not version.grants:
        return "not_granted"
    if live_pods is not None and not live_pods:
        return "absent"
    if live_pods is not None and not all(pod.verifies and not pod.check_container for pod in live_pods):
        return "no_verify"
    # Use the first pod's reason that is also a valid Cause. An entry without a pod is about a store node or the pod
    # list.
    if reason := next((reason for pod, reason in waiting.first if pod and reason in get_args(Cause)), ""):
        return cast(Cause, reason)
    return "unknown" if waiting.total or live_pods is None else None


def is_accepted(record: Record, version: int, decrypt: Decrypt) -> bool:
    """Return whether the applier already accepts every value of `version`, so that applications need not wait.

    That is the case if the last confirmed version and all later ones contain those values, because none of them can
    then have made the applier remove one. If one of these versions is no longer in the history, the result is False.
    """
    assert record.applying is not None
    numbers = range(record.applying.confirmed, record.version + 1)
    since_confirmed = [content for content in (*record.history, record.content()) if content.version in numbers]
    if not record.applying.confirmed or len(since_confirmed) < len(numbers):
        return False
    fields = {content.version: decrypt(content) for content in since_confirmed}
    attributes = record.attributes if version == record.version else record.settled().attributes
    if version not in fields or not all(overlap.accepts(each, fields[version], attributes) for each in fields.values()):
        return False
    # A new or skipped applier has confirmed nothing, so only the login that applications use already is known to work.
    before, after = (overlap.login_in(fields[each], "", attributes.patterns) for each in (numbers[0], version))
    return not record.unconfirmed or before == after
