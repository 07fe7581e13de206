"""Defines the stored state of the rotation of a generated secret, and computes when the next step is due.

With overlap, each generated field has two companions, and a rotation from A to B is three ordinary versions:

    step        previous  current  next
    (none)         A         A       A
    NEXT           A         A       B     until every live pod has this version
    PREVIOUS       A         B       B     until every live pod has it, and then for the overlap time
    (none)         B         B       B

A rollback or an undo can bring back a row with two values. Its step is CLEANUP, which ends like PREVIOUS.

Each row accepts the values that its neighbors sign with. node/writes/generated/ builds the versions, and
node/rotations/ decides when.

A secret's period is the interval between scheduled rotations. `t` is the time of a command, in milliseconds.

The schedule waits one period after a value first gets one, after a patch sets the value, and if a rotation became due
while the secret was deleted or on trial. A rollback brings back the older version's rotation settings if its fields
need them: if it had other generated fields, or only one of the two versions has overlap.
"""

import enum
import zlib
from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from raftsafe.model.attributes import Attributes, Patterns
from raftsafe.model.basic import Count, Duration, Millis, Why, since_level
from raftsafe.model.levels import Level
from raftsafe.node.store.columns import Stored


class RotationStep(enum.StrEnum):
    """The phases of a rotation with overlap; see the table above. The values are stored."""

    NONE = ""
    """No rotation is in progress. This is the only member that is false."""
    NEXT = "next"
    PREVIOUS = "previous"
    CLEANUP = "cleanup"
    """Only stored from level CHANGE_RULES."""


NEXT: Final = RotationStep.NEXT
PREVIOUS: Final = RotationStep.PREVIOUS
CLEANUP: Final = RotationStep.CLEANUP
MAX_HOLDUPS: Final = 5
"""How many of the pods that a step waits for are recorded by name."""
JITTER_DIVISOR: Final = 10
"""A rotation is early by up to this fraction (1/N) of its period, so that secrets with one period are spread out."""
GRACE_MS: Final = (60_000, 3_600_000)
"""A step is overdue when it is late by one period, within these bounds."""
RETRY_MS: Final = 86_400_000
"""After an undone canary the next attempt waits this long, or one period if that is shorter."""

Holdup = tuple[Annotated[str, Meta(max_length=317)], Annotated[str, Meta(max_length=256)]]
"""What a step waits for: (namespace/name of a pod, a reason in raftsafe.model.api.answers.HOLDUPS), or ("", a
sentence).
"""


class Rotation(Stored, frozen=True, array_like=True):
    """The progress of a secret's rotation."""

    rotated_ms: Millis
    """When the current values became current."""
    step: RotationStep = RotationStep.NONE
    since_ms: Millis = 0
    """When the step began."""
    confirmed_ms: Millis = 0
    """In the steps PREVIOUS and CLEANUP, when every live pod had the version; 0 until then."""
    provisional: bool = False
    """An apply generated the first values, and only the schedule has replaced them since. If that happened after the
    loss of a store, pods keep the lost store's values, and a restore brings those back.
    """
    failure: Why = ""
    """Why the last attempt failed."""
    retry_ms: Millis = 0
    """The earliest time for the next rotation."""
    waiting: Annotated[tuple[Holdup, ...], Meta(max_length=MAX_HOLDUPS)] = ()
    """The first few of the `waiting_count` causes that delay the step."""
    waiting_count: Count = 0
    spare_unused_ms: Annotated[Millis, since_level(Level.EVIDENCE)] = 0
    """Since when no live pod has used the older login in the spare slot (overlap.py), or 0."""
    forced: Annotated[bool, since_level(Level.EVIDENCE)] = False
    """A user has stopped waiting for pods, so an older login ends although one of them may use it."""

    @property
    def position(self) -> tuple[str, int]:
        """Identifies the progress. It differs between two versions if a step or a write of the generated fields
        separates them.
        """
        return self.step, self.rotated_ms

    @property
    def waits_for_pods(self) -> bool:
        """Whether a step is in progress that not every live pod has confirmed."""
        return bool(self.step) and not self.confirmed_ms

    def unblocked(self) -> Rotation:
        """Return a copy without the pods and the failure that delayed the step.

        The failure is kept during the cleanup after an undone canary, so that it stays visible until the next attempt.
        """
        failure = self.failure if self.step == CLEANUP and self.retry_ms else ""
        return replace(self, failure=failure, waiting=(), waiting_count=0)

    def next_ms(self, name: str, attributes: Attributes) -> int | None:
        """Return when the schedule starts the next rotation of the secret `name`, or None if it has no schedule."""
        if not (period := attributes.period_ms):
            return None
        # The CRC is a stable fraction of 2**32, so every node computes the same jitter.
        early = zlib.crc32(f"{name} {self.rotated_ms}".encode()) * period // JITTER_DIVISOR >> 32
        return max(self.rotated_ms + period - early, self.retry_ms)

    def due_ms(self, name: str, attributes: Attributes) -> int | None:
        """Return when the next step is due. For a step that waits for pods, that is when the wait began."""
        if self.confirmed_ms:
            return self.confirmed_ms + attributes.overlap_ms
        return self.since_ms if self.step else self.next_ms(name, attributes)

    def timed_ms(self, name: str, attributes: Attributes) -> int | None:
        """Return when the next step is due that waits only for time, or None if there is none."""
        if self.spare_unused_ms:
            return self.spare_unused_ms + attributes.overlap_ms
        return None if self.waits_for_pods else self.due_ms(name, attributes)

    def is_overdue(self, name: str, attributes: Attributes, wall_ms: int) -> bool:
        """Return whether the next step is late by more than one period, limited to the range GRACE_MS."""
        min_grace, max_grace = GRACE_MS
        due = self.due_ms(name, attributes)
        if self.waits_for_pods:  # they cannot have the version before it is valid
            due = max(self.since_ms, attributes.start_ms)
        return due is not None and wall_ms > due + max(min_grace, min(max_grace, attributes.period_ms or max_grace))


class Recipe(Stored, frozen=True, array_like=True):
    """The rotation settings that an older version had, so that a rollback can restore them with its fields."""

    generate: Patterns | None = None
    rotate_every: Duration | None = None
    overlap: Duration | None = None
    rotate_canary: bool | None = None
    overlapping: bool = False
    """The version was written in the middle of a rotation, so it accepts more than its current values."""

    @staticmethod
    def of(attributes: Attributes, overlapping: bool) -> Recipe:
        """Extract the rotation settings from `attributes`."""
        if not attributes.generate:
            return NO_RECIPE
        every = attributes.rotate_every
        overlap = attributes.overlap
        canary = attributes.rotate_canary
        return Recipe(attributes.generate, every or None, overlap or None, canary or None, overlapping)

    def over(self, attributes: Attributes) -> Attributes:
        """Return `attributes` with these rotation settings."""
        return replace(
            attributes,
            generate=self.generate,
            rotate_every=self.rotate_every,
            overlap=self.overlap,
            rotate_canary=self.rotate_canary,
        )


NO_RECIPE: Final = Recipe()
"""Shared by all versions without generated fields."""


def fit_rotation(rotation: Rotation | None, attributes: Attributes, written_ms: int) -> Rotation | None:
    """Return `rotation` made consistent with `attributes`.

    A secret has a rotation exactly if it has generated fields, and a step only if it has an overlap.
    """
    if not attributes.generate:
        return None
    if rotation is None:
        return Rotation(written_ms)
    if rotation.step and not attributes.overlap:
        return Rotation(rotation.rotated_ms, provisional=rotation.provisional)
    return rotation


def postponed(rotation: Rotation, name: str, attributes: Attributes, t: int) -> Rotation:
    """Delay the next rotation until one period after `t`. The recorded age of the values does not change."""
    # `Rotation(t)` is a rotation that happened at `t`, so this is when the schedule would rotate after it.
    return replace(rotation, retry_ms=Rotation(t).next_ms(name, attributes) or 0)


def failed_in_canary(before: Rotation, attributes: Attributes, t: int, *, cleans_up: bool) -> Rotation:
    """Return the rotation after one of its steps was undone. The next attempt generates other values.

    With `cleans_up`, a value that all pods already accept is removed after the overlap."""
    failed = Rotation(
        before.rotated_ms,
        provisional=before.provisional,
        failure="its canary was undone",
        retry_ms=t + min(attributes.period_ms, RETRY_MS),
    )
    return replace(failed, step=CLEANUP, since_ms=t) if cleans_up and before.step else failed
