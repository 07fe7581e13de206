"""Restarts workloads whose pods read their secrets once (`raftsafe.io/notify: restart`), as `kubectl rollout restart`
does.

The pod template gets the time as an annotation, and the workload replaces its pods by its own strategy. A pod has the
annotations of the template that it was made from, so one with another time is being replaced. A cause therefore
restarts a workload once, however many pods it has, and not at all if somebody else already has. There are four causes:

- A change. Sidecars report that their files have changed. The restart waits until the pods have the versions that a new
  pod would get, and for the workload's pause (pauses.py).
- A canary. Its plan in the store orders the restart (orders.py).
- An undone canary. Pods that started with its version are replaced at once (recovery.py).
- An ended login, as after `safe rotate --now`. The restart waits for no pause, rolling update or canary.


Pods without a connection report nothing, and are left to cut_off.py.

Whatever prevents a restart (plan.py) is logged, and recorded as an Event on the pods.

A pod that started with the version of an undone canary is *rejected*. A `workload` is a kind and a name, its `document`
is its API object, and a `moment` is a value of the restart annotation. pauses.py defines *paced* versions.
"""

import time
from collections.abc import Callable, Container, Iterable, Mapping, Sequence, Set
from typing import Any

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import Namespace, may_restart, new_moment
from raftsafe.control.controller.restarting.cut_off import CutOffRestarts
from raftsafe.control.controller.restarting.orders import Orders
from raftsafe.control.controller.restarting.plan import Metadata, Outdated, Workload
from raftsafe.control.controller.restarting.recovery import Recovery
from raftsafe.control.controller.restarting.steps import Receipts, RestartSteps
from raftsafe.control.controller.restarting.versions import Versions
from raftsafe.control.controller.store import Store
from raftsafe.control.injector.restart import WORKLOADS
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.api.answers import Canary, Sidecar
from raftsafe.model.kube import rolling_update
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE


class Restarts:
    """Restarts workloads in the `served` namespaces. `now` returns the time for the annotation, and `clock` returns
    monotonic seconds.
    """

    def __init__(
        self,
        api: Api,
        store: Store,
        served: Container[str],
        now: Callable[[], str] = new_moment,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api = api
        self._store = store
        self._served = served
        self._clock = clock
        self._versions = Versions(store)
        self._steps = RestartSteps(api, now, clock)
        self._orders = Orders(api, store, served, self._steps, now, clock)
        self._recovery = Recovery(self._steps, self._versions, now, clock)
        self._cut_off = CutOffRestarts(api, store, served, now, clock)

    def follow_plans(self, canaries: Mapping[str, Canary]) -> None:
        """Restart the workloads that these canaries, which are all of the store's, wait for. This is cheap enough to be
        called several times a second. Raises UnavailableError.
        """
        self._versions.note_canaries(canaries)
        try:
            self._orders.carry_out(canaries)
        except ClientError as error:
            raise UnavailableError(f"restarts: {error.message}") from None

    def expect_change(self) -> None:
        """Count a change as in progress, because sidecars are about to report it."""
        self._steps.note_activity()

    def reconcile(self) -> bool:
        """Reconcile all workloads, and return whether a change is in progress, so that the next call should be soon.

        Raises UnavailableError, ForbiddenError."""
        try:
            sidecars = self._store.sidecars()
            self._reconcile_namespaces(sidecars.receipts)
            self._cut_off.reconcile(sidecars)
        except ClientError as error:
            raise UnavailableError(f"restarts: {error.message}") from None
        return self._steps.is_active

    def _reconcile_namespaces(self, receipts: Sequence[Sidecar]) -> None:
        """Replace the outdated pods in each namespace that has some and in which restarts are allowed."""
        affected = {receipt.namespace for receipt in receipts if receipt.connected and _may_need_restart(receipt)}
        self._versions.refresh()
        stranded = self._versions.stranded(receipts)
        affected.update(receipt.namespace for receipt in stranded)
        # If the permission is missing, an Event on each pod reports that (controller/trouble.py).
        namespaces = []
        this_pass = Pass()
        for name in sorted(affected):
            with this_pass.step(f"restarts in {name}"):
                if name in self._served and may_restart(self._api, name):
                    namespace = Namespace(self._api, name)
                    if namespace.pods:
                        namespaces.append(namespace)
        # Read the receipts again after listing the pods. A StatefulSet's new pod has the name of the old one, whose
        # receipt would otherwise cause another restart.
        by_namespace = _connected_by_namespace(self._store.sidecars().receipts if namespaces else ())
        self._steps.obstacles.refresh()
        for namespace in namespaces:
            connected = by_namespace.get(namespace.name, {})
            with this_pass.step(f"restarts in {namespace.name}"):
                self._replace_outdated(namespace, _of_listed_pods(namespace, stranded) | connected, this_pass)

    def _replace_outdated(self, namespace: Namespace, receipts: Receipts, this_pass: Pass) -> None:
        """Replace the namespace's pods that started with an undone version, or whose secrets have changed."""
        reporting = [pod for pod in namespace.pods if pod["name"] in receipts]
        asking = [pod for pod in reporting if _may_need_restart(receipts[pod["name"]])]
        rejected = {pod["name"] for pod in asking if self._versions.rejected_in(receipts[pod["name"]])}
        # Look up only the ReplicaSets with a pod that asks for a restart or prevents one.
        blocking = (pod for pod in reporting if plan.cannot_start(receipts[pod["name"]]))
        concerned = set(map(plan.controller_of, (*asking, *blocking)))
        pods = [pod for pod in reporting if plan.controller_of(pod) in concerned]
        workloads = plan.outdated(pods, receipts, namespace.workload_of, rejected, self._versions.waiting)
        for workload, outdated in workloads.items():
            with this_pass.step(f"a workload in {namespace.name}"):
                self._replace_pods(namespace, receipts, workload, outdated, rejected)

    def _replace_pods(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, outdated: Outdated, rejected: Set[str]
    ) -> None:
        """Replace the outdated pods of one workload, as urgently as their cause requires."""
        others = [pod for pod in outdated.pods if pod["name"] not in rejected]
        has_rejected = len(others) < len(outdated.pods)
        locked_out = [pod for pod in others if self._versions.ended_in(receipts[pod["name"]])]
        if workload[0] == "Job" and not (has_rejected or locked_out):
            return  # it completes with the values that it has
        if self._steps.is_prevented(namespace, workload, outdated.pods, outdated.cannot_start):
            # An unready pod serves nothing, and it would take the place of the next canary's first pod.
            if has_rejected and workload[0] in WORKLOADS:
                self._steps.delete_unready(namespace, receipts, workload, plan.without(outdated.pods, others))
            return
        if locked_out and not any(map(self._versions.is_deleted, outdated.versions or ())):
            self._restart_locked_out(namespace, receipts, workload, locked_out)
        if has_rejected:
            self._recovery.replace(namespace, receipts, workload, outdated.pods, rejected)
        # If the pods have different versions, the change is still being delivered.
        elif not outdated.mixed and not locked_out:
            self._restart_for_change(namespace, receipts, workload, outdated)

    def _restart_locked_out(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, locked_out: list[Metadata]
    ) -> None:
        """Replace pods whose login has ended. Each new version skips the pause only once, so this cannot loop."""
        if (document := self._steps.read(namespace, workload, locked_out)) is None:
            return
        pods = self._steps.replaceable(namespace, workload, document, locked_out)
        if namespace.staying(document, pods):
            versions = {version for pod in pods for version in self._versions.ended_in(receipts[pod["name"]])}
            self._steps.restart(
                namespace, workload, document, pods, versions, "because its login has ended", urgent=True
            )
        else:
            self._unblock_update(namespace, receipts, workload, document, pods)

    def _unblock_update(
        self,
        namespace: Namespace,
        receipts: Receipts,
        workload: Workload,
        document: Mapping[str, Any],
        pods: list[Metadata],
    ) -> None:
        """Delete the unready ones among a StatefulSet's outdated `pods`, because its update would wait for them."""
        if workload[0] == "StatefulSet" and rolling_update.is_observed(document):
            self._steps.delete_unready(namespace, receipts, workload, pods)

    def _restart_for_change(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, outdated: Outdated
    ) -> None:
        """Restart a workload whose secrets have changed, once its pause allows it and its pods have the versions that a
        new pod would get.
        """
        asking = [receipts[pod["name"]] for pod in outdated.pods]
        account = f"{namespace.name}/{asking[0].serviceaccount}"
        # `started` names the secrets that have changed since startup, and `placed` has their versions in the files.
        changed = {(name, receipt.placed.get(name, 0)) for receipt in asking for name in receipt.started or ()}
        paced = {step for each in asking for step in self._versions.paced_in(each) | self._versions.rotated_in(each)}
        path = namespace.path(workload)
        now = self._clock()
        remedies = self._versions.rolled_back_in(asking) | self._versions.written_without_canary_in(asking)
        emergencies = self._steps.pauses.admit_rollbacks(path, now, remedies)
        paced |= emergencies
        if workload[0] == "StatefulSet" and not emergencies and self._is_settled(outdated, account):
            self._steps.report_unready(namespace, workload, outdated.pods)
        if not (emergencies or self._steps.pauses.is_over(path, now) or self._steps.pauses.may_skip(path, paced)):
            return
        if (document := self._steps.read(namespace, workload, outdated.pods)) is None:
            return
        pods = self._steps.replaceable(namespace, workload, document, outdated.pods)
        # An earlier restart or a release is already replacing these pods.
        if not namespace.staying(document, pods):
            self._unblock_update(namespace, receipts, workload, document, pods if emergencies else [])
            return
        if self._is_settled(outdated, account):
            # The value that an emergency replaces may be what keeps the last rolling update from completing.
            cause = "because its secrets have changed"
            is_urgent = self._steps.pauses.may_skip(path, emergencies)
            self._steps.restart(namespace, workload, document, pods, paced, cause, changed, urgent=is_urgent)

    def _is_settled(self, outdated: Outdated, account: str) -> bool:
        """Return whether a new pod of the service account would get the versions that these pods have."""
        return all(self._versions.is_settled(*version, account) for version in (outdated.versions or {}).items())


def _connected_by_namespace(receipts: Iterable[Sidecar]) -> dict[str, dict[str, Sidecar]]:
    by_namespace: dict[str, dict[str, Sidecar]] = {}
    for receipt in receipts:
        if receipt.connected:
            by_namespace.setdefault(receipt.namespace, {})[receipt.pod] = receipt
    return by_namespace


def _of_listed_pods(namespace: Namespace, departed: Iterable[Sidecar]) -> dict[str, Sidecar]:
    """Return the receipts by pod, without those from an earlier pod of the same name."""
    by_name = {receipt.pod: receipt for receipt in departed if receipt.namespace == namespace.name}
    return {
        pod["name"]: receipt
        for pod in namespace.pods
        if (receipt := by_name.get(pod["name"])) and pod_status.ms(pod.get("creationTimestamp")) <= receipt.since_ms
    }


def _may_need_restart(receipt: Sidecar) -> bool:
    """Return whether a sidecar asks for a restart, or may have started with an undone version. Such a pod is
    replaced without waiting for its sidecar's debounce.
    """
    return receipt.notify == RESTART_DUE or bool(receipt.tries_at_startup and receipt.started)
