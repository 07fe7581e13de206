"""Reads the blocks of a value as OpenSSL does, without the repairs of `pem`.

`ssl` loads a private key only from a file, and `cryptography` accepts layouts that OpenSSL rejects. So neither can tell
what an application will load. tests/unit/node/certificates/test_openssl.py compares this module with OpenSSL. Of its
600 layouts, `load_pem_*` of cryptography 51 accepts 102 that OpenSSL rejects, and rejects 10 that OpenSSL loads.
"""

import binascii
import codecs
import re
import ssl
from collections.abc import Iterator
from typing import Final

from raftsafe.node.certificates import pem

_BEGIN: Final = rb"-----BEGIN ([^\n]*)-----[^\n\x21-\x7f]*+$"
_FIRST_BEGIN_LINE: Final = re.compile(b"(?:%b)?%b" % (codecs.BOM_UTF8, _BEGIN), re.MULTILINE)
"""A byte order mark is ignored at the start of the value, and directly after another block."""
_LATER_BEGIN_LINE: Final = re.compile(b"\n" + _BEGIN, re.MULTILINE)
_END_LINE: Final = re.compile(rb"\n-----END ([^\n]*+)\n?")
_LONG_LINE: Final = re.compile(rb"^.{255,}", re.MULTILINE)
_PIECE: Final = re.compile(rb".{1,254}")
"""What OpenSSL reads of a line at once. It takes the rest for another line."""
_LINE_WIDTH: Final = 64
_ENCRYPTED_HEADER: Final = b"Proc-Type: 4,ENCRYPTED"


def blocks(value: bytes) -> Iterator[pem.Block | None]:
    """Yield the blocks in order, and None for one that OpenSSL fails on.

    A block whose BEGIN marker is not on a line of its own counts as a comment.
    """
    if pem.is_binary(value):
        yield pem.Block(pem.BINARY, value)
        return
    value = _LONG_LINE.sub(_split_line, value)
    position = 0
    while begin := _FIRST_BEGIN_LINE.match(value, position) or _LATER_BEGIN_LINE.search(value, position):
        end = _END_LINE.search(value, begin.end())
        if end is None:
            yield None
            return
        is_closed = end[1].rstrip(pem.PADDING) == begin[1] + pem.DASHES
        block = _decode(begin[1].decode(errors="replace"), value[begin.end() + 1 : end.start()]) if is_closed else None
        yield block
        # After a failure, the END line may still close a later block.
        later_begin = value.rfind(b"\n-----BEGIN ", begin.end(), end.start())
        position = end.end() if block or later_begin < 0 else later_begin


def _split_line(line: re.Match[bytes]) -> bytes:
    return b"\n".join(_PIECE.findall(line[0].rstrip(pem.PADDING)))


def _decode(label: str, text: bytes) -> pem.Block | None:
    """Decode the lines between two markers, or return None if OpenSSL cannot."""
    if len(text) > pem.MAX_BLOCK_BYTES:
        return pem.Block(label)
    lines = [line.rstrip(pem.PADDING) for line in text.split(b"\n")]
    has_cipher_headers = lines[0] == _ENCRYPTED_HEADER
    needs_der = label in pem.CERTIFICATES | pem.PRIVATE_KEYS and not has_cipher_headers
    if b"" in lines:  # an empty line ends the headers
        headers = lines[: lines.index(b"")]
        lines = lines[lines.index(b"") + 1 :]
        if (headers and needs_der) or not _has_standard_width(lines):
            return None
    elif b":" in text:  # headers without an end
        return None
    data, _, _ = b"".join(lines).translate(None, b" \t\r").partition(b"-")  # a dash ends the data
    try:
        der = binascii.a2b_base64(data, strict_mode=True)
    except binascii.Error:
        return None
    size = pem.declared_size(der) if needs_der else len(der)
    if not 0 < size <= len(der):
        return None
    return pem.Block(label, der[:size], is_encrypted=has_cipher_headers or label.startswith("ENCRYPTED"))


def is_certificate(der: bytes) -> bool:
    """Return whether OpenSSL parses a certificate. It tolerates more mistakes than `cryptography`."""
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=der)
    except ssl.SSLError:
        return False
    return True


def _has_standard_width(lines: list[bytes]) -> bool:
    return bool(lines) and 0 < len(lines[-1]) <= _LINE_WIDTH and all(len(line) == _LINE_WIDTH for line in lines[:-1])
