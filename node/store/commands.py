"""The commands of the replicated log, and what each holds.

One that breaks a limit cannot be built, so nothing that every node would have to refuse costs a place in the log. The
limits and their checks are in command_checks.py, the bytes in command_bytes.py. What depends on stored data is decided
in transitions.py.
"""

from __future__ import annotations

import dataclasses
from typing import ClassVar, Final, TypeAlias, TypedDict, get_args

from node.clock import Clock
from node.store.canary import NUMBERS, OVER
from node.store.command_checks import (
    KEEP,
    MAX_ACTOR,
    MAX_BATCH,
    MAX_GENERATION,
    MAX_INT,
    MAX_SEALED,
    MAX_WRAPPED,
    MAX_WRITE_ID,
    RID_SIZE,
    Keep,
    check_blob,
    check_integer,
    check_why,
    check_window,
    is_actor,
    no_integer,
    refuse,
    sorted_expect,
    sorted_fields,
    sorted_grants,
)
from sidecar.wire import names

_set: Final = object.__setattr__
"""In a frozen command's own checks, which put it into its one form."""


class Origin(TypedDict):
    """What every command has. `rid`: 16 bytes, the same for every retry of one request; `t`: the proposer's wall time
    in ms; `actor`: who asked."""

    rid: bytes
    t: int
    actor: str


def new_origin(clock: Clock, actor: str) -> Origin:
    """Drawn once by whoever proposes, so that no node needs a clock to apply the command."""
    return {"rid": clock.token(RID_SIZE), "t": clock.wall_ms(), "actor": actor}


def node_origin(clock: Clock, node: str) -> Origin:
    """Of a command that nobody has asked for."""
    return new_origin(clock, f"node {node}")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class _Base:
    """An Origin, checked. `since`: the level that brings the command. Building one raises Rejected (invalid,
    too_large)."""

    op: ClassVar[str] = ""
    since: ClassVar[int] = 1
    rid: bytes = dataclasses.field(repr=False)
    t: int
    actor: str

    def __post_init__(self) -> None:
        if type(self.rid) is not bytes or len(self.rid) != RID_SIZE:
            raise refuse(f"rid is not {RID_SIZE} bytes")
        if type(self.t) is not int or not 0 <= self.t <= MAX_INT:
            raise no_integer(0, MAX_INT, "t")
        if not isinstance(self.actor, str) or not is_actor(self.actor):
            raise refuse(f"actor is not up to {MAX_ACTOR} characters without control characters")
        self._check()

    def _check(self) -> None:
        raise NotImplementedError


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class _Named(_Base):
    name: str

    def _check(self) -> None:
        if not isinstance(self.name, str) or not names.is_secret(self.name):
            raise refuse(
                "the name of the secret is not well-formed",
                "namespace/name in lower case, for example payments/db-password",
            )
        self._more()

    def _more(self) -> None:
        """What else the command holds."""


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class _Guarded(_Named):
    """`if_version`: None any, else the version that must be current."""

    if_version: int | None = None

    def _more(self) -> None:
        if self.if_version is not None:
            check_integer(self.if_version, 1, MAX_INT, "if_version")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Put(_Named):
    """A new version. `fields`: (name, size) each, kept sorted by name. `grants`: None keeps those there are.
    `if_version`: None any, 0 must not exist (a deleted one does not), else must be current. No window: always valid;
    KEEP: the bound there was, none for a new name. `canary`: one pod gets it first, and the others what there was.
    `restore`: it comes from a backup, so the grants and window that it replaces are saved. `held_back`: it was on trial
    in that backup; no pod gets it, and the secret counts as deleted until the next put."""

    op: ClassVar[str] = "put"
    fields: tuple[tuple[str, int], ...]
    generation: int
    write_id: bytes = dataclasses.field(repr=False)
    sealed: bytes = dataclasses.field(repr=False)
    grants: tuple[str, ...] | None = None
    if_version: int | None = None
    not_before_ms: int | Keep | None = None
    expires_ms: int | Keep | None = None
    canary: bool = dataclasses.field(default=False, metadata={"level": 4})
    restore: bool = dataclasses.field(default=False, metadata={"level": 5})
    held_back: bool = dataclasses.field(default=False, metadata={"level": 5})

    def _more(self) -> None:
        if type(self.canary) is not bool:
            raise refuse("canary is neither true nor false")
        if type(self.restore) is not bool or type(self.held_back) is not bool or (self.held_back and self.canary):
            raise refuse("restore or held_back is not a boolean, or a canary is held back")
        if type(self.generation) is not int or not 0 <= self.generation <= MAX_GENERATION:
            raise no_integer(0, MAX_GENERATION, "generation")
        check_blob(self.write_id, 1, MAX_WRITE_ID, "write_id")
        check_blob(self.sealed, 1, MAX_SEALED, "sealed")
        if self.if_version is not None:
            check_integer(self.if_version, 0, MAX_INT, "if_version")
        if self.not_before_ms is not None or self.expires_ms is not None:
            check_window(self.not_before_ms, self.expires_ms)
        if (fields := sorted_fields(self.fields)) is not self.fields:
            _set(self, "fields", fields)
        if self.grants is not None and (grants := sorted_grants(self.grants)) is not self.grants:
            _set(self, "grants", grants)


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class PatchMeta(_Guarded):
    """Another window of validity for the current version: a time in ms, None for no bound, KEEP for the one it has."""

    op: ClassVar[str] = "patch_meta"
    not_before_ms: int | Keep | None = KEEP
    expires_ms: int | Keep | None = KEEP

    def _more(self) -> None:
        _Guarded._more(self)
        if self.not_before_ms is KEEP and self.expires_ms is KEEP:
            raise refuse("there is nothing to change", "give not_before_ms, expires_ms or both")
        check_window(self.not_before_ms, self.expires_ms)


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Delete(_Guarded):
    """Nobody gets it any more; content, history and grants stay for undelete."""

    op: ClassVar[str] = "delete"


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Undelete(_Named):
    """As it was before delete, under the same version."""

    op: ClassVar[str] = "undelete"


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Purge(_Guarded):
    """Everything goes, deleted before or not, but the highest version, above which a later put begins."""

    op: ClassVar[str] = "purge"


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Grant(_Named):
    """More grants; those already there are no error."""

    op: ClassVar[str] = "grant"
    grants: tuple[str, ...]

    def _more(self) -> None:
        _set(self, "grants", sorted_grants(self.grants, low=1))


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Revoke(_Named):
    """Fewer grants, by their exact text; those not there are no error."""

    op: ClassVar[str] = "revoke"
    grants: tuple[str, ...]

    def _more(self) -> None:
        _set(self, "grants", sorted_grants(self.grants, low=1))


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Rollback(_Guarded):
    """A new version with the content of the older version `to`. Grants and window stay, unless `with_grants`
    brings back those that the version had when a restore replaced it."""

    op: ClassVar[str] = "rollback"
    to: int
    with_grants: bool = dataclasses.field(default=False, metadata={"level": 5})

    def _more(self) -> None:
        _Guarded._more(self)
        if type(self.with_grants) is not bool:
            raise refuse("with_grants is not a boolean")
        check_integer(self.to, 1, MAX_INT, "to")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Admit(_Named):
    """More pods get the version that is tried. `wave` 1: this `pod` (namespace/name); 2: those with a number below
    `bound`; 3: everybody; 4: everybody has it, and the canary is over. `index`: of the secret's last change that this
    was decided from, else conflict. `untried`: it is over although no pod has tried it."""

    op: ClassVar[str] = "admit"
    since: ClassVar[int] = 4
    index: int
    wave: int
    pod: str = ""
    bound: int = 0
    untried: bool = dataclasses.field(default=False, metadata={"level": 5})

    def _more(self) -> None:
        if type(self.untried) is not bool or (self.untried and self.wave != OVER):
            raise refuse("untried is not a boolean, or the canary is not over")
        check_integer(self.index, 1, MAX_INT, "index")
        check_integer(self.wave, 1, OVER, "wave")
        check_integer(self.bound, 0, NUMBERS, "bound")
        if not isinstance(self.pod, str) or (self.wave == 1) != names.is_secret(self.pod):
            raise refuse("pod is not the namespace/name of the one pod that wave 1 lets in")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Undo(_Guarded):
    """Everybody goes back to the version before the canary. `why`: for people."""

    op: ClassVar[str] = "undo"
    since: ClassVar[int] = 4
    why: str = ""

    def _more(self) -> None:
        _Guarded._more(self)
        check_why(self.why)


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class AddKey(_Base):
    """One more data key, wrapped by the root key. The first to add a generation wins; any other gets conflict."""

    op: ClassVar[str] = "add_key"
    generation: int
    wrapped: bytes = dataclasses.field(repr=False)

    def _check(self) -> None:
        check_integer(self.generation, 0, MAX_GENERATION, "generation")
        check_blob(self.wrapped, 1, MAX_WRAPPED, "wrapped")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class ReplaceKey(_Base):
    """The data key of a generation in another form: wrapped by another root key, or, once no value is sealed with it,
    the RETIRED bytes that stand for it when it is gone. `was`: what it has to be now, else conflict."""

    op: ClassVar[str] = "replace_key"
    since: ClassVar[int] = 3
    generation: int
    was: bytes = dataclasses.field(repr=False)
    wrapped: bytes = dataclasses.field(repr=False)

    def _check(self) -> None:
        check_integer(self.generation, 0, MAX_GENERATION, "generation")
        check_blob(self.was, 1, MAX_WRAPPED, "was")
        check_blob(self.wrapped, 1, MAX_WRAPPED, "wrapped")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Reseal(_Base):
    """The same values sealed with another data key, which nobody notices. `values`: (name, version, the write id under
    which it is sealed now, the new one, sealed) each; one that is not as it says has changed, and stays as it is."""

    op: ClassVar[str] = "reseal"
    since: ClassVar[int] = 3
    generation: int
    values: tuple[tuple[str, int, bytes, bytes, bytes], ...] = dataclasses.field(repr=False)

    def _check(self) -> None:
        check_integer(self.generation, 0, MAX_GENERATION, "generation")
        if not isinstance(self.values, tuple) or not 1 <= len(self.values) <= MAX_BATCH:
            raise refuse("values is not a tuple of a reasonable number")
        for value in self.values:
            if not isinstance(value, tuple) or len(value) != 5 or not names.is_secret(value[0]):
                raise refuse("a value is not what it should be")
            check_integer(value[1], 1, MAX_INT, "version")
            check_blob(value[2], 1, MAX_WRITE_ID, "write_id")
            check_blob(value[3], 1, MAX_WRITE_ID, "write_id")
            check_blob(value[4], 1, MAX_SEALED, "sealed")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class RaiseLevel(_Base):
    """What is stored from here on may be of this level (node/store/levels.py). `release`: the first that reads it, in
    the words of whoever proposed this, for nodes that do not know the level. Proposed only when all members read it."""

    op: ClassVar[str] = "raise_level"
    level: int
    release: str

    def _check(self) -> None:
        check_integer(self.level, 1, MAX_INT, "level")
        if not isinstance(self.release, str) or not is_actor(self.release):
            raise refuse("release is not a version")


Part: TypeAlias = Put | PatchMeta | Grant | Revoke
Single: TypeAlias = Part | Delete | Undelete | Rollback | Admit | Undo
"""What leaves a record."""
_PARTS: Final = get_args(Part)
COMMON: Final = ("rid", "t", "actor")


@dataclasses.dataclass(frozen=True, kw_only=True, slots=True)
class Batch(_Base):
    """Several changes, all of them or none. They were decided from what was known of each name in `expect`: the log
    index of its last change, 0 for a name without a record. If one differs, nothing is changed (conflict).

    Every change has the rid, t and actor of the batch, and a name that is expected."""

    op: ClassVar[str] = "batch"
    expect: tuple[tuple[str, int], ...]
    changes: tuple[Part, ...]

    def _check(self) -> None:
        _set(self, "expect", sorted_expect(self.expect))
        expected = {name for name, _ in self.expect}
        if not isinstance(self.changes, tuple) or not 1 <= len(self.changes) <= 4 * MAX_BATCH:
            raise refuse("the changes of the batch are not a tuple of a reasonable number")
        for change in self.changes:
            if not isinstance(change, _PARTS) or change.name not in expected:
                raise refuse("the batch has a change that cannot be in one")
            if any(getattr(change, key) != getattr(self, key) for key in COMMON):
                raise refuse("a change in the batch has an id, time or actor of its own")


Command: TypeAlias = (
    Put
    | PatchMeta
    | Delete
    | Undelete
    | Purge
    | Grant
    | Revoke
    | Rollback
    | AddKey
    | RaiseLevel
    | Batch
    | ReplaceKey
    | Reseal
    | Admit
    | Undo
)
