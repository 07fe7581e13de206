"""Builds the condition WaitingForApplier of a SafeSecret. Pure.

Ready does not wait for the applier, because a GitOps tool may deploy that only after the SafeSecret is ready. Ready
becomes false if the applier refuses what a new spec wrote. A rotation never makes an unchanged resource unready.

`stored` is the secret in the store, and its `applying` field is set until the applier confirms the newest version.

A refusal means that `verify` has failed for its whole `within` time. Ready then stays false until a version is released
or the spec changes.

The reason is `NotWaiting` while no version waits, and `InProgress` for the first 30 seconds of a wait. After that, it
names the cause, such as `Absent`, or is `Late` if the cause is unknown.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from raftsafe.client import appliers
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.safesecrets.reconcile import MAX_MESSAGE_CHARS, Resource, camel_case
from raftsafe.model.api.answers import Secret

TYPE: Final = "WaitingForApplier"
"""The type of the condition, and the reason of its Event."""
LOGINS_AT_RISK: Final = "LoginsAtRisk"
"""The reason of the Event with the store's warnings about the logins that a changed spec or a rotation can end."""
NOT_WAITING: Final = "NotWaiting"
IN_PROGRESS: Final = "InProgress"
"""The reason while the wait is short and has no known cause."""
LATE: Final = "Late"
"""The reason when the wait is long and has no known cause."""
_RELEASED_GENERATION: Final = "releasedGeneration"
"""The status field with the last generation of the spec whose values applications could get."""

Status = Mapping[str, Any]


def updated(resource: Resource, status: Status, stored: Secret | None, now: str) -> dict[str, Any]:
    """Return `status` with the condition, or without it if the secret has no applier. `now` is in RFC 3339."""
    status = _with_readiness(resource, status, stored, now)
    previous = _find(status)
    others = [condition for condition in status.get("conditions") or () if condition["type"] != TYPE]
    if stored is None or stored.deleted or not stored.applier:
        return {**status, "conditions": others} if previous else dict(status)
    condition_status = str(bool(stored.applying))
    condition = {
        "type": TYPE,
        "status": condition_status,
        "reason": _reason(stored, now),
        "message": appliers.describe_wait(stored)[:MAX_MESSAGE_CHARS]
        or f"no change waits for the applier {stored.applier}",
        "observedGeneration": resource["metadata"].get("generation", 0),
        "lastTransitionTime": previous["lastTransitionTime"] if previous.get("status") == condition_status else now,
    }
    return {**status, "conditions": [*others, condition]}


def warning(before: Status, after: Status) -> str:
    """Return the message of the Warning Event for a change of the status, or "" if no Event is needed.

    An Event is needed if the applier is late and the condition has changed.
    """
    condition = _find(after)
    if not condition or condition["reason"] in (NOT_WAITING, IN_PROGRESS) or condition == _find(before):
        return ""
    return str(condition["message"])


def _with_readiness(resource: Resource, status: Status, stored: Secret | None, now: str) -> dict[str, Any]:
    """Return `status` with Ready false from the applier's refusal of this generation until a version is released."""
    if stored is None or stored.deleted or not stored.applier:
        return reconcile.with_refusal(resource, status, "", now)
    generation = resource["metadata"].get("generation", 0)
    if not stored.applying or stored.applying.released == stored.version:
        return reconcile.with_refusal(resource, status, "", now) | {_RELEASED_GENERATION: generation}
    is_refused = reconcile.ready_condition(status).get("reason") == reconcile.REFUSED or (
        stored.applying.cause == "unhealthy" and status.get(_RELEASED_GENERATION) != generation
    )
    return reconcile.with_refusal(resource, status, appliers.describe_wait(stored) if is_refused else "", now)


def _find(status: Status) -> Mapping[str, Any]:
    """Return the status's WaitingForApplier condition, or {} if it has none."""
    return next((condition for condition in status.get("conditions") or () if condition["type"] == TYPE), {})


def _reason(stored: Secret, now: str) -> str:
    """Return the condition's reason. For a late applier, that is the cause that the store reports, if any."""
    if not stored.applying:
        return NOT_WAITING
    if not appliers.is_late(stored, round(datetime.fromisoformat(now).timestamp() * 1000)):
        return IN_PROGRESS
    return camel_case(stored.applying.cause) or LATE
