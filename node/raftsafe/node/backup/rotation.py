"""Decides how the rotation of a restored secret continues, and describes what a restore interrupts.

node/store/rotation.py describes the steps of a rotation.
"""

from typing import Final, NamedTuple

from raftsafe.model.attributes import Attributes
from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import NEXT, PREVIOUS, Rotation, RotationStep

MIN_NOTICE_MS: Final = 3_600_000
"""A restored value stays current for at least this many milliseconds, unless its period is shorter."""
NOTICE_DIVISOR: Final = 10
"""A restored value also stays current for at least this fraction (1/N) of its period."""

STEP_NOTES: Final = {
    NEXT: "its rotation continues: the next value becomes current once every pod has the restored version",
    PREVIOUS: "its rotation continues: the previous value is retired one overlap time after every pod has the "
    "restored version",
}


class Resumed(NamedTuple):
    """The rotation of a restored secret."""

    rotation: Rotation | None
    """None if the secret has no generated fields."""
    notes: tuple[str, ...] = ()
    """Sentences that tell the user what happens next to the restored values."""


def resume(name: str, saved: Rotation | None, attributes: Attributes, now_ms: int) -> Resumed:
    """Return the rotation to store with restored values, given the `attributes` that the secret will have.

    A step that was in progress at the backup starts again, because the pods that confirmed it may no longer have its
    values. The period restarts if the schedule would otherwise replace the values soon after the restore.
    """
    if saved is None:
        return Resumed(None)
    step = _resumed_step(saved, attributes)
    notes = [STEP_NOTES[step]] if step else []
    rotated_ms = saved.rotated_ms
    if step != NEXT and _is_due_soon(name, saved, attributes, now_ms):  # the step NEXT restarts the period itself
        rotated_ms = now_ms
        notes.append(f"its next rotation is due or nearly due, so its period of {attributes.rotate_every} restarts")
    return Resumed(Rotation(min(rotated_ms, now_ms), step, since_ms=now_ms if step else 0), tuple(notes))


def _resumed_step(saved: Rotation, attributes: Attributes) -> RotationStep:
    """Return the step that a restored rotation continues with, or NONE if it is idle.

    Every step but NEXT ends by retiring the values that are not current, as PREVIOUS does at any storage level.
    """
    if not saved.step or not attributes.overlap:
        return RotationStep.NONE
    return NEXT if saved.step == NEXT else PREVIOUS


def _is_due_soon(name: str, saved: Rotation, attributes: Attributes, now_ms: int) -> bool:
    """Return whether the next rotation would be due before the restored value has been current for the notice time."""
    due_ms = Rotation(saved.rotated_ms).next_ms(name, attributes)
    if due_ms is None:
        return False
    notice_ms = max(attributes.period_ms // NOTICE_DIVISOR, MIN_NOTICE_MS)
    # A resumed step lasts for the overlap first, and the notice time starts after it.
    idle_from_ms = now_ms + (attributes.overlap_ms if saved.step else 0)
    return due_ms < idle_from_ms + notice_ms


def describe_cancelled(replaced: Record | None) -> tuple[str, ...]:
    """Return a note about the canary or rotation that ends when a restore replaces this record."""
    if replaced is None or replaced.deleted:
        return ()
    if replaced.trying is not None:
        return (f"the restore cancels the canary of version {replaced.version} in this store",)
    if replaced.rotation is not None and replaced.rotation.step:
        return ("the restore cancels the rotation that is in progress in this store",)
    return ()
