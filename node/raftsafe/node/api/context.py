"""Holds the state of one request while it is handled: its ID, deadline and caller, and the fields of its audit line.

The middleware creates the context, the handlers add to it, and the audit log reads it. It never holds the request body,
a secret value or the token.
"""

import contextvars
import dataclasses
from collections.abc import Callable, Mapping
from typing import Any, Final

from raftsafe.model.errors import UNKNOWN_OUTCOME, Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.reviews import User
from raftsafe.sidecar.wire import names

DEADLINE_MARGIN_SECONDS = 0.25
"""Subtracted from the time left, so that an inner operation times out first and can report its own cause."""


@dataclasses.dataclass(slots=True)
class RequestContext:
    """The state of one request. `current()` returns it anywhere in the request's task."""

    request_id: str
    action: str
    """The name of the route in the audit log, for example "secret.put"."""
    remote: str
    """The caller's address, or its process ID on the Unix socket."""
    deadline: float
    """When the request times out, in seconds on the monotonic clock."""
    clock: Clock
    path_params: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """The variables in the route's path. They have not been validated."""
    subject: str | None = None
    """The caller's name in the audit log and for rate limits. None until the caller is identified."""
    user: User | None = None
    """The authenticated Kubernetes user. None before authentication, and on the Unix socket."""
    is_trusted_process: bool = False
    """Whether the caller is on the Unix socket and runs as a trusted user. Only raftsafe.node.api.auth sets it."""
    authorized: bool = False
    """Whether a required permission has been allowed for this request. Only raftsafe.node.api.auth sets it."""
    team: str = ""
    """Whose concurrency limits the request counts against: first the caller's team (`User.team`), and after
    authorization the target namespace.
    """
    pacing_key: tuple[str, bool] | None = None
    """The pacing queue (raftsafe.node.api.pacing) that the request has passed through, even if it did not have to wait.
    """
    paced_cost: int = 0
    """The part of `rate_cost` that has already been charged to the pacing queue."""
    reserved_bytes: int = 0
    """The memory that is reserved for the request body."""
    window_slots: tuple[str, int] | None = None
    """The namespace in whose window (raftsafe.node.api.window) the request holds slots, and their number."""
    name: str | None = None
    """The secret that the request is about, as namespace/name."""
    version: int | None = None
    """The version that the request read or wrote."""
    index: int | None = None
    """The log index at which the change was committed."""
    secret_versions: tuple[tuple[str, int | None], ...] = ()
    """The name and version of each secret, if the request is about several."""
    grants: dict[str, dict[str, tuple[str, ...]]] = dataclasses.field(default_factory=dict)
    """By secret name: the grants that are "added" or "removed", or the complete list that is "set"."""
    changes: dict[str, dict[str, Any]] = dataclasses.field(default_factory=dict)
    """By secret name: additional fields for that secret's audit line."""
    details: dict[str, Any] = dataclasses.field(default_factory=dict)
    """Additional fields for every audit line of this request."""
    stale: str | None = None
    """The value of the Raftsafe-Stale header, if the response comes from this node's local copy."""
    rate_cost: int = 0
    """The rate limit units (raftsafe.node.api.limits) that the request has cost so far."""
    proposed: bool = False
    """Whether a command was sent to Raft. It may then take effect even if the request fails, so it is always
    audited.
    """
    reason: str | None = None
    """The error message, if the request was rejected. Error messages never contain a value (raftsafe.model.errors)."""

    def remaining_seconds(self) -> float:
        """Return the seconds that an operation within this request may still take. Raises Retry if none are left."""
        left = self.deadline - DEADLINE_MARGIN_SECONDS - self.clock.now()
        if left <= 0:
            raise deadline_error()
        return left


def deadline_error() -> Retry:
    """Return the error for a request that has timed out."""
    return Retry(
        "the request did not complete within its deadline; a change may still take effect",
        hint="resend it with the same Idempotency-Key: the change is applied only once, even if this attempt succeeded",
        after=1.0,
        subcode=UNKNOWN_OUTCOME,
    )


_current: contextvars.ContextVar[RequestContext] = contextvars.ContextVar("raftsafe.admin.request")
enter: Final = _current.set
"""Sets the context of the current task. The middleware calls it at the start of each request."""
current: Final[Callable[[], RequestContext]] = _current.get
"""Returns the context of the request that the current task handles."""


def secret_name(ctx: RequestContext) -> str:
    """Return namespace/name from the request's path, and record it for the audit line. Raises Rejected if invalid."""
    if ctx.name is not None:
        return ctx.name
    name = f"{ctx.path_params['namespace']}/{ctx.path_params['name']}"
    if not names.is_secret(name):
        raise Rejected(
            "the path does not contain a valid namespace/name",
            hint="namespace: a DNS label; name: 1 to 253 characters from a-z 0-9 . - with a letter or digit at both "
            "ends, no '..'",
        )
    ctx.name = name
    return name
