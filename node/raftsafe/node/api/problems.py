"""Turns errors into HTTP responses of type application/problem+json (RFC 9457). The error code decides the status.

The message of an unexpected exception is never returned, because it may quote a secret value.

No error quotes the request either. A `subcode` tells clients more than the code: `level_too_low` means that the request
needs a higher storage level, `too_many_reviews` that an apply should be split, and `unknown_outcome` that the change
may still take effect.
"""

import math
import re
from collections.abc import Mapping
from typing import Final

from aiohttp import web
from msgspec import UNSET

from raftsafe.model.api.answers import Problem
from raftsafe.model.errors import UNKNOWN_ROUTE, WITH_SAFE, Rejected, Retry, SafeError
from raftsafe.node.base import json_line
from raftsafe.sidecar.wire.reasons import HINTS, STATUS, TITLES

CLI_OPTIONS: Final[Mapping[str, str]] = {
    "expires_ms": "--expires, in a file expires",
    "not_before_ms": "--not-before, in a file not-before",
    "if_version": "--if-version",
    "keep_window": "--keep-window",
}
"""The `safe` options for the JSON keys that messages mention."""
_ONE_WITH_PLURAL: Final = re.compile(r"(?<= )(1 (?:secret|byte|grant))s\b")
"""Matches "1 secrets" and the like. The store's messages are replicated and cannot change, so they are fixed here."""
CONTENT_TYPE: Final = "application/problem+json"


def status_of(error: SafeError) -> int:
    """Return the HTTP status of an error: 401 for token errors, and otherwise that of its code.

    Unlisted codes give 400 for Rejected and 503 for Retry. Any other error gives 500.
    """
    if error.code.startswith("token_"):
        return 401
    if isinstance(error, Rejected):
        return STATUS.get(error.code, 400)
    if isinstance(error, Retry):
        return STATUS.get(error.code, 503)
    return 500


class WrongMethod(Rejected):
    """The route exists, but does not support the request's method."""

    code = "method_not_allowed"

    def __init__(self, allow: str) -> None:
        hint = f"allowed methods: {allow}; see /v1/openapi.json"
        super().__init__("this route does not support the method", code=self.code, hint=hint)
        self.allow = allow
        """The route's methods, as the value of the Allow header (RFC 9110, 15.5.6)."""


def hint_of(error: SafeError) -> str:
    """Return the error's hint or its code's default, plus the `safe` options for any JSON keys that it mentions."""
    hint = error.hint or HINTS.get(
        error.code, HINTS["unauthenticated" if error.code.startswith("token_") else "invalid"]
    )
    options = [words for key, words in CLI_OPTIONS.items() if key in error.message or key in hint]
    return f"{hint}{WITH_SAFE}{'; '.join(options)})" if options else hint


def to_response(error: SafeError, request_id: str) -> web.Response:
    """Return the problem response for an error.

    An internal error reveals only the code `internal` and the request ID.
    """
    status = status_of(error)
    internal = status == 500
    code = "internal" if internal else error.code
    problem = Problem(
        type=f"urn:raftsafe:problem:{code}",
        title=TITLES.get(code, TITLES["unauthenticated"] if status == 401 else TITLES["invalid"]),
        status=status,
        detail="the node failed to handle this request" if internal else error.message,
        code=code,
        subcode=error.subcode or UNSET,
        hint=f"look for request {request_id} in the node's log" if internal else hint_of(error),
        request_id=request_id,
    )
    headers = {}
    if isinstance(error, WrongMethod):
        headers["Allow"] = error.allow
    if isinstance(error, Retry):
        headers["Retry-After"] = str(max(1, math.ceil(error.after)))
    if status == 401:
        headers["WWW-Authenticate"] = 'Bearer realm="raftsafe-admin"'
    return web.Response(status=status, body=json_line.encode(problem), content_type=CONTENT_TYPE, headers=headers)


def from_http(error: web.HTTPException) -> SafeError:
    """Convert an error from aiohttp, such as an unknown route, to one of ours. The message never quotes the path."""
    if error.status == 404:
        hint = "see /v1/openapi.json for the routes"
        return Rejected("there is no such route", code="not_found", hint=hint, subcode=UNKNOWN_ROUTE)
    if error.status == 405:
        return WrongMethod(error.headers.get("Allow", ""))
    if error.status == 413:
        return Rejected("the request is too large", code="too_large", hint=HINTS["too_large"])
    if error.status < 500:
        return Rejected("the request is invalid", hint="see /v1/openapi.json")
    return SafeError(type(error).__name__)


def from_result(code: str, message: str, hint: str) -> SafeError:
    """Convert the result of a command that the store rejected to the matching exception."""
    message = _ONE_WITH_PLURAL.sub(r"\1", message)
    if STATUS.get(code) in (429, 503):
        return Retry(message, code=code, hint=hint)
    return Rejected(message, code=code, hint=hint)
