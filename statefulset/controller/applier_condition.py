"""Builds the condition WaitingForApplier of a SafeSecret. Pure.

Ready does not depend on it. A GitOps tool may deploy the applier only after the SafeSecret is ready, and a scheduled
rotation must not make a resource unready whose spec has not changed.

A secret's *applier* is the workload that installs a new value in an external system, such as a database, before
applications receive it. `stored` is the secret in the store, and its `applying` field is set until the applier confirms
the newest version.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from node.model.answers import Secret
from statefulset.client import appliers
from statefulset.controller.reconcile import MAX_MESSAGE_CHARS, Resource, camel_case

TYPE: Final = "WaitingForApplier"
"""The type of the condition, and the reason of its Event."""
LOGINS_AT_RISK: Final = "LoginsAtRisk"
"""The reason of the Event with the store's warnings about the logins that a changed spec or a rotation can end."""
NOT_WAITING: Final = "NotWaiting"
IN_PROGRESS: Final = "InProgress"
"""The reason while the wait is short and has no known cause."""
LATE: Final = "Late"
"""The reason when the wait is long and has no known cause."""

Status = Mapping[str, Any]


def updated(resource: Resource, status: Status, stored: Secret | None, now: str) -> dict[str, Any]:
    """Return `status` with the condition, or without it if the secret has no applier. `now` is in RFC 3339."""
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
