"""Splits a byte stream into frames, and encodes and decodes them.

A frame is a 4-byte big-endian length followed by a msgpack array `[type, body]`. Nothing is buffered, parsed or
allocated beyond the limits below, because the peer may not be authenticated yet.
"""

from collections.abc import Mapping
from typing import Any, Final, NoReturn

import msgpack

HEADER: Final = 4
"""The size of a frame's length prefix, in bytes."""
KIND: Final = HEADER + 1
"""The offset of the type in an encoded frame, after the array's marker. It is one byte, as all types are below 128."""
MAX_FRAME: Final = (1 << 20) + (128 << 10)
"""The maximum bytes after the length prefix. That covers a secret's 1 MiB of values with 64 field names and metadata
(under 20 KiB), and a HELLO that names 2048 secrets (about 670 KiB).
"""
MAX_TYPE: Final = 255
MAX_STRING: Final = 32 << 10
"""The maximum bytes in a string. The longest is a token of 16 KiB; twice that lets a later check refuse a longer
one.
"""
MAX_ITEMS: Final = 2048
"""The maximum entries in one map or array. `have` and `want` name at most this many secrets."""
MAX_CONTAINERS: Final = 64
"""The maximum maps and arrays in one frame, which also limits their depth. Messages use four. Without it, an
unauthenticated peer could send a megabyte of empty maps that takes sixty times as much memory.
"""


class ProtocolError(Exception):
    """The peer violated the protocol, so the connection must be closed. The message never has a received value."""


class _ContainerCounter:
    """Counts the maps and arrays of one frame while msgpack builds them."""

    __slots__ = ("remaining",)

    def __init__(self) -> None:
        self.remaining = MAX_CONTAINERS

    def count(self, container: Any) -> Any:
        """Count a container, and return it unchanged. Raises ProtocolError above the limit."""
        self.remaining -= 1
        if self.remaining < 0:
            raise ProtocolError(f"more than {MAX_CONTAINERS} maps and arrays in a frame")
        return container


def _reject_extension(code: int, data: bytes) -> NoReturn:
    raise ProtocolError("msgpack extension types are not used")


def encode(kind: int, body: Mapping[str, Any]) -> bytes:
    """Encode one frame. Raises ProtocolError if it is larger than a reader accepts."""
    payload: bytes = msgpack.packb([kind, body], use_bin_type=True)
    if len(payload) > MAX_FRAME:
        raise ProtocolError(f"a frame of {len(payload)} bytes is over the limit of {MAX_FRAME}")
    return len(payload).to_bytes(HEADER, "big") + payload


def decode(payload: bytes | bytearray | memoryview) -> tuple[int, dict[str, Any]]:
    """Decode a frame without its length prefix into (type, body). Raises ProtocolError if it is invalid."""
    count = _ContainerCounter().count
    try:
        frame = msgpack.unpackb(
            payload,
            raw=False,
            strict_map_key=True,
            object_hook=count,
            list_hook=count,
            ext_hook=_reject_extension,
            max_str_len=MAX_STRING,
            max_bin_len=MAX_FRAME,
            max_array_len=MAX_ITEMS,
            max_map_len=MAX_ITEMS,
            max_ext_len=0,
        )
    except ProtocolError:
        raise
    except Exception:
        # msgpack raises about ten kinds of exception, and their messages may quote the received data. Replace them all
        # with one that quotes nothing.
        raise ProtocolError("a frame is not msgpack within the limits") from None
    if not isinstance(frame, list) or len(frame) != 2:
        raise ProtocolError("a frame is not an array of two")
    kind, body = frame
    if type(kind) is not int or not 0 <= kind <= MAX_TYPE:
        raise ProtocolError("a frame's type is not an integer from 0 to 255")
    if not isinstance(body, dict) or not set(map(type, body)) <= {str}:
        raise ProtocolError("a frame's body is not a map with string keys")
    return kind, body


class FrameReader:
    """Splits a byte stream into frames. It buffers at most one unfinished frame."""

    __slots__ = ("_broken", "_buffer", "_limit")

    def __init__(self, limit: int = MAX_FRAME) -> None:
        self._buffer = bytearray()
        self._limit = limit
        """The largest frame that is accepted, in bytes after the length prefix."""
        self._broken = False
        """Whether the peer has violated the protocol, so that nothing more can be read."""

    @property
    def buffered(self) -> int:
        """The bytes of the unfinished frame that have been received."""
        return len(self._buffer)

    def feed(self, data: bytes | bytearray | memoryview) -> list[tuple[int, dict[str, Any]]]:
        """Add received bytes, and return (type, body) for each frame that they complete.

        Raises ProtocolError at the first violation and on every later call, because frame boundaries are unknown after
        it. Earlier frames in the same `data` are lost, as if the connection had ended a moment sooner.
        """
        if self._broken:
            raise ProtocolError("the stream was broken earlier")
        try:
            if not self._buffer and self._find_frame_end(data, 0) == len(data):  # the usual case needs no buffer
                return [decode(data[HEADER:])]
            self._buffer += data
            return self._take_frames()
        except ProtocolError:
            self._broken = True
            self._buffer = bytearray()
            raise

    def _take_frames(self) -> list[tuple[int, dict[str, Any]]]:
        """Remove the complete frames from the buffer, and return them decoded."""
        frames: list[tuple[int, dict[str, Any]]] = []
        start = 0
        with memoryview(self._buffer) as view:
            while (end := self._find_frame_end(view, start)) is not None:
                with view[start + HEADER : end] as payload:
                    frames.append(decode(payload))
                start = end
        if start == len(self._buffer):
            self._buffer = bytearray()  # a new buffer, because the old one would keep its largest allocation
        elif start:
            del self._buffer[:start]
        return frames

    def _find_frame_end(self, view: bytes | bytearray | memoryview, start: int) -> int | None:
        """Return the end of the frame at `start`, or None if it is incomplete. Raises ProtocolError for a bad
        length.
        """
        if len(view) - start < HEADER:
            return None
        length = int.from_bytes(view[start : start + HEADER], "big")
        if not 0 < length <= self._limit:
            raise ProtocolError(f"a frame of {length} bytes is not within 1 to {self._limit}")
        end = start + HEADER + length
        return end if end <= len(view) else None
