"""Writes the audit log: one JSON line per event, in the same format for every listener.

The log alone must show who did what, and when. No line contains a value or a token. Refused callers cannot fill the
disk: their first refusals get lines, and the rest are counted (quota.py). A reader that has stopped reading does not
stop the store (sink.py), and a removed line can be detected (chain.py).

A node that falls more than 20,000 entries behind does not write the line with `late: true`. The Raft log still records
each change and its author.
"""

import asyncio
import dataclasses
import hashlib
import json
import logging
import math
import os
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftsafe.model.api.audit import BEGIN, SENT
from raftsafe.node.audit.chain import Chain
from raftsafe.node.audit.quota import RefusalQuota
from raftsafe.node.audit.sink import AppendFile, Owner, Sink, Stream
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.json_line import encode

log = logging.getLogger("audit")

MAX_SUBJECTS: Final = 10_000
"""How many refused subjects have their own quota: as many as raftsafe.node.api.limits tracks. Together they take 5 MB.
"""
MAX_ANONYMOUS_PEERS: Final = 100
"""How many unauthenticated addresses have their own quota. Together they cause about 100 lines a second."""
COUNT_POLL_SECONDS: Final = 5.0
"""How often a log with counted refusals checks whether their line is due."""

_EXPOSURE_PREFIXES: Final = tuple(
    f'{{"event": "{event}'
    for event in (SENT, "admin.backup.", *(f"admin.secret.{verb}" for verb in ("value", "put", "patch", "apply")))
)
"""The beginnings of the lines that record who has obtained a value."""
_last_exposure_line = "{}"
"""The last line that records who obtained a value, or else the first line of this process."""
_sinks: tuple[Sink, ...] = ()
_refused: Counter[tuple[str, str]] = Counter()
"""The refusals of all listeners, by event and code."""
_logs_with_counts: set[AuditLog] = set()
"""The logs that have counted refusals and not written the counts yet. Each has a timer running."""


def install(node: str, key: bytes, streams: Mapping[str, Stream], clock: Clock) -> None:
    """Send all audit lines to `streams`, which are keyed by a display name. Without any, they go to the logger "audit".

    Each stream has its own chain, authenticated with the 32-byte `key`, because each may lose different lines. Its
    first line identifies the node, the boot of its Kubernetes node, and the key. In a file it also identifies the
    previous line (`after`, which is null in a new file).
    """
    global _sinks, _last_exposure_line
    begin = {"event": BEGIN, "at_ms": clock.wall_ms(), "node": node, "boot": _boot_id(), "pid": os.getpid()}
    _last_exposure_line = json.dumps(begin)
    sinks = []
    for name, stream in streams.items():
        sinks.append(Sink(stream, Chain(f"{node}.{clock.token(8).hex()}", key), name, clock.wall_ms))
        first = {**begin, "key": key_id(key), "to": name, "deliveries": True}
        if isinstance(stream, AppendFile):
            first["after"] = None if stream.last is None else dataclasses.asdict(stream.last)
        sinks[-1].put(json.dumps(first))
    _sinks = tuple(sinks)
    _logs_with_counts.clear()  # what was counted before belongs to another log


def key_id(key: bytes) -> str:
    """Return a short identifier for an audit key, which reveals nothing about the key."""
    return hashlib.sha256(b"raftsafe audit key id\0" + key).hexdigest()[:8]


def _boot_id() -> str:
    """Return the kernel's ID for the current boot, or "" if it is not available."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
    except OSError:
        return ""


def uninstall(timeout: float) -> bool:
    """Write the queued lines and go back to the logger. Return False if a stream did not take them within `timeout`
    seconds.
    """
    global _sinks
    for audit_log in tuple(_logs_with_counts):
        audit_log.write_refusal_counts(math.inf)
    sinks = _sinks
    _sinks = ()
    closed = [sink.close(timeout) for sink in sinks]  # a list, so that all are closed even if one fails
    return all(closed)


def put(line: str, owner: Owner | None = None) -> None:
    """Queue one line without blocking. It must be a JSON object whose first member is `event`."""
    global _last_exposure_line
    if line.startswith(_EXPOSURE_PREFIXES):
        _last_exposure_line = line
    for sink in _sinks:
        sink.put(line, owner)
    if not _sinks:
        log.info("%s", line)


def last_exposure_ms() -> int:
    """Return the time of the last line that records who obtained a value, or else of this process's first line."""
    return int(json.loads(_last_exposure_line).get("at_ms", 0))


def _owner(who: Mapping[str, str]) -> Owner | None:
    """Return whose share of the queue a line counts toward: a service account, a user, or None if unauthenticated.

    A sidecar is identified by `namespace` and `serviceaccount`, and a caller of the admin API by its user name in
    `subject`. The result is (namespace, service account), or (user, "").
    """
    if "subject" not in who:
        return (who["namespace"], who["serviceaccount"]) if who else None
    account = who["subject"].removeprefix("system:serviceaccount:")
    namespace, _, name = account.partition(":")
    return (account, "") if account == who["subject"] else (namespace, name)


def problems() -> str:
    """Return one line that says why audit lines are not being written, or "" if they are."""
    return "; ".join(filter(None, (sink.problem() for sink in _sinks)))


def refusals() -> Mapping[tuple[str, str], int]:
    """Return this process's refusals by event and code, including those that got no line."""
    return _refused


def sink_stats() -> dict[str, dict[str, int]]:
    return {sink.name: sink.stats() for sink in _sinks}


class AuditLog:
    """The base class for the audit events of one listener. Use it from one event loop."""

    def __init__(self, node: str, clock: Clock) -> None:
        self._node = node
        self._clock = clock
        # The quotas on refusal lines: one for authenticated callers, and one for the addresses of all others.
        self._subjects = RefusalQuota(MAX_SUBJECTS)
        self._anonymous = RefusalQuota(MAX_ANONYMOUS_PEERS)
        self.refusals: Counter[str] = Counter()
        """Refusals by event and code, "delivery.refused token_expired", whether or not they got a line."""

    def emit(
        self, event: str, peer: str, fields: Mapping[str, Any], *, who: Mapping[str, str], turned_away: bool
    ) -> None:
        """Write one event, and count it as a refusal if its `code` or `result` field is not "ok".

        `who` has the fields that identify the caller, and is empty if it is not authenticated. `turned_away` means that
        it was refused before it could change anything or read a value. Only such events are subject to a quota
        (raftsafe.node.audit.quota).
        """
        code = fields.get("code") or fields.get("result")
        if code and code != "ok":
            self.refusals[f"{event} {code}"] += 1
            _refused[event, str(code)] += 1
        if turned_away:
            now = self._clock.now()
            self.write_refusal_counts(now)
            quota, caller = (self._subjects, who) if who else (self._anonymous, {"peer": peer})
            if not quota.admit(now, tuple(caller.items()), f"{event} {code}"):
                if self not in _logs_with_counts:
                    _logs_with_counts.add(self)
                    self._schedule_counts()
                return
        line = {"event": event, "at_ms": self._clock.wall_ms(), "node": self._node, "peer": peer, **fields}
        put(encode(line).decode(), _owner(who))

    def write_refusal_counts(self, now: float) -> None:
        """Write how many refusals got no line, for each caller whose window has ended by the monotonic time `now`."""
        for quota in (self._subjects, self._anonymous):
            for window in quota.pop_ended(now):
                head = {"event": "audit.refusals", "at_ms": self._clock.wall_ms(), "node": self._node}
                seconds = round(self._clock.now() - window.since)
                # The unary plus drops the kinds whose count is 0.
                put(json.dumps({**head, **dict(window.caller), "seconds": seconds, "counted": +window.counted}))

    def _schedule_counts(self) -> None:
        asyncio.get_running_loop().call_later(COUNT_POLL_SECONDS, self._write_due_counts)

    def _write_due_counts(self) -> None:
        """Write the counts that are due, and restart the timer if others remain."""
        self.write_refusal_counts(self._clock.now())
        if self._subjects.unreported or self._anonymous.unreported:
            self._schedule_counts()
        else:
            _logs_with_counts.discard(self)


class NodeAudit(AuditLog):
    """Audits the changes that a node makes by itself."""

    def write(self, event: str, **fields: Any) -> None:
        self.emit(event, "", {**fields, "result": "ok"}, who={}, turned_away=False)
