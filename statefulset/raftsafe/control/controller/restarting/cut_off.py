"""Restarts the workloads with `notify: restart` whose running pods are *cut off*: connected to no store node.

Such a pod cannot report that its secrets have changed, so it is replaced whether or not they have. That needs a reason
to expect that a new pod would connect (`obstacle`), because a rolling update may stop a working pod first. A pod causes
one restart at most, and its replacement causes none unless its service account is recreated again.
"""

import dataclasses
import logging
import math
import time
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Final

from raftsafe.client import merge
from raftsafe.client.rollouts.cut_off import Causes, RunningPod
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.refusals import Pace
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import (
    MAX_PODS_PER_WORKLOAD,
    MAX_WORKLOADS_PER_PASS,
    Namespace,
    may_restart,
)
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.control.controller.store import Sidecars, Store
from raftsafe.control.controller.trouble import Trouble
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import wants_restart
from raftsafe.kube import pod_status
from raftsafe.kube.api import NAMES_ONLY, Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import write_event
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube import cut_off, kube_paths, rolling_update
from raftsafe.model.kube import pods as specs
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.kube.pod import decode
from raftsafe.model.kube.workloads import not_replaced
from raftsafe.sidecar.wire import reasons

log = logging.getLogger("safe-control")

SCAN_SECONDS: Final = 30.0
"""The time between two lists of the pods. A pod must be cut off in two in a row."""
RECONNECT_SECONDS: Final = 120.0
"""How long a pod whose token is valid gets to reconnect by itself."""
_RECEIPT_RETENTION_MS: Final = 600_000
"""How long store nodes remember a pod that has disconnected."""


@dataclasses.dataclass
class _Absence:
    """What is known about one pod since it was first found without a connection."""

    since: float
    """When that was, in monotonic seconds."""
    lost_ms: int
    """It has not been connected after this time."""
    needs: frozenset[str] | None = None
    """The secrets that its last receipt shows it to need; None if the store had none."""
    checked_at: float = -math.inf
    has_caused_restart: bool = False
    reported: tuple[str, float] = ("", 0.0)
    """The obstacle in its last Event, and when that was written."""


def obstacle(cause: str, lost_ms: int, siblings: Sequence[Sidecar], stops_pods: bool) -> str:
    """Return why a new pod might be cut off too, or "" if it is expected to connect.

    `siblings` are the workload's connected pods, and `stops_pods` is whether its rolling update stops an old pod before
    a new one is Ready. A NetworkPolicy may spare open connections, so only one that began after `lost_ms` rules it out.
    """
    if cause == cut_off.ACCOUNT_RECREATED:
        return ""
    if cause == cut_off.SIDECAR_DOWN and (siblings or not stops_pods):
        return ""
    if cause == cut_off.NO_CONNECTION and any(sibling.since_ms > lost_ms for sibling in siblings):
        return ""
    return f"a new pod might be cut off too: {cut_off.CAUSES[cause]}"


class CutOffRestarts:
    """`now` returns the time for the restart annotation, and `clock` returns monotonic seconds."""

    def __init__(
        self, api: Api, store: Store, served: Container[str], now: Callable[[], str], clock: Callable[[], float]
    ) -> None:
        self._api = api
        self._store = store
        self._served = served
        self._now = now
        self._clock = clock
        self._scanned_at = -math.inf
        self._absences: dict[str, _Absence] = {}  # by UID
        self._refusals = Pace(clock)
        self._moments: dict[str, str] = {}  # workload's path -> the annotation of its last restart for this reason

    def reconcile(self, sidecars: Sidecars) -> None:
        """Restart the workloads that are due. Raises UnavailableError, ForbiddenError, ClientError."""
        now = self._clock()
        if now - self._scanned_at < SCAN_SECONDS:
            return
        is_store_up = sidecars.whole and not sidecars.stale
        if not is_store_up or now - self._scanned_at > RECONNECT_SECONDS:
            # The pods get their full time to reconnect after an outage, during which this is not called.
            self._absences = {uid: each for uid, each in self._absences.items() if each.has_caused_restart}
        self._scanned_at = now
        if not is_store_up:
            return
        receipts = {(receipt.namespace, receipt.pod): receipt for receipt in sidecars.receipts}
        this_pass = Pass()
        for name, uids in self._scan(receipts).items():
            with this_pass.step(f"cut-off pods in {name}"):
                if may_restart(self._api, name):
                    self._reconcile_namespace(Namespace(self._api, name), uids, receipts, this_pass)

    def _scan(self, receipts: Mapping[tuple[str, str], Sidecar]) -> dict[str, set[str]]:
        """Note the pods without a connection. Return the UIDs of those to examine now, by namespace."""
        known = self._absences
        found = {}
        due: list[tuple[float, str, str]] = []
        query = {"labelSelector": INJECTED, "fieldSelector": "status.phase=Running"}
        for pod in (each["metadata"] for each in self._api.items(kube_paths.PODS.everywhere(), NAMES_ONLY, **query)):
            receipt = receipts.get((pod["namespace"], pod["name"]))
            uid = pod["uid"]
            asks = wants_restart(pod.get("annotations")) and pod["namespace"] in self._served
            if not asks or pod.get("deletionTimestamp") or (receipt and receipt.connected):
                continue
            found[uid] = known.get(uid) or self._new_absence(pod, receipt)
            if uid in known and not known[uid].has_caused_restart:
                due.append((known[uid].checked_at, pod["namespace"], uid))
        self._absences = found
        by_namespace: dict[str, set[str]] = {}
        # The Lease is renewed only between tasks, so the pods take turns.
        for _, namespace, uid in sorted(due)[: MAX_WORKLOADS_PER_PASS * MAX_PODS_PER_WORKLOAD]:
            found[uid].checked_at = self._clock()
            by_namespace.setdefault(namespace, set()).add(uid)
        return by_namespace

    def _new_absence(self, pod: Metadata, receipt: Sidecar | None) -> _Absence:
        created_ms = pod_status.ms(pod.get("creationTimestamp"))
        if receipt is None or receipt.since_ms < created_ms:
            return _Absence(self._clock(), max(created_ms, _wall_ms() - _RECEIPT_RETENTION_MS))
        needs = {*receipt.want, *receipt.named} & merge.relied_on(receipt).keys()
        return _Absence(self._clock(), receipt.since_ms, frozenset(needs.difference(receipt.optional)))

    def _reconcile_namespace(
        self, namespace: Namespace, uids: Container[str], receipts: Mapping[tuple[str, str], Sidecar], this_pass: Pass
    ) -> None:
        absent: dict[Workload, list[Metadata]] = {}
        siblings: dict[Workload, list[Sidecar]] = {}
        for pod in namespace.pods:
            receipt = receipts.get((namespace.name, pod["name"]))
            if pod["uid"] in uids:
                absent.setdefault(namespace.workload_of(pod), []).append(pod)
            elif receipt and receipt.connected and wants_restart(pod.get("annotations")):
                siblings.setdefault(namespace.workload_of(pod), []).append(receipt)
        causes = Causes(self._api, _wall_ms())
        for workload, pods in absent.items():
            if plan.unsupported(*workload):
                continue  # the Event SidecarNotConnected reports its pods
            with this_pass.step(f"{workload[0]} {namespace.name}/{workload[1]}"):
                try:
                    self._reconcile_workload(namespace, workload, pods, siblings.get(workload, ()), causes)
                except (ForbiddenError, UnavailableError) as error:
                    if self._refusals.is_due((namespace.name, workload)):
                        self._refusals.record((namespace.name, workload))
                        self._report(namespace.name, workload, pods, str(error))

    def _reconcile_workload(
        self,
        namespace: Namespace,
        workload: Workload,
        pods: list[Metadata],
        siblings: Sequence[Sidecar],
        causes: Causes,
    ) -> None:
        """Restart the workload for the first of these pods that justifies it, and report the others before that."""
        if (document := namespace.read(workload)) is None:
            return
        kept, why_kept = not_replaced(workload[1], document["spec"], pods)
        self._report(namespace.name, workload, kept, why_kept)
        replaceable = plan.without(pods, kept)
        if not namespace.staying(document, replaceable):
            return
        for pod in replaceable:
            why = self._why_not(namespace, workload, document, pod, siblings, causes)
            if why:
                self._report(namespace.name, workload, [pod], why)
            elif why is not None:
                self._restart(namespace, workload, document, replaceable)
                return

    def _why_not(
        self,
        namespace: Namespace,
        workload: Workload,
        document: MutableDocument,
        pod: Metadata,
        siblings: Sequence[Sidecar],
        causes: Causes,
    ) -> str | None:
        """Return why the pod is not replaced, or "" if it is due. None means that it has not been cut off for long."""
        selector = kube_paths.by_name(pod["name"])
        listed = list(map(decode, self._api.items(kube_paths.PODS.within(namespace.name), fieldSelector=selector)))
        if not listed or listed[0].metadata.uid != pod["uid"] or not (running := RunningPod.of(listed[0], "")):
            return None
        absence = self._absences[pod["uid"]]
        cause = causes.of(running)
        if cause != cut_off.ACCOUNT_RECREATED:
            if self._clock() - absence.since < RECONNECT_SECONDS:
                return None
            if plan.moment_of(pod) == self._moments.get(namespace.path(workload), ""):
                return f"it already replaces a pod that was cut off: {cut_off.CAUSES[cause]}"
        stops_pods = rolling_update.first_step(workload[0], document).stopped > 0
        if why := obstacle(cause, absence.lost_ms, siblings, stops_pods):
            return why
        if (needs := absence.needs) is None:
            needs = frozenset(name for sidecar in specs.requests(listed[0], "") for name in sidecar.named)
        why = max(map(plan.cannot_start, siblings), default="") or self._withheld(running, needs)
        return why and f"new pods would not start: {why}"

    def _withheld(self, pod: RunningPod, secrets: frozenset[str]) -> str:
        """Name a secret that the pod has lost unknowingly, and for which its replacement would wait. Else return ""."""
        for name in sorted(secrets):
            query = queries.ExplainQuery(secret=name, consistency="local")
            if not self._store.get(routes.EXPLAIN, f"{pod.namespace}/{pod.serviceaccount}", query).verdicts[0].allowed:
                return f"they would wait for {name}"
        return ""

    def _restart(
        self, namespace: Namespace, workload: Workload, document: MutableDocument, pods: Sequence[Metadata]
    ) -> None:
        moment = self._now()
        if namespace.set_restarted_at(workload, document, moment):
            self._moments[namespace.path(workload)] = moment
            for pod in pods:
                self._absences[pod["uid"]].has_caused_restart = True
            log.info("%s %s/%s is restarted, because a pod is cut off", workload[0], namespace.name, workload[1])

    def _report(self, namespace: str, workload: Workload, pods: Sequence[Metadata], why: str) -> None:
        """Record an Event on each pod that has been cut off for long: once for each reason, and before that expires."""
        message = f"this pod is not connected to the store, but {' '.join(workload)} is not being restarted: {why}"
        for pod in pods:
            absence = self._absences[pod["uid"]]
            now = self._clock()
            is_known = absence.reported[0] == why and now - absence.reported[1] < event_schedule.REPEAT_SECONDS
            if is_known or now - absence.since < RECONNECT_SECONDS:
                continue
            absence.reported = why, now
            log.warning("pod %s/%s: %s", namespace, pod["name"], message)
            trouble = Trouble(namespace, pod["name"], pod["uid"], reasons.NOT_RESTARTED, message)
            try:
                write_event(self._api, event_schedule.event(trouble, utc_now()))
            except (ForbiddenError, UnavailableError) as error:  # as in a namespace that is being deleted
                log.warning("pod %s/%s: cannot record an Event: %s", namespace, pod["name"], error)


def _wall_ms() -> int:
    return time.time_ns() // 1_000_000
