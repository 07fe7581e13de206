"""Opens a vacancy in each workload whose role has a first pod, in order. first_pods.py follows each of them. Pure.

Workloads are named as namespace/Kind/name. Those in `excused` were unhealthy before the canary, and get no first pod.
A method that returns first pods returns all that the canary is to store, whether or not any has changed.
"""

from collections.abc import Callable, Mapping, Set
from typing import Final

from raftsafe.model.api.roles import Assignment, Check, Role, decide_roles, with_role
from raftsafe.node.canaries.first_pods import MAX_STEPS, FirstPodWatch, WorkloadView, open_vacancy
from raftsafe.node.canaries.health import RecipientState
from raftsafe.node.canaries.progress import Rollback
from raftsafe.node.canaries.replicas import MIN_READY_PODS
from raftsafe.node.canaries.role_facts import facts_of
from raftsafe.node.canaries.updates import Phase, Update, is_leaving
from raftsafe.node.store.canary import MAX_FIRST_PODS, Canary, FirstPod

_WITHOUT_NEW_PODS: Final = (Phase.GONE, Phase.PAUSED)
_NO_PODS: Final = WorkloadView(pods=(), replicas=None, states={}, connected=set(), kept=set())


def awaits_first_pod(canary: Canary) -> bool:
    return any(first.is_awaited for first in canary.first_pods)


def has_passed_first_pod(canary: Canary) -> bool:
    return any(first.has_passed for first in canary.first_pods)


def _by_workload(canary: Canary) -> dict[str, FirstPod]:
    return {first.workload: first for first in canary.first_pods}


class Vacancies:
    """What one leader has seen of the first pods of all workloads. Times are monotonic seconds."""

    def __init__(self, updates: Mapping[str, Update], rank: Callable[[str], tuple[int | str, ...]]) -> None:
        """The startup stage keeps `updates` and the public attributes current. `rank` sorts the best one first."""
        self._updates = updates
        self._rank = rank
        self.views: dict[str, WorkloadView] = {}
        """The workloads that take part, as of the last list."""
        self.staying: Set[str] = frozenset()
        """The UIDs of the listed pods that are not terminating."""
        self.secret = ""
        self.checks: Mapping[str, Check] = {}
        """What `verify` has shown in each workload that holds."""
        self._watches: dict[str, FirstPodWatch] = {}

    def roles(self, canary: Canary, excused: Set[str]) -> dict[str, Assignment]:
        """Return the role of each workload that reads the secret only at startup."""
        workloads = [
            facts_of(
                name,
                view,
                is_restarted=self._updates[name].phase not in _WITHOUT_NEW_PODS,
                is_unhealthy=name in excused,
                check=self.checks.get(name, Check.UNKNOWN),
            )
            for name, view in self.views.items()
        ]
        chosen = canary.held_first.workload if canary.held_first else ""
        return decide_roles(self.secret, workloads, chosen if chosen in self.views else "")

    def phases(self, canary: Canary) -> dict[str, Phase]:
        """Return the phase of each workload whose first pod is awaited."""
        awaited = (first.workload for first in canary.first_pods if first.is_awaited)
        return {name: self._phase(name) for name in awaited if name in self._watches}

    def _phase(self, name: str) -> Phase:
        """A held pod is still awaited if its workload is deleted or paused, and the user must learn why none comes."""
        update = self._updates.get(name)
        if update is None:
            return Phase.GONE
        return update.phase if update.phase in _WITHOUT_NEW_PODS else self._watches[name].phase

    def restart_timers(self) -> None:
        self._watches.clear()

    def are_ready(self, canary: Canary) -> bool:
        """Return whether each first pod that has been asked for is Ready with the version."""
        for first in canary.first_pods:
            if not first.keeps_place:
                continue
            view = self.views.get(first.workload)
            if view is None or view.states.get(first.uid) not in (RecipientState.OBSERVED, RecipientState.HEALTHY):
                return False
        return True

    def advance(self, canary: Canary, excused: Set[str], now: float) -> tuple[FirstPod, ...] | Rollback:
        """Let each first pod take its next step."""
        excused = excused | self._giving_way()
        advanced = []
        for first in canary.first_pods:
            result = self._advance_one(canary, first, excused, now)
            if isinstance(result, Rollback):
                return result
            advanced.append(result)
        return tuple(advanced)

    def _advance_one(self, canary: Canary, first: FirstPod, excused: Set[str], now: float) -> FirstPod | Rollback:
        if first.uid in self.staying and first.workload not in self.views:
            return first  # its sidecar is moving to another store node, so no report names the workload at the moment
        if first == canary.held_first:
            return self._advance_held(canary, first, now)
        if canary.is_paused and first.keeps_place:
            return self._keep_place(first, excused, now)
        if not first.is_awaited:
            return first
        if not self._takes_part(first.workload, excused):
            return first._replace(evict="", evict_uid="", outcome="dropped")
        return self._watch(first).advance(first, self.views[first.workload], now)

    def _advance_held(self, canary: Canary, first: FirstPod, now: float) -> FirstPod | Rollback:
        """Follow the pod that all others wait for, whatever has become of its workload since the write."""
        watch = self._watch(first)
        if not first.is_awaited:
            return first  # it waits for its turn
        if watch.has_verified and first.uid not in self.staying and not self._takes_part(first.workload, set()):
            return first._replace(uid="", evict="", evict_uid="", outcome="waived")
        view = self.views.get(first.workload, _NO_PODS)
        if canary.is_paused and first.uid in self.staying and view.pod(first.uid) is None:
            return first  # the pod has left its workload, and still has the version
        return watch.advance_held(first, view, now, is_paused=canary.is_paused)

    def reopen(self, first: FirstPod) -> FirstPod:
        """Return a vacancy for a held pod whose turn has come. The pod that has failed with several secrets goes."""
        view = self.views.get(first.workload, _NO_PODS)
        vacancy = open_vacancy(first.workload, first.account, view.pods, first.steps)
        for pod in view.pods:
            if pod.uid in view.states and not is_leaving(pod):
                return vacancy._replace(evict=pod.name, evict_uid=pod.uid)
        return vacancy

    def _keep_place(self, first: FirstPod, excused: Set[str], now: float) -> FirstPod:
        """Follow a first pod during a pause, even after it has passed, because a user has yet to check it.

        It keeps its place while it exists. Otherwise a second pod of its workload could get the version.
        """
        pod_exists = first.uid in self.staying
        if not pod_exists and not self._takes_part(first.workload, excused):
            return first._replace(uid="", evict="", evict_uid="", outcome="dropped")
        view = self.views[first.workload]
        if pod_exists and view.pod(first.uid) is None:
            return first  # the pod has left its workload, and still has the version
        return self._watch(first).advance_paused(first, view, now)

    def _watch(self, first: FirstPod) -> FirstPodWatch:
        return self._watches.setdefault(first.workload, FirstPodWatch())

    def due(self, canary: Canary, excused: Set[str]) -> list[str]:
        """Return the workloads that can have a first pod and have had none, best first."""
        known = _by_workload(canary)
        roles = self.roles(canary, excused | self._giving_way())
        names = []
        for name in with_role(roles, Role.HELD, Role.FIRST_POD):
            if canary.is_paused and not self.views[name].gets_change:
                continue  # a check of its pod would prove nothing
            was_dropped = name in known and known[name].outcome == "dropped"
            can_be_added = name not in known and len(known) < MAX_FIRST_PODS
            if was_dropped or can_be_added:
                names.append(name)
        return sorted(names, key=self._rank)

    def open(self, canary: Canary, excused: Set[str]) -> tuple[FirstPod, ...]:
        """Open a vacancy in the best workload or, once a first pod has passed or is verified, in all that are due."""
        known = _by_workload(canary)
        names = self.due(canary, excused)
        if not has_passed_first_pod(canary) and not self.has_verified(canary):
            names = names[:1]  # a wrong value stops at one pod
        for name in names:
            if name in known or len(known) < MAX_FIRST_PODS:
                known[name] = self._vacancy(name, known.get(name))
        return tuple(known.values())

    def has_verified(self, canary: Canary) -> bool:
        """Return whether the first pod of a workload that holds has passed `verify`."""
        for first in canary.first_pods:
            view = self.views.get(first.workload)
            if view is None or not first.keeps_place:
                continue
            if view.is_verified(first.uid) or (first.has_passed and view.holds):
                return True
        return False

    def open_holding(self, canary: Canary, excused: Set[str]) -> tuple[FirstPod, ...] | None:
        """Open a vacancy in the workload with the role HELD, unless one is awaited. Return None if it can have none."""
        known = _by_workload(canary)
        if any(first.is_awaited and name in self.views and self.views[name].holds for name, first in known.items()):
            return canary.first_pods
        # A workload that has had its turn leaves the role to the next.
        spent = {name for name, first in known.items() if first.outcome in ("waived", "passed")}
        for name in with_role(self.roles(canary, excused | spent), Role.HELD):
            if name in self.due(canary, excused):
                known[name] = self._vacancy(name, known.get(name))
                return tuple(known.values())
        return None

    def last_resort(self, canary: Canary, excused: Set[str]) -> str | None:
        """Return the workload to restart for a pause, if there is no first pod that a user could check."""
        if any(first.keeps_place for first in canary.first_pods):
            return None
        exhausted = {first.workload for first in canary.first_pods if first.steps > MAX_STEPS}
        checkable = [name for name, view in self.views.items() if view.pods and view.gets_change]
        able = [name for name in checkable if self._takes_part(name, excused | exhausted)]
        # A workload with several pods keeps serving if the value is wrong.
        with_several_pods = [name for name in able if len(self.views[name].pods) >= MIN_READY_PODS]
        return min(with_several_pods or able, key=self._rank, default=None)

    def needs_restart(self, name: str, canary: Canary, excused: Set[str]) -> bool:
        """Return whether only a restart can give this workload a first pod, and that would keep an old pod serving."""
        if not self._takes_part(name, excused | self._giving_way()):
            return False
        view = self.views[name]
        if not view.pods or view.replicas is None or view.can_restart_safely:
            return False  # a workload that holds is `due` like any other
        if view.replicas.obstacle is None or not view.replicas.keeps_old_pod:
            return False
        earlier = _by_workload(canary).get(name)
        if earlier is None:
            return len(canary.first_pods) < MAX_FIRST_PODS
        return earlier.outcome == "dropped" and earlier.steps <= MAX_STEPS

    def open_by_restart(self, name: str, canary: Canary) -> tuple[FirstPod, ...]:
        """Open a vacancy in a workload that `needs_restart` or is the `last_resort`, and ask for its restart."""
        known = _by_workload(canary)
        vacancy = self._vacancy(name, known.get(name))
        newest = max(self._updates[name].pods, key=lambda pod: (pod.created_ms, pod.name))
        # A pod's name without its UID tells safe-control to restart the workload, and not to evict the pod.
        known[name] = vacancy._replace(evict=newest.name, steps=vacancy.steps + 1)
        # Only a last resort can find the list full. Its oldest entry can then go, because none keeps a place.
        return tuple(known.values())[-MAX_FIRST_PODS:]

    def _vacancy(self, name: str, earlier: FirstPod | None) -> FirstPod:
        """Return a vacancy that keeps the workload's count of steps, so that MAX_STEPS limits all its attempts."""
        update = self._updates[name]
        steps = 0 if earlier is None else earlier.steps
        return open_vacancy(name, update.account, update.pods, steps)

    def _giving_way(self) -> set[str]:
        """Return the workloads that could prove nothing, while a release elsewhere is stuck without the version."""
        stuck = {name for name, view in self.views.items() if view.stuck}
        if not stuck:
            return set()
        readers = {name for name, view in self.views.items() if any(view.reads_change(pod) for pod in view.pods)}
        return self.views.keys() - readers - stuck

    def _takes_part(self, name: str, excused: Set[str]) -> bool:
        """Return whether a workload can have a first pod. One that is skipped for a Pending pod still can."""
        return name in self.views and name not in excused and self._updates[name].phase not in _WITHOUT_NEW_PODS
