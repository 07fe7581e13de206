"""Looks for the keys of an identity in bytes, in every encoding in which they are ever stored."""

import base64
from collections.abc import Iterable, Mapping

from raftsafe.node.crypto import rings


def keys_in(places: Iterable[bytes], identity: Mapping[str, bytes]) -> set[str]:
    """The kinds of which some place has a key of this identity."""
    found, places = rings.read(identity), list(places)
    return {
        kind
        for kind in rings.KINDS
        for key in found.private(kind)
        for form in _forms(key.splitlines()[2] if key.startswith(b"-----") else key)  # a PEM line with private bytes
        if any(form in place for place in places)
    }


def _forms(key: bytes) -> set[bytes]:
    """As it is, in hexadecimal digits, and within base64 up to two deep: keys.json in a Secret's JSON."""
    once = _within_base64(key)
    return {key, key.hex().encode(), *once, *(twice for each in once for twice in _within_base64(each))}


def _within_base64(data: bytes) -> list[bytes]:
    return [base64.b64encode(data[skip:][: (len(data) - skip) // 3 * 3]) for skip in range(3)]
