"""Encodes JSON for API responses and audit lines."""

import json

import msgspec


def encode(value: object) -> bytes:
    """Return JSON on one line and in ASCII, so that text from a pod or a token cannot control a terminal."""
    try:
        # 0x7f is DEL, a control character that msgspec does not escape.
        if (data := msgspec.json.encode(value)).isascii() and b"\x7f" not in data:
            return msgspec.json.format(data, indent=0)
    except UnicodeEncodeError:  # a lone surrogate
        pass
    return json.dumps(msgspec.to_builtins(value)).encode()  # slower, but it escapes
