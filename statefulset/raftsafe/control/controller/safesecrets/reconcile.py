"""Decides the next action and the status of a SafeSecret, from the resource and the stored secret. Pure.

Decisions depend only on the current state, so a restart, a lost watch event or a second replica changes nothing. The
controller never sees a value: the manifest holds sealed ones, which only store nodes can decrypt.

The store *marks* a version in its history if it did not pass, or if no pod tried it.

`resource` is the SafeSecret, and `stored` is its secret in the store, or None if there is none. UNSET keeps an
attribute, and None clears it.

https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/ (status, finalizers)
"""

import hashlib
import json
import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from msgspec import UNSET, structs

from raftsafe.client import accounts, appliers, attributes, rotations
from raftsafe.client.advice import write_notes
from raftsafe.control.controller.safesecrets import always_canary, hooks, ownership
from raftsafe.model import durations, patterns
from raftsafe.model.api.answers import Secret, Version
from raftsafe.model.api.requests import Declared
from raftsafe.model.attributes import KEPT, NONE, merge
from raftsafe.model.errors import Rejected
from raftsafe.terminal import output

GROUP: Final = "raftsafe.io"
VERSION: Final = "v1alpha1"
API_VERSION: Final = f"{GROUP}/{VERSION}"
KIND: Final = "SafeSecret"
FINALIZER: Final = "raftsafe.io/store"
TRIED_GENERATION: Final = "triedGeneration"
"""The status field with the generation whose values were put as a canary and have not passed. They are not put
again.
"""
PENDING_CANARY: Final = "pendingCanary"
"""The status field that exists from just before a canary is put until the put is recorded. It holds the `generation`,
and the store's version `before` the put. After a crash in between, it lets the controller find out whether the version
was undone.
"""
FAILED_MARKS: Final = frozenset({"undone", "superseded"})
"""The marks of a version that did not pass its canary."""
TRYING: Final = "Canary"
PAUSED: Final = "CanaryPaused"
BLOCKED: Final = "CanaryBlocked"
WAITS: Final = "WaitsForRotation"
UNDONE: Final = "CanaryUndone"
STORED: Final = "Stored"
INVALID: Final = "Invalid"
REFUSED: Final = "ApplierRefused"
STALLED: Final = "Stalled"
"""The type of the condition that stalled.py adds to a final failure."""
MAX_MESSAGE_CHARS: Final = 1024
"""The length of a condition's message. The API allows 32768, but the message is read in a terminal."""

Resource = Mapping[str, Any]
Marks = Mapping[int, str] | None
"""The mark of each version in the history. None if the marks are not needed, or the store has none."""


# -- actions ---------------------------------------------------------------------------------------------------------
@dataclass(frozen=True, slots=True)
class AddFinalizer:
    """Add the finalizer. This precedes the first write, so that deleting the resource never leaves a secret behind."""


@dataclass(frozen=True, slots=True)
class RemoveFinalizer:
    """Remove the finalizer, because nothing is left to do in the store."""


@dataclass(frozen=True, slots=True)
class Apply:
    """Apply `body` to the store, which creates a version only if the values differ."""

    body: Declared


@dataclass(frozen=True, slots=True)
class Delete:
    """Soft-delete the secret, unless it is in use. `safe undelete` can restore it."""


@dataclass(frozen=True, slots=True)
class RecordFailedCanary:
    """Record in the status that this spec was already put as `version`, which did not pass its canary."""

    version: int


Action = AddFinalizer | RemoveFinalizer | Apply | Delete | RecordFailedCanary


class InvalidSpec(Exception):
    """The spec cannot be applied, although it passed the schema. The message is one line for the Ready condition."""


def name_of(resource: Resource) -> str:
    """Return the secret's name in the store, which is the resource's `namespace/name`."""
    return f"{resource['metadata']['namespace']}/{resource['metadata']['name']}"


def is_being_deleted(resource: Resource) -> bool:
    return bool(resource["metadata"].get("deletionTimestamp"))


def on_trial(resource: Resource) -> bool:
    """Return whether this generation's values are in a canary, or were in one and did not pass."""
    tried = (resource.get("status") or {}).get(TRIED_GENERATION)
    return bool(tried) and tried == resource["metadata"].get("generation") and not is_being_deleted(resource)


def has_finalizer(resource: Resource) -> bool:
    return FINALIZER in (resource["metadata"].get("finalizers") or ())


def decide_finalizer(resource: Resource) -> AddFinalizer | RemoveFinalizer | None:
    """Return the change of the finalizer that does not depend on the store, and so works even if that is down.

    A resource that leaves its secret has no finalizer, because a tool could apply the next spec to it while it is
    being deleted.
    """
    if is_being_deleted(resource):
        # Kubernetes accepts no new finalizer on an object that is being deleted.
        if has_finalizer(resource) and ownership.leaves_secret(resource):
            return RemoveFinalizer()
        return None
    needs_finalizer = ownership.needs_finalizer(resource)
    if needs_finalizer and not has_finalizer(resource):
        return AddFinalizer()
    if has_finalizer(resource) and not needs_finalizer:
        return RemoveFinalizer()
    return None


def decide(resource: Resource, stored: Secret | None, marks: Marks = None, now_ms: int = 0) -> Action | None:
    """Return the next action, or None if there is nothing to do. Raises InvalidSpec."""
    action = decide_finalizer(resource)
    if action:
        return action
    if is_being_deleted(resource):
        if not has_finalizer(resource):
            return None
        if stored is None or stored.deleted:
            return RemoveFinalizer()
        return Delete()
    # Nothing is written while the resource's version is on trial. trial.py follows its canary.
    if on_trial(resource):
        return None
    if version := _unrecorded_failed_version(resource, stored, marks):
        return RecordFailedCanary(version)
    if marks and _is_refused_with_same_values(resource) and resource["status"]["version"] < min(marks):
        # The store refuses a value that a user has replaced, but only while its history has that value.
        raise InvalidSpec("a user may have replaced its sealed values long ago; seal the present values or new ones")
    has_canary = always_canary.has_canary(resource["spec"], stored, now_ms)
    body = structs.replace(declared_over(resource, stored), canary=has_canary)
    return None if _is_in_sync(resource, stored, body) else Apply(_without_redundant_clears(body, stored))


def _is_refused_with_same_values(resource: Resource) -> bool:
    """Return whether the store refuses the spec, although it has accepted these sealed values before."""
    status = resource.get("status") or {}
    is_refused = ready_condition(status).get("reason") == INVALID
    return is_refused and "sealed" in resource["spec"] and status.get("sealedHash") == sealed_hash(resource)


def _without_redundant_clears(body: Declared, stored: Secret | None) -> Declared:
    """Return `body` without its requests to clear attributes that the secret does not have.

    Such a request would change nothing, and an older store node refuses an attribute that it does not know.
    """
    # The current value of every attribute by name, with None for each that the secret does not have.
    current = (stored or NONE).over(NONE).given()
    return structs.replace(
        body, **{name: UNSET for name, value in body.given().items() if value is current[name] is None}
    )


def version_before_pending_put(resource: Resource) -> int | None:
    """Return the store's version from before this generation was put as a canary, or None if no such put is pending."""
    pending = (resource.get("status") or {}).get(PENDING_CANARY)
    return pending["before"] if pending and pending["generation"] == resource["metadata"].get("generation") else None


def continued_status(resource: Resource, versions: Iterable[Version]) -> dict[str, Any] | None:
    """Return the status with the newer version in which this spec's canary continues, or None if there is none.

    `safe rotate --now` during a canary creates a version with the same fields and new generated values, and puts that
    on trial instead. The status has to follow it.
    """
    if not on_trial(resource):
        return None
    continued_in = {version.version: version.continued_in for version in versions if version.continued_in}
    successor = continued_in.get(resource["status"]["version"])
    return None if successor is None else {**resource["status"], "version": successor}


def needs_marks(resource: Resource, version: int) -> bool:
    """Return whether the marks in the secret's history are needed to learn how this spec's canary ended.

    They are needed if the status does not record the outcome yet, and the store, which is now at `version`, has moved
    on to another version. For a spec that is refused, they show how far back the history goes.
    """
    if on_trial(resource):
        return ready_condition(resource["status"]).get("reason") != UNDONE and resource["status"]["version"] != version
    return version_before_pending_put(resource) not in (None, version) or _is_refused_with_same_values(resource)


def _unrecorded_failed_version(resource: Resource, stored: Secret | None, marks: Marks) -> int:
    """Return the first version since the pending put that did not pass its canary, or 0 if there is none."""
    before = version_before_pending_put(resource)
    if before is None or stored is None:
        return 0
    versions = [version for version, mark in (marks or {}).items() if mark in FAILED_MARKS]
    if stored.canary is not None and stored.canary.state == "undone":
        versions.append(stored.canary.version)
    return min((version for version in versions if version > before), default=0)


def current_condition(resource: Resource) -> Mapping[str, Any]:
    """Return the Ready condition, or {} unless it describes this generation of the spec."""
    ready = ready_condition(resource.get("status") or {})
    return ready if ready.get("observedGeneration") == resource["metadata"].get("generation", 0) else {}


def is_stored(resource: Resource) -> bool:
    """Return whether the status says that this generation of the spec is in the store."""
    return current_condition(resource).get("reason") in (STORED, REFUSED)


def _is_in_sync(resource: Resource, stored: Secret | None, body: Declared) -> bool:
    """Return whether the store has what the spec declares, and the status says so of this generation and version."""
    if stored is None or stored.deleted:
        return False
    status = resource.get("status") or {}
    return (
        is_stored(resource)
        and not status.get(TRIED_GENERATION)
        and status.get("sealedHash") == sealed_hash(resource)
        and status.get("version") == stored.version
        and (body.grants is None or set(stored.grants) == set(body.grants))
        and has_settings(stored, body)
    )


def has_settings(stored: Secret, body: Declared) -> bool:
    """Return whether applying the attributes of `body` to the stored ones would change nothing that matters."""
    if body.always_canary is False and not stored.tries_changes:
        # A store below level 17 does not keep false. It is written again once it makes a difference.
        body = structs.replace(body, always_canary=UNSET)
    return stored.over(NONE) == body.over(stored.over(NONE))


def declared_over(resource: Resource, stored: Secret | None) -> Declared:
    """Return the request that makes `stored` what the spec declares. Raises InvalidSpec."""
    # Keep the store's spelling of an equal duration, so that 720h does not count as a change of 30d.
    body = durations.spelled_like(declared_secret(resource), stored or NONE)
    return structs.replace(body, always_canary=always_canary.setting(resource["spec"], stored))


def declared_secret(resource: Resource) -> Declared:
    """Return the secret that the spec declares. Raises InvalidSpec.

    If the spec has no `grants`, the store keeps the existing ones. An empty list removes them all.
    """
    spec = _resolved_spec(resource)
    try:
        # `merge` validates the attributes. KEPT is the empty change, so it adds none to those of the spec.
        declared = merge(KEPT, attributes.from_spec(spec))
        patterns.parse_all(declared.patterns)
    except ValueError as error:
        raise InvalidSpec(str(error)) from None
    except Rejected as error:
        raise InvalidSpec(attributes.with_spec_keys(error.message)) from None
    return Declared(
        name=name_of(resource),
        sealed=dict(spec.get("sealed") or {}),
        grants=None if spec.get("grants") is None else tuple(dict.fromkeys(spec["grants"])),
        canary=bool(spec.get("canary")),
        pause=bool(spec.get("pause")),
        allow_suspicious=bool(spec.get("allowSuspicious")),
        **declared.given(),
    )


def _resolved_spec(resource: Resource) -> dict[str, Any]:
    return accounts.with_namespace(resource["spec"], resource["metadata"]["namespace"])


def sealed_hash(resource: Resource) -> str:
    """Return a hash of the spec's sealed values. They are ciphertext, so it reveals nothing about the plaintext."""
    text = json.dumps(resource["spec"].get("sealed") or {}, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:32]


# -- status ----------------------------------------------------------------------------------------------------------
def pending_status(resource: Resource, body: Declared, stored: Secret | None) -> dict[str, Any] | None:
    """Return the status that records a put as pending, to be written before a put that may start a canary.

    Return None if no canary can start, or if the put is already recorded as pending.
    """
    if not body.canary or stored is None or version_before_pending_put(resource) is not None:
        return None
    status = dict(resource.get("status") or {})
    # If the values are unchanged, as when only grants are edited, the version on trial is this spec's too. Record the
    # version before it, so that the outcome of its canary counts for this spec.
    same_trial = status.get(TRIED_GENERATION) and (status.get("version"), status.get("sealedHash")) == (
        stored.version,
        sealed_hash(resource),
    )
    before = stored.version - 1 if same_trial else stored.version
    pending = {"generation": resource["metadata"]["generation"], "before": before}
    if resource["spec"].get("pause"):
        # The CRD requires this note, so that an older safe-control cannot write the values without their pause.
        pending["pause"] = True
    return status | {PENDING_CANARY: pending}


def applied_status(resource: Resource, version: int, now: str, stored: Secret | None = None) -> dict[str, Any]:
    """Return the status after the store has accepted the spec as `version`: Ready, unless it is in a canary.

    `stored` is the secret as it was before.
    """
    recorded = {"version": version, "sealedHash": sealed_hash(resource)}
    recorded |= always_canary.accepted_note(resource["spec"])
    previous = resource.get("status") or {}
    # The apply created no version, and the existing one is still on trial from an earlier generation of the spec, or
    # from an earlier resource of this name.
    tried_by_earlier_spec = previous.get(TRIED_GENERATION) and previous.get("version") == version
    tried_by_earlier_resource = not ownership.has_written(resource) and _is_write_on_trial(stored, version)
    same_trial = tried_by_earlier_spec or tried_by_earlier_resource
    # A rotation created this version.
    rotated = "generate" in resource["spec"] and version_before_pending_put(resource) == version
    # The pending put says what was asked for. Whether the secret requires a canary may have changed since.
    has_canary = resource["spec"].get("canary") or version_before_pending_put(resource) is not None
    if (rotated or not has_canary) and not same_trial:
        return stored_status(resource, version, now) | recorded
    status = with_ready_condition(resource, None, TRYING, f"version {version} is in a canary", now)
    return status | recorded | {TRIED_GENERATION: resource["metadata"]["generation"], "delivered": ""}


def _is_write_on_trial(stored: Secret | None, version: int) -> bool:
    canary = None if stored is None else stored.canary
    return canary is not None and canary.version == version and not canary.is_rotation


def stored_status(
    resource: Resource, version: int, now: str, is_untried: bool = False, gaps: Iterable[str] = ()
) -> dict[str, Any]:
    """Return the Ready status for a version that is in the store, and end any trial. `gaps` are further warnings."""
    message = f"version {version} is in the store" + (
        ", without a canary: no pod tested it first" if is_untried else ""
    )
    message += "".join(f"; warning: {warning}" for warning in (*warnings(resource).values(), *gaps))
    status = with_ready_condition(resource, True, STORED, message, now)
    return status | {TRIED_GENERATION: 0} if TRIED_GENERATION in status else status


def with_refusal(resource: Resource, status: Mapping[str, Any], refusal: str, now: str) -> dict[str, Any]:
    """Return `status` as not Ready because the applier refuses the stored spec, or as Ready again if `refusal` is "".

    Any other reason stays, such as that of a canary.
    """
    reason = ready_condition(status).get("reason")
    resource = {**resource, "status": status}
    if refusal and reason in (STORED, REFUSED):
        return with_ready_condition(resource, False, REFUSED, refusal, now)
    return stored_status(resource, status["version"], now) if reason == REFUSED else dict(status)


def warnings(resource: Resource) -> dict[str, str]:
    """Returns the warnings about a spec that the store has accepted, by the reason of their Event."""
    declared = attributes.from_spec(_resolved_spec(resource))
    return write_notes.by_reason(write_notes.about_patterns(declared.patterns)) | hooks.warnings(resource)


def with_rotation(resource: Resource, status: Mapping[str, Any], stored: Secret | None) -> dict[str, Any]:
    """Return `status` with the state of the secret's rotation. Every key is set, since a merge patch would keep the old
    value of an omitted one.
    """
    if stored is None or not (rotation := stored.rotation):
        return {**status, "rotation": None} if "rotation" in status else dict(status)
    message = appliers.describe_wait(stored) or rotations.describe_step(rotation, resource["metadata"]["namespace"])
    fields = {
        "rotatedAt": output.when(rotation.rotated_ms),
        "nextRotation": "" if rotation.next_ms is None else output.when(rotation.next_ms),
        "step": rotation.step.capitalize(),
        "message": message[:MAX_MESSAGE_CHARS],
    }
    return {**status, "rotation": fields}


def seconds_until_rotation(stored: Secret | None, now_ms: float) -> float:
    """Return the seconds until the next step of a rotation: 0 if it may come at any time, infinity if none is
    planned.
    """
    if stored is None or not (rotation := stored.rotation):
        return math.inf
    # Between rotations, the next step is the scheduled start. During one, it is the removal of the old value, whose
    # time is unknown until all pods use the new one.
    due_ms = rotation.next_ms if rotation.step == "idle" else rotation.until_ms or now_ms
    return math.inf if due_ms is None else max(0.0, (due_ms - now_ms) / 1000)


def ready_condition(status: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the status's Ready condition, or {} if it has none yet."""
    return next((condition for condition in status.get("conditions") or () if condition["type"] == "Ready"), {})


def camel_case(code: str) -> str:
    """Return a code as the reason of a condition: too_large becomes TooLarge."""
    return "".join(word.capitalize() for word in code.split("_"))


def waiting_status(resource: Resource, now: str) -> dict[str, Any]:
    """Return the status of a spec that the store takes only after the canary of a rotation. Nothing has failed."""
    message = "the spec is written when the canary of the secret's rotation has ended"
    return with_ready_condition(resource, None, WAITS, message, now)


def failed_status(resource: Resource, reason: str, message: str, now: str) -> dict[str, Any]:
    """Return the status after the spec was rejected. It keeps the last applied version, which remains in effect."""
    return with_ready_condition(resource, False, reason, message, now)


def delivered_status(resource: Resource, current: int, total: int) -> dict[str, Any] | None:
    """Return the status with the number of pods that have the newest version, or None if that is unchanged."""
    status = dict(resource.get("status") or {})
    text = f"{current}/{total}"
    return None if status.get("delivered") == text else status | {"delivered": text}


def with_ready_condition(
    resource: Resource, is_ready: bool | None, reason: str, message: str, now: str
) -> dict[str, Any]:
    """Return the status with a new Ready condition and no pending put. `is_ready` None means Unknown, and `now` is in
    RFC 3339. The transition time changes only with the condition's status.
    """
    status = dict(resource.get("status") or {})
    condition_status = "Unknown" if is_ready is None else str(is_ready)
    previous = ready_condition(status)
    condition = {
        "type": "Ready",
        "status": condition_status,
        "reason": reason,
        "message": message[:MAX_MESSAGE_CHARS],
        "observedGeneration": resource["metadata"].get("generation", 0),
        "lastTransitionTime": previous["lastTransitionTime"] if previous.get("status") == condition_status else now,
    }
    others = [other for other in status.get("conditions") or () if other["type"] not in ("Ready", STALLED)]
    if PENDING_CANARY in status:
        status[PENDING_CANARY] = None  # a merge patch removes it
    return status | {
        "observedGeneration": resource["metadata"].get("generation", 0),
        "conditions": [condition, *others],
    }
