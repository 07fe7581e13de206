"""Speaks the wire protocol (docs/internals/wire.md) as a sidecar does that notifies nobody.

It writes no files, and does not validate what the node sends, which is most of what a real sidecar spends its time on.
"""

import functools
import time
from collections.abc import Sequence
from typing import Any, Final

import msgpack

from raftsafe.sidecar.session import AGENT
from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import VERSIONS

from .conversation import StreamEnded, Totals

LENGTH_BYTES: Final = 4
CACHED_FRAMES: Final = 256
"""A node sends the same bytes to thousands of pods, so each distinct frame is decoded only once."""
HEALTHY_REPORT: Final = {"render": "", "notify": "", "notified": 0, "notify_failed": 0, "staleness_ms": 0, "unwell": ""}


@functools.lru_cache(CACHED_FRAMES)
def _decode(payload: bytes) -> tuple[int, dict[str, Any]]:
    kind, body = msgpack.unpackb(payload)
    return kind, body


@functools.lru_cache(CACHED_FRAMES)
def _pong(number: int) -> bytes:
    return frames.encode(m.Pong.TYPE, {"n": number})


class SidecarProtocol:
    """The Conversation of one sidecar."""

    def __init__(
        self, totals: Totals, pod: str, token: str, is_notified: bool = True, want: Sequence[str] = ()
    ) -> None:
        self._want = want
        """The secrets that it asks for. Without any, it gets those of its namespace."""
        self._is_notified = is_notified
        """Whether its application hears of changes. If not, a canary waits for it."""
        self.is_accepted = False
        self.is_synced = False
        self.heartbeat_seconds = 0.0
        self._totals, self._pod, self._token = totals, pod, token
        self._unread = b""
        """The beginning of a frame that is not complete yet."""
        self._store = ""
        self._index = 0
        """The index of the last SYNC."""
        self._versions: dict[str, int] = {}
        """The version of each secret as of the last SYNC."""
        self._pending: dict[str, int | None] = {}
        """The changes that the next SYNC commits. None removes a secret."""

    def open(self) -> bytes:
        self.is_accepted = self.is_synced = False
        self._unread, self._pending = b"", {}
        hello = {
            "versions": VERSIONS,
            "token": self._token,
            "pod": self._pod,
            "instance": self._pod,
            "agent": AGENT,
            "index": self._index,
            "have": self._versions,
            "want": self._want,
            "mode": "run",
        }
        if self._store:
            hello["store"] = self._store
        return frames.encode(m.Hello.TYPE, hello)

    def ping(self, number: int) -> bytes:
        return frames.encode(m.Ping.TYPE, {"n": number})

    def renew(self, token: str) -> bytes:
        """Use this token from now on, and return the message that gives it to the current stream."""
        self._token = token
        return frames.encode(m.Token.TYPE, {"token": token})

    def receive(self, data: bytes, now: float) -> bytes:
        data, start, response = self._unread + data, 0, b""
        while len(data) - start >= LENGTH_BYTES:
            payload_start = start + LENGTH_BYTES
            end = payload_start + int.from_bytes(data[start:payload_start])
            if end > len(data):
                break
            kind, body = _decode(data[payload_start:end])
            response += self._handle(kind, body, now)
            start = end
        self._unread = data[start:]
        return response

    def _handle(self, kind: int, body: dict[str, Any], now: float) -> bytes:
        """Apply one message, and return the response to it."""
        if kind == m.Ping.TYPE:
            return _pong(body["n"])
        if body.get("stale"):
            self._totals.stale_notices += 1
        if kind == m.Sync.TYPE:
            return self._commit(body["index"], now)
        if kind == m.Secret.TYPE:
            self._pending[body["name"]] = body["version"]
        elif kind == m.Gone.TYPE:
            self._pending[body["name"]] = None
        elif kind == m.Welcome.TYPE:
            self._accept(body)
        elif kind == m.Goaway.TYPE:
            raise StreamEnded("told to move", avoid_seconds=body["avoid_ms"] / 1000)
        elif kind == m.Refused.TYPE:
            raise StreamEnded(f"refused with {body['code']}", retry_seconds=body["retry_ms"] / 1000)
        return b""

    def _accept(self, welcome: dict[str, Any]) -> None:
        if welcome["index"] < self._index:
            raise StreamEnded("the node is behind")
        self.is_accepted = True
        self.heartbeat_seconds = welcome["heartbeat_ms"] / 1000
        self._store = welcome.get("store", "")

    def _commit(self, index: int, now: float) -> bytes:
        """Apply the pending changes, and return the receipt."""
        for name, version in self._pending.items():
            if version is None:
                self._versions.pop(name, None)
            elif version != self._versions.get(name):
                self._versions[name] = version
                self._totals.record_version(name, version, now)
        self._pending.clear()
        self._index, self.is_synced = index, True
        receipt = {"index": index, "placed": self._versions, "error": "", "at_ms": int(time.time() * 1000)}
        return frames.encode(m.Receipt.TYPE, {**receipt, **HEALTHY_REPORT, "told": index if self._is_notified else 0})
