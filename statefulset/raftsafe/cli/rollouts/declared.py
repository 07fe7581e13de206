"""Keeps `safe rollout` from reporting on the previous version while a SafeSecret's spec is not in the store.

Nothing is checked if the store is not reached through the API server, or if the user may not read the SafeSecret.
"""

import time
from typing import Final

from raftsafe.client.errors import REFUSED, UNAVAILABLE, ClientError
from raftsafe.client.http import Client
from raftsafe.control.controller.safesecrets import hooks, reconcile
from raftsafe.control.controller.safesecrets.reconcile import Resource
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Canary, History
from raftsafe.model.kube import kube_paths, timestamps
from raftsafe.terminal import output

_POLL_SECONDS: Final = 0.5


def wait_until_stored(client: Client, name: str, deadline: float) -> None:
    """Wait until `deadline`, in monotonic seconds. Raises ClientError if the spec is refused, or still not stored."""
    last_printed = ""
    while obstacle := find_obstacle(client, name):
        if obstacle.exit_code == REFUSED or time.monotonic() >= deadline:
            raise obstacle
        if obstacle.message != last_printed:
            output.note(obstacle.message)
            last_printed = obstacle.message
        time.sleep(_POLL_SECONDS)


def find_obstacle(client: Client, name: str) -> ClientError | None:
    """Return why the store's newest version may not be the one that the user has deployed, or None."""
    tunnel = client.connection.tunnel
    if tunnel is None:
        return None  # `safe` has no connection to Kubernetes
    try:
        resource = tunnel.user.session.get(kube_paths.SAFE_SECRETS.one(*name.split("/")))
    except ForbiddenError:
        return None
    except UnavailableError as error:
        message = f"it is unknown whether a SafeSecret declares another version of {name}: {error}"
        return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint="try again")
    if resource is None:
        return None
    ready = reconcile.current_condition(resource)
    if reconcile.is_stored(resource) or ready.get("status") == "Unknown":
        return None
    history = _read_history(client, name)
    if history is not None and _was_written_since(resource, history):
        return None
    if not ready:
        hint = "safe-control normally does that within seconds; `safe doctor` shows whether it is running"
        message = f"the spec of the SafeSecret {name} is not stored yet"
        return ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint=hint)
    if ready["reason"] == reconcile.UNDONE and history and history.canary and history.canary.state == "undone":
        return None  # the command itself reports the undo
    message = f"the spec of the SafeSecret {name} is not in effect ({ready['reason']}): {ready['message']}"
    return ClientError(message, code="conflict", exit_code=REFUSED, hint="correct its manifest, and apply it again")


def reverted_canary(client: Client, name: str) -> Canary | None:
    """Return the undone canary if the SafeSecret has since been changed to declare the values that the undo restored.

    The store goes on reporting the undo of a `safe put`, and before 0.11.0 any undo. Every later pipeline would fail.
    """
    resource = _read_if_possible(client, name)
    if resource is None or reconcile.current_condition(resource).get("status") not in ("True", "Unknown"):
        return None
    history = _read_history(client, name)
    if history is None or history.canary is None:
        return None
    canary = history.canary
    if canary.state != "undone" or canary.is_rotation:
        return None
    declares_newest = resource["status"].get("version") == history.versions[0].version
    # Otherwise, the undo is that of a `safe put`. Kubernetes records whole seconds.
    was_applied_since = _applied_ms(resource) // 1000 >= canary.since_ms // 1000
    return canary if declares_newest and was_applied_since else None


def note_warnings(client: Client, name: str) -> None:
    """Print what is wrong with a SafeSecret that is a hook. Nobody reads the Events of a green pipeline."""
    resource = _read_if_possible(client, name)
    if resource is None:
        return
    for warning in hooks.warnings(resource).values():
        output.note(f"warning: SafeSecret {name}: {warning}")


def _read_if_possible(client: Client, name: str) -> Resource | None:
    tunnel = client.connection.tunnel
    if tunnel is None:
        return None
    try:
        resource: Resource | None = tunnel.user.session.get(kube_paths.SAFE_SECRETS.one(*name.split("/")))
    except ForbiddenError, UnavailableError:
        return None
    return resource


def _read_history(client: Client, name: str) -> History | None:
    try:
        return client.get(routes.HISTORY, name, patient=True).data
    except ClientError as error:
        if error.code == "not_found" or error.exit_code == UNAVAILABLE:  # the status also works without a quorum
            return None
        raise


def _was_written_since(resource: Resource, history: History) -> bool:
    """Return whether a user has written a version after the spec was last applied.

    The store does not record who wrote a version, so this rules out safe-control, an undo and a rotation. Kubernetes
    records whole seconds. A write in the same second counts only if it changed a secret that the resource had written.
    """
    status = resource.get("status") or {}
    if history.canary is not None and history.canary.state == "undone":
        newest = history.canary.version  # the undo has written the version after it
    else:
        newest = history.versions[0].version
    written_ms = next((each.created_ms for each in history.versions if each.version == newest), 0)
    if newest == status.get("version") or _may_have_rotated(resource, written_ms):
        return False
    margin_ms = 0 if "version" in status else 1000
    return written_ms >= _applied_ms(resource) + margin_ms


def _may_have_rotated(resource: Resource, by_ms: int) -> bool:
    """The status has the rotation as it was before a new spec. Only after an undone canary does it follow the store."""
    status = resource.get("status") or {}
    rotation = status.get("rotation")
    if not rotation:
        return False
    next_ms = timestamps.milliseconds(rotation["nextRotation"])
    if reconcile.current_condition(resource).get("reason") == reconcile.UNDONE:
        return bool(next_ms) or rotation["step"] != "Idle"
    return rotation["step"] != "Idle" or 0 < next_ms <= by_ms


def _applied_ms(resource: Resource) -> int:
    """Return when the spec was last applied. Kubernetes records that only for each manager of its fields."""
    metadata = resource["metadata"]
    times = [each.get("time") for each in metadata.get("managedFields") or () if "f:spec" in each.get("fieldsV1", ())]
    return max(map(timestamps.milliseconds, [metadata.get("creationTimestamp"), *times]))
