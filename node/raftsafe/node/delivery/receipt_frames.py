"""Decodes a RECEIPT once, however many sidecars send it. Pure.

The replicas of a workload answer a change with the same bytes, except for their own time, which a node does not use.
Decoding and validating a receipt costs more than deciding and auditing the delivery that it confirms.
"""

import functools
import re
from typing import Final

from raftsafe.sidecar.wire import frames
from raftsafe.sidecar.wire import messages as m

_MAX_CACHED_RECEIPTS: Final = 256
_MAX_CACHED_FRAME_BYTES: Final = 2048
"""Enough for about 50 secrets. A full cache takes a few MiB at most."""
_CLIENT_TIME: Final = re.compile(rb"\xa5at_ms\xcf\x00.{7}", re.DOTALL)
"""The key `at_ms` with a valid 64-bit integer, in msgpack. No string can contain this, because it is not UTF-8."""
_NO_TIME: Final = b"\xa5at_ms\xcf" + bytes(8)


def decode_receipt(frame: bytes) -> m.Receipt:
    """Decode one whole RECEIPT frame. Raises ProtocolError.

    The result may be shared, so the caller must not modify it. Its `at_ms` may be 0.
    """
    if len(frame) > _MAX_CACHED_FRAME_BYTES:
        return _decode(frame)
    return _decode_cached(_CLIENT_TIME.sub(_NO_TIME, frame, count=1))


def _decode(frame: bytes) -> m.Receipt:
    ((_, body),) = frames.FrameReader().feed(frame)
    return m.Receipt.from_body(body)


_decode_cached: Final = functools.lru_cache(_MAX_CACHED_RECEIPTS)(_decode)
