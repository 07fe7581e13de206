"""Schedules and runs the controller's tasks.

A task reconciles one SafeSecret or one namespace's CA bundle, or is periodic. The queue holds each task once, with the
time at which it is due, so many changes to one resource cause one reconciliation.

A *CA bundle* is the ConfigMap with the store's CA that injected pods mount. A cluster may have several stores, and
`namespace in self._webhooks` is true if this one serves the namespace.
"""

import enum
import itertools
import logging
import math
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller import bundle, canary_poll
from raftsafe.control.controller.namespaces.deletions import NAMESPACES, Deletions, inherits_grants
from raftsafe.control.controller.pod_events.events import PODS, PodEvents
from raftsafe.control.controller.pod_events.pod_memory import PodMemory
from raftsafe.control.controller.quorum.disruptions import DisruptionCheck
from raftsafe.control.controller.quorum.members import Members
from raftsafe.control.controller.refusals import Refusals
from raftsafe.control.controller.replacement.act import Replacer
from raftsafe.control.controller.replacement.report import IDLE_INTERVAL_SECONDS, Replacements
from raftsafe.control.controller.restarting.api import MAX_PODS_PER_WORKLOAD
from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.control.controller.safesecrets.canary_events import CanaryEvents
from raftsafe.control.controller.safesecrets.edits import Edits
from raftsafe.control.controller.safesecrets.secrets import SAFE_SECRETS_PATH, SecretReconciler, path_of
from raftsafe.control.controller.services import Services
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.task_queue import TaskQueue
from raftsafe.control.controller.webhook import RECREATE_AFTER_SECONDS, Webhooks
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.restart import wants_restart
from raftsafe.control.injector.serving.certificate import CHECK_INTERVAL_SECONDS, Certificate
from raftsafe.kube import pod_health
from raftsafe.kube.api import JSON, NAMES_ONLY, Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

log = logging.getLogger("safe-control")


@dataclass(frozen=True)
class SecretTask:
    """Reconciles one SafeSecret."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"secret {self.namespace}/{self.name}"


@dataclass(frozen=True)
class BundleTask:
    """Reconciles the CA bundle of one namespace."""

    namespace: str

    def __str__(self) -> str:
        return f"bundle {self.namespace}"


class PeriodicTask(enum.StrEnum):
    """A task that repeats at an interval. The value is its name in the log."""

    WEBHOOK = "webhook"
    NOT_INJECTED = "missed"
    SIDECARS = "unserved"
    MEMBERS = "members"
    MACHINES = "machines"
    AUTHORITY = "authority"
    RESTARTS = "restarts"
    PLANS = "plans"
    CANARIES = "canaries"
    WRITES = "writes"
    CRASHES = "crashes"
    LOGINS = "logins"
    SERVICES = "services"
    NAMESPACES = "namespaces"


Task = SecretTask | BundleTask | PeriodicTask

REFUSED_RETRY_SECONDS: Final = 300.0
"""The delay before repeating a request that the store has refused. Each refusal adds a line to its audit log."""
RETRY_SECONDS: Final = 5.0
"""The delay before a failed task is retried."""
ACTIVE_RESTARTS_SECONDS: Final = 2.0
"""The interval between reconciliations of restarts while a change is in progress."""
_REPORT_SECONDS: Final = 0.3
"""How long sidecars take to report that a canary has ended."""
_EDITS_SECONDS: Final = 1.0
"""How long new specs of SafeSecrets may keep all other tasks waiting."""
_NEW_NAMESPACES_SECONDS: Final = 1.0
"""How long new namespaces are collected before they are recorded. Deleting one takes longer."""
_LOGINS_RETRY_SECONDS: Final = 15.0
"""The delay after a failed request for the logins at risk."""
_SECRET_PATIENCE_SECONDS: Final = 5.0
"""How long other tasks may keep all SafeSecrets waiting. With a slow API server, some periodic task is always due."""
PERIOD_SECONDS: Final = {
    PeriodicTask.WEBHOOK: CHECK_INTERVAL_SECONDS,
    PeriodicTask.NOT_INJECTED: 300.0,
    PeriodicTask.SIDECARS: 60.0,
    PeriodicTask.MEMBERS: 5.0,
    PeriodicTask.MACHINES: IDLE_INTERVAL_SECONDS,
    PeriodicTask.AUTHORITY: 5.0,
    PeriodicTask.RESTARTS: 10.0,
    PeriodicTask.PLANS: canary_poll.IDLE_SECONDS,
    PeriodicTask.CANARIES: 5.0,
    PeriodicTask.WRITES: 2.0,
    PeriodicTask.CRASHES: 15.0,
    PeriodicTask.LOGINS: 300.0,
    PeriodicTask.SERVICES: 10.0,
    PeriodicTask.NAMESPACES: 60.0,
}
"""The interval of each periodic task. These check state for which there is no watch, or whose watch can have gaps."""
CONFIG_MAPS: Final = kube_paths.CONFIG_MAPS.everywhere()


def _turn_group(task: Task) -> str | None:
    """Return the namespace in whose turn a task runs, or None for a task that precedes all SafeSecrets."""
    return task.namespace if isinstance(task, SecretTask) else None


def _delay_after(error: ClientError) -> float:
    """Return the seconds until a poll that the store has refused is repeated. Raises UnavailableError otherwise."""
    if error.exit_code == UNAVAILABLE or error.is_token_refused:
        raise UnavailableError(error.message) from None
    return REFUSED_RETRY_SECONDS


class Tasks:
    """The task queue, and the code that runs each task. Watch threads add tasks, and one worker takes and runs them."""

    def __init__(
        self,
        api: Api,
        secrets: SecretReconciler,
        events: PodEvents,
        store: Store,
        certificate: Certificate,
        webhooks: Webhooks,
        restarts: Restarts,
        namespace: str,
        ca: Callable[[], str],
        now: Callable[[], float] = time.monotonic,
        replace_after: float | None = None,
        disruptions: DisruptionCheck | None = None,
    ) -> None:
        """Create the queue, with every periodic task due at once.

        `ca` returns the PEM certificate with which sidecars verify the nodes, and may raise UnavailableError.
        `replace_after` is how many seconds a Kubernetes node must be down before its member is replaced, or None for
        never. `disruptions` checks whether a member may be stopped, by default through `store`.
        """
        self._api = api
        self._secrets = secrets
        self._events = events
        self._store = store
        self._certificate = certificate
        self._webhooks = webhooks
        self._namespace = namespace
        # The restart task does nothing until a pod that asks for restarts has been seen (`_restart_asked`).
        self._restarts = restarts
        self._restart_asked = False
        self._pod_memory = PodMemory()
        self._services = Services(api, namespace, now)
        self._deletions = Deletions(api, store, namespace)
        self._refusals = Refusals(api, now)
        self._canaries = CanaryEvents(api, store, webhooks)
        self._poll = canary_poll.CanaryPoll(store, now)
        self._edits = Edits()
        # The log index up to which the store's writes have queued their SafeSecrets.
        self._followed_index: int | None = None
        self._replacements = Replacements(api, Replacer(api, store, namespace), replace_after)
        self._members = Members(api, store, namespace, self._refusals, disruptions, now)
        self._ca = ca
        self._now = now
        # Tasks in namespaces that this store does not serve. They are checked again when the labels are next read.
        self._skipped: dict[Task, str] = {}  # task -> namespace
        self._has_bundle: set[str] = set()  # namespaces, as the watch last reported them
        # Guards the queues, and wakes the worker.
        self._changed = threading.Condition()
        self._queue: TaskQueue[Task] = TaskQueue(_turn_group, _SECRET_PATIENCE_SECONDS)
        # The SafeSecrets with a new spec, and since when only they have been taken.
        self._edited: TaskQueue[Task] = TaskQueue(_turn_group)
        self._edits_since: float | None = None
        for task in PERIOD_SECONDS:
            self._queue.add(task, 0.0)
        # The webhook task runs first, because it determines which namespaces this store serves.
        self._queue.add(PeriodicTask.WEBHOOK, -1.0)

    def watches(self) -> Iterator[tuple[str, Callable[[str, MutableDocument], None], dict[str, str]]]:
        """Yield the path, the event handler and the query of each watch that the controller needs."""
        yield SAFE_SECRETS_PATH, self._on_secret_event, {}
        yield PODS, self._on_pod_event, {"labelSelector": INJECTED, "accept": JSON}
        # The role allows access only to ConfigMaps with this name.
        yield CONFIG_MAPS, self._on_bundle_event, {"fieldSelector": kube_paths.by_name(bundle.BUNDLE)}
        yield NAMESPACES, self._on_namespace_event, {}

    def _on_namespace_event(self, event: str, namespace: MutableDocument) -> None:
        is_leaving = event == "DELETED" or namespace["metadata"].get("deletionTimestamp")
        self.add(PeriodicTask.NAMESPACES, 0.0 if is_leaving else _NEW_NAMESPACES_SECONDS)

    def _on_bundle_event(self, event: str, config_map: MutableDocument) -> None:
        """Queue a check of the CA bundle, and note whether it exists."""
        namespace = config_map["metadata"]["namespace"]
        if event == "DELETED":
            self._has_bundle.discard(namespace)
        else:
            self._has_bundle.add(namespace)
        self.add(BundleTask(namespace))

    def _on_pod_event(self, event: str, pod: MutableDocument) -> None:
        """Queue the CA bundle for a new pod, remember its health, and note whether any pod asks for restarts.

        Only a new pod can be the first in its namespace. Once the bundle exists, its own watch reports changes. The
        check then only covers a deletion that the watch missed, so a burst of pods shares a later one.
        """
        if event == "ADDED":
            namespace = pod["metadata"]["namespace"]
            self.add(BundleTask(namespace), RETRY_SECONDS if namespace in self._has_bundle else 0.0)
        elif event == "DELETED" and pod["metadata"]["namespace"] in self._deletions.emptying:
            self.add(PeriodicTask.NAMESPACES)
        self._restart_asked = self._restart_asked or wants_restart(pod["metadata"].get("annotations"))
        self._pod_memory.record(pod_health.observe(pod, time.time_ns() // 1_000_000), deleted=event == "DELETED")

    def _on_secret_event(self, event: str, resource: MutableDocument) -> None:
        """Queue a changed SafeSecret, or dequeue a deleted one. A replica without the Lease takes no tasks, so deleted
        resources would otherwise accumulate.
        """
        metadata = resource["metadata"]
        task = SecretTask(metadata["namespace"], metadata["name"])
        name = f"{task.namespace}/{task.name}"
        if event == "DELETED" and task.namespace in self._deletions.emptying:
            self.add(PeriodicTask.NAMESPACES)
        with self._changed:
            if event == "DELETED":
                self._edits.forget(name)
                self._edited.remove(task)
                self._queue.remove(task)
                return
            is_edited = self._edits.record(name, metadata, time.time_ns() // 1_000_000)
            (self._edited if is_edited else self._queue).add(task, self._now())
            self._changed.notify_all()

    def add(self, task: Task, after: float = 0.0) -> None:
        """Schedule a task to run in `after` seconds, unless it is already due sooner."""
        moment = self._now() + after
        with self._changed:
            self._queue.add(task, moment)
            self._changed.notify_all()

    def retry(self, task: Task) -> None:
        self.add(task, RETRY_SECONDS)

    def due(self) -> Task | None:
        """Remove and return the most urgent task that is due, or None.

        A new spec of a SafeSecret comes first. It must be written before the pods of the same deployment start, or they
        get the old values, and secrets are tried together only if they are written together.

        Other SafeSecrets come last, because each watch starts with all of them, and a namespace's first pod cannot
        start without its bundle. The namespaces take turns. One SafeSecret runs every few seconds in any case.
        """
        with self._changed:
            now = self._now()
            if self._edits_since is None:
                self._edits_since = now
            if now - self._edits_since < _EDITS_SECONDS and (task := self._edited.take(now)):
                return task
            self._edits_since = None
            return self._queue.take(now) or self._edited.take(now)

    def wait_for_work(self, timeout: float) -> None:
        """Sleep until a task is due or added, `wake` is called, or `timeout` seconds have passed.

        Waking promptly matters: a kubelet that does not find a namespace's bundle reports that on the pod, and backs
        off.
        """
        with self._changed:
            due_at = min(self._queue.next_due_at(math.inf), self._edited.next_due_at(math.inf))
            self._changed.wait(max(0.0, min(timeout, due_at - self._now())))

    def wake(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def do(self, task: Task) -> None:
        """Run a task and schedule its next run. If this raises UnavailableError or ForbiddenError, the caller must
        retry.
        """
        if task == PeriodicTask.PLANS:
            self.add(task, self._follow_canaries())
        elif task == PeriodicTask.WRITES:
            self.add(task, self._follow_writes())
        elif task == PeriodicTask.NAMESPACES:
            self.add(task, self._follow_namespaces())
        elif isinstance(task, PeriodicTask):
            self.add(task, self._run_periodic(task))
        elif task.namespace not in self._webhooks:
            self._skipped[task] = task.namespace  # served by another store, unless its label has just changed
        elif isinstance(task, BundleTask):
            self._reconcile_bundle(task.namespace)
        elif (after := self._reconcile_secret(f"{task.namespace}/{task.name}")) is not None:
            self.add(task, after)

    def _reconcile_secret(self, name: str) -> float | None:
        """Reconcile a SafeSecret. A refusal gets an Event, because it may be the status that cannot be written."""
        try:
            return self._secrets.reconcile(name)
        except ForbiddenError as error:
            self._refusals.on_object(path_of(name), "this SafeSecret is not reconciled", error)
            raise

    def _run_periodic(self, task: PeriodicTask) -> float:
        """Run a periodic task, and return the seconds until its next run."""
        if task == PeriodicTask.WEBHOOK:
            self._reconcile_webhooks()
        elif task == PeriodicTask.AUTHORITY:
            self._refresh_store_ca()
        elif task == PeriodicTask.NOT_INJECTED:
            self._events.not_injected()
        elif task == PeriodicTask.SIDECARS:
            self._events.sidecars()
        elif task == PeriodicTask.CRASHES:
            self._events.crashes(self._pod_memory)
        elif task == PeriodicTask.LOGINS:
            return _LOGINS_RETRY_SECONDS if self._events.logins_at_risk() else PERIOD_SECONDS[task]
        elif task == PeriodicTask.SERVICES:
            return self._restore_services()
        elif task == PeriodicTask.MEMBERS:
            self._members.reconcile()
        elif task == PeriodicTask.MACHINES:
            return self._replacements.look()
        elif task == PeriodicTask.RESTARTS and self._restart_asked and self._restarts.reconcile():
            return ACTIVE_RESTARTS_SECONDS
        elif task == PeriodicTask.CANARIES and not self._canaries.reconcile():
            return REFUSED_RETRY_SECONDS
        return PERIOD_SECONDS[task]

    def _follow_canaries(self) -> float:
        """Carry out the plans of the canaries, and queue what their progress makes due. Return the seconds until the
        next poll.
        """
        if not (self._restart_asked or self._edits):
            return canary_poll.IDLE_SECONDS
        try:
            polled = self._poll.poll()
        except ClientError as error:
            return _delay_after(error)  # the task CANARIES logs a refusal
        self._queue_safesecrets(polled.changed)
        if polled.changed:
            self.add(PeriodicTask.CANARIES)
        if polled.has_any_ended and self._restart_asked:
            self._restarts.expect_change()
            self.add(PeriodicTask.RESTARTS, _REPORT_SECONDS)
        if self._restart_asked:
            self._restarts.follow_plans(polled.canaries)
        return polled.next_seconds

    def _follow_writes(self) -> float:
        """Queue the SafeSecrets whose secrets have changed in the store, and return the seconds until the next poll.

        A purge is not listed, and a write can be missed if the two requests reach different nodes. The SafeSecret's own
        interval covers both.
        """
        if not self._edits:
            self._followed_index = None
            return PERIOD_SECONDS[PeriodicTask.WRITES]
        try:
            index = self._store.applied_index()
            if self._followed_index is None:  # the secret of any SafeSecret may have changed since it was reconciled
                self._queue_safesecrets(self._edits.names())
            elif index > self._followed_index:
                self._queue_safesecrets(self._store.changed_after(self._followed_index))
        except ClientError as error:
            return _delay_after(error)
        self._followed_index = index  # also a lower one, because the log of a recreated store starts again
        return PERIOD_SECONDS[PeriodicTask.WRITES]

    def _queue_safesecrets(self, secrets: Iterable[str]) -> None:
        for name in secrets:
            if name in self._edits:
                self.add(SecretTask(*name.split("/", 1)))

    def _follow_namespaces(self) -> float:
        """Revoke the grants of deleted namespaces, and return the seconds until the next check."""
        try:
            return 0.0 if self._deletions.reconcile() else PERIOD_SECONDS[PeriodicTask.NAMESPACES]
        except ForbiddenError as error:
            self._refusals.on_store(self._namespace, "the grants of deleted namespaces are not revoked", error)
            raise

    def _restore_services(self) -> float:
        """Recreate deleted Services, and return the seconds until the next check."""
        try:
            self._services.restore()
        except ForbiddenError as error:
            log.warning("deleted Services are not recreated: %s; are the manifests as new as this image?", error)
            self._refusals.on_store(self._namespace, "deleted Services are not recreated", error)
            return REFUSED_RETRY_SECONDS
        return PERIOD_SECONDS[PeriodicTask.SERVICES]

    def _reconcile_bundle(self, namespace: str) -> None:
        """Reconcile the namespace's CA bundle. A terminating or deleted namespace forbids that, so ignore a refusal if
        no injected pod remains.
        """
        try:
            self._write_bundle(namespace)
        except ForbiddenError as error:
            query = {"accept": NAMES_ONLY, "labelSelector": INJECTED}
            pods = self._api.items(kube_paths.PODS.within(namespace), **query)
            staying = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
            if first := list(itertools.islice(staying, MAX_PODS_PER_WORKLOAD)):
                self._refusals.on_pods(namespace, first, f"the ConfigMap {bundle.BUNDLE} is not written", error)
                raise

    def _write_bundle(self, namespace: str) -> None:
        """Create the namespace's CA bundle, or update it if it has another CA."""
        certificate = self._ca()
        path = kube_paths.CONFIG_MAPS.within(namespace)
        existing = self._api.get(kube_paths.below(path, bundle.BUNDLE))
        if existing is None:
            if self._members.read_statefulset() is None:
                return  # the store was uninstalled, and this process ends soon
            if inherits_grants(self._api, self._namespace, namespace):
                raise UnavailableError("its pods wait until the grants of the deleted namespace are revoked")
            if self._api.create(path, bundle.bundle(certificate)) is None:
                # Its content is unknown, so the retry has to check it.
                raise UnavailableError(f"the CA bundle in {namespace} was created by someone else")
            log.info("CA bundle published to %s", namespace)
        elif bundle.is_outdated(existing, certificate):
            self._api.patch(kube_paths.below(path, bundle.BUNDLE), bundle.bundle(certificate))
            log.info("CA bundle renewed in %s", namespace)

    def _reconcile_webhooks(self) -> None:
        """Reconcile the webhook configurations, and requeue skipped tasks whose namespace is now served."""
        authority = self._certificate.authority
        try:
            self._webhooks.refresh(authority)
        except ForbiddenError as error:
            self._refusals.on_store(self._namespace, "the webhook configuration is not kept up to date", error)
            raise
        while self._skipped:
            task, namespace = self._skipped.popitem()
            if namespace in self._webhooks:
                self.add(task)
        if self._webhooks.has_missing:
            self.add(PeriodicTask.WEBHOOK, RECREATE_AFTER_SECONDS)
        if not authority:
            raise UnavailableError("the webhook has no certificate yet")

    def _refresh_store_ca(self) -> None:
        """If the store's CA has changed, as after it is recreated, trust the new one and queue every CA bundle."""
        try:
            if not self._store.trust(self._ca()):
                return
        except ClientError as error:
            raise UnavailableError(f"the store's CA: {error.message}") from None
        pods = self._api.items(PODS, NAMES_ONLY, labelSelector=INJECTED)
        for namespace in {pod["metadata"]["namespace"] for pod in pods}:
            self.add(BundleTask(namespace))
