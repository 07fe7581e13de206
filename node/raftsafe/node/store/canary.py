"""Defines the stored state of a canary: a new version that a few pods try before all pods get it.

Pods are admitted in three waves: one pod, then a quarter, then all. An admitted pod stays admitted, because a pod never
goes back to a lower version. canary_transitions.py changes this state, and node/canaries/ decides when.
"""

import enum
import hashlib
from typing import Annotated, Final, Literal, NamedTuple

from msgspec import Meta
from msgspec.structs import replace

from raftsafe.model.attributes import Attributes
from raftsafe.model.basic import Count, Millis, Name, Positive, since_level
from raftsafe.model.kube.workload import MAX_WORKLOAD_CHARACTERS
from raftsafe.model.levels import Level
from raftsafe.node.store.columns import Stored
from raftsafe.node.store.rotation import Rotation


class Wave(enum.IntEnum):
    """The phases of a canary, in order. The numbers are stored."""

    ONE_POD = 1
    QUARTER = 2
    ALL_PODS = 3
    OVER = 4
    """The canary has ended successfully. This is only ever commanded, and never stored in a Canary."""


WAVES: Final = Wave.ALL_PODS.value
"""The number of waves."""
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
_GENERATED_PREFIX_CHARACTERS: Final = 58
"""Kubernetes cuts the prefix of a generated name to this length."""
POD_NUMBERS: Final = 1 << 32
"""The size of the range of `pod_number`."""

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

    @property
    def is_vacant(self) -> bool:
        return not (self.uid or self.outcome)

    @property
    def is_awaited(self) -> bool:
        """Whether the canary still waits for this workload's first pod to come, or to pass."""
        return not self.outcome

    @property
    def has_passed(self) -> bool:
        return self.outcome == "passed"

    @property
    def keeps_place(self) -> bool:
        """Whether the workload has its one pod with the version, or is going to get it."""
        return self.is_awaited or self.has_passed

    @property
    def awaits_restart(self) -> bool:
        """Whether the canary restarts the workload to get a new pod, because none can be evicted."""
        return bool(self.evict) and not self.evict_uid

    def may_be_filled_by(self, namespace: str, pod: str) -> bool:
        """Return whether the workload could have created a pod of this name."""
        own_namespace, _, kind_and_name = self.workload.partition("/")
        prefix = f"{kind_and_name.partition('/')[2]}-"[:_GENERATED_PREFIX_CHARACTERS]
        return self.is_vacant and namespace == own_namespace and pod.startswith(prefix)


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
    """When the current wave began."""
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

    @property
    def held_first(self) -> FirstPod | None:
        """The first pod that must pass `verify`, while the canary has gone no further.

        Its workload is never passed over. The outcome "dropped" means here that it waits for another secret's turn.
        """
        is_alone = len(self.first_pods) == 1 and not (self.pods or self.accounts) and self.wave == Wave.ONE_POD
        if self.has_hold and is_alone and self.first_pods[0].outcome in ("", "dropped"):
            return self.first_pods[0]
        return None

    @property
    def has_vacancy(self) -> bool:
        return any(first.is_vacant for first in self.first_pods)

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

    def account_index(self, account: str) -> int:
        """Return a log index from which pods of a service account may have started with `version`, or 0 if none may."""
        may_have_started = self.restart_stage == "all" or any(first.account == account for first in self.first_pods)
        return dict(self.accounts).get(account, self.index if may_have_started else 0)

    def is_first_pod(self, account: str, uid: str) -> bool:
        """Return whether this pod is admitted to start with `version`, although others of its account are not."""
        return bool(uid) and any((first.account, first.uid) == (account, uid) for first in self.first_pods)

    def without_restarts(self) -> Canary:
        """Return the canary as it was before any pod was to start with `version`, or had tried it."""
        return replace(self, accounts=(), tried=False, restart_stage="", first_pods=(), last=())

    @property
    def has_begun_restarts(self) -> bool:
        """Whether the stage of single first pods is over, and whole workloads restart."""
        return bool(self.accounts)

    @property
    def has_restarts(self) -> bool:
        """Whether any pod was to start with `version`."""
        return bool(self.accounts or self.first_pods)

    def restarts(self, account: str) -> bool:
        """Return whether the new pods of a service account start with `version` now."""
        return self.restart_stage == "all" or account == self.restarting

    @property
    def restarting(self) -> str:
        """The service account that was admitted last, or ""."""
        return self.accounts[-1][0] if self.accounts and not self.undone else ""

    @property
    def has_admitted(self) -> bool:
        """Whether any pod may have the version on trial."""
        return bool(self.pods) or self.has_restarts or self.wave > Wave.ONE_POD

    @property
    def has_step(self) -> bool:
        """Whether the version on trial includes a step of a rotation."""
        return self.contents in ("step", "both")

    @property
    def first(self) -> str:
        """The pod that was last admitted by name, as namespace/name, or "" if there is none yet."""
        return self.pods[-1][0] if self.pods else ""


def pod_number(name: str, canary: Canary, pod: str) -> int:
    """Return the pseudorandom number that orders `pod` (namespace/name) in a canary of the secret `name`.

    It differs from one canary to the next, so that the same pods are not always first.
    """
    seed = canary.seed or canary.before
    return int.from_bytes(hashlib.sha256(f"{name} {seed} {pod}".encode()).digest()[:4], "big")


def admission_index(name: str, canary: Canary, pod: str) -> int:
    """Return the log index from which `pod` (namespace/name) gets the version on trial, or 0 if it is not admitted.

    A pod is admitted by name, in wave 2 if its number is below `bound`, or else in wave 3.
    """
    admitted_at = dict(canary.pods).get(pod, 0)
    if not admitted_at and canary.second and pod_number(name, canary, pod) < canary.bound:
        admitted_at = canary.second
    admitted_at = admitted_at or canary.third
    # A new version can take over the pods of a running canary. They get it from the index of its put.
    return max(admitted_at, canary.index) if admitted_at else 0
