"""Defines the stored plan of a canary: its workloads, and how far each one's first pod has come.

node/canaries/ decides the plan. Every node derives from it which pods get the version on trial, and which must wait.
Times are those of the leader's clock. These types are stored as arrays, so a field may only be appended.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from raftsafe.model.basic import Count, Millis, Name
from raftsafe.model.canaries import Evidence, Gap, Step, Way
from raftsafe.model.kube.workload import MAX_WORKLOAD_CHARACTERS

MAX_PARTICIPANTS: Final = 128
MAX_LISTED: Final = 32
"""The entries in each of a participant's lists, and a plan's partners."""
MAX_ID_CHARACTERS: Final = 64
RELOAD_SECONDS: Final = 5.0
"""How long an application without a check is given to reload. Nothing shows when it has."""

WorkloadName = Annotated[str, Meta(max_length=MAX_WORKLOAD_CHARACTERS)]
"""namespace/Kind/name"""
PodName = Annotated[str, Meta(max_length=320)]
"""namespace/name, or "" for none."""
_Id = Annotated[str, Meta(max_length=MAX_ID_CHARACTERS)]
"""The UID of a pod, or the revision that identifies a pod template."""
_Ids = Annotated[tuple[_Id, ...], Meta(max_length=MAX_LISTED)]


class Participant(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A workload that gets what the version changes."""

    workload: WorkloadName
    account: Name
    """The service account of its pods, as namespace/name."""
    way: Way
    turn: Count
    """It goes after the workloads with a lower number."""
    evidence: Evidence
    is_reader: bool
    """It is known to read a field that the version changes."""
    is_required: bool
    """The version is not released until this workload has tried it."""
    step: Step = Step.QUEUED
    since_ms: Millis = 0
    """When it reached that step."""
    pod: PodName = ""
    """Its first pod."""
    uid: _Id = ""
    revision: _Id = ""
    crashes: Count = 0
    """How often the containers of that pod had crashed before it got the version."""
    watched_until_ms: Millis = 0
    lost_pods: Count = 0
    """How many first pods have disappeared before they had passed."""
    obstacle: Gap | None = None
    blocking_pod: PodName = ""
    """The unready pod that keeps a StatefulSet from replacing any."""
    restart_generation: Count = 0
    """The workload is to be restarted if this is still its `metadata.generation`; 0 for no restart."""
    old: _Ids = ()
    """The templates, and the single pods, whose new pods start with the settled version instead of waiting."""
    startup_seconds: Count = 0
    """How long its slowest pod had taken to become Ready, or 0 if that is unknown."""
    is_failing: bool = False
    """It fails with the settled version too, or did when it last had such pods. So its failure proves nothing."""
    witness: PodName = ""
    """The pod with the settled version that repeats its check."""
    ailing: _Ids = ()
    """Its pods that reload, and were unhealthy when one was lent or, later, when the version was released."""
    failing_since_ms: Millis = 0
    """Since when its pods with the settled version have served nobody, without a break; or 0."""
    replaced_uid: _Id = ""
    """The one pod that is deleted instead of a restart, or "". Its successor has an `old` template, and goes first."""

    @property
    def restarts(self) -> bool:
        return self.way in (Way.HOLD, Way.RESTART)

    @property
    def is_healthy(self) -> bool:
        """Whether its first pod has been healthy with the version."""
        return self.step in (Step.WATCHED, Step.PASSED)

    @property
    def can_prove(self) -> bool:
        """Whether it says something about the version by being healthy with it."""
        return self.is_reader and self.evidence is not Evidence.NONE and (self.is_healthy or self.obstacle is None)

    @property
    def takes_any_pod(self) -> bool:
        """Whether its next new pod goes first, whatever its template."""
        return self.step is Step.WANTED and bool(self.replaced_uid)

    def is_first_pod(self, pod: str, uid: str) -> bool:
        """A token that is bound to no pod has no UID, so the name alone decides."""
        return self.pod == pod and uid in ("", self.uid)


class Plan(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    participants: Annotated[tuple[Participant, ...], Meta(max_length=MAX_PARTICIPANTS)] = ()
    """In the order of their turns."""
    released_ms: Millis = 0
    """Since when all pods get the version, or 0."""
    has_admitted: bool = False
    """Whether any pod may have the version."""
    is_blocked: bool = False
    """It waits for a user, because a required workload has an obstacle, or none can prove the version."""
    behind: Annotated[str, Meta(max_length=320)] = ""
    """The secret whose canary comes first in one of these workloads, or ""."""
    partners: Annotated[tuple[tuple[Name, Count], ...], Meta(max_length=MAX_LISTED)] = ()
    """The secrets, with their versions, that were written together with it and share a workload."""

    def admits(self, pod: str, uid: str) -> bool:
        """Return whether a pod (namespace/name) gets the version on trial."""
        return bool(self.released_ms) or any(each.is_first_pod(pod, uid) for each in self.participants)

    def delaying(self, *, is_paused: bool) -> list[Participant]:
        """Return the workloads whose new pods wait, unless they are `old` or go first.

        A pod waits only for something that ends by itself: the choice of a first pod, its turn, or the watch.
        """
        if self.released_ms or self.behind:
            return []
        is_idle = is_paused or self.is_blocked
        restarted = (each for each in self.participants if each.restarts)
        return [each for each in restarted if each.step is Step.WANTED or not (is_idle or each.obstacle)]
