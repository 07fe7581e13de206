"""Refuses sidecars with a code, a reason, a hint and a retry delay, and audits each refusal.

A refusal is the last message of a stream, and is sent once. trail.py audits what is allowed.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raftsafe.node.audit.audit_log import AuditLog
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

OVER_LIMIT_RETRY_MS: Final = 10_000
"""Retry delay for a sidecar that has exceeded a limit."""


class DeliveryAudit(AuditLog):
    """Writes the audit events `delivery.refused` and `delivery.withheld`."""

    def refused(self, connection: Connection, code: str, reason: str) -> None:
        """Audit that a stream was refused or ended. It has no identity until its token has been verified."""
        self._emit_refusal("delivery.refused", connection, {"code": code, "reason": reason})

    def withheld(self, connection: Connection, code: str, name: str) -> None:
        """Audit that a sidecar may not have a secret that it asked for or had."""
        self._emit_refusal("delivery.withheld", connection, {"code": code, "secret": name})

    def _emit_refusal(self, event: str, connection: Connection, fields: Mapping[str, str]) -> None:
        """Write an event with the connection's identity, subject to the limit on refusal lines."""
        workload = {"namespace": connection.namespace, "serviceaccount": connection.serviceaccount}
        # The pod does not count as an identity: a token that is bound to none lets its holder choose the name.
        verified = workload if connection.namespace else {}
        self.emit(event, connection.peer, {**workload, "pod": connection.pod, **fields}, who=verified, turned_away=True)


class Refusals:
    """Sends, counts and audits refusals."""

    def __init__(self, audit: DeliveryAudit, clock: Clock, limits: Limits, ended: Callable[[Connection], None]) -> None:
        self._audit = audit
        self._clock = clock
        self._limits = limits
        self._ended = ended
        """Called for each refused connection, which then neither waits for a WELCOME nor is subscribed."""
        self.count = 0
        """How many connections were refused, for the metrics."""

    def unavailable(
        self,
        connection: Connection,
        message: str,
        hint: str = "",
        after_ms: int = 0,
        code: str = reasons.UNAVAILABLE,
    ) -> None:
        """Refuse a connection temporarily, so that the sidecar tries again later or at another node."""
        hint = hint or "the sidecar tries another node automatically"
        self.refuse(connection, code, message, hint, after_ms or self._limits.retry_ms)

    def refuse(self, connection: Connection, code: str, message: str, hint: str = "", after_ms: int = 0) -> None:
        """Send REFUSED and close the connection, unless it has already ended.

        `after_ms` is the retry delay, or 0 if a retry will not succeed soon. It gets 50 % jitter, so that sidecars that
        are refused together do not retry together.
        """
        if connection.ended:
            return
        if code != reasons.CANARY_WAIT:  # that is part of an ordinary rollout, and repeats every few seconds
            self.count += 1
            self._audit.refused(connection, code, message)
        retry_ms = min(round(self._clock.uniform(0.5 * after_ms, 1.5 * after_ms)), m.MAX_DELAY_MS) if after_ms else 0
        refused = m.Refused(code[: m.MAX_WORD], message[: m.MAX_TEXT], hint[: m.MAX_TEXT], retry_ms)
        connection.say_goodbye(refused, self._clock.now())
        self._ended(connection)
