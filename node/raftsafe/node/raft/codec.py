"""Encode Raft's stored and transmitted data with msgpack, instead of pysyncobj's pickle.

Unpickling runs code that the sender chooses, whereas msgpack only produces data.
"""

from typing import Any

import msgpack

MAX_FRAME_BYTES = 8 << 20
"""The largest message from a peer, so that it cannot make this node allocate gigabytes.

An append has about 256 KiB or one entry, the largest entry is an encrypted secret of 1 MiB with its metadata, and a
snapshot piece has 256 KiB.
"""


class CodecError(ValueError):
    """The bytes are not valid data for this version."""


def pack(value: Any) -> bytes:
    """Encode plain data: None, bool, int, str, bytes, tuples and dicts."""
    return msgpack.packb(value)  # type: ignore[no-any-return]


def unpack(data: bytes | memoryview) -> Any:
    """Decode plain data, with arrays as tuples. Raises CodecError if the bytes are not valid msgpack."""
    try:
        return msgpack.unpackb(data, use_list=False, strict_map_key=False)
    except Exception as error:  # msgpack raises many exception types, and all of them mean invalid input
        raise CodecError(f"not msgpack: {type(error).__name__}") from None
