"""Decides from the lengths that a format declares whether the content of a PEM block is incomplete."""

import re
from typing import Final

_SEQUENCE_HEADER: Final = rb"\x30(?:[\x00-\x7f]|\x81.|\x82..)"
_OUTERMOST: Final = re.compile(rb"\x30\x80|%b(?:%b|\x02)" % (_SEQUENCE_HEADER, _SEQUENCE_HEADER), re.DOTALL)
"""A sequence of unstated length, or one that starts with a sequence or an integer, as certificates and keys do."""
_RAW_KEY_SIZES: Final = (32, 64)
"""Some programs put the bytes of an Ed25519 key into a block without DER."""
_OPENSSH_START: Final = b"openssh-key-v1\0"
_OPENSSH_TAG_SIZES: Final = (0, 16)


def is_partial_der(content: bytes, declared_size: int) -> bool:
    """Return whether `content` is shorter than declared, or lacks its start. Other data may follow its end."""
    if _OUTERMOST.match(content):
        return len(content) < declared_size
    return len(content) not in (declared_size, *_RAW_KEY_SIZES)


def is_whole_openssh_key(content: bytes) -> bool:
    """Return whether the strings of a private key fill `content`, except for the tag of an authenticated cipher."""
    end = len(_OPENSSH_START)
    for part in ("cipher", "KDF", "KDF options", "count", "public key", "private key"):
        length = 0 if part == "count" else int.from_bytes(content[end : end + 4], "big")
        end += 4 + length
    return content.startswith(_OPENSSH_START) and len(content) - end in _OPENSSH_TAG_SIZES
