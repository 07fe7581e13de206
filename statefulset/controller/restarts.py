"""Restarts workloads whose pods read their secrets once (`raftsafe.io/notify: restart`), as `kubectl rollout restart`
does.

The pod template gets the time as an annotation, and the workload replaces its pods by its own strategy. A pod has the
annotations of the template that it was made from, so one with another time is being replaced. A cause therefore
restarts a workload once, however many pods it has, and not at all if somebody else already has. There are four causes:

- A change. Sidecars report that their files have changed. The restart waits until the pods have the versions that a new
  pod would get, and for the workload's pause (restart_pauses.py).
- A canary. After single pods (restart_evictions.py), the store names the service accounts whose new pods get the
  version on trial (restart_canary.py).
- An undone canary. Pods that started with its version are replaced at once.
- An ended login, as after `safe rotate --now`. The restart waits for no pause, rolling update or canary.

A foreign secret, which is from another namespace and not named by the pod, skips no pause (restart_foreign.py).

Pods without a connection report nothing, and are left to restart_cut_off.py.

Whatever prevents a restart (restart_plan.py) is logged, and recorded as an Event on the pods.

A *receipt* is what a pod's sidecar last reported. A *canary* puts a new version *on trial* in some pods, and is
*undone* if they fail with it; a pod that started with such a version is *rejected*. A `workload` is a kind and a name,
its `document` is its API object, and a `moment` is a value of the restart annotation. A version is *paced* if its
change continues only when the pods have it, and it may then skip the pause between restarts once.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence, Set
from typing import Any, Final, NamedTuple

from node.model import rolling_update
from node.model.answers import Canary, FirstPod, Sidecar
from node.model.workloads import not_replaced
from sidecar.settings.notify_rule import RESTART_DUE
from statefulset.client import merge
from statefulset.client.errors import ClientError
from statefulset.controller import restart_canary, restart_evictions, restart_plan
from statefulset.controller.isolation import Pass
from statefulset.controller.restart_api import Namespace, ObstacleReporter, may_evict, may_restart
from statefulset.controller.restart_canary import Candidate
from statefulset.controller.restart_cut_off import CutOffRestarts
from statefulset.controller.restart_foreign import BACKS_OFF, ForeignSteps
from statefulset.controller.restart_pauses import Pauses, SecretVersion
from statefulset.controller.restart_plan import Metadata, Outdated, Workload
from statefulset.controller.restart_reverts import Reverts
from statefulset.controller.restart_versions import Versions
from statefulset.controller.store import Store
from statefulset.injector.restart import WORKLOADS, wants_restart
from statefulset.kube import pod_status
from statefulset.kube.api import Api, utc_now
from statefulset.kube.errors import ForbiddenError, UnavailableError

log = logging.getLogger("safe-control")

ACTIVE_SECONDS: Final = 120.0
"""How long after a restart the next step of its change is expected."""
CANNOT_DELETE: Final = (
    "this pod is not Ready with an undone version or an ended login, and safe-control may not delete it; delete the "
    "pod, and upgrade the installation so that the ClusterRole raftsafe-restart allows it"
)

Receipts = Mapping[str, Sidecar]
"""The receipts of one namespace's connected sidecars, by pod."""


class TrialRestart(NamedTuple):
    """The last restart of a workload for a canary."""

    namespace: str
    workload: Workload
    trial: SecretVersion
    moment: str
    previous: str | None
    """The annotation that `moment` replaced."""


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
        self._api, self._store, self._served, self._now, self._clock = api, store, served, now, clock
        self._pauses = Pauses()
        self._foreign = ForeignSteps()
        self._reverts = Reverts()
        self._cut_off = CutOffRestarts(api, store, served, now, clock)
        self._versions = Versions(store)
        self._obstacles = ObstacleReporter(api, clock)
        self._trials: dict[str, TrialRestart] = {}  # by workload path; losing it only costs a restart
        # Until this monotonic time, a change counts as in progress.
        self._active_until = 0.0

    def reconcile(self) -> bool:
        """Reconcile all workloads, and return whether a change is in progress, so that the next call should be soon.

        Raises UnavailableError, ForbiddenError."""
        try:
            sidecars = self._store.sidecars()
            self._reconcile_namespaces(sidecars.receipts)
            self._cut_off.reconcile(sidecars)
        except ClientError as error:
            raise UnavailableError(f"restarts: {error.message}") from None
        return self._clock() < self._active_until

    def _reconcile_namespaces(self, receipts: Sequence[Sidecar]) -> None:
        """Handle canaries and outdated pods in each namespace that has some and in which restarts are allowed."""
        affected = {receipt.namespace for receipt in receipts if receipt.connected and _may_need_restart(receipt)}
        running = self._versions.refresh()
        affected.update(first.namespace for canary in running.values() for first in restart_evictions.orders(canary))
        if any(canary.is_replacing_pods for canary in running.values()):
            self._active_until = self._clock() + ACTIVE_SECONDS
        canaries = {name: canary for name, canary in running.items() if canary.restarting}
        admitted = {secret: self._admitted_accounts(receipts, secret, canary) for secret, canary in canaries.items()}
        stranded = self._versions.stranded(receipts)
        affected = affected.union(*admitted.values(), (receipt.namespace for receipt in stranded))
        # If the permission is missing, an Event on each pod reports that (trouble.py).
        namespaces, this_pass = [], Pass()
        for name in sorted(affected):
            with this_pass.step(f"restarts in {name}"):
                if name in self._served and may_restart(self._api, name):
                    namespaces.append(Namespace(self._api, name))
        # Read the receipts again after listing the pods. A StatefulSet's new pod has the name of the old one, whose
        # receipt would otherwise cause another restart.
        by_namespace = _connected_by_namespace(self._store.sidecars().receipts if namespaces else ())
        self._obstacles.refresh()
        for namespace in namespaces:
            connected = by_namespace.get(namespace.name, {})
            for secret, canary in running.items():
                with this_pass.step(f"the canary of {secret} in {namespace.name}"):
                    self._follow_canary(namespace, admitted.get(secret, {}), connected, secret, canary)
            with this_pass.step(f"restarts in {namespace.name}"):
                self._replace_outdated(namespace, _of_listed_pods(namespace, stranded) | connected, this_pass)

    # -- a canary --------------------------------------------------------------------------------------------------

    def _follow_canary(
        self, namespace: Namespace, admitted: Mapping[str, Set[str]], receipts: Receipts, secret: str, canary: Canary
    ) -> None:
        """Evict and restart what a canary waits for in one namespace. `admitted` has service accounts by namespace."""
        evictions = [first for first in restart_evictions.orders(canary) if first.namespace == namespace.name]
        accounts = admitted.get(namespace.name)
        # A version is held, and cannot be tried, until it has been applied to the secret's external system.
        if not (evictions or accounts) or self._versions.is_held(secret):
            return
        for first in evictions:
            self._make_room(namespace, receipts, first, secret, canary)
        if accounts:
            candidates = list(self._candidates(namespace, accounts, receipts, secret, canary))
            self._try_version(namespace, receipts, candidates, secret, canary)

    def _make_room(
        self, namespace: Namespace, receipts: Receipts, first: FirstPod, secret: str, canary: Canary
    ) -> None:
        """Evict the pod that the store has named, so that its replacement can try the canary's version."""
        pod = next((pod for pod in namespace.pods if pod["uid"] == first.evict_uid), None)
        if pod is None or pod.get("deletionTimestamp") or not wants_restart(pod.get("annotations")):
            return
        workload, receipt = namespace.workload_of(pod), receipts.get(pod["name"])
        # If the secret was deleted before the canary, the old pods lack what a new one gets.
        cannot_start = "" if receipt is None or canary.absent else restart_plan.cannot_start(receipt)
        if self._is_prevented(namespace, workload, [pod], cannot_start):
            return
        path, now = namespace.path(workload), self._clock()
        is_foreign = merge.is_foreign(receipt, secret) if receipt else not secret.startswith(f"{namespace.name}/")
        if is_foreign and not (self._pauses.is_over(path, now) and self._foreign.admit(path, "evict", pod["uid"], now)):
            self._obstacles.report(namespace.name, workload, [pod], BACKS_OFF.format(secret=secret))
            return
        cause = f"so that one new pod tries version {canary.version} of {secret}"
        restart_evictions.evict(namespace, workload, pod, cause, self._obstacles)

    def _admitted_accounts(self, receipts: Iterable[Sidecar], secret: str, canary: Canary) -> dict[str, set[str]]:
        """Return the names of the service accounts whose workloads may be due for a canary, by namespace."""
        waiting = {
            f"{receipt.namespace}/{receipt.serviceaccount}"
            for receipt in receipts
            if receipt.connected and restart_canary.waits_for(receipt, secret, canary.version)
        }
        accounts: dict[str, set[str]] = {}
        for account in waiting | {canary.restarting}:
            if self._versions.is_admitted(secret, canary, account):
                namespace, _, name = account.partition("/")
                accounts.setdefault(namespace, set()).add(name)
        return accounts

    def _try_version(
        self, namespace: Namespace, receipts: Receipts, candidates: list[Candidate], secret: str, canary: Canary
    ) -> None:
        """Restart the workloads that are due to try the canary's version, and remember those restarts."""
        trial, cause = (secret, canary.version), f"to try version {canary.version} of {secret}"
        for chosen in restart_canary.due(candidates, canary):
            is_foreign = all(merge.is_foreign(receipts[pod["name"]], secret) for pod in chosen.waiting)
            if is_foreign and not self._pauses.is_over(namespace.path(chosen.workload), self._clock()):
                self._obstacles.report(namespace.name, chosen.workload, chosen.waiting, BACKS_OFF.format(secret=secret))
                continue
            paced, previous = set() if is_foreign else {trial}, restart_plan.restarted_at(chosen.document["spec"])
            if moment := self._restart(
                namespace, chosen.workload, chosen.document, chosen.waiting, paced, cause, {trial}
            ):
                restart = TrialRestart(namespace.name, chosen.workload, trial, moment, previous)
                self._trials[namespace.path(chosen.workload)] = restart

    def _candidates(
        self, namespace: Namespace, accounts: Set[str], receipts: Receipts, secret: str, canary: Canary
    ) -> Iterator[Candidate]:
        """Yield the workloads of these service accounts, each with the pods that a restart would replace."""
        skipped = self._versions.skipped(secret) | dict.fromkeys(canary.last, "last")
        started = {
            pod for pod, receipt in receipts.items() if restart_canary.started_with(receipt, secret, canary.version)
        }
        waiting = {
            pod for pod, receipt in receipts.items() if restart_canary.waits_for(receipt, secret, canary.version)
        }
        listed_first = {pod["uid"] for pod in namespace.pods}  # only these pods are older than the receipts
        for workload, owned in self._workloads_of(namespace, accounts, (secret, canary.version)).items():
            pods = [pod for pod in owned if pod["name"] in waiting and pod["uid"] in listed_first]
            # If the secret was deleted before the canary, the old pods lack what a new one gets.
            obstacles = [restart_plan.cannot_start(receipts[pod["name"]]) for pod in pods if not canary.absent]
            prevented = self._is_prevented(namespace, workload, pods, max(obstacles, default=""))
            if workload[0] in WORKLOADS and (document := self._read(namespace, workload, pods)) is not None:
                replaceable = [] if prevented else self._replaceable(namespace, workload, document, pods)
                has_new_pods = any(pod["name"] in started for pod in owned)
                skipped_as = skipped.get("/".join((namespace.name, *workload)), "")
                yield Candidate(workload, document, replaceable, has_new_pods, skipped_as)

    def _workloads_of(
        self, namespace: Namespace, accounts: Set[str], trial: SecretVersion
    ) -> dict[Workload, list[Metadata]]:
        """Return the workloads of these service accounts that ask for restarts, without their terminating pods."""
        # In the middle of its restart, a workload may have no pod at all.
        workloads: dict[Workload, list[Metadata]] = {
            restart.workload: []
            for restart in self._trials.values()
            if (restart.namespace, restart.trial) == (namespace.name, trial)
        }
        for pod in (pod for account in sorted(accounts) for pod in namespace.pods_of_account(account)):
            if wants_restart(pod.get("annotations")):
                pods = workloads.setdefault(namespace.workload_of(pod), [])
                if not pod.get("deletionTimestamp"):
                    pods.append(pod)
        return workloads

    # -- a change, or an undone canary -----------------------------------------------------------------------------

    def _replace_outdated(self, namespace: Namespace, receipts: Receipts, this_pass: Pass) -> None:
        """Replace the namespace's pods that started with an undone version, or whose secrets have changed."""
        reporting = [pod for pod in namespace.pods if pod["name"] in receipts]
        asking = [pod for pod in reporting if _may_need_restart(receipts[pod["name"]])]
        rejected = {pod["name"] for pod in asking if self._versions.rejected_in(receipts[pod["name"]])}
        # Look up only the ReplicaSets with a pod that asks for a restart or prevents one.
        blocking = (pod for pod in reporting if restart_plan.cannot_start(receipts[pod["name"]]))
        concerned = set(map(restart_plan.controller_of, (*asking, *blocking)))
        pods = [pod for pod in reporting if restart_plan.controller_of(pod) in concerned]
        for workload, outdated in restart_plan.outdated(pods, receipts, namespace.workload_of, rejected).items():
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
        if self._is_prevented(namespace, workload, outdated.pods, outdated.cannot_start):
            return
        if locked_out and not any(map(self._versions.is_deleted, outdated.versions or ())):
            self._restart_locked_out(namespace, receipts, workload, locked_out)
        if has_rejected and self._may_recover(namespace.path(workload), receipts, outdated.pods):
            self._recover(namespace, receipts, workload, outdated.pods, rejected)
        # If the pods have different versions, the change is still being delivered.
        elif not outdated.mixed and not locked_out:
            self._restart_for_change(namespace, receipts, workload, outdated)

    def _may_recover(self, path: str, receipts: Receipts, pods: list[Metadata]) -> bool:
        """Return whether to replace rejected pods now. Each replacement could try a foreign secret's next canary."""
        asking = [receipts[pod["name"]] for pod in pods]
        undone = [(receipt, version) for receipt in asking for version in self._versions.rejected_in(receipt)]
        if not all(merge.is_foreign(receipt, secret) for receipt, (secret, _) in undone):
            return True
        return self._foreign.admit(path, "undo", {version for _, version in undone}, self._clock())

    def _restart_locked_out(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, locked_out: list[Metadata]
    ) -> None:
        """Replace pods whose login has ended. Each new version skips the pause only once, so this cannot loop."""
        if (document := self._read(namespace, workload, locked_out)) is None:
            return
        pods = self._replaceable(namespace, workload, document, locked_out)
        if not restart_plan.is_under_way(document["spec"], pods):
            versions = {version for pod in pods for version in self._versions.ended_in(receipts[pod["name"]])}
            self._restart(namespace, workload, document, pods, versions, "because its login has ended", urgent=True)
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
        path, now = namespace.path(workload), self._clock()
        rollbacks = self._pauses.admit_rollbacks(path, now, self._versions.rolled_back_in(asking))
        paced |= rollbacks
        if not (rollbacks or self._pauses.is_over(path, now) or self._pauses.may_skip(path, paced)):
            return
        if (document := self._read(namespace, workload, outdated.pods)) is None:
            return
        pods = self._replaceable(namespace, workload, document, outdated.pods)
        # An earlier restart is already replacing these pods.
        if restart_plan.is_under_way(document["spec"], pods):
            self._unblock_update(namespace, receipts, workload, document, pods if rollbacks else [])
            return
        # A version is *settled* if a new pod of this service account would get it.
        if all(
            self._versions.is_settled(name, version, account) for name, version in (outdated.versions or {}).items()
        ):
            # The value that a rollback replaces may be what keeps the last rolling update from completing.
            cause, is_urgent = "because its secrets have changed", self._pauses.may_skip(path, rollbacks)
            self._restart(namespace, workload, document, pods, paced, cause, changed, urgent=is_urgent)

    def _recover(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, outdated: list[Metadata], rejected: Set[str]
    ) -> None:
        """Replace a workload's `rejected` pods, which started with a version that never passed its canary.

        A first pod is removed by itself. Otherwise, the pod template is changed. In a later call, the unready pods that
        the workload's controller would not replace are deleted. New pods no longer get that version, so this cannot
        repeat and needs no pause.
        """
        if (document := self._read(namespace, workload, outdated)) is None:
            return
        spec = document["spec"]
        pods = [pod for pod in outdated if pod["name"] in rejected]
        replaceable = self._replaceable(namespace, workload, document, pods)
        first = restart_evictions.first_pod(spec, replaceable, namespace.pods)
        if first is not None and may_evict(self._api, namespace.name):
            self._remove_first_pod(namespace, workload, document, first, receipts[first["name"]].serviceaccount)
        elif not restart_plan.is_under_way(spec, replaceable):
            self._replace_rejected(namespace, workload, document, outdated, rejected)
        elif rolling_update.is_observed(document):  # otherwise the replacement would have the old template
            # The update of a StatefulSet waits for an unready pod. The other controllers replace it first.
            stuck = pods if workload[0] == "StatefulSet" else restart_plan.without(pods, replaceable)
            for pod in stuck:
                self._delete(namespace, workload, pod, receipts[pod["name"]].serviceaccount)

    def _remove_first_pod(
        self, namespace: Namespace, workload: Workload, document: Mapping[str, Any], pod: Metadata, account: str
    ) -> None:
        """Remove a rejected pod without changing its workload. One that still serves needs another that does."""
        self._active_until = self._clock() + ACTIVE_SECONDS
        if not self._delete(namespace, workload, pod, account) and rolling_update.available(workload[0], document) > 1:
            restart_evictions.evict(namespace, workload, pod, "because its version was undone", self._obstacles)

    def _replace_rejected(
        self,
        namespace: Namespace,
        workload: Workload,
        document: Mapping[str, Any],
        outdated: list[Metadata],
        rejected: Set[str],
    ) -> None:
        """Revert the annotation that the canary's restart set, so that pods from before it keep running. If that would
        leave an outdated pod other than a first pod, restart the workload again instead.
        """
        path = namespace.path(workload)
        moment: str | None = self._now()
        trial = self._trials.get(path)
        is_ours = trial is not None and trial.moment == restart_plan.restarted_at(document["spec"])
        if trial is not None and is_ours:
            left = [pod["name"] for pod in restart_plan.created_at(trial.previous, outdated)]
            moment = trial.previous if len(left) <= 1 and rejected >= set(left) else moment
        try:
            if not namespace.set_restarted_at(workload, document, moment):
                return
        except (ForbiddenError, UnavailableError) as error:
            self._obstacles.report(namespace.name, workload, outdated, str(error))
            return
        self._trials.pop(path, None)
        self._active_until = self._clock() + ACTIVE_SECONDS
        log.info("%s %s/%s replaces its pods with an undone version", workload[0], namespace.name, workload[1])

    def _delete(self, namespace: Namespace, workload: Workload, pod: Metadata, account: str) -> bool:
        """Delete a pod with an undone version or an ended login if it is not Ready, or report why that failed.

        Return whether it was deleted.
        """
        try:
            if namespace.delete_if_unready(pod, account):
                log.info("pod %s/%s is deleted: it is not Ready with an unusable value", namespace.name, pod["name"])
                return True
        except ForbiddenError:
            self._obstacles.report(namespace.name, workload, [pod], CANNOT_DELETE)
        except UnavailableError as error:
            self._obstacles.report(namespace.name, workload, [pod], str(error))
        return False

    # -- common steps ----------------------------------------------------------------------------------------------

    def _is_prevented(self, namespace: Namespace, workload: Workload, pods: list[Metadata], cannot_start: str) -> bool:
        """Return whether the workload cannot be restarted, and report the reason on `pods`."""
        why = f"new pods would not start: {cannot_start}" if cannot_start else restart_plan.unsupported(*workload)
        if why and pods:
            self._obstacles.report(namespace.name, workload, pods, why)
        return bool(why)

    def _read(self, namespace: Namespace, workload: Workload, pods: list[Metadata]) -> Mapping[str, Any] | None:
        """Return the workload. If it is missing or forbidden, report that and return None, so that others proceed."""
        try:
            if (document := namespace.read(workload)) is not None:
                return document
            why = "it does not exist in the API group apps; delete its pods"
        except ForbiddenError as error:
            why = str(error)
        if pods:
            self._obstacles.report(namespace.name, workload, pods, why)
        return None

    def _replaceable(
        self, namespace: Namespace, workload: Workload, document: Mapping[str, Any], pods: list[Metadata]
    ) -> list[Metadata]:
        """Return the pods that a new template would replace, and report the others."""
        kept, why = not_replaced(workload[1], document["spec"], pods)
        if kept:
            self._obstacles.report(namespace.name, workload, kept, why)
        return restart_plan.without(pods, kept)

    def _restart(
        self,
        namespace: Namespace,
        workload: Workload,
        document: Mapping[str, Any],
        pods: Sequence[Metadata],
        paced: Set[SecretVersion],
        cause: str,
        changed: Set[SecretVersion] = frozenset(),
        *,
        urgent: bool = False,
    ) -> str:
        """Restart a workload unless it is too soon. Return the new annotation, or "" if nothing has changed.

        `pods` get an Event if the restart fails. `paced` has the versions that may skip the pause, and `cause`
        completes the log line. `changed` has any other versions that the restart is for. An `urgent` restart skips
        the pause even during a rolling update.
        """
        (kind, name), path, now = workload, namespace.path(workload), self._clock()
        if why := self._reverts.obstacle(path, document, paced | changed):
            self._obstacles.report(namespace.name, workload, pods, why)
            return ""
        skips_pause = self._pauses.may_skip(path, paced) and (urgent or rolling_update.is_rolled_out(kind, document))
        if not skips_pause and not self._pauses.is_over(path, now):
            return ""
        moment = self._now()
        try:
            if not namespace.set_restarted_at(workload, document, moment):
                return ""
            outcome = f"is restarted, {cause}"
            self._reverts.record(path, document, paced | changed, moment)
            self._active_until = now + ACTIVE_SECONDS
            self._trials.pop(path, None)
        except (ForbiddenError, UnavailableError) as error:
            # A namespace's policy or an unavailable webhook may reject the patch. That must not block other workloads.
            outcome, moment = f"has to be restarted, {cause}: {error}", ""
            self._obstacles.write_events(namespace.name, workload, pods, str(error))
        if skips_pause:
            self._pauses.skip(path, now, paced)
        else:
            outcome += f"; the next restart is in {self._pauses.begin(path, now):.0f} s at the earliest"
        log.info("%s %s/%s %s", kind, namespace.name, name, outcome)
        return moment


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
