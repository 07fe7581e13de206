"""Keeps the first wave of a paused canary at one pod of each workload, and finds the pods that a user can check. Pure.

The wave has the pods that reload the secret. Once its first has passed, one of each other workload follows.
A workload that reads the secret at startup has a first pod instead
(vacancies.py). A pod that terminates gets a successor. Only the failure of a pod undoes the version.

A workload that cannot spare a pod keeps the previous value during a pause. It gets a first pod by a restart only if no
other workload can try the version, if it holds, or if it is a Deployment with a rolling update and no other workload
has a readiness probe. A failed `--check` undoes only the checked secret, even if the pod has another paused one.
"""

from collections import Counter
from collections.abc import Sequence, Set
from dataclasses import dataclass
from functools import cached_property

from raftsafe.model.api.answers import PausedWorkload
from raftsafe.node.canaries.bystanders import is_bystander
from raftsafe.node.canaries.health import PodHealth, facts_of
from raftsafe.node.canaries.progress import Admission, CanaryProgress
from raftsafe.node.canaries.readers import Readers
from raftsafe.node.canaries.seen import Seen
from raftsafe.node.canaries.updates import is_disrupted, is_leaving
from raftsafe.node.kube.census import Pod
from raftsafe.node.rotations.report import pod_digest
from raftsafe.node.store.canary import MAX_PAUSED_PODS, pod_number
from raftsafe.sidecar.wire import names


@dataclass(frozen=True)
class PauseStatus:
    """Where a pause stood at one decision."""

    index: int
    """The log index of the secret's last change. The status says nothing about a later one."""
    listed: Sequence[Pod] = ()
    """All pods that use the secret."""
    listed_at: float | None = None
    """When that list began, in monotonic seconds. None while the API server gives no list."""
    ready: tuple[str, ...] = ()
    """The pods that a user can check, as namespace/name."""
    workloads: tuple[PausedWorkload, ...] = ()
    is_complete: bool = False
    """Whether no other pod is expected to get the version before a user decides."""


def _place_of(pod: Pod) -> str:
    """Name the pods of which only one may get the version: a workload, or all pods of a namespace that have none."""
    return pod.namespace if pod.kind in ("", "Pod") else pod.group


class PausedWave:
    """The first wave of a paused canary, at one decision. Pods are named as namespace/name."""

    def __init__(self, seen: Seen, progress: CanaryProgress, readers: Readers, able: Set[str]) -> None:
        """`able` has the UIDs of the pods that can try the version."""
        self._seen = seen
        self._progress = progress
        self._readers = readers
        self._able = able
        self._staying = {pod.full_name: pod for pod in seen.listing.pods if not is_leaving(pod)}
        """The listed pods that are not terminating."""
        self._members = [name for name, _ in seen.canary.pods if self._keeps_place(name)]
        """The pods that the wave has admitted, and that have not dropped out."""
        self._listed_members = [self._staying[name] for name in self._members if name in self._staying]
        self._connected_count = sum(report.admitted_count for report in seen.reports)
        """How many admitted pods are connected. That includes any that are terminating."""

    def _keeps_place(self, name: str) -> bool:
        """Return whether an admitted pod may have the version, or may come back under its name."""
        if self._progress.is_unable(name):
            return False
        if self._seen.listing.error:
            # A silent pod may still run with the version, so only its sidecar's goodbye frees the place.
            return not self._progress.has_left(name)
        return name in self._staying

    @cached_property
    def spared(self) -> set[str]:
        """The only pods of their workloads, if a pod of a larger workload can try the version.

        A wrong value in such a pod would take its whole workload down for as long as the pause lasts.
        """
        pods = self._staying.values()
        sizes = Counter(pod.group for pod in pods)
        has_choice = any(pod.uid in self._able and sizes[pod.group] > 1 for pod in pods)
        if not has_choice:
            return set()
        return {pod.full_name for pod in pods if sizes[pod.group] == 1 and pod.group != self.web_server}

    @cached_property
    def web_server(self) -> str | None:
        """The Deployment that alone has a readiness probe, if there is one, as namespace/Kind/name.

        It is not spared, because the others are probably workers, which a check cannot send a request to.
        """
        secret = self._seen.record.name
        own = [pod for pod in self._staying.values() if pod.uid in self._able and not is_bystander(secret, pod)]
        probed = [pod for pod in own if pod.status is not None and pod.status.has_readiness_probe]
        if len({pod.group for pod in probed}) != 1 or probed[0].kind != "Deployment":
            return None
        return probed[0].group

    @property
    def has_trying_pod(self) -> bool:
        """Whether the wave has a pod that can try the version."""
        return any(pod.uid in self._able for pod in self._listed_members)

    def allows(self, step: Admission) -> bool:
        """Return whether the pause lets the waves take this step, which is so only if it fills the empty first wave."""
        if not step.pod:
            return False  # only the first wave admits a pod by name
        return step.pod not in self.spared and not self._members

    def widened(self) -> tuple[str, ...] | None:
        """Return all pods that a wave which has passed is to have, or None unless any can be added now."""
        if self._connected_count != len(self._members):
            return None  # a member is silent, or a terminating pod still serves with the version
        if not self._members or not self._newcomers:
            return None
        return (*self._members, *self._newcomers)

    @cached_property
    def _newcomers(self) -> list[str]:
        """One pod of each workload that reloads the secret, and has no pod with the version."""
        seen = self._seen
        if seen.listing.error:
            return []
        taken = {_place_of(pod) for pod in self._listed_members}
        taken.update(first.workload for first in seen.canary.first_pods if first.keeps_place)
        candidates = [pod for pod in self._staying.values() if _place_of(pod) not in taken and self._can_join(pod)]
        # The newest pod is the most likely to outlast a deployment.
        candidates.sort(key=lambda pod: (-pod.created_ms, pod.name))
        chosen: dict[str, str] = {}
        for pod in candidates:
            chosen.setdefault(_place_of(pod), pod.full_name)
        room = MAX_PAUSED_PODS - len(self._members)
        return sorted(chosen.values())[:room]

    def _can_join(self, pod: Pod) -> bool:
        if pod.is_job or pod.full_name in self.spared or is_bystander(self._seen.record.name, pod):
            return False
        if not names.is_secret(pod.full_name):
            return False  # the log takes only names that a secret could have
        return self._readers.gets_change(pod) and self._reloads(pod) and self._is_well(pod)

    def _reloads(self, pod: Pod) -> bool:
        """Return whether neither its spec nor its sidecar says that a pod reads the secret only at startup."""
        secret = self._seen.record.name
        facts = facts_of(secret, pod)
        if facts.pinned or facts.init or self._progress.is_unable(pod.full_name):
            return False
        number = pod_number(secret, self._seen.canary, pod.full_name)
        return not any(number in report.pinned for report in self._seen.reports)

    def _is_well(self, pod: Pod) -> bool:
        """Return whether a pod is Ready, is connected and reports no problem, so that a failure would be news."""
        if pod.status is None or not pod.status.ready or is_disrupted(pod):
            return False
        if any(pod.uid in report.failing for report in self._seen.reports):
            return False
        return self._seen.connected is None or pod_digest(*pod.key) in self._seen.connected

    def status(self, health: PodHealth, *, has_ended: bool, expects_first_pod: bool) -> PauseStatus:
        """Return which pods a user can check. `has_ended` is whether the wave has passed, or has found no pod."""
        listing = self._seen.listing
        ready = self._ready_pods(health, has_ended=has_ended)
        are_members_ready = bool(self._members) and all(name in ready for name in self._members)
        are_members_connected = self._connected_count == len(self._members)
        is_wave_done = are_members_ready or (has_ended and are_members_connected)
        expects_newcomer = bool(self._members and self._newcomers)
        return PauseStatus(
            self._seen.record.index,
            listed=listing.pods,
            listed_at=None if listing.error else listing.began,
            ready=ready,
            workloads=self._workloads(ready),
            is_complete=is_wave_done and not expects_newcomer and not expects_first_pod,
        )

    def _ready_pods(self, health: PodHealth, *, has_ended: bool) -> tuple[str, ...]:
        """Return the pods that are Ready with what the version changes. Another team's count only if no other does."""
        if self._seen.listing.error:
            # Only the end of the wave shows that its pods have had the time to reload.
            return self._confirmed_by_sidecars() if has_ended else ()
        if any(pod.status is None for pod in self._listed_members):  # as in `safe dev`
            return self._confirmed_by_sidecars()
        ready = [pod for pod in self._staying.values() if self._can_be_checked(pod, health)]
        own = [pod for pod in ready if not is_bystander(self._seen.record.name, pod)]
        return tuple(sorted(pod.full_name for pod in own or ready))

    def _confirmed_by_sidecars(self) -> tuple[str, ...]:
        """Return all members if all are reported healthy, and otherwise none."""
        waiting_count = sum(report.waiting_count for report in self._seen.reports)
        if self._connected_count - waiting_count < len(self._members):
            return ()
        return tuple(sorted(self._members))

    def _can_be_checked(self, pod: Pod, health: PodHealth) -> bool:
        if pod.is_job:
            return False  # it may finish at any moment
        return health.serves_version(pod.uid) and self._readers.gets_change(pod)

    def _workloads(self, ready: Sequence[str]) -> tuple[PausedWorkload, ...]:
        """Return the workload of each `ready` pod, and then the other workloads that the version concerns."""
        pods = [self._staying[name] for name in ready if name in self._staying]
        places = {_place_of(pod) for pod in pods}
        others = set(self._seen.listing.podless) - places
        for pod in self._seen.listing.pods:
            is_concerned = self._readers.gets_change(pod) and not is_bystander(self._seen.record.name, pod)
            if is_concerned and _place_of(pod) not in places:
                others.add(pod.group)
        with_pod = [PausedWorkload(workload=pod.group, pod=pod.full_name, uid=pod.uid) for pod in pods]
        without_pod = [PausedWorkload(workload=name) for name in sorted(others)]
        return (*with_pod, *without_pod)
