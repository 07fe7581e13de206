"""Finds rotation settings that contradict each other, or that do not do what they seem to. Pure.

Such settings are valid, so commands, safe-control and doctor only warn about them.
"""

from typing import Final, NamedTuple

from raftsafe.model.attributes import Attributes

EARLIEST: Final = 0.9
"""The fraction of its period after which a scheduled rotation can start
(`raftsafe.node.store.rotation.JITTER_DIVISOR`).
"""


class Conflict(NamedTuple):
    """One problem with the settings of a secret."""

    problem: str
    """What will happen."""
    remedy: str
    """What the user can change."""

    def __str__(self) -> str:
        return f"{self.problem}; {self.remedy}"


def conflicts(attributes: Attributes, rotated_ms: int, now_ms: int) -> list[Conflict]:
    """Return the conflicts of a secret whose current values became current at `rotated_ms`."""
    period_ms = attributes.period_ms
    if not period_ms:
        return []
    next_rotation_ms = rotated_ms + round(period_ms * EARLIEST)
    detected = []
    if attributes.end_ms is not None:
        problem = _expiry_problem(attributes, next_rotation_ms, now_ms)
        detected.append(Conflict(problem, "remove the expiry, unless the secret is meant to end then"))
    if attributes.starts_after(max(next_rotation_ms, now_ms)):
        problem = "it is rotated before it becomes valid, so pods will not get the current values"
        detected.append(Conflict(problem, "use an earlier not-before time, or add the schedule later"))
    if attributes.overlap_ms >= period_ms:
        problem = (
            f"the overlap ({attributes.overlap}) is not shorter than the rotation period ({attributes.rotate_every}), "
            "so each rotation waits for the last overlap to end, and an old value is always accepted"
        )
        detected.append(Conflict(problem, "shorten the overlap, or lengthen the period"))
    if attributes.applier and not attributes.overlap:
        problem = "without overlap, each rotation ends the login that applications still use"
        detected.append(Conflict(problem, "add an overlap"))
    return detected


def _expiry_problem(attributes: Attributes, next_rotation_ms: int, now_ms: int) -> str:
    """Describe what an expiry time does to a secret that rotates on a schedule."""
    if attributes.has_expired(now_ms):
        return "it has expired, so the store keeps rotating values that no pod gets"
    if attributes.has_expired(next_rotation_ms):
        return "it expires before its next rotation, so pods lose it and never get a rotated value"
    return "a rotation does not extend the expiry, so pods lose the secret when it expires, however new its value is"
