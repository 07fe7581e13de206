"""The two ways in which a request to the API server fails: retry it, or tell a person.

No message contains the body of a response, which may be a Secret. It can have the reason for a refusal (status.py).
"""

import ssl

from raftsafe.kube.transport.stream import NoRouteError


class UnavailableError(Exception):
    """The API server cannot be reached, or asks to come back later. Trying again may help."""


class ThrottledError(UnavailableError):
    """The API server asks for the same request again, in `seconds` or more."""

    def __init__(self, message: str, seconds: int = 0) -> None:
        super().__init__(message)
        self.seconds = seconds


class UntrustedServerError(UnavailableError):
    """The API server's certificate cannot be verified, for example until a rotated CA has arrived."""


class ForbiddenError(Exception):
    """The API server answered and refused: repeating it changes nothing until somebody changes a right or an object."""


class CredentialsError(ForbiddenError):
    """The user's credentials cannot be obtained, or the API server does not accept them."""


def error_for_status(
    status: int, retry_after: int | None = None, reason: str = ""
) -> UnavailableError | ForbiddenError:
    """Return the error for an HTTP status that is not a success. `retry_after` is that header, in seconds. `reason` is
    the API server's explanation, and must be safe to print.
    """
    outcome = f"status {status}: {reason}" if reason else f"status {status}"
    if status == 429 or retry_after is not None:
        return ThrottledError(f"the API server returned {outcome}", retry_after or 0)
    # A retry may help after a timeout (408), an expired list or watch (410), or a server error.
    if status in (408, 410) or status >= 500:
        return UnavailableError(f"the API server returned {outcome}")
    return (CredentialsError if status == 401 else ForbiddenError)(f"the API server refused with {outcome}")


def describe_connection_error(error: Exception) -> str:
    """Describe why the connection to the API server failed, in the operating system's words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        why = f"its certificate was rejected, {error.verify_message}"
    elif isinstance(error, ssl.SSLError):
        why = "the TLS handshake failed"
    elif isinstance(error, TimeoutError):
        why = "timed out"
    else:
        why = getattr(error, "strerror", None) or str(error) or "connection lost"
    return f"the API server cannot be reached: {why}"


def port_forward_timeout() -> NoRouteError:
    """Return the error for a port-forward that timed out. It has status 504 (Gateway Timeout), because the API server
    responds only after the kubelet has responded to it.
    """
    return NoRouteError("the port-forward to its Kubernetes node timed out", 504)
