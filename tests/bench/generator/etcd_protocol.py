"""Watches one key of etcd over gRPC, as its own client does. The JSON gateway would add a proxy to etcd's costs.

A gRPC library would take more CPU time than etcd itself. A watch needs little of HTTP/2 (RFC 9113): one request, and
acknowledgements of SETTINGS and PING. The flow control window is never extended, which allows 64 KiB of events.
"""

import functools
from typing import Any, Final

import hpack
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from .conversation import StreamEnded, Totals

PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_HEADER_BYTES: Final = 9
MESSAGE_HEADER_BYTES: Final = 5
"""A gRPC message starts with a compression flag and a length of four bytes."""
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY = 0, 1, 3, 4, 6, 7
ACK, END_STREAM, END_HEADERS = 1, 1, 4
WATCH_STREAM: Final = 1
REQUEST_HEADERS: Final = hpack.Encoder().encode(
    [
        (":method", "POST"),
        (":scheme", "https"),
        (":path", "/etcdserverpb.Watch/Watch"),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ]
)

# Field numbers of etcd's protobuf messages.
REQUEST_CREATE: Final = 1
CREATE_KEY, CREATE_START_REVISION = 1, 3
RESPONSE_CREATED, RESPONSE_EVENTS = 3, 11
EVENT_PAIR: Final = 2
PAIR_REVISION, PAIR_VERSION = 3, 4


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encode an HTTP/2 frame."""
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def field(number: int, value: int | bytes) -> bytes:
    """Encode a protobuf field: an integer has wire type 0, and bytes have wire type 2."""
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value)
    return _varint(number << 3 | 2) + _varint(len(value)) + value


def _varint(value: int) -> bytes:
    encoded = bytearray()
    while value > 0x7F:
        encoded.append(0x80 | value & 0x7F)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def _values(message: bytes, number: int) -> list[Any]:
    """Return all values of one field of a protobuf message."""
    return [entry.data for entry in UnknownFieldSet(Empty.FromString(message)) if entry.field_number == number]


@functools.lru_cache(64)
def _decode(response: bytes) -> tuple[bool, list[tuple[int, int]]]:
    """Return whether a WatchResponse confirms the watch, and the revision and version of each of its events."""
    pairs = [_values(event, EVENT_PAIR)[0] for event in _values(response, RESPONSE_EVENTS)]
    changes = [(_values(pair, PAIR_REVISION)[0], _values(pair, PAIR_VERSION)[0]) for pair in pairs]
    return any(_values(response, RESPONSE_CREATED)), changes


class EtcdProtocol:
    """The Conversation of one watcher. After a reconnect, it resumes behind the last revision that it has seen."""

    heartbeat_seconds = 0.0

    def __init__(self, totals: Totals, key: str) -> None:
        self.is_accepted = False
        self.is_synced = False
        self._totals, self._key = totals, key
        self._next_revision = 0
        """The first revision to ask for, or 0 for only future changes."""
        self._unread_frames = b""
        self._unread_messages = b""

    def open(self) -> bytes:
        self.is_accepted = self.is_synced = False
        self._unread_frames = self._unread_messages = b""
        create = field(CREATE_KEY, self._key.encode()) + field(CREATE_START_REVISION, self._next_revision)
        request = field(REQUEST_CREATE, create)
        return (
            PREFACE
            + frame(SETTINGS, 0, 0)
            + frame(HEADERS, END_HEADERS, WATCH_STREAM, REQUEST_HEADERS)
            + frame(DATA, 0, WATCH_STREAM, len(request).to_bytes(MESSAGE_HEADER_BYTES) + request)
        )

    def ping(self, number: int) -> bytes:
        return frame(PING, 0, 0, number.to_bytes(8))

    def receive(self, data: bytes, now: float) -> bytes:
        data, response = self._unread_frames + data, b""
        while len(data) >= (end := FRAME_HEADER_BYTES + int.from_bytes(data[:3])):
            kind, flags, payload = data[3], data[4], data[FRAME_HEADER_BYTES:end]
            if kind in (RST_STREAM, GOAWAY) or (kind == HEADERS and flags & END_STREAM):
                raise StreamEnded("etcd ended the watch")
            if kind == DATA:
                self._read_messages(payload, now)
            elif kind == SETTINGS and not flags & ACK:
                response += frame(SETTINGS, ACK, 0)
            elif kind == PING and not flags & ACK:
                response += frame(PING, ACK, 0, payload)
            data = data[end:]
        self._unread_frames = data
        return response

    def _read_messages(self, data: bytes, now: float) -> None:
        data = self._unread_messages + data
        while len(data) >= (end := MESSAGE_HEADER_BYTES + int.from_bytes(data[1:MESSAGE_HEADER_BYTES])):
            is_created, changes = _decode(data[MESSAGE_HEADER_BYTES:end])
            if is_created:
                self.is_accepted = self.is_synced = True
            for revision, version in changes:
                self._next_revision = revision + 1
                self._totals.record_version(self._key, version, now)
            data = data[end:]
        self._unread_messages = data
