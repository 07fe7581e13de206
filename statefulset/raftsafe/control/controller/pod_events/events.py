"""Finds problems of pods, using the API server and the store's nodes, and records them as Events on those pods.

A pass that runs out of time leaves the remaining Events to the next, because the Lease is renewed only between tasks.

A *trouble* is one problem of one pod. A *verdict* is the store's answer to whether a service account receives a secret,
and why not.
"""

import functools
import logging
import time
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from typing import Final

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.rollouts import notify_checks
from raftsafe.control.controller import event_schedule, trouble
from raftsafe.control.controller.event_schedule import EventSchedule
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.pod_events import canary_waits, login_troubles, store_outage
from raftsafe.control.controller.pod_events.crash_troubles import CrashTroubles
from raftsafe.control.controller.pod_events.pod_memory import PodMemory
from raftsafe.control.controller.restarting.api import may_restart
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.secrets import SAFE_SECRETS_PATH
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.trouble import Metadata, Trouble
from raftsafe.control.injector.patch import INJECTED
from raftsafe.kube.api import NAMES_ONLY, Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Secret, Sidecar, Verdict
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

log = logging.getLogger("safe-control")

PODS: Final = kube_paths.PODS.everywhere()
ACTIVE_PODS: Final = "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!="
"""Selects pods that are scheduled and have not terminated. This includes Pending pods that wait for their sidecar."""
_PENDING_PODS: Final = "status.phase=Pending,spec.nodeName!="
_POD: Final = ("v1", "Pod")
TIME_BUDGET_SECONDS: Final = 5.0
"""How long one pass may spend on explaining troubles and writing their Events."""


class PodEvents:
    """Runs the periodic checks of pods, which raise UnavailableError or ForbiddenError. `served` holds the namespaces
    that this store serves.
    """

    def __init__(
        self,
        api: Api,
        store: Store,
        namespace: str,
        served: Container[str],
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self._api = api
        self._store = store
        self._namespace = namespace
        self._served = served
        self._now = now
        # Each check has its own schedule, because a schedule forgets the troubles that it is not given.
        self._not_injected = EventSchedule()
        self._sidecars = EventSchedule()
        self._crashes = EventSchedule()
        self._waiting = EventSchedule()
        self._secret_logins = EventSchedule()
        self._crash_troubles = CrashTroubles(store, served)

    def not_injected(self) -> None:
        """Record Events on pods that asked for the sidecar but were created without it."""
        self._write_due(self._not_injected, trouble.not_injected(self._pods(), self._namespace))

    def _pods(self, **query: str) -> Iterator[MutableDocument]:
        """Yield the metadata of the matching pods in the served namespaces."""
        for item in self._api.items(PODS, accept=NAMES_ONLY, **query):
            if item["metadata"]["namespace"] in self._served:
                yield item["metadata"]

    def sidecars(self) -> None:
        """Record Events on pods whose sidecar has a problem or is not connected."""
        try:
            report = self._store.sidecars()
        except ClientError as error:
            if error.exit_code == UNAVAILABLE or error.is_token_refused:
                self._write_due(self._waiting, self._waiting_for_store(self._pending(), ()))
                raise UnavailableError(f"sidecars: {error.message}") from None
            # A permission is missing, as after upgrading only the image. An immediate retry would fill the audit log.
            log.warning("sidecars: %s; are the manifests as new as this image?", error.message)
            return
        injected = list(map(trouble.summary, self._pods(labelSelector=INJECTED, fieldSelector=ACTIVE_PODS)))
        waiting = self._waiting_for_canary()
        may_restart_in = functools.cache(functools.partial(may_restart, self._api))
        troubles = trouble.troubles_of_sidecars(injected, report.receipts, report.stale, report.whole, may_restart_in)
        blocking_rotation = trouble.cannot_follow(injected, report.receipts, self._generated(report.receipts))
        pending = self._pending()
        inits = self._unconnected_inits(pending, report.receipts) if report.whole else ()
        found = (*troubles, *blocking_rotation, *inits, *self._cannot_notify(report.receipts))
        self._write_due(self._sidecars, (each for each in found if not trouble.is_canary_wait(each, waiting)))
        self._write_due(self._waiting, self._waiting_for_store(pending, report.receipts))

    def _waiting_for_canary(self) -> set[str]:
        """Return the UIDs of the pods that have not started, in workloads whose new pods wait for a canary."""
        try:
            workloads = canary_waits.waiting_workloads(self._store.canaries().values())
        except ClientError as error:
            log.warning("cannot determine which pods wait for a canary: %s", error.message)
            return set()
        pods = self._pods(labelSelector=INJECTED, fieldSelector=_PENDING_PODS) if workloads else ()
        return {pod.get("uid", "") for pod in pods if canary_waits.workload_name(pod) in workloads}

    def _pending(self) -> list[Metadata]:
        """Return the injected pods that are scheduled, but whose application has not started."""
        pods = self._pods(labelSelector=INJECTED, fieldSelector=_PENDING_PODS)
        return [trouble.summary(pod) for pod in pods if not pod.get("deletionTimestamp")]

    def _unconnected_inits(self, pending: Sequence[Metadata], receipts: Sequence[Sidecar]) -> Iterator[Trouble]:
        """Yield the troubles of pods in mode init that reach no store node. Only their status tells them from pods that
        have their files, so they are listed again, in the namespaces that have one.
        """
        suspects = trouble.inits_without_connection(pending, receipts)
        this_pass = Pass()
        for namespace in sorted({namespace for namespace, _ in suspects}):
            with this_pass.step(f"init containers in {namespace}"):
                path = kube_paths.PODS.within(namespace)
                pods = self._api.items(path, labelSelector=INJECTED, fieldSelector=_PENDING_PODS)
                yield from trouble.still_fetching(pods, suspects)

    def _waiting_for_store(self, pending: Sequence[Metadata], receipts: Sequence[Sidecar]) -> list[Trouble]:
        """Return a trouble for each pending pod that has not reached the store, if the cause is evident."""
        reached = {(receipt.namespace, receipt.pod) for receipt in receipts}
        waiting = [
            (pod["namespace"], pod["name"], pod.get("uid", ""))
            for pod in pending
            if (pod["namespace"], pod["name"]) not in reached
        ]
        if not waiting or not (cause := store_outage.find_cause(self._api, self._namespace)):
            return []
        message = f"the store cannot be reached: {cause}; `safe doctor` shows the remedy"
        return [
            Trouble(*pod, "StoreUnreachable", message, trouble.SHORT_DELAY_SECONDS, subject=cause) for pod in waiting
        ]

    def crashes(self, memory: PodMemory) -> None:
        """Record Events on pods that crash with the newest version of a secret."""
        try:
            self._write_due(self._crashes, self._crash_troubles.find(memory, time.time_ns() // 1_000_000))
        except ClientError as error:
            log.warning("cannot determine why pods crash: %s", error.message)

    def logins_at_risk(self) -> bool:
        """Record Events on the secrets with a login that a rotation will break.

        Return whether a request has failed that may succeed soon.
        """
        try:
            found = self._store.login_risks()
        except ClientError as error:
            log.warning("cannot determine which logins are at risk: %s", error.message)
            return error.code != "forbidden"
        served = {name: risks for name, risks in found.items() if name.partition("/")[0] in self._served}
        resources = self._api.items(SAFE_SECRETS_PATH, accept=NAMES_ONLY) if served else ()
        troubles = login_troubles.of_secrets(served, (resource["metadata"] for resource in resources))
        return self._write_due(self._secret_logins, troubles, (reconcile.API_VERSION, reconcile.KIND))

    def _cannot_notify(self, receipts: Sequence[Sidecar]) -> Iterator[Trouble]:
        """Yield the troubles of pods whose application cannot be notified. This needs the pods' status, so they are
        listed only in namespaces with a failing check.
        """
        failing: dict[str, list[Sidecar]] = {}
        for receipt in notify_checks.failing(receipts):
            failing.setdefault(receipt.namespace, []).append(receipt)
        this_pass = Pass()
        for namespace in sorted(name for name in failing if name in self._served):
            with this_pass.step(f"notifications in {namespace}"):
                pods = self._api.items(kube_paths.PODS.within(namespace), labelSelector=INJECTED)
                yield from trouble.cannot_notify(pods, failing[namespace], time.time_ns() // 1_000_000)

    def _generated(self, receipts: Sequence[Sidecar]) -> list[Secret]:
        """Return the secrets with generated fields, which are needed to find the pods that block a rotation.

        Only a pod with *pinned* secrets, which its application reads only at startup, can block one. If there is no
        such pod, the store is not asked and the result is empty.
        """
        try:
            return self._store.generated() if any(receipt.pinned for receipt in receipts) else []
        except ClientError as error:
            log.warning("generated secrets: %s", error.message)
            return []

    def _write_due(self, schedule: EventSchedule, troubles: Iterable[Trouble], kind: tuple[str, str] = _POD) -> bool:
        """Write the Events that are due, until the time budget is spent. Ask the store why any secret is missing.

        Return whether one is still due.
        """
        verdicts = _Verdicts(self._store)
        this_pass = Pass()
        began = self._now()
        due = schedule.due(troubles, began)
        unwritten = len(due)
        for problem in due:
            if self._now() - began > TIME_BUDGET_SECONDS:
                break
            explained = verdicts.explain(problem) if problem.lacks else problem
            if explained is None:
                continue
            name = event_schedule.event_name(explained)
            with this_pass.step(f"pod {problem.namespace}/{problem.pod}: cannot record the Event {explained.reason}"):
                try:
                    count = self._write(explained, schedule.count(problem, name), kind)
                except ForbiddenError:  # as in a terminating namespace, so it is not tried again soon
                    schedule.record(problem, name, 0, self._now())
                    unwritten -= 1
                    raise
                schedule.record(problem, name, count, self._now())
                unwritten -= 1
        return bool(unwritten)

    def _write(self, problem: Trouble, count: int, kind: tuple[str, str]) -> int:
        """Create or update the Event, and return its count. `count` is that of this replica's last write, or 0."""
        path = kube_paths.EVENTS.within(problem.namespace)
        name = event_schedule.event_name(problem)
        now = utc_now()
        body = event_schedule.event(problem, now, *kind)
        repeated = {"message": body["message"], "lastTimestamp": now}
        # The patch returns None if the Event has expired, and the Event is then created again.
        if count and self._api.patch(kube_paths.below(path, name), {**repeated, "count": count + 1}) is not None:
            return count + 1
        if self._api.create(path, body) is not None:
            log.warning(
                "%s %s/%s: %s: %s", kind[1].lower(), problem.namespace, problem.pod, problem.reason, problem.message
            )
            return 1
        # Another replica created it first. The patch's response has the count; a get would need another permission.
        existing = self._api.patch(kube_paths.below(path, name), repeated)
        return int((existing or {}).get("count") or 0)


class _Verdicts:
    """Asks the store why workloads lack secrets, and caches the verdicts for one pass. It stops at the first
    failure.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        # The verdicts, by service account and secret.
        self._cache: dict[tuple[str, str], Verdict] = {}
        self._store_failed = False

    def explain(self, problem: Trouble) -> Trouble | None:
        """Return the trouble with the store's explanation, or None if the secrets are allowed or the store failed."""
        if self._store_failed:
            return None
        names = problem.lacks[: trouble.MAX_EXPLAINED_SECRETS]
        try:
            return trouble.with_verdicts(problem, [self._verdict(problem.account, name) for name in names])
        except ClientError as error:
            self._store_failed = True
            log.warning("cannot determine why pods lack secrets: %s", error.message)
            return None

    def _verdict(self, account: str, name: str) -> Verdict:
        """Return the store's verdict on whether the service account receives the secret."""
        key = (account, name)
        if key not in self._cache:
            # A local read is enough: if it is out of date, a later pass corrects it.
            answer = self._store.get(routes.EXPLAIN, account, queries.ExplainQuery(secret=name, consistency="local"))
            self._cache[key] = answer.verdicts[0]
        return self._cache[key]
