"""Makes room for a new login in a system that holds only two, as MySQL does for one user. Pure.

A version is *crowded* if its slots have three different logins. The applier of such a system keeps the two that it
has, and does not pass its check, because it cannot know which of them pods still use. The store knows. So while a
crowded version is refused, the leader goes on ending the older login as if nothing waited: pods leave a cancelled
canary, the overlap runs, and the version that waits is written again without that login.

If a user has released a crowded version without the applier, pods get a login that the system may lack. Its oldest
login then ends at once, but only if the applier says that it waits for room. Any other failure shortens no overlap.

A released version without overlap, such as an imported one, first gets that of the waiting version, because it needs
a slot for the login that pods leave.
"""

from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.rotations.applier import Decrypt
from raftsafe.node.store import overlap
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT, RotationStep


def is_refused(record: Record, wall_ms: int, decrypt: Decrypt) -> bool:
    """Return whether the applier does not confirm a crowded version that keeps the login of the released one.

    That can be the released version itself, while the one that waits is outside its validity window.
    """
    is_late = record.applying is not None and record.applying.cause in ("unhealthy", "not_notified")
    return is_late and _keeps_released_login(record, wall_ms, decrypt) is True


def precedes_released(record: Record, wall_ms: int, decrypt: Decrypt) -> bool:
    """Return whether the applier got a crowded version before the released one was valid, and may lack its login."""
    keeps_login = _keeps_released_login(record, wall_ms, decrypt)
    written_ms = record.for_applier(wall_ms).written_ms
    was_skipped = bool(record.unconfirmed) and record.released().attributes.starts_after(written_ms)
    return keeps_login is False or (keeps_login is True and was_skipped)


def is_staged(record: Record) -> bool:
    """Return whether applications have a version whose staged login the applier must confirm, as after a restore."""
    return record.applying is not None and not record.awaits_applier and record.trying is None and _step(record) == NEXT


def _keeps_released_login(record: Record, wall_ms: int, decrypt: Decrypt) -> bool | None:
    """Return whether the applier's version has the released login, or None unless it is crowded and both are valid."""
    if record.kept is None or record.kept.withdrawn:
        return None
    released = record.released()
    offered = record.for_applier(wall_ms)
    if offered.version < released.version or not (released.is_valid(wall_ms) and offered.is_valid(wall_ms)):
        return None
    try:
        in_use = decrypt(released.content())
        fields = decrypt(offered.content())
    except NotAuthentic:
        return None
    has_overlap = bool(offered.attributes.overlap and overlap.with_slots_of(released, offered).attributes.overlap)
    if not (has_overlap and _is_crowded(offered, fields)):
        return None
    return not overlap.drops_login(released, in_use, offered.attributes, fields)


def was_released(record: Record, wall_ms: int, decrypt: Decrypt) -> bool:
    """Return whether applications and the applier both have a crowded version, and its third login is not staged."""
    released = record.released()
    if _step(released) in (RotationStep.NONE, NEXT) or (record.trying is not None and not record.awaits_applier):
        return False
    try:
        return all(_is_crowded(each, decrypt(each.content())) for each in (released, record.for_applier(wall_ms)))
    except NotAuthentic:
        return False


def _is_crowded(version: Record, fields: overlap.Fields) -> bool:
    return len(overlap.logins_of(fields, version.attributes.patterns)) == len(overlap.SLOTS)


def needs_cleanup(record: Record) -> bool:
    """Return whether no running overlap ends the second login.

    It is then a cancelled canary's, a staged one, or one that only the waiting version still has, as after a restore.
    A waiting version keeps a login that it stages itself, so writing that one again would never make room.
    """
    step = _step(record.released())
    is_left_over = not step and NEXT not in (_step(record.settled()), _step(record))
    return record.kept_trial is not None or step == NEXT or is_left_over


def _step(version: Record) -> RotationStep:
    return RotationStep.NONE if version.rotation is None else version.rotation.step
