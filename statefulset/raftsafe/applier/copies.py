"""Finds a password in another field of its secret, such as a URL or a configuration file. Pure."""

import base64
import html
import re
from typing import Final
from urllib.parse import unquote_to_bytes

_MIN_DISTINCTIVE_BYTES: Final = 8
_ORDINARY_WORDS: Final = (b"password", b"postgres")
_UNICODE_ESCAPE: Final = re.compile(r"\\u([0-9A-Fa-f]{4})")


def contains(text: bytes, user: bytes, password: bytes) -> bool:
    """Return whether the text has the password, as it is or escaped.

    A password such as `app` is the name of a database or a host too. So it counts only after its user name, or after a
    word for a password.
    """
    readings = _readings(text)
    if base64.b64encode(user + b":" + password) in text:  # an HTTP header, or a registry's credentials
        return True
    if len(password) >= _MIN_DISTINCTIVE_BYTES and password not in (user, *_ORDINARY_WORDS):
        return base64.b64encode(password) in text or any(password in reading for reading in readings)
    label = rb"(?i:(?:pass|pwd|secret|auth)\w*)[\"']?[ \t]*(?:=>|[=:> \t])|(?<!\w)%b\"?[: \t]" % re.escape(user)
    value = re.escape(password)
    placed = re.compile(rb":%b@|(?:%b)[ \t]*[\"']?%b(?![^\s'\";&,<}])" % (value, label, value))
    return any(map(placed.search, readings))


def _readings(text: bytes) -> set[bytes]:
    """Return the text as it is, and without the escapes of URLs, XML, JSON, YAML, SQL, shells and pgpass files."""
    decoded = text.decode(errors="replace")
    without_backslashes = re.sub(r"\\(.)", r"\1", _UNICODE_ESCAPE.sub(lambda found: chr(int(found[1], 16)), decoded))
    undoubled = (decoded.replace(2 * character, character) for character in "'\"$")
    unescaped = (without_backslashes, html.unescape(decoded), decoded.replace("'\\''", "'"), *undoubled)
    from_url = unquote_to_bytes(text), unquote_to_bytes(text.replace(b"+", b" "))
    return {text, *from_url, *(each.encode(errors="replace") for each in unescaped)}
