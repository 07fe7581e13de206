"""Reads why the API server did not carry out a request, from the Status object in its response. Pure.

Any admission webhook or policy can choose that text, so it is reduced to one short line of printable characters.
https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/status/
"""

import re
from typing import Final

import msgspec

MAX_BODY_BYTES: Final = 1 << 20
"""How much of a response is read for its reason."""
MAX_REASON_CHARS: Final = 600
"""This leaves room for the rest of an Event's message."""
_SECRETS: Final = re.compile(r"/api/v1/(namespaces/[^/]+/)?secrets\b")
_ABOUT_THE_OBJECT: Final = ("NotFound", "Conflict", "AlreadyExists")


class _Cause(msgspec.Struct):
    message: str = ""


class _Details(msgspec.Struct):
    causes: list[_Cause] = []


class _Status(msgspec.Struct):
    kind: str = ""
    reason: str = ""
    message: str = ""
    details: _Details | None = None


def _parse(body: bytes) -> _Status:
    """Return the Status in a response, or an empty one if it is anything else, such as the page of a proxy."""
    try:
        status = msgspec.json.decode(body, type=_Status)
    except ValueError, RecursionError:
        return _Status()
    return status if status.kind == "Status" else _Status()


def code(body: bytes) -> str:
    """Return the word that distinguishes errors with the same HTTP status, such as Conflict, or ""."""
    return _parse(body).reason


def is_denial(body: bytes) -> bool:
    """Return whether an error is more than a missing or changed object. A webhook can deny with 404 or 409 too."""
    status = _parse(body)
    is_from_webhook = status.message.startswith("admission webhook ")  # it may also choose one of those reasons
    return is_from_webhook or (bool(status.message) and status.reason not in _ABOUT_THE_OBJECT)


def reason(path: str, body: bytes) -> str:
    """Return the explanation in the response to a request for `path`. It is "" for Secrets, which it could quote."""
    if _SECRETS.search(path):
        return ""
    status = _parse(body)
    text = status.message
    # Only a cause names the disruption budget that forbids an eviction. Other causes repeat the message.
    if status.details and status.details.causes and status.details.causes[0].message not in text:
        text += f" {status.details.causes[0].message}"
    printable = "".join(char if char.isprintable() else " " for char in text[: 10 * MAX_REASON_CHARS])
    line = " ".join(printable.split())
    return line if len(line) <= MAX_REASON_CHARS else f"{line[: MAX_REASON_CHARS - 3]}..."
