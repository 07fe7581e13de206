"""Evicts the pods and restarts the workloads that a canary waits for. restarts.py explains the terms."""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Set

from raftsafe.client import merge
from raftsafe.control.controller.restarting import canary as restart_canary
from raftsafe.control.controller.restarting import evictions as restart_evictions
from raftsafe.control.controller.restarting import plan
from raftsafe.control.controller.restarting.api import Namespace
from raftsafe.control.controller.restarting.canary import CLOCK_SKEW_MS, Candidate
from raftsafe.control.controller.restarting.foreign import BACKS_OFF
from raftsafe.control.controller.restarting.pauses import SecretVersion
from raftsafe.control.controller.restarting.plan import Metadata, Workload
from raftsafe.control.controller.restarting.steps import Receipts, RestartSteps, TrialRestart
from raftsafe.control.controller.restarting.versions import Versions
from raftsafe.control.injector.restart import WORKLOADS, wants_restart
from raftsafe.kube import pod_status
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers import Canary, FirstPod, Sidecar

log = logging.getLogger("safe-control")


class CanaryRestarts:
    """Carries out the store's decisions. `clock` returns monotonic seconds."""

    def __init__(self, steps: RestartSteps, versions: Versions, clock: Callable[[], float]) -> None:
        self._steps = steps
        self._versions = versions
        self._clock = clock

    def follow(
        self, namespace: Namespace, admitted: Mapping[str, Set[str]], receipts: Receipts, secret: str, canary: Canary
    ) -> None:
        """Evict and restart what a canary waits for in one namespace. `admitted` has service accounts by namespace."""
        orders = [first for first in restart_evictions.orders(canary) if first.namespace == namespace.name]
        awaited = [each for name, each in restart_evictions.awaited_stateful_sets(canary) if name == namespace.name]
        accounts = admitted.get(namespace.name)
        # A version cannot be tried until it has been applied to the secret's external system.
        if not (orders or awaited or accounts) or self._versions.awaits_applier(secret):
            return
        for first in orders:
            if first.restart:  # the workload cannot spare a pod, and holds or is needed for a pause
                self._restart_for_first_pod(namespace, receipts, first, secret, canary)
            else:
                self._make_room(namespace, receipts, first, secret, canary)
        for workload in awaited:
            self._report_unready(namespace, receipts, workload, secret, canary)
        if accounts:
            candidates = list(self._candidates(namespace, accounts, receipts, secret, canary))
            self._try_version(namespace, receipts, candidates, secret, canary)
            for each in candidates:
                if each.skipped_as != "last":
                    self._steps.report_unready(namespace, each.workload, list(each.waiting))

    def _report_unready(
        self, namespace: Namespace, receipts: Receipts, workload: Workload, secret: str, canary: Canary
    ) -> None:
        """Report the pods that block a StatefulSet, while the replacement of one would become its first pod."""
        pods = [pod for pod in namespace.pods if plan.controller_of(pod) == workload]
        reported = (receipts.get(pod["name"]) for pod in pods)
        if all(each and restart_canary.waits_for(each, secret, canary.version) for each in reported):
            self._steps.report_unready(namespace, workload, pods)

    def _restart_for_first_pod(
        self, namespace: Namespace, receipts: Receipts, first: FirstPod, secret: str, canary: Canary
    ) -> None:
        """Restart the workload of the pod that the store has named. Only one new pod gets the canary's version."""
        pod = next((pod for pod in namespace.pods if pod["name"] == first.restart), None)
        if pod is None:
            return  # it has been replaced already
        receipt = receipts.get(pod["name"])
        if receipt is None:
            return  # no store node has confirmed its service account
        candidates = self._candidates(namespace, {receipt.serviceaccount}, receipts, secret, canary)
        # Other workloads may share that service account, and only this one is to be restarted.
        own = [each for each in candidates if each.workload == namespace.workload_of(pod)]
        self._try_version(namespace, receipts, own, secret, canary)

    def _make_room(
        self, namespace: Namespace, receipts: Receipts, first: FirstPod, secret: str, canary: Canary
    ) -> None:
        """Evict the pod that the store has named, so that its replacement can try the canary's version."""
        pod = next((pod for pod in namespace.pods if pod["uid"] == first.evict_uid), None)
        if pod is None or pod.get("deletionTimestamp") or not wants_restart(pod.get("annotations")):
            return
        workload = namespace.workload_of(pod)
        receipt = receipts.get(pod["name"])
        if receipt is not None and self._delete_if_stuck(namespace, workload, pod, receipt, secret, canary):
            return
        if receipt is not None and self._delete_if_shared(namespace, workload, pod, receipt, secret, canary):
            return
        # If the secret was deleted before the canary, the old pods lack what a new one gets.
        cannot_start = "" if receipt is None or canary.absent else plan.cannot_start(receipt)
        if self._steps.is_prevented(namespace, workload, [pod], cannot_start):
            return
        path = namespace.path(workload)
        now = self._clock()
        is_foreign = merge.is_foreign(receipt, secret) if receipt else not secret.startswith(f"{namespace.name}/")
        if is_foreign and not (
            self._steps.pauses.is_over(path, now) and self._steps.foreign.admit(path, "evict", pod["uid"], now)
        ):
            self._steps.obstacles.report(namespace.name, workload, [pod], BACKS_OFF.format(secret=secret))
            return
        cause = f"so that one new pod tries version {canary.version} of {secret}"
        restart_evictions.evict(namespace, workload, pod, cause, self._steps.obstacles)

    def _delete_if_stuck(
        self, namespace: Namespace, workload: Workload, pod: Metadata, receipt: Sidecar, secret: str, canary: Canary
    ) -> bool:
        """Delete an unready pod that may lack a field which the canary adds, and return whether it was deleted.

        Only a new pod can get that field. This one would block its workload's update, and with it the canary.
        """
        if workload[0] not in WORKLOADS or merge.is_foreign(receipt, secret) or merge.missing_secrets(receipt):
            return False
        if (added_ms := self._versions.added_fields_ms(secret, canary)) is None:
            return False
        if not receipt.render and pod_status.ms(pod.get("creationTimestamp")) + CLOCK_SKEW_MS < added_ms:
            return False
        return self._delete_if_unready(namespace, workload, pod, receipt, f"without the new fields of {secret}")

    def _delete_if_shared(
        self, namespace: Namespace, workload: Workload, pod: Metadata, receipt: Sidecar, secret: str, canary: Canary
    ) -> bool:
        """Delete a held pod that has failed with the versions of several canaries, and return whether it was deleted.

        It serves nothing, so neither a disruption budget nor a missing permission to evict is a reason to keep it.
        """
        if merge.is_foreign(receipt, secret) or not restart_canary.started_with(receipt, secret, canary.version):
            return False
        return self._delete_if_unready(namespace, workload, pod, receipt, f"with the new values of {secret} and others")

    def _delete_if_unready(
        self, namespace: Namespace, workload: Workload, pod: Metadata, receipt: Sidecar, cause: str
    ) -> bool:
        """Return whether the pod was deleted, and report a refusal. `cause` completes the log line."""
        try:
            is_deleted = namespace.delete_if_unready(pod, receipt.serviceaccount)
        except (ForbiddenError, UnavailableError) as error:
            self._steps.obstacles.report_refusal(namespace.name, workload, [pod], "this pod cannot be deleted", error)
            return False
        if is_deleted:
            log.info("pod %s/%s is deleted: it is not Ready %s", namespace.name, pod["name"], cause)
        return is_deleted

    def admitted_accounts(self, receipts: Iterable[Sidecar], secret: str, canary: Canary) -> dict[str, set[str]]:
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
        trial = (secret, canary.version)
        cause = f"to try version {canary.version} of {secret}"
        for chosen in restart_canary.due(candidates, canary):
            is_foreign = all(merge.is_foreign(receipts[pod["name"]], secret) for pod in chosen.waiting)
            if is_foreign and not self._steps.pauses.is_over(namespace.path(chosen.workload), self._clock()):
                self._steps.obstacles.report(
                    namespace.name, chosen.workload, chosen.waiting, BACKS_OFF.format(secret=secret)
                )
                continue
            paced = set() if is_foreign else {trial}
            previous = plan.restarted_at(chosen.document["spec"])
            if moment := self._steps.restart(
                namespace, chosen.workload, chosen.document, chosen.waiting, paced, cause, {trial}
            ):
                restart = TrialRestart(namespace.name, chosen.workload, trial, moment, previous)
                self._steps.trials[namespace.path(chosen.workload)] = restart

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
            skipped_as = skipped.get("/".join((namespace.name, *workload)), "")
            if skipped_as not in (*restart_canary.NOT_YET, "paused"):
                pods = [
                    pod
                    for pod in pods
                    if not self._delete_if_stuck(namespace, workload, pod, receipts[pod["name"]], secret, canary)
                ]
            judged = [] if self._may_supply_what_is_missing(secret, canary, skipped_as) else pods
            obstacles = [plan.cannot_start(receipts[pod["name"]]) for pod in judged]
            prevented = self._steps.is_prevented(namespace, workload, pods, max(obstacles, default=""))
            if workload[0] in WORKLOADS and (document := self._steps.read(namespace, workload, pods)) is not None:
                replaceable = [] if prevented else self._steps.replaceable(namespace, workload, document, pods)
                has_new_pods = any(pod["name"] in started for pod in owned)
                yield Candidate(workload, document, replaceable, has_new_pods, skipped_as)

    def _may_supply_what_is_missing(self, secret: str, canary: Canary, skipped_as: str) -> bool:
        """Return whether a new pod may get what a workload's pods lack: a deleted secret, or a field that is added."""
        is_down = skipped_as == "unhealthy"
        return canary.absent or (is_down and self._versions.added_fields_ms(secret, canary) is not None)

    def _workloads_of(
        self, namespace: Namespace, accounts: Set[str], trial: SecretVersion
    ) -> dict[Workload, list[Metadata]]:
        """Return the workloads of these service accounts that ask for restarts, without their terminating pods."""
        # In the middle of its restart, a workload may have no pod at all.
        workloads: dict[Workload, list[Metadata]] = {
            restart.workload: []
            for restart in self._steps.trials.values()
            if (restart.namespace, restart.trial) == (namespace.name, trial)
        }
        for pod in (pod for account in sorted(accounts) for pod in namespace.pods_of_account(account)):
            if wants_restart(pod.get("annotations")):
                pods = workloads.setdefault(namespace.workload_of(pod), [])
                if not pod.get("deletionTimestamp"):
                    pods.append(pod)
        return workloads
