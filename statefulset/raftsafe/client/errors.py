"""Defines the client's errors. Each has an exit code, a stable error code, a message and a hint.

Errors are printed and logged, so they never contain a secret value or a token.

A *subcode* names a more specific cause than the code, for callers that handle it.
"""

import contextlib
from collections.abc import Iterator
from typing import Final

from raftsafe.model.errors import (
    DECIDE_ANEW,
    UNKNOWN_KEY,
    UNKNOWN_QUERY,
    UNKNOWN_ROUTE,
)
from raftsafe.terminal import reader
from raftsafe.version import DOCS, VERSION

DONE: Final = 0
REFUSED: Final = 1
"""The store rejected the request (invalid, conflict, not found, forbidden). Retrying does not help."""
USAGE: Final = 2
"""The command line, a file or a setting is wrong. Nothing was sent."""
INTERRUPTED: Final = 130
"""The user pressed Ctrl-C or Ctrl-D. If a change had already been sent, the message says so."""
UNAVAILABLE: Final = 3
"""No node could serve the request (no quorum, unavailable, no connection). Retrying later may help."""
CREDENTIALS_REFUSED: Final = "credentials_refused"
"""The subcode for a user's credentials that cannot be obtained, or that the API server does not accept."""
_UNKNOWN_TO_NODE: Final = (UNKNOWN_ROUTE, UNKNOWN_KEY, UNKNOWN_QUERY)
_UNKNOWN_WITHOUT_SUBCODE: Final = ("there is no such route", "a key that does not exist", "an object with known keys")
"""The same refusals from a node that is too old to send a subcode."""
_REWORDED_HINTS: Final = {
    DECIDE_ANEW: "check the secret with `safe get`, and retry if the change is still needed",
}
"""Clearer wordings of hints that nodes cannot change, because they are part of the replicated state."""


def is_from_old_store(message: str, subcode: str) -> bool:
    """Return whether a node has refused a request because its release lacks the route or one of the keys."""
    return subcode in _UNKNOWN_TO_NODE or any(words in message for words in _UNKNOWN_WITHOUT_SUBCODE)


def reword_hint(hint: str) -> str:
    """Return a node's hint as it is shown to users."""
    return _REWORDED_HINTS.get(hint, hint)


class ClientError(Exception):
    """A failed operation, with a stable `code` and a `hint` about what to do next.

    `exit_code` is one of the constants above. The controller does not exit, but uses it to tell a rejection from an
    outage.
    """

    def __init__(
        self, message: str, *, code: str, exit_code: int, hint: str = "", request_id: str = "", subcode: str = ""
    ) -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        self.subcode = subcode
        self.exit_code = exit_code
        self.hint = hint
        self.request_id = request_id

    @property
    def is_token_refused(self) -> bool:
        """Whether a node refused the caller's token, which says nothing about the request itself."""
        return self.code.startswith("token_")

    def as_json(self) -> dict[str, object]:
        """Return the object that --json prints on standard error."""
        return {
            "error": {
                "code": self.code,
                "message": self.message,
                "hint": self.hint,
                "request_id": self.request_id,
                "exit_code": self.exit_code,
            }
        }


class UnknownOutcomeError(ClientError):
    """A change was sent but not acknowledged. It may have been applied, or may be applied later."""


def usage(message: str, hint: str = "") -> ClientError:
    """Build the error for a wrong command line, file or setting."""
    return ClientError(message, code="usage", exit_code=USAGE, hint=hint)


def old_store() -> ClientError:
    """Build the error for a store that is too old for a request."""
    message = f"the store node runs a release before {VERSION} that does not have this feature"
    hint = f"upgrade the store ({DOCS}/upgrading.md); `safe status` shows each node's version"
    return ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)


def conflict(message: str, hint: str) -> ClientError:
    """Build the error for a request that the present state does not allow."""
    return ClientError(message, code="conflict", exit_code=REFUSED, hint=hint)


class Tolerating:
    """Like `contextlib.suppress`, for a ClientError with one of these codes."""

    def __init__(self, *codes: str) -> None:
        self._codes = codes

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return isinstance(error, ClientError) and error.code in self._codes


@contextlib.contextmanager
def reading(hint: str) -> Iterator[None]:
    """Convert errors from terminal/reader.py to usage errors with this hint."""
    try:
        yield
    except reader.SharedPipeError as error:
        raise usage(str(error), "a pipe can be read only once; give one of them as a file, or as <(COMMAND)") from None
    except reader.ReadError as error:
        raise usage(str(error), hint) from None
