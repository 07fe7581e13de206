"""Defines the stored state of a canary: a new version that a few pods try before all pods get it.

Its plan (plan.py) says which pods those are. canary_transitions.py changes this state, and node/canaries/ decides when.

Below the level PLANS, a canary stored waves, service accounts and first pods instead. Those columns stay, so that old
log entries replay as they did, and so that a store which was just upgraded can be rolled back (interim.py).
"""

import enum
from typing import Annotated, Final, Literal, NamedTuple

from msgspec import Meta
from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.model.basic import Count, Millis, Name, Positive, since_level
from raftsafe.model.kube.workload import MAX_WORKLOAD_CHARACTERS
from raftsafe.model.levels import Level
from raftsafe.node.store import interim
from raftsafe.node.store.columns import Stored
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.rotation import Rotation


class Wave(enum.IntEnum):
    """The phases of a canary below the level PLANS, in order. The numbers are stored."""

    ONE_POD = 1
    QUARTER = 2
    ALL_PODS = 3
    OVER = 4
    """The canary has ended successfully. This is only ever commanded, and never stored in a Canary."""


OVER: Final = Wave.OVER.value
MAX_PODS: Final = 8
"""Pods that can be admitted by name. Another one is admitted only to replace a pod that has dropped out."""
MAX_PAUSED_PODS: Final = 64
"""The same for a paused canary, which from the level AUTHORS has one pod of each workload that reloads the secret."""
MAX_ACCOUNTS: Final = 4
"""Service accounts that can be admitted by name to try one version at startup."""
MAX_SKIPPED: Final = 64
"""Skipped workloads that a record names. They have no weight, because a canary must be able to end in a full store."""
MAX_FIRST_PODS: Final = 128
"""Workloads in which one pod goes first, and workloads that go last. Like the skipped ones, they have no weight."""
MAX_UID_CHARACTERS: Final = 64
POD_NUMBERS: Final = 1 << 32
"""The size of the range of the pseudorandom numbers that choose the pods of the second wave."""

Contents = Literal["", "write", "step", "both"]
"""What is on trial: a user's write, a step of a rotation, or both. Empty if the canary began below CHANGE_RULES."""
RestartStage = Literal["", "first", "all"]
"""Which workloads are restarted: one of the last admitted service account, or all. Empty before that, and below
EVIDENCE."""
Pause = Literal["", "paused", "resumed"]
"""paused: at most one pod of each workload gets the version. Empty if no pause was requested."""
_Workload = Annotated[str, Meta(max_length=MAX_WORKLOAD_CHARACTERS)]
"""namespace/Kind/name"""
_Uid = Annotated[str, Meta(max_length=MAX_UID_CHARACTERS)]
Skipped = Annotated[tuple[tuple[_Workload, Annotated[str, Meta(max_length=32)]], ...], Meta(max_length=MAX_SKIPPED)]
"""The workloads that a canary does not wait for, each with a reason code."""


class FirstPod(NamedTuple):
    """The one pod of a workload that starts with the version on trial. Until there is one, this is a *vacancy*."""

    workload: _Workload
    account: Name
    """namespace/serviceaccount"""
    after_ms: Millis
    """Only a pod that was created later can fill the vacancy. The time is the API server's."""
    evict: Annotated[str, Meta(max_length=253)] = ""
    """The name of the pod that is to make room, or "". Without `evict_uid`, a restart of the workload replaces it."""
    evict_uid: _Uid = ""
    uid: _Uid = ""
    """The admitted pod, or ""."""
    steps: Count = 0
    """The number of evictions and admissions so far."""
    outcome: Literal["", "passed", "waived", "dropped"] = ""
    """Empty while the canary waits. waived: no pod could be spared. dropped: it takes no part for the moment."""


FirstPods = Annotated[tuple[FirstPod, ...], Meta(max_length=MAX_FIRST_PODS)]
LastWorkloads = Annotated[tuple[_Workload, ...], Meta(max_length=MAX_FIRST_PODS)]
PausedPods = Annotated[tuple[Name, ...], Meta(min_length=1, max_length=MAX_PAUSED_PODS)]
Unchecked = Annotated[tuple[_Workload, ...], Meta(max_length=MAX_SKIPPED)]


class Canary(Stored, frozen=True):
    """Which pods get the version on trial, and what the others keep."""

    version: Count
    """The version on trial."""
    before: Count
    """The settled version, which pods outside the canary keep."""
    attributes: Attributes
    """The attributes of the settled version."""
    index: Count
    """The log index of the put."""
    since_ms: Millis
    """When it last advanced."""
    wave: Positive = 1
    """The number of the current Wave."""
    pods: Annotated[tuple[tuple[Name, Count], ...], Meta(max_length=MAX_PAUSED_PODS)] = ()
    """The pods (namespace/name) that were admitted by name, each with the log index of its admission."""
    bound: Count = 0
    """From wave 2 on, pods with a lower `pod_number` are admitted."""
    second: Count = 0
    """The log index at which wave 2 began, or 0."""
    third: Count = 0
    """The log index at which wave 3 began, or 0."""
    undone: bool = False
    """All pods have returned to the settled content. Users see this until the value changes again."""
    why: str = ""
    """The reason for the undo."""
    rotation: Annotated[Rotation | None, since_level(Level.SECRET_ROTATION)] = None
    """The rotation of the settled version."""
    contents: Annotated[Contents, since_level(Level.CHANGE_RULES)] = ""
    seed: Annotated[Count, since_level(Level.CHANGE_RULES)] = 0
    """The first `before` of this canary, if that was replaced since. It keeps the pods' numbers stable."""
    accounts: Annotated[
        tuple[tuple[Name, Count], ...], Meta(max_length=MAX_ACCOUNTS), since_level(Level.APPLICATIONS)
    ] = ()
    """The service accounts (namespace/name) admitted to try `version` at startup, each with the log index of that."""
    tried: Annotated[bool, since_level(Level.EVIDENCE)] = False
    """A pod has tried `version`, and stayed healthy until the end of its wave or stage."""
    restart_stage: Annotated[RestartStage, since_level(Level.EVIDENCE)] = ""
    first_pods: Annotated[FirstPods, since_level(Level.FIRST_PODS)] = ()
    last: Annotated[LastWorkloads, since_level(Level.FIRST_PODS)] = ()
    """The workloads that are not restarted yet, although `restart_stage` is "all"."""
    pause: Annotated[Pause, since_level(Level.PAUSES)] = ""
    unchecked: Annotated[Unchecked, since_level(Level.AUTHORS)] = ()
    """The workloads that were left out by the check which resumed it. They join `Record.skipped` only at the end,
    because a running canary does not wait for a skipped workload."""
    has_hold: Annotated[bool, since_level(Level.AUTHORS)] = False
    """The canary has begun with a held pod. Once it has a wave, also if some workload holds only other fields."""
    stored_plan: Annotated[Plan | None, since_level(Level.PLANS)] = None
    """Read it as `plan`."""
    had_admitted: Annotated[bool, since_level(Level.PLANS)] = False
    """It has continued with an edited version, and pods may have the earlier one."""
    is_implied: Annotated[bool, since_level(Level.PLANS)] = False
    """Nobody has asked for it. It began because the secret was verified."""

    @property
    def plan(self) -> Plan | None:
        """The plan, or None until the leader has made one."""
        return self.stored_plan or interim.unpack_plan(tuple([first.workload for first in self.first_pods]))

    @property
    def would_bypass_hold(self) -> bool:
        """Whether a value that took over this canary would reach the pods of a wave before a held pod."""
        return self.has_hold and (bool(self.pods) or self.wave > Wave.ONE_POD)

    @property
    def is_paused(self) -> bool:
        return self.pause == "paused" and not self.undone

    @property
    def is_too_wide_to_pause(self) -> bool:
        """Whether several pods of one workload may have the version on trial."""
        if self.is_paused:
            return False
        return self.wave > Wave.ONE_POD or len(self.pods) > 1 or bool(self.accounts)

    def without_restarts(self) -> Canary:
        """Return the canary as it was before any pod was to start with `version`, or had tried it."""
        return replace(self, accounts=(), tried=False, restart_stage="", first_pods=(), last=(), stored_plan=None)

    @property
    def has_restarts(self) -> bool:
        """Whether any pod was to start with `version`."""
        return bool(self.accounts or self.first_pods)

    @property
    def has_admitted(self) -> bool:
        """Whether any pod may have the version on trial."""
        if self.had_admitted or (self.stored_plan is not None and self.stored_plan.has_admitted):
            return True
        return bool(self.pods) or self.has_restarts or self.wave > Wave.ONE_POD

    @property
    def has_step(self) -> bool:
        """Whether the version on trial includes a step of a rotation."""
        return self.contents in ("step", "both")

    @property
    def named_pods(self) -> list[str]:
        """The pods (namespace/name) that were given the version one by one, as every release can read them."""
        participants = () if self.stored_plan is None else self.stored_plan.participants
        names = (*(pod for pod, _ in self.pods), *(each.pod for each in participants))
        return list(filter(None, names))
