"""Writes the audit trail of deliveries: who connected, which versions it was sent, and when it left.

A line is queued before its frame is handed to the network, and records what was sent, whether or not the client
confirms it. What a client claims to have can only keep values from being sent. Unverified facts have keys that begin
with `claimed_`.

A client that opens many streams in a short window is "looping". Its repeated lines are counted instead of written, so
that it cannot flood the log.
"""

import json
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import asdict, replace

from raftsafe.model.api import audit
from raftsafe.node.audit import audit_log
from raftsafe.node.audit.repeats import Repeats
from raftsafe.node.audit.sink import Owner
from raftsafe.node.base.clock import Clock
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.connection import Connection
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.store.records import Record
from raftsafe.node.tokens.verify import DOMAIN, Workload

MAX_CLAIMED_VERSIONS: Final = 100
"""The most versions in the line of a new stream. With ordinary names it stays below the 16 KiB at which runtimes split
lines.
"""


class _Stream(NamedTuple):
    """What the audit lines of one stream have in common."""

    client: audit.Recipient
    """The verified facts about the recipient."""
    members: str
    """The verified and the claimed facts as JSON members, encoded once for all lines."""
    owner: Owner
    mode: str
    pinned: frozenset[str]


class Trail:
    """Audits the streams of this node, which it tracks by subscriber ID. Use it from one event loop."""

    def __init__(self, node: str, clock: Clock) -> None:
        self._node = json.dumps(node)
        self._clock = clock
        self._streams: dict[int, _Stream] = {}
        """What the lines of each open stream have in common, by subscriber ID."""
        self._repeats = Repeats[audit.Recipient]()
        """Detects looping clients, and counts their repeated lines."""

    def connected(
        self, connection: Connection, token: Workload, subscription: Subscription, held: Mapping[str, int]
    ) -> None:
        """Audit a new stream. `held` has at most MAX_CLAIMED_VERSIONS of the versions that it claims to have."""
        claims = {"claimed_versions": held, "claimed_count": len(subscription.have)}
        self._open(connection, _recipient(connection.peer, token), subscription.mode, subscription.pinned, claims)

    def renewed(self, connection: Connection, token: Workload) -> None:
        """Audit a stream again if its new token is bound to another pod of the same name, or to none."""
        stream = self._streams.get(connection.subscriber)
        if stream is not None and (client := _recipient(stream.client.peer, token)) != stream.client:
            self._open(connection, client, stream.mode, stream.pinned, {})

    def sent(self, subscriber_id: int, record: Record, wall_ms: int) -> None:
        """Audit the delivery of one version, unless it only repeats a line about a client in a reconnection loop.

        This runs for every delivery, so the line is built without a JSON encoder. Secret names need no escaping.
        """
        stream = self._streams[subscriber_id]
        if self._repeats.is_repeat(stream.client, (record.name, record.version, record.written_ms)):
            return
        flags = "" if record.trying is None else ', "canary": true'
        if policy.is_pinned(stream.mode, stream.pinned, record.name):
            flags += ', "claimed_pinned": true'
        audit_log.put(
            f'{{"event": "{audit.SENT}", "at_ms": {wall_ms}, "node": {self._node}, {stream.members}, '
            f'"secret": "{record.name}", "version": {record.version}, "written_ms": {record.written_ms}{flags}}}',
            stream.owner,
        )

    def disconnected(self, subscriber_id: int, *, goodbye: bool, last: bool) -> None:
        """Forget a stream. Audit its end if it was the pod's `last` stream to this node and the pod is not in a
        loop.
        """
        stream = self._streams.pop(subscriber_id, None)
        if stream is not None and last and not self._repeats.is_looping(stream.client):
            self._write(audit.DISCONNECTED, stream.members, {"claimed_goodbye": goodbye}, stream.owner)

    def write_repeat_counts(self, now: float) -> None:
        """Write how many repeated lines were omitted, for each client whose window has ended by the monotonic time
        `now`.
        """
        for client, window in self._repeats.pop_ended(now):
            counts = {"seconds": round(self._clock.now() - window.since), "streams": window.streams}
            self._write(
                audit.REPEATED, _json_members(asdict(client)), {**counts, "counted": window.counted}, _owner(client)
            )

    def _open(
        self, connection: Connection, client: audit.Recipient, mode: str, pinned: frozenset[str], more: dict[str, Any]
    ) -> None:
        """Record a stream's recipient, and write its `connected` line unless the client is in a reconnection loop."""
        # Log a claimed pod name only if it is well formed, because it could be a misplaced secret value.
        claimed = connection.pod if not client.pod_bound and DOMAIN.fullmatch(connection.pod) else None
        members = _json_members(asdict(replace(client, claimed_pod=claimed, claimed_mode=mode)))
        stream = self._streams[connection.subscriber] = _Stream(client, members, _owner(client), mode, pinned)
        if self._repeats.count_stream(self._clock.now(), client):
            self._write(audit.CONNECTED, members, more, stream.owner)

    def _write(self, event: str, members: str, more: Mapping[str, Any], owner: Owner) -> None:
        """Write one line from an event name, already encoded JSON members, and further fields."""
        head = f'"event": "{event}", "at_ms": {self._clock.wall_ms()}, "node": {self._node}'
        audit_log.put(f"{{{', '.join(filter(None, (head, members, _json_members(more))))}}}", owner)


def _recipient(peer: str, token: Workload) -> audit.Recipient:
    """Return the verified facts about a client: its address `peer`, and the identity in its token."""
    return audit.Recipient(
        peer=peer,
        namespace=token.namespace,
        serviceaccount=token.serviceaccount,
        pod=token.pod,
        pod_uid=token.pod_uid,
        pod_bound=token.pod is not None,
        machine=token.machine,
    )


def _owner(client: audit.Recipient) -> Owner:
    """Return whose share of the audit queue the client's lines count toward."""
    return client.namespace, client.serviceaccount


def _json_members(fields: Mapping[str, Any]) -> str:
    """Encode fields as a JSON object without its braces. Empty `claimed_` fields are omitted."""
    present = {key: value for key, value in fields.items() if value not in (None, "") or not key.startswith("claimed_")}
    return json.dumps(present)[1:-1]
