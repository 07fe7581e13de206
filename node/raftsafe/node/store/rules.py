"""The state of a secret, and the table of what each command does in each state.

A secret has a settled version, which all pods outside a canary have. It can also have a change in progress: a version
on trial in a canary, a rotation with overlap, or both. A canary of a user's write pauses the rotation.

node/writes/editor.py builds commands from this table, and node/store/effects.py reports what a command really did.
tests/model/exhaustive checks that the two agree.

Exceptions to the table, and details:

A patch cancels a rotation if it sets the only generated field, or turns overlap off. A patch that sets a generated
value replaces `.previous` and `.next` too, unless the secret has an applier. An overlap time that has begun keeps
running during a deletion.

`rotate --force` stops waiting for pods in one step: in NEXT the new value becomes current, and in PREVIOUS the overlap
time starts. It is refused once only time is left to wait for. `rotate --now` replaces the generated values both on
trial and in the settled version, so an undo does not bring the old ones back, and it cancels a canary that changed only
those. With an applier, the pods of a canary that continues get the settled version until the one on trial is confirmed
too.

An unusable certificate also cancels a canary that a deletion has paused, and the secret stays deleted. An undo never
brings back a deleted value: after a deletion and a new canary, the other pods get nothing, and an undo leaves the
secret deleted.

`patch --canary` needs a field to set or remove, and its settings are on trial too. No edit is made to the version on
trial alone, because an undo would lose it. A write that repeats what is on trial changes nothing, and succeeds.

A new canary first undoes the running one, if any pod may have its version. A canary that continues with an edited
version is planned again.

A paused canary stays paused through every command that continues it, and through a deletion. A new canary is paused
only if its own write asks for that.

A change of grants or of the validity window applies inside and outside a canary. A window is rejected if either version
would then end before it begins. Rotation settings are refused if they do not fit the settled version's fields. During
the canary of a write, so are those that add or remove fields.

A put or patch of an unchanged value creates a version, and an apply does not. Neither notifies or restarts a pod. A
write without a canary gives its value to all pods, even one that is on trial or was undone. To postpone a canary, undo
it and write again, because a patch of the window applies to all pods. An apply that changes no value acts like such a
patch, so a not-before time must leave Git before its scheduled version is discarded. A canary of a value that was
undone tries it again. `safe backup restore --replace` also restores or removes `always_canary`.
"""

import enum
from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftsafe.node.store.records import Record
from raftsafe.node.store.rotation import CLEANUP, Rotation


class Phase(enum.Enum):
    """What is in progress. The values name the fields of Row."""

    IDLE = "idle"
    ROTATION = "rotation"
    """A rotation with overlap waits for pods, or for the overlap to end."""
    CLEANUP = "cleanup"
    """A rotation was cancelled, and pods accept its other value until the overlap ends."""
    STEP_CANARY = "step_canary"
    """A step of a rotation is on trial, and nothing else."""
    CANARY = "canary"
    """A user's write is on trial."""
    DELETED = "deleted"
    """No pod has the secret. Whatever was in progress is paused."""


class Action(enum.Enum):
    """A user's command, or a step that the store takes by itself. The values head the rows of the manual's table."""

    PUT = "`put`"
    PUT_CANARY = "`put --canary`"
    PATCH = "`patch` of fields"
    PATCH_CANARY = "`patch --canary`"
    APPLY = "`apply` of other values"
    APPLY_CANARY = "the same with `canary: true`"
    DEFECTIVE = "an unusable certificate in a canary"
    SET_ACCESS = "`grant`; `patch` or `apply` of settings only"
    REVOKE = "`revoke`"
    ROLLBACK = "`rollback`"
    RESTORE = "`backup restore --replace`"
    ROTATE = "`rotate`"
    ROTATE_FORCE = "`rotate --force`"
    ROTATE_NOW = "`rotate --now`"
    RESUME = "`rollout resume`"
    PROMOTE = "`rollout promote`; the canary passes"
    UNDO = "`rollout undo`; a pod is unhealthy"
    DELETE = "`delete`"
    UNDELETE = "`undelete`"
    PURGE = "`purge`"
    ADVANCE = "the store gives the version to all pods"
    NEXT_STEP = "the store takes a rotation step"
    RETIRE = "the store ends the overlap"


class Fate(enum.StrEnum):
    """What becomes of the change in progress."""

    NONE = "-"
    """The command is applied, and nothing is in progress."""
    REFUSED = "refused"
    CONTINUED = "continued"
    """It goes on. An edit of fields is made to the settled version and to the version on trial."""
    JOINED = "joined"
    """An edit was made to the version on trial only. Only the log entries of 0.11.0 and earlier have this result."""
    CANCELLED = "cancelled"
    """It is discarded. The command builds on the settled version."""
    PAUSED = "paused"
    FINISHED = "finished"


class Row(NamedTuple):
    """The fate in each Phase. No phase has a default, so the type check fails if an entry is missing."""

    idle: Fate
    rotation: Fate
    cleanup: Fate
    step_canary: Fate
    canary: Fate
    deleted: Fate
    applier: Fate = Fate.NONE
    """The fate of the wait for an applier, which can accompany any phase. It continues with any new version."""


NONE = Fate.NONE
REFUSED = Fate.REFUSED
CONTINUED = Fate.CONTINUED
CANCELLED = Fate.CANCELLED
PAUSED = Fate.PAUSED
FINISHED = Fate.FINISHED

# fmt: off
TABLE: Final[Mapping[Action, Row]] = {
    #                        idle     rotation   cleanup    step canary canary    deleted    applier
    Action.PUT:          Row(NONE,    CANCELLED, CANCELLED, CANCELLED, CANCELLED, CANCELLED, CONTINUED),
    Action.PUT_CANARY:   Row(NONE,    PAUSED,    PAUSED,    CANCELLED, CANCELLED, CANCELLED, CONTINUED),
    Action.PATCH:        Row(NONE,    CONTINUED, CONTINUED, CONTINUED, REFUSED,   REFUSED,   CONTINUED),
    Action.PATCH_CANARY: Row(NONE,    PAUSED,    PAUSED,    REFUSED,   REFUSED,   REFUSED,   CONTINUED),
    Action.APPLY:        Row(NONE,    CONTINUED, CONTINUED, CONTINUED, CANCELLED, CANCELLED, CONTINUED),
    Action.APPLY_CANARY: Row(NONE,    PAUSED,    PAUSED,    REFUSED,   CANCELLED, CANCELLED, CONTINUED),
    Action.DEFECTIVE:    Row(NONE,    CONTINUED, CONTINUED, CANCELLED, CANCELLED, PAUSED,    CONTINUED),
    Action.SET_ACCESS:   Row(NONE,    CONTINUED, CONTINUED, CONTINUED, CONTINUED, REFUSED,   CONTINUED),
    Action.REVOKE:       Row(NONE,    CONTINUED, CONTINUED, CONTINUED, CONTINUED, PAUSED,    CONTINUED),
    Action.ROLLBACK:     Row(NONE,    CANCELLED, CANCELLED, CANCELLED, CANCELLED, REFUSED,   CONTINUED),
    Action.RESTORE:      Row(NONE,    CANCELLED, CANCELLED, CANCELLED, CANCELLED, CANCELLED, CONTINUED),
    Action.ROTATE:       Row(NONE,    REFUSED,   CONTINUED, REFUSED,   REFUSED,   REFUSED,   REFUSED),
    Action.ROTATE_FORCE: Row(REFUSED, CONTINUED, CONTINUED, REFUSED,   REFUSED,   REFUSED,   FINISHED),
    Action.ROTATE_NOW:   Row(NONE,    CANCELLED, CANCELLED, CANCELLED, CONTINUED, REFUSED,   CONTINUED),
    Action.RESUME:       Row(REFUSED, REFUSED,   REFUSED,   REFUSED,   REFUSED,   REFUSED,   CONTINUED),
    Action.PROMOTE:      Row(REFUSED, REFUSED,   REFUSED,   FINISHED,  FINISHED,  REFUSED,   CONTINUED),
    Action.UNDO:         Row(REFUSED, REFUSED,   REFUSED,   CANCELLED, CANCELLED, REFUSED,   CONTINUED),
    Action.DELETE:       Row(NONE,    PAUSED,    PAUSED,    PAUSED,    PAUSED,    REFUSED,   PAUSED),
    Action.UNDELETE:     Row(REFUSED, REFUSED,   REFUSED,   REFUSED,   REFUSED,   CONTINUED, CONTINUED),
    Action.PURGE:        Row(NONE,    CANCELLED, CANCELLED, CANCELLED, CANCELLED, CANCELLED, CANCELLED),
    Action.ADVANCE:      Row(REFUSED, REFUSED,   REFUSED,   CONTINUED, CONTINUED, REFUSED,   REFUSED),
    Action.NEXT_STEP:    Row(NONE,    CONTINUED, CONTINUED, REFUSED,   REFUSED,   REFUSED,   REFUSED),
    Action.RETIRE:       Row(REFUSED, FINISHED,  FINISHED,  REFUSED,   REFUSED,   REFUSED,   REFUSED),
}
# fmt: on
WHILE_PAUSED: Final[Mapping[Action, Fate]] = {Action.RESUME: CONTINUED, Action.ADVANCE: REFUSED}
"""Where a paused canary differs from the column `canary`."""


class SecretState(NamedTuple):
    """The versions that pods have, or would have after an undelete."""

    settled: Record | None
    """None if the secret was deleted before the canary began, so that pods outside the canary get nothing."""
    trial: Record | None
    phase: Phase
    waits: bool = False
    """Whether the applier has yet to confirm the newest version."""

    @property
    def rotation(self) -> Rotation | None:
        """The rotation in progress, or None.

        If a canary is trying one of its steps, that is the rotation of the version on trial. Otherwise it is that of
        the settled version.
        """
        if self.trial is not None and self.trial.canary is not None and self.trial.canary.has_step:
            return self.trial.rotation
        rotation = None if self.settled is None else self.settled.rotation
        return rotation if rotation is not None and rotation.step else None

    @property
    def versions(self) -> list[Record]:
        """The settled version and the version on trial, if they exist."""
        return [version for version in (self.settled, self.trial) if version is not None]

    @property
    def is_paused(self) -> bool:
        """Whether a canary waits at its first pods until it is resumed."""
        if self.trial is None or self.phase is Phase.DELETED:
            return False
        canary = self.trial.trying
        return canary is not None and canary.is_paused

    def fate(self, action: Action) -> Fate:
        """Look up what `action` does in this state."""
        if self.is_paused and action in WHILE_PAUSED:
            return WHILE_PAUSED[action]
        fate: Fate = getattr(TABLE[action], self.phase.value)
        return fate

    def wait_fate(self, action: Action) -> Fate:
        """Look up what `action` does to the wait for the applier."""
        return TABLE[action].applier if self.waits else Fate.NONE


def state_of(record: Record) -> SecretState:
    """Return the settled version, the version on trial and the phase of a secret."""
    if record.deleted:
        # A deleted secret keeps the versions that it would have after an undelete.
        return state_of(replace(record, deleted=False))._replace(phase=Phase.DELETED)
    waits = record.applying is not None
    if record.trying is not None:
        settled = record.former()
        phase = Phase.STEP_CANARY if record.trying.contents == "step" else Phase.CANARY
        return SecretState(None if settled.deleted else settled, record, phase, waits)
    if record.rotation is None or not record.rotation.step:
        return SecretState(record, None, Phase.IDLE, waits)
    return SecretState(record, None, Phase.CLEANUP if record.rotation.step == CLEANUP else Phase.ROTATION, waits)
