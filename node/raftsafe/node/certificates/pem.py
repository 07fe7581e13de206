"""Finds the PEM blocks in a value, including those that are cut off.

Libraries skip a damaged block or fail on the whole value, so this module locates the blocks itself. It accepts text
around them, any line ending, indentation, and the escapes of a JSON string. OpenSSL accepts less: see `strict_pem`.

A *marker* is a BEGIN or END line. In a match of _MARKER, group 1 is "BEGIN" or "END", and group 2 is the *label*, such
as "CERTIFICATE".
"""

import binascii
import dataclasses
import itertools
import re
from collections.abc import Iterator
from typing import Final

from raftsafe.node.certificates import lengths

DASHES: Final = b"-----"
_MARKER: Final = re.compile(rb"-----(BEGIN|END) ([A-Z0-9 ]{1,40})-----")
_CUT_MARKER: Final = re.compile(rb"\n-----B[A-Z0-9 ]{0,45}-{0,4}\s*\Z")
"""A BEGIN line in the middle of which the value ends."""
_ESCAPES: Final = (
    *((escape, b"\n") for escape in (rb"\\n", rb"\n", rb"\r")),
    (rb"\/", b"/"),
    *((escape, b"+") for escape in (rb"\u002b", rb"\u002B")),
    *((escape, b"=") for escape in (rb"\u003d", rb"\u003D")),
)
_HEADERS: Final = re.compile(rb"(?>\s*+[A-Za-z-]++: [^\n]*+\n)*+\s*+")
"""The lines of the form "Name: value" that can follow a BEGIN line, as in an encrypted key."""
_DATA_START: Final = re.compile(rb"[A-Za-z0-9+/]{32}|[A-Za-z0-9+/]*+\s*+\Z")
"""What follows a BEGIN line in a real block, as opposed to prose or source code that mentions the line."""
_DATA_END: Final = re.compile(rb"[A-Za-z0-9+/]{32}\s++[A-Za-z0-9+/=]*+\s*+\Z")
"""What precedes an END line in a real block: a line of base64, and possibly a shorter last one."""
MAX_BLOCK_BYTES: Final = 64 << 10
"""A larger block is not decoded, because that would block the event loop."""
_TAIL_BYTES: Final = 256
"""How much of the end of a text is searched for _CUT_MARKER and _DATA_END."""
_BEFORE_LINE: Final = (b"", b"\n", b"\r", b"\xbf", b"-")
"""What can precede a block in a PEM file: also a byte order mark, or a block without a final newline."""
_WITHOUT_END: Final = "PGP SIGNED MESSAGE"
"""The one label whose BEGIN line is never followed by an END line."""
_SEQUENCE: Final = 0x30
"""The first byte of a DER sequence."""
_MIN_DER_BYTES: Final = 48
"""The size of the smallest private key, one of Ed25519."""
PADDING: Final = bytes([*range(0x21), *range(0x80, 0x100)])
"""What OpenSSL ignores at the end of a line: spaces, control characters, and on x86 all that is not ASCII."""

CERTIFICATES: Final = frozenset({"CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"})
PRIVATE_KEYS: Final = frozenset(
    {"PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY", "DSA PRIVATE KEY", "ENCRYPTED PRIVATE KEY"}
)
_OTHER_DER: Final = frozenset(
    {"PUBLIC KEY", "RSA PUBLIC KEY", "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST", "X509 CRL", "PKCS7", "CMS"}
    | {"DH PARAMETERS", "DSA PARAMETERS"}
)
_OPENSSH_KEY: Final = "OPENSSH PRIVATE KEY"
_WITH_LENGTH: Final = CERTIFICATES | PRIVATE_KEYS | _OTHER_DER | {_OPENSSH_KEY}
"""The labels whose content states its own length."""
_MIN_REMAINDER_BYTES: Final = 21
"""What is left of an Ed448 public key without its first line. Anything shorter counts as a placeholder."""
BINARY: Final = "DER"
"""The label given to a value that is one DER structure, without PEM around it."""


@dataclasses.dataclass(frozen=True, slots=True)
class Block:
    """One PEM block, or a value that is one DER structure."""

    label: str
    der: bytes = dataclasses.field(default=b"", repr=False)
    """The content of a certificate or a private key. Empty for other blocks, and if it cannot be decoded."""
    is_truncated: bool = False
    is_embedded: bool = False
    """It does not start a line, so it is part of another format, such as YAML."""
    is_encrypted: bool = False


def may_have_blocks(value: bytes) -> bool:
    """Return False if the value certainly has no block. This rules out most values at the speed of a memory scan."""
    return (b"-" in value and (b"-----BEGIN " in value or b"-----END " in value)) or is_binary(value)


def blocks(value: bytes) -> Iterator[Block]:
    """Yield the blocks of a value in order.

    Each stretch of text between two marker lines is judged by those markers. A BEGIN without an END, or an END without
    a BEGIN, is a truncated block if base64 data adjoins it.
    """
    if is_binary(value):
        yield Block(BINARY, value)
        return
    previous: re.Match[bytes] | None = None
    for marker in itertools.chain(_MARKER.finditer(value), [None]):
        text = value[previous.end() if previous else 0 : marker.start() if marker else len(value)]
        is_end = marker is not None and marker[1] == b"END"
        if previous is not None and previous[1] == b"BEGIN":
            is_embedded = value[max(previous.start() - 1, 0) : previous.start()] not in _BEFORE_LINE
            label = previous[2].decode()
            if is_end:
                yield _closed_block(label, _unescaped(text), is_embedded)
            else:
                yield Block(label, is_truncated=label != _WITHOUT_END and _starts_with_data(_unescaped(text)))
        elif marker is not None and is_end:
            # An END without a BEGIN: the start of the block may have been cut off.
            yield Block(marker[2].decode(), is_truncated=bool(_DATA_END.search(_unescaped(text[-_TAIL_BYTES:]))))
        elif marker is None and previous is not None and _CUT_MARKER.search(text[-_TAIL_BYTES:]):
            # The value ends in the middle of a BEGIN line.
            yield Block("", is_truncated=True)
        previous = marker


def _closed_block(label: str, text: bytes, is_embedded: bool) -> Block:
    """Decode the text between a BEGIN and an END line."""
    if label not in _WITH_LENGTH or len(text) > MAX_BLOCK_BYTES:
        return Block(label)
    data = text.translate(None, PADDING)
    content = _decoded(data)
    if not data or (content and _lacks_lines(label, content, text)):
        return Block(label, is_truncated=True)
    if label not in CERTIFICATES and label not in PRIVATE_KEYS:
        return Block(label)
    size = declared_size(content)
    if size > len(data) // 4 * 3:  # only the base64 padding is missing
        return Block(label)
    return Block(label, content[:size], is_embedded=is_embedded)


def _decoded(data: bytes) -> bytes:
    """Decode base64 that may end anywhere. Return nothing for a placeholder, or the headers of an encrypted key."""
    data = data.rstrip(b"=")
    if len(data) % 4 == 1:
        data = data[:-1]
    try:
        return binascii.a2b_base64(data + b"=" * (-len(data) % 4), strict_mode=True)
    except binascii.Error:
        return b""


def _lacks_lines(label: str, content: bytes, text: bytes) -> bool:
    """Return whether a part of `content`, which was decoded from `text`, is missing."""
    is_data = len(content) >= _MIN_REMAINDER_BYTES and _starts_with_data(text)
    if label == _OPENSSH_KEY:
        return is_data and not lengths.is_whole_openssh_key(content)
    size = declared_size(content)
    return lengths.is_partial_der(content, size) if is_data else size > len(content)


def _unescaped(text: bytes) -> bytes:
    """Undo the JSON escapes that can occur in PEM text."""
    if b"\\" in text:
        for escape, character in _ESCAPES:
            text = text.replace(escape, character)
    return text


def _starts_with_data(text: bytes) -> bool:
    """Return whether base64 data follows a BEGIN line, after any headers."""
    headers = _HEADERS.match(text)
    return bool(_DATA_START.match(text, headers.end() if headers else 0))


def is_binary(value: bytes) -> bool:
    """Return whether the whole value is one DER sequence."""
    return _MIN_DER_BYTES <= len(value) <= MAX_BLOCK_BYTES and declared_size(value) == len(value)


def declared_size(der: bytes) -> int:
    """Return the size that the header of a DER sequence states, or 0 if `der` does not start with one."""
    if len(der) < 2 or der[0] != _SEQUENCE:
        return 0
    # Below 0x80, the second byte is the length. Otherwise, its low bits say how many bytes of length follow.
    if der[1] < 0x80:
        return 2 + der[1]
    header_size = 2 + der[1] - 0x80
    return header_size + int.from_bytes(der[2:header_size], "big")
