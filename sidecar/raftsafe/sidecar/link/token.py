"""Reads the pod's service account token, and decides when to read it again.

The kubelet renews a projected token on disk, and the store node needs the new one before the old one expires. Only the
node verifies tokens; this module does not.
"""

import binascii
import json
from dataclasses import dataclass, field
from typing import Any, Final

from raftsafe.sidecar.wire.messages import MAX_TOKEN

MIN_READ_INTERVAL_SECONDS: Final = 5.0
"""Minimum interval between reads. It applies when the kubelet fails to renew the token."""
MAX_READ_INTERVAL_SECONDS: Final = 300.0
"""Maximum interval between reads. It also applies to a token without an expiry time."""


@dataclass(frozen=True, slots=True)
class ServiceAccountToken:
    """A token, and the unverified claims that the sidecar needs."""

    text: str = field(repr=False)
    namespace: str
    """The service account's namespace, or "" if the token has none."""
    expires_at: float | None
    """Unix time in seconds, or None if the token has no expiry time."""

    def seconds_left(self, unix_time: float) -> float | None:
        """Return the seconds until the token expires, or None if that is unknown."""
        return None if self.expires_at is None else self.expires_at - unix_time


class TokenFileError(Exception):
    """The token file cannot be used. The message is one line that names the file, but never its content."""


def _decode_claims(token: str) -> dict[str, Any]:
    """Decode the claims of a JWT without verifying it. Return an empty dictionary if it is malformed."""
    parts = token.split(".")
    if len(parts) != 3:
        return {}
    try:
        # The claims are the second part, in URL-safe base64 without padding.
        padded = parts[1].replace("-", "+").replace("_", "/") + "=" * (-len(parts[1]) % 4)
        claims = json.loads(binascii.a2b_base64(padded))
    except ValueError, RecursionError:
        return {}
    return claims if isinstance(claims, dict) else {}


def parse(text: str) -> ServiceAccountToken:
    """Extract the namespace and the expiry time. This never fails: the node reports what is wrong with a token."""
    claims = _decode_claims(text)
    subject = claims.get("sub")
    expires = claims.get("exp")
    # The subject of a service account is system:serviceaccount:NAMESPACE:NAME.
    words = subject.split(":") if isinstance(subject, str) else []
    namespace = words[2] if len(words) == 4 and words[:2] == ["system", "serviceaccount"] else ""
    # The upper limit also excludes infinity, and integers that are too large for a float.
    is_plausible = isinstance(expires, int | float) and 0 < expires < 1e12
    return ServiceAccountToken(text, namespace, float(expires) if is_plausible and expires else None)


def read(path: str) -> ServiceAccountToken:
    """Read and parse the token file. Raises TokenFileError."""
    try:
        with open(path, "rb") as file:
            # Read enough for a final newline, and one more byte to detect a token that is too long.
            data = file.read(MAX_TOKEN + 2)
    except OSError as error:
        raise TokenFileError(f"token file {path} cannot be read: {error.strerror}") from None
    try:
        text = data.decode("ascii").strip()
    except UnicodeDecodeError:
        raise TokenFileError(f"token file {path} does not contain a token") from None
    if not text or len(text) > MAX_TOKEN:
        raise TokenFileError(f"token file {path} is empty or over {MAX_TOKEN} bytes")
    return parse(text)


def seconds_until_next_read(seconds_left: float | None) -> float:
    """Return the seconds until the token file should be read again: half of the token's remaining lifetime.

    The kubelet replaces a token at 80 % of its lifetime, so the next read after that still leaves at least a tenth.
    """
    if seconds_left is None:
        return MAX_READ_INTERVAL_SECONDS
    return min(max(seconds_left / 2, MIN_READ_INTERVAL_SECONDS), MAX_READ_INTERVAL_SECONDS)
