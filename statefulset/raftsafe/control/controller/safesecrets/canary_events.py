"""Records the progress of canaries as Events.

A secret may have no Kubernetes object, so the Events go to the first pod that tried the version, and that of an undo
to the pod that has failed. If there is no such pod, they refer to the secret's SafeSecret, whether or not that exists.
The workloads that have tried the version get a copy.

A canary takes a *step* when a turn of its plan begins, and when it is paused, resumed, blocked, released or undone.

The store is polled, so a short step may be only in the audit log.
"""

import hashlib
import logging
import time
from collections.abc import Callable, Container
from typing import Any, Final

from raftsafe.client.canaries import describe_canary, describe_untried, describe_way_out
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.safesecrets import canary_workloads
from raftsafe.control.controller.safesecrets.canary_workloads import Workload
from raftsafe.control.controller.safesecrets.reconcile import API_VERSION, BLOCKED, KIND, UNDONE
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.trouble import Trouble
from raftsafe.kube.api import NAMES_ONLY, Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Canary, Secret
from raftsafe.model.basic import WHY_NOT_KEPT
from raftsafe.model.kube import kube_paths

log = logging.getLogger("safe-control")

EVENT_TTL_SECONDS: Final = 3600.0
"""How long the API server keeps an Event. Older steps are not recorded, for example by a new replica."""
MAX_EVENTS_PER_PASS: Final = 10
"""Limits the work of one reconciliation, because the Lease is renewed only between tasks."""
_MAX_WORKLOADS: Final = 10
"""How many workloads get the Event of one step, for the same reason."""
_PROGRESS: Final = "CanaryWave"


def _pod_of(secret: str, canary: Canary) -> str:
    """Return the pod that gets the Events, or "". The owner of a secret must learn of an undo, whoever's pod failed."""
    is_foreign = canary.pod.partition("/")[0] != secret.partition("/")[0]
    return "" if is_foreign and canary.state == "undone" else canary.pod


def _subject(secret: str, canary: Canary) -> tuple[str, str]:
    """Return the namespace and name of the object that gets the Events: the first pod, or else the SafeSecret."""
    namespace, _, name = (_pod_of(secret, canary) or secret).partition("/")
    return namespace, name


def event_name(secret: str, canary: Canary) -> str:
    """Return the Event's name, which is unique to the canary's current step and the same in every replica."""
    step = f"{_stage(secret, canary)} {canary_workloads.begun(canary)}"
    return _name_for(_subject(secret, canary)[1], step)


def _stage(secret: str, canary: Canary) -> str:
    """Identify the step without its turn. A workload gets one Event for each stage."""
    return f"{secret} {canary.version} {canary.wave} {canary.state} {canary.pause or ''} {canary.is_blocked}"


def _name_for(subject: str, step: str) -> str:
    return f"{event_schedule.name_prefix(subject)}.canary.{hashlib.sha256(step.encode()).hexdigest()[:16]}"


def event(secret: Secret, canary: Canary, uid: str, now: str) -> dict[str, Any]:
    """Return the Event for the canary's current step. `uid` is that of its subject, or "" if that does not exist."""
    namespace, name = _subject(secret.name, canary)
    trouble = _describe_step(secret, canary, namespace, name, uid)
    api_version, kind = ("v1", "Pod") if _pod_of(secret.name, canary) else (API_VERSION, KIND)
    metadata = {"name": event_name(secret.name, canary), "namespace": namespace}
    return event_schedule.event(trouble, now, api_version, kind) | {"metadata": metadata, "type": _event_type(canary)}


def _workload_event(secret: Secret, canary: Canary, workload: Workload, uid: str, now: str) -> dict[str, Any]:
    trouble = _describe_step(secret, canary, workload.namespace, workload.name, uid)
    step = f"{_stage(secret.name, canary)} {workload.kind} {workload.name}"
    metadata = {"name": _name_for(workload.name, step), "namespace": workload.namespace}
    document = event_schedule.event(trouble, now, "apps/v1", workload.kind)
    return document | {"metadata": metadata, "type": _event_type(canary)}


def _event_type(canary: Canary) -> str:
    return "Normal" if _reason(canary) == _PROGRESS else "Warning"


def _reason(canary: Canary) -> str:
    if canary.state == "undone":
        return UNDONE
    return BLOCKED if canary.is_blocked and not canary.is_paused else _PROGRESS


def _describe_step(secret: Secret, canary: Canary, namespace: str, name: str, uid: str) -> Trouble:
    reason = _reason(canary)
    # A secret is foreign if it is in another namespace than the Event.
    is_foreign = not secret.name.startswith(f"{namespace}/")
    description = describe_canary(canary, namespace, foreign=is_foreign, verdict=secret.verdict or None)
    if reason == BLOCKED and not is_foreign:
        description += f"; {describe_way_out(secret.name)}"
    return Trouble(namespace, name, uid, reason, f"{secret.name}: {description}")


def untried_event(secret: Secret, uid: str, now: str) -> dict[str, Any]:
    """Return the Event for a current version that no pod has tried. `uid` is that of its SafeSecret, or "" if unknown.
    The Event's name is the same for every caller.
    """
    namespace, _, name = secret.name.partition("/")
    description = describe_untried(secret.version, bool(secret.no_canary), secret.verdict or None)
    trouble = Trouble(namespace, name, uid, "CanaryUntried", f"{secret.name}: {description}")
    metadata = {"name": f"{event_schedule.name_prefix(name)}.untried.{secret.version}", "namespace": namespace}
    event_type = "Normal" if secret.version == 1 else "Warning"  # a first version is never tried
    return event_schedule.event(trouble, now, API_VERSION, KIND) | {"metadata": metadata, "type": event_type}


class CanaryEvents:
    """Polls the store's canaries, and records one Event for each step. `served` holds the namespaces that this store
    serves, and `wall` returns Unix time in seconds.
    """

    def __init__(self, api: Api, store: Store, served: Container[str], wall: Callable[[], float] = time.time) -> None:
        self._api = api
        self._store = store
        self._served = served
        self._wall = wall
        # The names of the Events that this replica has written for the canaries' current steps.
        self._written: set[str] = set()
        self._running: set[str] = set()  # secrets whose canary was seen running, until its outcome is checked
        # The workloads that have tried a version, by secret and version. An undone canary does not name them.
        self._workloads: dict[tuple[str, int], set[Workload]] = {}

    def reconcile(self) -> bool:
        """Record the Events that are due. Return False if the store refuses to list canaries.

        Raises UnavailableError.
        """
        try:
            secrets = self._store.with_canary()
            canaries = {name: secret.canary for name, secret in secrets.items() if secret.canary}
            self._report_untried({name for name, canary in canaries.items() if canary.state == "running"})
        except ClientError as error:
            if error.exit_code == UNAVAILABLE or error.is_token_refused:
                raise UnavailableError(f"canaries: {error.message}") from None
            log.warning("canaries: %s; are the nodes and manifests as new as this image?", error.message)
            return False
        # The steps that need an Event, by the Event's name. `_written` keeps only those names, so that it does not
        # grow.
        recent = {
            event_name(name, canary): (name, canary)
            for name, canary in canaries.items()
            if self._needs_event(name, canary)
        }
        self._written.intersection_update(recent)
        versions = [(name, canary.version) for name, canary in canaries.items()]
        self._workloads = {version: self._workloads.get(version, set()) for version in versions}
        unwritten = [name for name in recent if name not in self._written]
        # Namespaces take turns, so that one with many canaries cannot use up the limit.
        in_turns = event_schedule.round_robin(unwritten, lambda name: recent[name][0].partition("/")[0])
        this_pass = Pass()
        for name in in_turns[:MAX_EVENTS_PER_PASS]:
            secret, canary = recent[name]
            with this_pass.step(f"{secret}: cannot record the Event for its canary"):
                self._write(secrets[secret], canary)
                self._write_on_workloads(secrets[secret], canary)
                self._written.add(name)
        return True

    def _report_untried(self, running: set[str]) -> None:
        """Record an Event for each canary that has ended without any pod trying the version.

        The store does not list a canary that has ended, so its secret is read instead. Raises ClientError.
        """
        self._running |= {name for name in running if name.partition("/")[0] in self._served}
        ended = event_schedule.round_robin(sorted(self._running - running), lambda name: name.partition("/")[0])
        this_pass = Pass()
        for name in ended[:MAX_EVENTS_PER_PASS]:
            with this_pass.step(f"{name}: cannot record the Event for its canary"):
                self._write_if_untried(name)
                self._running.discard(name)

    def _write_if_untried(self, name: str) -> None:
        try:
            secret = self._store.get(routes.GET_SECRET, name, queries.GetQuery(consistency="local"))
            if secret.untried:
                path = kube_paths.EVENTS.within(name.partition("/")[0])
                self._api.create(path, untried_event(secret, "", utc_now()))
        except ClientError as error:
            if error.code != "not_found":
                raise
        except ForbiddenError as error:  # as in a namespace that does not exist
            log.warning("%s: cannot record the Event for its canary: %s", name, error)

    def _needs_event(self, secret: str, canary: Canary) -> bool:
        """Return whether the canary has begun, is in a served namespace, and took its last step recently."""
        if canary.why == WHY_NOT_KEPT:  # the undo had its Event before the cleanup
            return False
        has_begun = canary.pod or canary_workloads.begun(canary) or canary.is_blocked or canary.state == "undone"
        namespace, _ = _subject(secret, canary)
        is_recent = self._wall() - canary.since_ms / 1000 < EVENT_TTL_SECONDS
        return bool(has_begun) and namespace in self._served and is_recent

    def _write(self, secret: Secret, canary: Canary) -> None:
        """Create the Event for the canary's current step. A refusal is only logged."""
        namespace, name = _subject(secret.name, canary)
        try:
            if _pod_of(secret.name, canary):
                pods = self._api.items(
                    kube_paths.PODS.within(namespace), accept=NAMES_ONLY, fieldSelector=kube_paths.by_name(name)
                )
                uid = next((pod["metadata"]["uid"] for pod in pods), "")
            else:
                resource = self._api.get(kube_paths.SAFE_SECRETS.one(namespace, name))
                uid = resource["metadata"]["uid"] if resource else ""
            self._api.create(kube_paths.EVENTS.within(namespace), event(secret, canary, uid, utc_now()))
        except ForbiddenError as error:  # as in a terminating namespace
            log.warning("%s: cannot record the Event for its canary: %s", secret.name, error)

    def _write_on_workloads(self, secret: Secret, canary: Canary) -> None:
        workloads = self._workloads[secret.name, canary.version]
        workloads.update(canary_workloads.trying(self._api, canary, self._served))
        for workload in sorted(workloads)[:_MAX_WORKLOADS]:
            try:
                uid = canary_workloads.uid_of(self._api, workload)
                document = _workload_event(secret, canary, workload, uid, utc_now())
                self._api.create(kube_paths.EVENTS.within(workload.namespace), document)
            except ForbiddenError as error:  # as in a terminating namespace
                log.warning("%s: cannot record the Event for its canary: %s", secret.name, error)
