"""Defines the commands of the replicated log.

A command that breaks a limit cannot be encoded, so the log holds no command that every node would refuse. Checks that
depend on stored data are in transitions.py.
"""

import re
from typing import Annotated, ClassVar, Final, Literal, TypedDict

from msgspec import Meta
from msgspec.structs import force_setattr, replace

from raftsafe.model.attributes import KEPT, NONE, WINDOW_KEPT, Attributes, merge
from raftsafe.model.basic import (
    LINE,
    MAX_BATCH,
    MAX_GRANTS,
    MAX_WHY,
    Count,
    Grants,
    Millis,
    Name,
    Positive,
    Why,
    since_level,
)
from raftsafe.model.errors import Rejected
from raftsafe.model.levels import Level
from raftsafe.model.quota import MAX_LIMITS, Limit, Resource, Scope
from raftsafe.node.base.clock import Clock
from raftsafe.node.store.applier import Cause
from raftsafe.node.store.authors import NODE_PREFIX, Author
from raftsafe.node.store.canary import (
    OVER,
    POD_NUMBERS,
    FirstPods,
    LastWorkloads,
    PausedPods,
    RestartStage,
    Skipped,
    Unchecked,
    Wave,
)
from raftsafe.node.store.columns import FieldBits, Generation, Sealed, Sizes, Stored, Wrapped, WriteId
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.rotation import Rotation
from raftsafe.node.store.verdict import Passed, Undone, Untried
from raftsafe.sidecar.wire import names

RID_SIZE: Final = 16
"""Bytes of a request ID."""
MAX_ACTOR_CHARACTERS: Final = 512
"""The longest `system:serviceaccount:<namespace>:<name>` has 339."""
MAX_NAMED_FIELDS: Final = 5
Actor = Annotated[str, Meta(max_length=MAX_ACTOR_CHARACTERS, pattern=LINE)]
Purpose = Literal["", "step", "join", "continue"]
"""How a put relates to the change in progress. Empty: it does not build on it. "step": it is a step of the rotation.
"continue": it is the version on trial again, after the same batch has made the same edit to the settled version.
"join": it edits the version on trial; only 0.11.0 and earlier propose that."""
ApplierOutcome = Literal["confirmed", "accepted", "forced", "waiting"]
"""accepted: the applier accepts all values already, so applications get them, but it has still to remove others."""


class Origin(TypedDict):
    """The fields that every command has."""

    rid: bytes
    """The request ID, which is the same for every retry of one request."""
    t: int
    """The wall time of the proposing node, in milliseconds."""
    actor: str
    """Who made the request."""


def new_origin(clock: Clock, actor: str) -> Origin:
    """Return the origin of a new request. The proposer fixes the time, so applying the command needs no clock."""
    return {"rid": clock.token(RID_SIZE), "t": clock.wall_ms(), "actor": actor}


def time_ms(origin: Origin) -> int:
    """Return the wall time of a request. The key `t` is that of the stored commands."""
    return origin["t"]


def node_origin(clock: Clock, node: str) -> Origin:
    """Return the origin of a command that a node proposes on its own."""
    return new_origin(clock, NODE_PREFIX + node)


def one_line(text: str) -> str:
    """Replace control characters, collapse white space and truncate, so that `text` is valid as a stored reason."""
    return " ".join(re.sub("[\x00-\x1f\x7f\ud800-\udfff]", " ", text).split())[:MAX_WHY]


class _Base(Stored, frozen=True, kw_only=True, tag_field="op"):
    """The base of all commands; see Origin. Constructors sort collections, so that equal commands are equal bytes."""

    since: ClassVar[int] = Level.FIRST
    """The storage level that introduced the command."""
    rid: Annotated[bytes, Meta(min_length=RID_SIZE, max_length=RID_SIZE)]
    t: Millis
    actor: Actor


class _Named(_Base, frozen=True, kw_only=True):
    name: Name


class _Guarded(_Named, frozen=True, kw_only=True):
    """A command that can require a specific current version."""

    if_version: Positive | None = None
    """The version that must be current, or None for any."""


class Fallback(Stored, frozen=True, array_like=True):
    """What an undo writes instead of the settled content: the same, but still accepting the canary's login."""

    fields: Sizes
    generation: Generation
    write_id: WriteId
    sealed: Sealed
    rotation: Rotation | None


class Put(_Named, frozen=True, kw_only=True, omit_defaults=True, tag="put"):
    """Writes a new version."""

    fields: Sizes
    generation: Generation
    write_id: WriteId
    sealed: Sealed
    grants: Grants | None = None
    """None keeps the current grants."""
    if_version: Count | None = None
    """The version that must be current, or None for any. 0 requires that the secret is absent or deleted."""
    attributes: Attributes = NONE
    canary: Annotated[bool, since_level(Level.CANARIES)] = False
    """One pod gets the version first, and the others keep the previous version."""
    restore: Annotated[bool, since_level(Level.MARKS)] = False
    """The version comes from a backup, so the grants and attributes that it replaces are saved."""
    held_back: Annotated[bool, since_level(Level.MARKS)] = False
    """The version was on trial in that backup. No pod gets it, and the secret counts as deleted until the next put."""
    rotation: Annotated[Rotation | None, since_level(Level.SECRET_ROTATION)] = None
    """The state of the rotation as of this version, if the secret has generated fields."""
    purpose: Annotated[Purpose, since_level(Level.CHANGE_RULES)] = ""
    restored_ms: Annotated[Millis | None, since_level(Level.CHANGE_RULES)] = None
    """When pods get the version, if it comes from a backup. `t` is then the time at which it was first written."""
    removes_applier: Annotated[bool, since_level(Level.APPLICATIONS)] = False
    """Without this or `restore`, a put whose attributes have no applier keeps the current one."""
    defect: Annotated[Why, since_level(Level.APPLICATIONS)] = ""
    """Why no pod can use the value. With `canary`, the version is stored and undone at once."""
    if_index: Annotated[Positive | None, since_level(Level.EVIDENCE)] = None
    """The log index that the secret's last change must have, or None for any."""
    fallback: Annotated[Fallback | None, since_level(Level.EVIDENCE)] = None
    """Used if this put undoes the running canary."""
    withdraws: Annotated[bool, since_level(Level.EVIDENCE)] = False
    """The logins that applications use must not stay accepted."""
    released: Annotated[bool, since_level(Level.EVIDENCE)] = False
    """Applications had this version when its backup was taken, or have all its values, so it does not wait."""
    without_overlap: Annotated[tuple[str, ...], Meta(max_length=MAX_NAMED_FIELDS), since_level(Level.EVIDENCE)] = ()
    """The first few fields whose value in use is replaced, and has no slot because the store does not generate it."""
    keeps: Annotated[Count, since_level(Level.FIRST_PODS)] = 0
    """The last version with another value, which leaves the history only after all others; 0 for none."""
    pause: Annotated[bool, since_level(Level.PAUSES)] = False
    """The canary stops at its first pods, until a Resume."""
    author: Annotated[Author, since_level(Level.AUTHORS)] = ""
    """The author, if that is not the actor: a SafeSecret, or whoever wrote the version in a backup."""
    untouched: Annotated[FieldBits, since_level(Level.AUTHORS)] = 0
    """The fields that a patch has copied from the version `if_version`."""
    no_canary: Annotated[bool, since_level(Level.ALWAYS_CANARY)] = False
    """The caller wants all pods to get it at once, even if the secret requires a canary."""
    is_implied: Annotated[bool, since_level(Level.PLANS)] = False
    """It has a canary only because the secret is verified."""
    clears_always_canary: Annotated[bool, since_level(Level.PLANS)] = False
    """Without this or `restore`, a put whose attributes have no `always_canary` keeps the current one."""
    preserves: Annotated[bool, since_level(Level.PLANS)] = False
    """The history keeps this version, and those that it replaces, beyond its limit (preserved.py)."""
    based_on: Annotated[Count | None, since_level(Level.PLANS)] = None
    """Makes the put *tentative*: its node has decided from a copy that may be behind, in which the secret had this
    `Record.index`, or 0 without a record. Unlike `if_index`, it does not prove that the put needs no canary."""

    def __post_init__(self) -> None:
        """Reject contradictory options, and sort fields and grants. The conditions skip the work for the common put."""
        if self.held_back and self.canary:
            raise Rejected("a canary cannot be held back")
        if self.pause and not self.canary:
            raise Rejected("only a canary can be paused")
        if self.no_canary and (self.canary or self.held_back):
            raise Rejected("only a version for all pods can skip its canary")
        if self.attributes is not NONE and self.attributes is not WINDOW_KEPT:
            merge(KEPT, self.attributes)  # called only to raise if the attributes contradict each other
        # Each field is (name, size). A single field needs no sorting, and is checked only if it is too large.
        if len(self.fields) != 1 or self.fields[0][1] > names.MAX_SECRET_BYTES:
            force_setattr(self, "fields", _sorted_fields(self.fields))
        if self.grants is not None and len(self.grants) != 1:
            force_setattr(self, "grants", _sorted_grants(self.grants))


class PatchMeta(_Guarded, frozen=True, kw_only=True, tag="patch_meta"):
    """Changes attributes of the current version."""

    attributes: Attributes = KEPT

    def __post_init__(self) -> None:
        """Reject attributes that contradict each other, or that change nothing."""
        if merge(KEPT, self.attributes) == KEPT:
            raise Rejected("there is nothing to change", hint="set not_before_ms, expires_ms or both")


class Delete(_Guarded, frozen=True, kw_only=True, tag="delete"):
    """Withholds the secret from all pods. Its content, history and grants stay for an undelete."""


class Undelete(_Named, frozen=True, kw_only=True, tag="undelete"):
    """Restores a deleted secret under the same version."""


class Purge(_Guarded, frozen=True, kw_only=True, tag="purge"):
    """Removes everything except the highest version number, above which a later put begins."""


class _Granting(_Named, frozen=True, kw_only=True):
    grants: Annotated[Grants, Meta(min_length=1)]

    def __post_init__(self) -> None:
        force_setattr(self, "grants", _sorted_grants(self.grants))


class Grant(_Granting, frozen=True, kw_only=True, tag="grant"):
    """Adds grants. Those that exist already are no error."""


class Revoke(_Granting, frozen=True, kw_only=True, tag="revoke"):
    """Removes grants by their exact text. Those that do not exist are no error."""


class Rollback(_Guarded, frozen=True, kw_only=True, tag="rollback"):
    """Writes a new version with the content of an older one. By default, grants and the validity window stay."""

    to: Positive
    """The number of the older version."""
    with_grants: Annotated[bool, since_level(Level.MARKS)] = False
    """Also bring back the grants and attributes that the version had when a restore replaced it."""
    keeps: Annotated[Count, since_level(Level.FIRST_PODS)] = 0
    """A version that must stay in the history, or 0. With `to` there, the history shows that this was a rollback."""


class Admit(_Named, frozen=True, kw_only=True, tag="admit"):
    """Below the level PLANS: admits more pods to a canary, or ends it successfully."""

    since: ClassVar[int] = Level.CANARIES
    index: Positive
    """The log index of the secret's last change when this was decided. Any other is a conflict."""
    wave: Annotated[int, Meta(ge=1, le=OVER)]
    """1 admits `pod`, 2 the pods below `bound`, and 3 all pods. 4 (OVER) ends the canary."""
    pod: str = ""
    """The pod of wave 1, as namespace/name."""
    bound: Annotated[int, Meta(ge=0, le=POD_NUMBERS)] = 0
    """In wave 2, pods with a lower number are admitted."""
    untried: Annotated[bool, since_level(Level.MARKS)] = False
    """The canary ends although no pod has tried the version."""
    account: Annotated[str, since_level(Level.APPLICATIONS)] = ""
    """namespace/serviceaccount whose new pods start with the version. The wave stays as it is."""
    tried: Annotated[bool, since_level(Level.EVIDENCE)] = False
    """A pod has tried the version."""
    restart_stage: Annotated[RestartStage, since_level(Level.EVIDENCE)] = ""
    """The stage to enter, or the current one. The wave stays as it is."""
    skipped: Annotated[Skipped | None, since_level(Level.EVIDENCE)] = None
    """Replaces `Record.skipped`, unless it is None."""
    first_pods: Annotated[FirstPods | None, since_level(Level.FIRST_PODS)] = None
    """Replaces `Canary.first_pods`, unless it is None. The wave stays as it is."""
    last: Annotated[LastWorkloads | None, since_level(Level.FIRST_PODS)] = None
    """Replaces `Canary.last` in the same way."""
    pods: Annotated[PausedPods | None, since_level(Level.AUTHORS)] = None
    """Replaces the pods of wave 1 of a paused canary, unless it is None."""
    has_hold: Annotated[bool, since_level(Level.AUTHORS)] = False
    """Sets `Canary.has_hold`, which then stays set."""

    @property
    def is_for_startup(self) -> bool:
        """Whether this is a step for pods that read the secret only at startup."""
        return bool(self.account or self.restart_stage) or self.first_pods is not None or self.last is not None

    def __post_init__(self) -> None:
        """Reject combinations of fields that do not describe one admission.

        Pods and service accounts have the same form as secrets, namespace/name, so `names.is_secret` validates them.
        """
        if self.pods is not None:
            if self.wave != Wave.ONE_POD or self.pod or self.untried or self.is_for_startup:
                raise Rejected("the pods of a pause are admitted alone, to wave 1")
            return
        if self.is_for_startup:
            is_malformed = self.account and not names.is_secret(self.account)
            if is_malformed or self.pod or self.untried or self.wave == Wave.OVER:
                raise Rejected("a service account is admitted alone, as namespace/name, to a running canary")
            return
        if self.untried and self.wave != Wave.OVER:
            raise Rejected("only a canary that is over can be untried")
        if (self.wave == Wave.ONE_POD) != names.is_secret(self.pod):
            raise Rejected("wave 1, and no other, names one pod as namespace/name")


class Advance(_Named, frozen=True, kw_only=True, tag="advance"):
    """Replaces the plan of a canary."""

    since: ClassVar[int] = Level.PLANS
    index: Positive
    """The log index of the secret's last change when this was decided. Any other is a conflict."""
    plan: Plan


class Settle(_Named, frozen=True, kw_only=True, tag="settle"):
    """Ends a canary by giving its version to all pods for good."""

    since: ClassVar[int] = Level.PLANS
    index: Positive
    """The log index of the secret's last change when this was decided. Any other is a conflict."""
    verdict: Passed | Untried


class Resume(_Guarded, frozen=True, kw_only=True, tag="resume"):
    """Lets a paused canary continue."""

    since: ClassVar[int] = Level.PAUSES
    unchecked: Annotated[Unchecked, since_level(Level.AUTHORS)] = ()
    """The workloads that the user's check has left out."""


class Undo(_Guarded, frozen=True, kw_only=True, tag="undo"):
    """Ends a canary by returning all pods to the version before it."""

    since: ClassVar[int] = Level.CANARIES
    why: Why = ""
    """The reason, which is shown to users."""
    if_index: Annotated[Positive | None, since_level(Level.EVIDENCE)] = None
    """The log index that the secret's last change must have, or None for any."""
    fallback: Annotated[Fallback | None, since_level(Level.EVIDENCE)] = None
    verdict: Annotated[Undone | None, since_level(Level.PLANS)] = None
    """None if a user has asked for the undo."""


class NoteRotation(_Named, frozen=True, kw_only=True, tag="note_rotation"):
    """Records progress that changes no value: what a step waits for, that all pods have it, or that it was refused."""

    since: ClassVar[int] = Level.SECRET_ROTATION
    index: Positive
    """The log index of the secret's last change when this was decided. Any other is a conflict."""
    rotation: Rotation
    version: Annotated[Count, since_level(Level.EVIDENCE)] = 0
    """The older version that pods keep and whose rotation this is, or 0 for the newest."""


class NoteApplier(_Named, frozen=True, kw_only=True, tag="note_applier"):
    """Records how far the applier is with `version` (node/store/applier.py)."""

    since: ClassVar[int] = Level.APPLICATIONS
    index: Positive
    """The log index of the secret's last change when this was decided. Any other is a conflict."""
    version: Positive
    outcome: ApplierOutcome
    cause: Cause = ""


class NoteVerified(_Base, frozen=True, kw_only=True, tag="note_verified"):
    """Records whether a workload verifies these secrets. A name without a record is skipped."""

    since: ClassVar[int] = Level.PLANS
    names: Annotated[tuple[Name, ...], Meta(min_length=1, max_length=MAX_BATCH)]
    verified: bool


class AddKey(_Base, frozen=True, kw_only=True, tag="add_key"):
    """Adds a data key, wrapped by the root key. The first to add a generation wins; any other gets a conflict."""

    generation: Generation
    wrapped: Wrapped


class ReplaceKey(_Base, frozen=True, kw_only=True, tag="replace_key"):
    """Replaces a wrapped data key, either to wrap it with another root key or to retire it once no value uses it."""

    since: ClassVar[int] = Level.KEY_ROTATION
    generation: Generation
    was: Wrapped
    """The current wrapped key. Any other is a conflict."""
    wrapped: Wrapped
    """The same key wrapped by another root key, or the placeholder of a retired key (columns.py)."""


class Reseal(_Base, frozen=True, kw_only=True, tag="reseal"):
    """Replaces ciphertexts with the same values encrypted with the data key of `generation`."""

    since: ClassVar[int] = Level.KEY_ROTATION
    generation: Generation
    values: Annotated[
        tuple[tuple[Name, Positive, WriteId, WriteId, Sealed], ...], Meta(min_length=1, max_length=MAX_BATCH)
    ]
    """(name, version, current write ID, new write ID, ciphertext). A value with another write ID has changed meanwhile,
    and is skipped.
    """


class RaiseLevel(_Base, frozen=True, kw_only=True, tag="raise_level"):
    """Raises the storage level (levels.py). It is proposed only when all members can read that level."""

    level: Positive
    release: Actor
    """The first release that reads the level, for the error message of nodes that do not know it."""


class SetQuota(_Base, frozen=True, kw_only=True, tag="set_quota"):
    """Sets the limits of namespaces, or the default limits."""

    since: ClassVar[int] = Level.QUOTAS
    limits: Annotated[tuple[tuple[Scope, Resource, Limit | None], ...], Meta(min_length=1, max_length=MAX_LIMITS)]
    """(scope, resource, limit). A limit of None removes it."""


Part = Put | PatchMeta | Grant | Revoke


class Batch(_Base, frozen=True, kw_only=True, tag="batch"):
    """Applies several changes atomically."""

    expect: Annotated[tuple[tuple[Name, Count], ...], Meta(min_length=1, max_length=MAX_BATCH)]
    """For each name, the log index of its last change when the batch was built, or 0 if it had no record. If any
    differs, the batch is a conflict.
    """
    changes: Annotated[tuple[Part, ...], Meta(min_length=1, max_length=4 * MAX_BATCH)]
    """They have the batch's origin, except that a restored put keeps the time at which it was first written."""
    exempt: Annotated[bool, since_level(Level.QUOTAS)] = False
    """The batch restores one secret from a backup, and the limits of namespaces do not apply."""

    def __post_init__(self) -> None:
        """Sort `expect`, and reject changes that are not listed in it or do not share the batch's origin."""
        expected = dict(self.expect)
        if len(expected) != len(self.expect):
            raise Rejected("the batch names a secret twice")
        force_setattr(self, "expect", tuple(sorted(expected.items())))
        for change in self.changes:
            if not isinstance(change, Part) or change.name not in expected:
                raise Rejected("the batch has a change that cannot be batched")
            may_keep_time = isinstance(change, Put) and change.restore
            if (change.rid, change.actor) != (self.rid, self.actor) or (change.t != self.t and not may_keep_time):
                raise Rejected("a change in the batch has an id, time or actor of its own")


Single = Part | Delete | Undelete | Rollback | Admit | Advance | Settle | Resume | Undo | NoteRotation | NoteApplier
"""A command that changes one record and keeps it."""
Command = Single | Purge | NoteVerified | AddKey | ReplaceKey | Reseal | RaiseLevel | SetQuota | Batch


def parts_of[Kind: Command](command: Kind | Batch) -> tuple[Kind | Part, ...]:
    """Return the changes of a batch, or any other command by itself."""
    return command.changes if isinstance(command, Batch) else (command,)


def with_author(batch: Batch, author: str) -> Batch:
    """Return the batch with this author in all its puts."""
    changes = tuple(replace(change, author=author) if isinstance(change, Put) else change for change in batch.changes)
    return replace(batch, changes=changes)


def _sorted_fields(fields: tuple[tuple[str, int], ...]) -> tuple[tuple[str, int], ...]:
    """Return (name, size) sorted by name. Raises Rejected for duplicates and for too many fields or bytes."""
    sizes = dict(fields)
    if len(sizes) != len(fields):
        raise Rejected("a field is listed twice")
    if len(sizes) > names.MAX_FIELDS:
        raise _too_large(f"there are more than {names.MAX_FIELDS} fields", "use several secrets")
    if sum(sizes.values()) > names.MAX_SECRET_BYTES:
        raise _too_large(f"the values exceed {names.MAX_SECRET_BYTES} bytes in total")
    return tuple(sorted(sizes.items()))


def _sorted_grants(grants: tuple[str, ...]) -> tuple[str, ...]:
    """Return the grants sorted and without duplicates. Raises Rejected if there are too many."""
    if len(grants) > MAX_GRANTS:
        raise _too_large(f"there are more than {MAX_GRANTS} grants", "use * for the service account")
    return tuple(sorted(set(grants)))


def _too_large(message: str, hint: str = "") -> Rejected:
    return Rejected(message, code="too_large", hint=hint)
