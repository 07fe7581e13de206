"""Reconciles a SafeSecret: carries out the actions from reconcile.py against the API server and the store.

Each step is idempotent, and is followed by reading the resource again, since somebody else may have changed it.

The secret's history *marks* each version that did not pass its canary, or that was *untried* by any pod.
"""

import logging
import textwrap
import time
from collections.abc import Callable
from typing import Any, Final

from raftsafe.client import appliers
from raftsafe.client.advice import write_notes
from raftsafe.client.errors import UNAVAILABLE, ClientError, Tolerating
from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.gather_census import PodLookup
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.safesecrets import (
    always_canary,
    applier_condition,
    drift,
    ownership,
    reconcile,
    spec_events,
    stalled,
    trial,
)
from raftsafe.control.controller.safesecrets.canary_events import untried_event
from raftsafe.control.controller.safesecrets.reconcile import (
    API_VERSION,
    FINALIZER,
    KIND,
    Action,
    AddFinalizer,
    Apply,
    Delete,
    InvalidSpec,
    Marks,
    RecordFailedCanary,
    RemoveFinalizer,
)
from raftsafe.control.controller.store import Store
from raftsafe.control.controller.trouble import Trouble
from raftsafe.install.installation import NAMESPACE
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError
from raftsafe.kube.objects import write_event
from raftsafe.kube.pod_summary import pick
from raftsafe.model import shell
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers import Canary, CanaryVerdict, Secret, Version
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.errors import LEVEL_TOO_LOW
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.sidecar.wire.reasons import VOLUME_FULL

# Separates the warnings from the message of a SafeSecret's Ready condition.
WARNING: Final = "; warning: "

log = logging.getLogger("safe-control")

SAFE_SECRETS_PATH: Final = kube_paths.SAFE_SECRETS.everywhere()
MAX_STEPS: Final = 6
"""Enough for the finalizer, the apply, the status and one repetition. More means that two writers undo each other."""
POLL_SECONDS: Final = 5.0
"""The delay before the next reconciliation while a rollout is in progress or the store is unavailable."""
BLOCKED_RETRY_SECONDS: Final = 30.0
"""The delay while the store's volume is full, its storage level is too low for the spec, or it refuses the token."""
RESYNC_SECONDS: Final = 300.0
"""The delay for a resource that is in sync or was rejected. A write to its secret ends it (tasks.py)."""
RETAIN_HINT: Final = (
    "fix the cause, or delete only the resource and leave the secret in the store: kubectl patch safesecret -n "
    '{namespace} {name} --type merge -p \'{{"spec":{{"deletionPolicy":"Retain"}}}}\''
)


def path_of(name: str) -> str:
    namespace, _, short_name = name.partition("/")
    return kube_paths.SAFE_SECRETS.one(namespace, short_name)


class SecretReconciler:
    """Keeps the store's secrets in sync with SafeSecrets, and writes their status."""

    def __init__(self, api: Api, store: Store, now: Callable[[], str] = utc_now, namespace: str = NAMESPACE) -> None:
        self._api = api
        self._store = store
        self._now = now
        # Asks the API server about the pods that the store's nodes cannot account for.
        self._pods = PodLookup(api.items, namespace)
        # For each running canary: what its warnings depend on, and the warnings. Finding them asks every store node.
        self._gaps: dict[str, tuple[object, list[str]]] = {}

    def reconcile(self, name: str) -> float | None:
        """Reconcile one SafeSecret. Return the seconds until its next reconciliation, or None if it no longer exists.
        Errors from the API server propagate.
        """
        has_had_conflict = False
        for _ in range(MAX_STEPS):
            resource = self._api.get(path_of(name))
            if resource is None:
                self._gaps.pop(name, None)
                return None
            stored = None
            try:
                # The store is not read yet, so that this works while it is down.
                finalizer_change = reconcile.decide_finalizer(resource)
                if finalizer_change:
                    self._carry_out(resource, finalizer_change, None)
                    continue
                if reconcile.is_being_deleted(resource) and not reconcile.has_finalizer(resource):
                    return RESYNC_SECONDS
                stored, history = self._read_secret(resource)
                # If the canary continues in a newer version, as after `safe rotate --now`, the status follows it.
                if continued := reconcile.continued_status(resource, history):
                    self._write_status(resource, continued)
                    continue
                marks = {version.version: version.mark for version in history} or None
                now_ms = pod_status.ms(self._now())
                action = reconcile.decide(resource, stored, marks, now_ms)
                if action is None:
                    return self._report(resource, stored, history, marks)
                if not self._carry_out(resource, action, stored):
                    return POLL_SECONDS
            except InvalidSpec as error:
                status = reconcile.failed_status(resource, reconcile.INVALID, str(error), self._now())
                self._write_status(resource, stalled.updated(status, is_final=True))
                return RESYNC_SECONDS
            except ClientError as error:
                # The secret may have become verified since it was read. A failure in the status would end a deployment.
                if error.code == "conflict" and not has_had_conflict:
                    has_had_conflict = True
                    continue
                return self._report_store_error(resource, error, stored)
        # The steps of this call are used up, so continue soon.
        return POLL_SECONDS

    def _announce(self, resource: MutableDocument, body: requests.Declared, stored: Secret | None) -> bool:
        """Record a canary in advance, so that its outcome can be found after a crash. Return whether the resource still
        exists.
        """
        status = reconcile.pending_status(resource, body, stored) or resource.get("status") or {}
        was_refused = reconcile.current_condition(resource).get("status") == "False"
        if was_refused and status != resource.get("status"):
            # This dry run raises if the store still refuses the spec. Announcing and withdrawing the write would change
            # the status twice, and each change starts the next reconciliation at once.
            self._store.predict(body)
        return self._write_status(resource, status)

    def _is_still_wanted(self, resource: MutableDocument) -> bool:
        """Read the resource again, after the store. A script may have deleted it, and then its secret, in between."""
        current = self._api.get(path_of(reconcile.name_of(resource)))
        if current is None or reconcile.is_being_deleted(current):
            return False
        return bool(current["metadata"]["uid"] == resource["metadata"]["uid"])

    def _carry_out(self, resource: MutableDocument, action: Action, stored: Secret | None) -> bool:
        """Carry out one action. Return False if it has to wait."""
        match action:
            case AddFinalizer():
                self._set_finalizer(resource, is_wanted=True)
            case RemoveFinalizer():
                self._set_finalizer(resource, is_wanted=False)
            case Delete():
                assert stored is not None
                return self._delete_if_unused(resource, stored)
            case RecordFailedCanary(version):
                self._write_status(resource, reconcile.applied_status(resource, version, self._now(), stored))
            case Apply(body):
                if trial.still_waits(resource, stored):
                    return False
                if self._announce(resource, body, stored) and self._is_still_wanted(resource):
                    self._apply(resource, body, stored)
        return True

    def _apply(self, resource: MutableDocument, body: requests.Declared, stored: Secret | None) -> None:
        """Write the spec to the store, and record the status and an Event for each warning."""
        name = body.name
        self._store.check_patterns(body)
        answer = self._store.send(routes.APPLY, body=requests.Apply(secrets=(body,))).secrets[0]
        if reverted := drift.event_message(resource, stored, has_new_version=answer.result == "updated"):
            self._warn(resource["metadata"], "Reverted", reverted)
        self._warn_of_write(resource, body, answer)
        status = reconcile.applied_status(resource, answer.version, self._now(), stored)
        # A crash before this is written loses the note, and so only keeps the secret.
        if answer.result == "created" and not ownership.has_written(resource):
            status[ownership.CREATED_SECRET] = True
        self._write_status(resource, status)
        log.info("%s is at version %d in the store", name, answer.version)

    def _delete_if_unused(self, resource: MutableDocument, stored: Secret) -> bool:
        """Delete the secret, or let the resource go without it. Return False while its users may be leaving too."""
        consumers = self._store.consumers(stored.name)
        why = ownership.why_in_use(stored, consumers)
        if not why:
            self._store.send(routes.DELETE_SECRET, stored.name)
            log.info("%s deleted in the store, because its SafeSecret is being deleted", stored.name)
            return True
        if not stored.applier and ownership.waits_for_users(resource, consumers, pod_status.ms(self._now())):
            return False
        text = f"the secret stays in the store, because {why}; to delete it: safe delete {shell.names(stored.name)}"
        self._warn(resource["metadata"], "SecretKept", text)
        self._set_finalizer(resource, is_wanted=False)
        return True

    def _warn_of_write(self, resource: MutableDocument, body: requests.Declared, answer: AppliedSecret) -> None:
        notes = [*write_notes.about_expiry(body, pod_status.ms(self._now())), *write_notes.about_answer(answer)]
        if answer.in_progress:
            risks = appliers.describe_risks(answer.name, answer.in_progress)
            notes += (write_notes.Note("LoginsAtRisk", risk) for risk in risks)
        for reason, text in sorted((write_notes.by_reason(notes) | reconcile.warnings(resource)).items()):
            self._warn(resource["metadata"], reason, text)

    def _set_finalizer(self, resource: MutableDocument, *, is_wanted: bool) -> None:
        """Add or remove our finalizer, unless the resource has changed since it was read."""
        others = [finalizer for finalizer in resource["metadata"].get("finalizers") or () if finalizer != FINALIZER]
        finalizers = [*others, FINALIZER] if is_wanted else others
        metadata = {"finalizers": finalizers, "resourceVersion": resource["metadata"]["resourceVersion"]}
        self._api.patch(path_of(reconcile.name_of(resource)), {"metadata": metadata})

    def _write_status(self, resource: MutableDocument, status: dict[str, Any]) -> bool:
        """Write the status, and keep it in `resource`. Return False if that is gone: its successor must not get it.

        The API server ignores a UID in a patch of the status, so the precondition is the resourceVersion.
        """
        status = always_canary.with_note(status)
        if status == resource.get("status"):
            return True
        path = path_of(reconcile.name_of(resource))
        metadata = resource["metadata"]
        for _ in range(MAX_STEPS):
            patch = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "status": status}
            written = self._api.patch(kube_paths.below(path, "status"), patch)
            if written:
                resource["status"] = written["status"]
                metadata["resourceVersion"] = written["metadata"]["resourceVersion"]
                return True
            # The resource has changed or is gone. Try again only if it is still the same object.
            current = self._api.get(path)
            if current is None or current["metadata"]["uid"] != metadata["uid"]:
                break
            metadata = current["metadata"]
        return False

    def _read_secret(self, resource: MutableDocument) -> tuple[Secret | None, tuple[Version, ...]]:
        """Return the secret, with its history if the outcome of a canary depends on that."""
        name = reconcile.name_of(resource)
        with Tolerating("not_found"):
            secret = self._store.get(routes.GET_SECRET, name)
            if not reconcile.needs_marks(resource, secret.version):
                return secret, ()
            return secret, self._store.get(routes.HISTORY, name).versions
        return None, ()

    def _report_store_error(self, resource: MutableDocument, error: ClientError, stored: Secret | None) -> float:
        """Report an error from the store, and return the seconds until the next attempt.

        If the store is only temporarily unavailable, the status is kept. It is also kept if the store refuses the
        controller's token, as after a new signing key or a step of the clock. Any other error is recorded in it.
        """
        if error.is_token_refused:
            log.warning("the store does not accept safe-control's token: %s", error.message)
            return BLOCKED_RETRY_SECONDS
        is_lasting = error.code == VOLUME_FULL or error.subcode == LEVEL_TOO_LOW
        if error.exit_code == UNAVAILABLE and not is_lasting:
            log.warning("the store is unavailable: %s", error.message)
            return POLL_SECONDS
        if (
            error.code == "conflict"
            and trial.has_rotation_on_trial(stored)
            and not reconcile.is_being_deleted(resource)
        ):
            self._write_status(resource, reconcile.waiting_status(resource, self._now()))
            return POLL_SECONDS
        text = f"{error.message}. {error.hint}" if error.hint else error.message
        reason = reconcile.camel_case(error.code) or "Refused"
        status = reconcile.failed_status(resource, reason, text, self._now())
        if is_lasting:  # the write is only delayed, so it stays announced
            status |= pick(resource.get("status"), (reconcile.PENDING_CANARY,))
        is_final = stalled.is_final_refusal(resource, error, waits_for_applier=bool(stored and stored.applying))
        self._write_status(resource, stalled.updated(status, is_final=is_final))
        if reconcile.is_being_deleted(resource):
            metadata = resource["metadata"]  # the finalizer also blocks the deletion of its namespace
            text = (
                f"the store refused to delete its secret, so the resource is kept: {text}; "
                f"{RETAIN_HINT.format_map(metadata)}"
            )
            self._warn(metadata, "DeletionRefused", text)
        if error.code == "conflict" and stored and stored.canary and stored.canary.state == "running":
            return POLL_SECONDS  # the write cannot join that canary, and a pipeline may be waiting for it
        return BLOCKED_RETRY_SECONDS if is_lasting else RESYNC_SECONDS

    def _warn(self, metadata: MutableDocument, reason: str, text: str) -> None:
        """Log a warning and record it as an Event on the resource. Repetitions of a reason update one Event."""
        namespace = metadata["namespace"]
        name = metadata["name"]
        trouble = Trouble(namespace, name, metadata.get("uid") or "", reason, text)
        log.warning("%s/%s: %s", namespace, name, text)
        try:
            write_event(self._api, event_schedule.event(trouble, self._now(), API_VERSION, KIND))
        except ForbiddenError as error:  # a terminating namespace accepts no Events, but the condition is set
            log.warning("%s/%s: cannot record an Event: %s", namespace, name, error)

    def _report(
        self, resource: MutableDocument, stored: Secret | None, history: tuple[Version, ...], marks: Marks
    ) -> float:
        """Report on a resource that needs no action, and return the seconds until the next check."""
        if not reconcile.on_trial(resource):
            return self._report_delivery(resource, stored)
        verdict = trial.verdict_of(resource["status"]["version"], stored, history)
        return self._report_canary(resource, stored, marks, verdict)

    def _report_canary(
        self, resource: MutableDocument, stored: Secret | None, marks: Marks, verdict: CanaryVerdict | None
    ) -> float:
        """Report the progress of the canary, which the store's nodes drive. Return the seconds until the next check."""
        status = trial.trial_status(resource, stored, self._now(), marks, verdict)
        if stored is not None and not stored.deleted and stored.version > 1:
            status = self._with_warnings(resource, status, stored)
        self._report_progress(resource, status, stored)
        if stored is not None and stored.untried and stored.version == status["version"]:
            event = untried_event(stored, resource["metadata"].get("uid") or "", self._now())
            log.warning("%s", event["message"])
            try:
                write_event(self._api, event)
            except ForbiddenError as error:  # the condition reports it too
                log.warning("%s: cannot record an Event: %s", stored.name, error)
        is_undone = reconcile.ready_condition(status)["reason"] == reconcile.UNDONE
        # An undone canary is final, unless the applier has yet to confirm a version.
        return RESYNC_SECONDS if is_undone and not (stored and stored.applying) else POLL_SECONDS

    def _with_warnings(self, resource: MutableDocument, status: dict[str, Any], stored: Secret) -> dict[str, Any]:
        """Add to the Ready condition how a wrong value could pass, or why a right one may have been undone."""
        ready, *others = status["conditions"]
        if ready["status"] == "Unknown" and stored.canary is not None:
            message = WARNING.join([ready["message"], *self._gaps_of(stored.name, stored.canary)])
            message = textwrap.shorten(message, reconcile.MAX_MESSAGE_CHARS)
            return status | {"conditions": [ready | {"message": message}, *others]}
        self._gaps.pop(stored.name, None)
        return self._with_failing_checks(resource, status) if ready["reason"] == reconcile.UNDONE else status

    def _gaps_of(self, name: str, canary: Canary) -> list[str]:
        """Return the warnings about a running canary. The store is asked again only if its plan has changed."""
        if not canary.is_planned:
            return []
        key = canary.version, [(first.workload, first.evidence, first.obstacle) for first in canary.first_pods]
        if name not in self._gaps or self._gaps[name][0] != key:
            self._gaps[name] = key, self._store.canary_gaps(name)
        return self._gaps[name][1]

    def _with_failing_checks(self, resource: MutableDocument, status: dict[str, Any]) -> dict[str, Any]:
        """Add to the report of an undo that the value may not be its cause. That report is written only once."""
        if reconcile.ready_condition(resource["status"]).get("reason") == reconcile.UNDONE:
            return status
        ready, *others = status["conditions"]
        warnings = self._store.failing_checks(reconcile.name_of(resource))
        message = WARNING.join([ready["message"], *warnings])[: reconcile.MAX_MESSAGE_CHARS]
        return status | {"conditions": [ready | {"message": message}, *others]}

    def _report_delivery(self, resource: MutableDocument, stored: Secret | None) -> float:
        """Report how many pods have the newest version, and return the seconds until the next check."""
        rollout = self._store.rollout(reconcile.name_of(resource))
        # If a store node did not respond or a sidecar is disconnected, ask Kubernetes which pods exist.
        if rollout.has_gaps:
            grants = stored.grants if stored is not None and stored.version <= rollout.version else None
            rollout = census.apply_census(rollout, self._pods.census(rollout.pods, rollout.name, grants))
        status = reconcile.delivered_status(resource, rollout.with_newest, len(rollout.counted))
        self._report_progress(resource, status or resource["status"], stored)
        if not rollout.complete or (stored and stored.applying):
            return POLL_SECONDS
        return min(RESYNC_SECONDS, POLL_SECONDS + reconcile.seconds_until_rotation(stored, time.time() * 1000))

    def _report_progress(self, resource: MutableDocument, status: dict[str, Any], stored: Secret | None) -> None:
        """Write `status` with the state of the rotation and the applier, and the Events that are due."""
        status = reconcile.with_rotation(resource, status, stored)
        status = applier_condition.updated(resource, status, stored, self._now())
        is_undone = reconcile.ready_condition(status)["reason"] == reconcile.UNDONE
        status = stalled.updated(status, is_final=is_undone)
        status = spec_events.with_notes(resource, status)
        # The Events go first: once the status is written, nothing shows that they are missing.
        for reason, text in spec_events.warnings(resource).items():
            self._warn(resource["metadata"], reason, text)
        if message := applier_condition.warning(resource["status"], status):
            self._warn(resource["metadata"], applier_condition.TYPE, message)
        self._write_status(resource, status)
