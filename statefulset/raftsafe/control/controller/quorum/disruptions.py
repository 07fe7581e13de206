"""Decides whether a member's pod may be stopped now, by asking the members (statefulset/base/control/webhook.yaml).

An update or a scale-down stops a running member only on proof, so whatever cannot be checked makes it wait. An eviction
gets the same check, but what cannot be checked is left to the PodDisruptionBudget, so that a drain is never blocked for
good.
"""

import logging
import time
from collections.abc import Callable
from typing import Final, NamedTuple

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.quorum import quorum_proof, stuck_pods
from raftsafe.control.controller.quorum.quorum_proof import Evidence
from raftsafe.control.controller.quorum.update_hold import pending_deletion
from raftsafe.control.controller.replacement import read
from raftsafe.control.controller.store import Store
from raftsafe.install.installation import pod_names
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube.documents import Document

log = logging.getLogger("safe-control")

CATCH_UP_PAUSES_SECONDS: Final = (0.0, 0.1, 0.3, 0.6)
"""The pause before each check that the others have caught up. Followers learn of a commit with the next heartbeat."""
LAG_MS: Final = 60_000
"""How long after a change of a pod's readiness Kubernetes has certainly acted on it."""


class _State(NamedTuple):
    """The StatefulSet and its pods at one moment."""

    owner: Document
    pods: dict[str, Document]
    """By name."""
    now_ms: int

    @property
    def members(self) -> tuple[str, ...]:
        """The pods that the StatefulSet should have."""
        return pod_names(self.owner["spec"].get("replicas", 1))

    def needs_proof(self, target: str) -> bool:
        """Return whether `target` runs, in a store that is not scaled to 0 and has other members."""
        return target in self.pods and stuck_pods.is_running(self.pods[target]) and self.members not in ((), (target,))

    def long_unready(self) -> set[str]:
        """Return the pods that the budget has certainly counted as unavailable."""
        return {name for name, pod in self.pods.items() if not (pod_status.is_ready(pod) or self._has_changed(pod))}

    def is_deletion_imminent(self, target: str) -> bool:
        """Return whether the StatefulSet controller may be about to delete a pod other than `target`.

        It acts on a new spec at once, and on a pod that became Ready after minReadySeconds. A deletion that is still
        pending long after that is stalled, and must not hold a drain.
        """
        observed = (self.owner.get("status") or {}).get("observedGeneration")
        if observed is not None and observed < self.owner["metadata"].get("generation", 0):
            return True
        deletion = pending_deletion(self.owner, self.pods.values())
        if deletion is None or deletion.pod == target or deletion.blockers:
            return False
        return any(map(self._has_changed, self.pods.values()))

    def _has_changed(self, pod: Document) -> bool:
        """Return whether the pod was created, or its readiness changed, within LAG_MS."""
        changed = pod_status.condition(pod, "Ready").get("lastTransitionTime")
        return self.now_ms - pod_status.ms(changed or pod["metadata"].get("creationTimestamp")) < LAG_MS


class DisruptionCheck:
    """Checks the members of the store in `namespace`. It keeps no state, so several threads may use it."""

    def __init__(
        self,
        api: Api,
        store: Store,
        namespace: str,
        now: Callable[[], float] = time.time,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._api = api
        self._store = store
        self._namespace = namespace
        self._now = now
        self._sleep = sleep

    def obstacles(self, target: str, is_eviction: bool = False) -> list[str]:
        """Describe each reason for which the pod `target` must wait. The list is empty if the pod may be stopped."""
        try:
            return self._obstacles(target, is_eviction)
        except (ClientError, ForbiddenError, UnavailableError) as error:
            log.warning("cannot check whether the store can spare pod %s: %s", target, error)
            return [] if is_eviction else ["safe-control cannot ask the members, and its log says why"]

    def _obstacles(self, target: str, is_eviction: bool) -> list[str]:
        """Ask the members, and if they allow it, confirm that with their newest state."""
        state = self._read_state()
        if state is None or not state.needs_proof(target):
            return []
        others = [name for name in state.members if name != target]
        available = [name for name in others if not quorum_proof.pod_problem(state.pods.get(name))]
        evidence = Evidence(target, others, state.pods, self._store.statuses([target, *available]))
        if stuck_pods.is_starting(state.pods[target]) and not evidence.has_seen_target():
            return []  # its container runs, but no member does, as with a wrong image
        if obstacles := _judge(state, evidence, is_eviction):
            return obstacles
        evidence = self._confirm(evidence)
        state = self._read_state()  # another pod may have been deleted while the members were asked
        if state is None:
            return []
        if obstacles := _judge(state, evidence._replace(pods=state.pods), is_eviction):
            return obstacles
        # Two simultaneous reviews, possibly by different replicas, would both find every pod available. The budget
        # serializes evictions. Between an eviction and an update, the eviction yields, because drains retry sooner.
        return ["the StatefulSet is being updated"] if is_eviction and state.is_deletion_imminent(target) else []

    def _read_state(self) -> _State | None:
        """Return the current state, or None if the store is being uninstalled."""
        # The controller deletes a pod before it updates the StatefulSet's status, so this order misses no deletion.
        if (owner := read.statefulset(self._api, self._namespace)) is None:
            return None
        return _State(owner, read.pods(self._api, self._namespace), round(self._now() * 1000))

    def _confirm(self, first: Evidence) -> Evidence:
        """Ask the witnesses again, until they have applied what was committed when they were first asked.

        The first responses are not enough: they are seconds old if the request to the target has timed out.
        """
        committed = max((status.commit_index for status in first.statuses.values()), default=0)
        witnesses = sorted(first.witnesses())
        for pause in CATCH_UP_PAUSES_SECONDS:
            self._sleep(pause)
            newest = self._store.statuses(witnesses)
            behind = [name for name, status in newest.items() if status.applied < committed]
            if not behind or len(newest) < len(witnesses):
                break
        rest = {name: status for name, status in first.statuses.items() if name not in witnesses}
        return first._replace(statuses=rest | newest, behind=behind)


def _judge(state: _State, evidence: Evidence, is_eviction: bool) -> list[str]:
    """Describe the obstacles that the evidence shows."""
    if is_eviction and not evidence.statuses:
        # No member responds, so the fault may be safe-control's own.
        problems = {name: quorum_proof.pod_problem(state.pods.get(name)) for name in evidence.others}
        return _recent(state, evidence.target, {name: why for name, why in problems.items() if why})
    if is_eviction and state.long_unready() & {evidence.target, *evidence.others}:
        return _recent(state, evidence.target, evidence.unavailable())
    return quorum_proof.obstacles(evidence, is_surplus=evidence.target not in state.members)


def _recent(state: _State, target: str, unavailable: dict[str, str]) -> list[str]:
    """Describe what the budget may not know yet. It decides the rest, because an administrator may have relaxed it."""
    counted = state.long_unready()
    recent = {name: why for name, why in unavailable.items() if name not in counted}
    return [] if target in counted else quorum_proof.describe(recent)
