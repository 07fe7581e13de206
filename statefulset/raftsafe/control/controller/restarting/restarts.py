"""Restarts workloads whose pods read their secrets once (`raftsafe.io/notify: restart`), as `kubectl rollout restart`
does.

The pod template gets the time as an annotation, and the workload replaces its pods by its own strategy. A pod has the
annotations of the template that it was made from, so one with another time is being replaced. A cause therefore
restarts a workload once, however many pods it has, and not at all if somebody else already has. There are four causes:

- A change. Sidecars report that their files have changed. The restart waits until the pods have the versions that a new
  pod would get, and for the workload's pause (pauses.py).
- A canary. The store names single pods to evict, and then the service accounts whose new pods get the version on trial
  (trials.py).
- An undone canary. Pods that started with its version are replaced at once.
- An ended login, as after `safe rotate --now`. The restart waits for no pause, rolling update or canary.

A foreign secret skips no pause (foreign.py).

Pods without a connection report nothing, and are left to cut_off.py.

Whatever prevents a restart (plan.py) is logged, and recorded as an Event on the pods.

A pod that started with the version of an undone canary is *rejected*. A `workload` is a kind and a name, its `document`
is its API object, and a `moment` is a value of the restart annotation. pauses.py defines *paced* versions.
"""

import logging
import time
from collections.abc import Callable, Container, Iterable, Mapping, Sequence, Set
from typing import Any, Final

from raftsafe.client import merge
from raftsafe.client.errors import ClientError
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.restarting import canary as restart_canary
from raftsafe.control.controller.restarting import evictions, plan
from raftsafe.control.controller.restarting.api import Namespace, may_evict, may_restart
from raftsafe.control.controller.restarting.cut_off import CutOffRestarts
from raftsafe.control.controller.restarting.plan import Metadata, Outdated, Workload
from raftsafe.control.controller.restarting.steps import ACTIVE_SECONDS, Receipts, RestartSteps, TrialRestart
from raftsafe.control.controller.restarting.trials import CanaryRestarts
from raftsafe.control.controller.restarting.versions import Versions
from raftsafe.control.controller.store import Store
from raftsafe.control.injector.restart import WORKLOADS
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube import rolling_update
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

__all__ = ["ACTIVE_SECONDS", "CANNOT_DELETE", "Receipts", "Restarts", "TrialRestart", "log"]

log = logging.getLogger("safe-control")

CANNOT_DELETE: Final = (
    "delete this pod, which is not Ready with an undone version or an ended login; safe-control may not delete it"
)


class Restarts:
    """Restarts workloads in the `served` namespaces. `now` returns the time for the annotation, and `clock` returns
    monotonic seconds.
    """

    def __init__(
        self,
        api: Api,
        store: Store,
        served: Container[str],
        now: Callable[[], str] = utc_now,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api = api
        self._store = store
        self._served = served
        self._now = now
        self._clock = clock
        self._versions = Versions(store)
        self._steps = RestartSteps(api, now, clock)
        self._canaries = CanaryRestarts(self._steps, self._versions, clock)
        self._cut_off = CutOffRestarts(api, store, served, now, clock)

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
        """Handle canaries and outdated pods in each namespace that has some and in which restarts are allowed."""
        affected = {receipt.namespace for receipt in receipts if receipt.connected and _may_need_restart(receipt)}
        running = self._versions.refresh()
        affected.update(first.namespace for canary in running.values() for first in evictions.orders(canary))
        affected.update(name for each in running.values() for name, _ in evictions.awaited_stateful_sets(each))
        if any(canary.is_replacing_pods for canary in running.values()):
            self._steps.note_activity()
        canaries = {name: canary for name, canary in running.items() if canary.restarting}
        admitted = {
            secret: self._canaries.admitted_accounts(receipts, secret, canary) for secret, canary in canaries.items()
        }
        stranded = self._versions.stranded(receipts)
        affected = affected.union(*admitted.values(), (receipt.namespace for receipt in stranded))
        # If the permission is missing, an Event on each pod reports that (controller/trouble.py).
        namespaces = []
        this_pass = Pass()
        for name in sorted(affected):
            with this_pass.step(f"restarts in {name}"):
                if name in self._served and may_restart(self._api, name):
                    namespaces.append(Namespace(self._api, name))
        # Read the receipts again after listing the pods. A StatefulSet's new pod has the name of the old one, whose
        # receipt would otherwise cause another restart.
        by_namespace = _connected_by_namespace(self._store.sidecars().receipts if namespaces else ())
        self._steps.obstacles.refresh()
        for namespace in namespaces:
            connected = by_namespace.get(namespace.name, {})
            # A pod with an undone version goes first, so that the next canary does not take a good one instead.
            with this_pass.step(f"restarts in {namespace.name}"):
                self._replace_outdated(namespace, _of_listed_pods(namespace, stranded) | connected, this_pass)
            for secret, canary in running.items():
                with this_pass.step(f"the canary of {secret} in {namespace.name}"):
                    self._canaries.follow(namespace, admitted.get(secret, {}), connected, secret, canary)

    def _replace_outdated(self, namespace: Namespace, receipts: Receipts, this_pass: Pass) -> None:
        """Replace the namespace's pods that started with an undone version, or whose secrets have changed."""
        reporting = [pod for pod in namespace.pods if pod["name"] in receipts]
        asking = [pod for pod in reporting if _may_need_restart(receipts[pod["name"]])]
        rejected = {pod["name"] for pod in asking if self._versions.rejected_in(receipts[pod["name"]])}
        # Look up only the ReplicaSets with a pod that asks for a restart or prevents one.
        blocking = (pod for pod in reporting if plan.cannot_start(receipts[pod["name"]]))
        concerned = set(map(plan.controller_of, (*asking, *blocking)))
        pods = [pod for pod in reporting if plan.controller_of(pod) in concerned]
        workloads = plan.outdated(pods, receipts, namespace.workload_of, rejected, self._versions.paused)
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
            self._withdraw_release(namespace, receipts, workload, outdated.pods)
            return
        if locked_out and not any(map(self._versions.is_deleted, outdated.versions or ())):
            self._restart_locked_out(namespace, receipts, workload, locked_out)
        if has_rejected and self._may_recover(namespace.path(workload), receipts, outdated.pods):
            self._recover(namespace, receipts, workload, outdated.pods, rejected)
        # If the pods have different versions, the change is still being delivered.
        elif not outdated.mixed and not locked_out:
            self._restart_for_change(namespace, receipts, workload, outdated)

    def _withdraw_release(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, pods: list[Metadata]
    ) -> None:
        """Remove the first pod of a release whose new field was undone. Its replacement waits for the next canary."""
        lacking = [pod for pod in pods if self._versions.has_lost_field(receipts[pod["name"]])]
        if len(lacking) != 1 or workload[0] not in WORKLOADS:
            return
        if not self._may_recover(namespace.path(workload), receipts, lacking):
            return
        if (document := self._steps.read(namespace, workload, lacking)) is not None:
            (pod,) = lacking
            self._remove_first_pod(namespace, workload, document, pod, receipts[pod["name"]].serviceaccount)

    def _may_recover(self, path: str, receipts: Receipts, pods: list[Metadata]) -> bool:
        """Return whether to replace rejected pods now. Each replacement could try a foreign secret's next canary."""
        asking = [receipts[pod["name"]] for pod in pods]
        undone = [(receipt, version) for receipt in asking for version in self._versions.rejected_in(receipt)]
        if not all(merge.is_foreign(receipt, secret) for receipt, (secret, _) in undone):
            return True
        return self._steps.foreign.admit(path, "undo", {version for _, version in undone}, self._clock())

    def _restart_locked_out(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, locked_out: list[Metadata]
    ) -> None:
        """Replace pods whose login has ended. Each new version skips the pause only once, so this cannot loop."""
        if (document := self._steps.read(namespace, workload, locked_out)) is None:
            return
        pods = self._steps.replaceable(namespace, workload, document, locked_out)
        if not plan.is_under_way(document["spec"], pods):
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
            for pod in pods:
                self._delete(namespace, workload, pod, receipts[pod["name"]].serviceaccount)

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
        # An earlier restart is already replacing these pods.
        if plan.is_under_way(document["spec"], pods):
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

    def _recover(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, outdated: list[Metadata], rejected: Set[str]
    ) -> None:
        """Replace a workload's `rejected` pods, which started with a version that never passed its canary.

        A first pod is removed by itself, unless it came from a restart and cannot be evicted. Otherwise, the pod
        template is changed. In a later call, the unready pods that the workload's controller would not replace are
        deleted. New pods no longer get that version, so this cannot repeat and needs no pause.
        """
        if (document := self._steps.read(namespace, workload, outdated)) is None:
            return
        spec = document["spec"]
        pods = [pod for pod in outdated if pod["name"] in rejected]
        replaceable = self._steps.replaceable(namespace, workload, document, pods)
        first = evictions.first_pod(spec, replaceable, namespace.pods)
        if first is not None and may_evict(self._api, namespace.name):
            receipt = receipts[first["name"]]
            is_refused = self._remove_first_pod(namespace, workload, document, first, receipt.serviceaccount)
            # A pause may have restarted the workload because it allows no eviction. Only a restart undoes that.
            if is_refused and restart_canary.is_restarted_since(spec, self._versions.rejected_since_ms(receipt)):
                self._replace_rejected(namespace, workload, document, outdated, rejected)
        elif not plan.is_under_way(spec, replaceable):
            self._replace_rejected(namespace, workload, document, outdated, rejected)
        elif rolling_update.is_observed(document):  # otherwise the replacement would have the old template
            # The update of a StatefulSet waits for an unready pod. The other controllers replace it first.
            stuck = pods if workload[0] == "StatefulSet" else plan.without(pods, replaceable)
            for pod in stuck:
                self._delete(namespace, workload, pod, receipts[pod["name"]].serviceaccount)

    def _remove_first_pod(
        self, namespace: Namespace, workload: Workload, document: Mapping[str, Any], pod: Metadata, account: str
    ) -> bool:
        """Remove a rejected pod without changing its workload. One that still serves needs another that does.

        Return whether its eviction was refused.
        """
        self._steps.note_activity()
        if self._delete(namespace, workload, pod, account) or rolling_update.available(workload[0], document) <= 1:
            return False
        cause = "because its version was undone"
        return evictions.evict(namespace, workload, pod, cause, self._steps.obstacles)

    def _replace_rejected(
        self,
        namespace: Namespace,
        workload: Workload,
        document: Mapping[str, Any],
        outdated: list[Metadata],
        rejected: Set[str],
    ) -> None:
        """Revert the annotation that the canary's restart set, so that pods from before it keep running. If that would
        leave an outdated pod other than a first pod, restart the workload again instead. So does a safe-control that
        was replaced since the canary's restart, because the earlier annotation was only in its memory.
        """
        path = namespace.path(workload)
        moment: str | None = self._now()
        trial = self._steps.trials.get(path)
        is_ours = trial is not None and trial.moment == plan.restarted_at(document["spec"])
        if trial is not None and is_ours:
            left = [pod["name"] for pod in plan.created_at(trial.previous, outdated)]
            moment = trial.previous if len(left) <= 1 and rejected >= set(left) else moment
        try:
            if not namespace.set_restarted_at(workload, document, moment):
                return
        except (ForbiddenError, UnavailableError) as error:
            self._steps.obstacles.report_refusal(namespace.name, workload, outdated, "it cannot be changed", error)
            return
        self._steps.trials.pop(path, None)
        self._steps.note_activity()
        log.info("%s %s/%s replaces its pods with an undone version", workload[0], namespace.name, workload[1])

    def _delete(self, namespace: Namespace, workload: Workload, pod: Metadata, account: str) -> bool:
        """Delete a pod with an undone version or an ended login if it is not Ready, or report why that failed.

        Return whether it was deleted.
        """
        try:
            if namespace.delete_if_unready(pod, account):
                log.info("pod %s/%s is deleted: it is not Ready with an unusable value", namespace.name, pod["name"])
                return True
        except ForbiddenError as error:
            self._steps.obstacles.report_refusal(namespace.name, workload, [pod], CANNOT_DELETE, error)
        except UnavailableError as error:
            self._steps.obstacles.report_refusal(namespace.name, workload, [pod], "this pod cannot be deleted", error)
        return False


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
