"""Defines the errors. Their three kinds say whose fault it was and what to do next.

    SafeError
      |- Rejected   the caller's fault; nothing was changed
      |- Retry      a temporary failure; try again later
      `- Fatal      the state is invalid; the process stops
           `- Damage   data on the volume differs from what was written

No error holds a secret value: messages are made of names, sizes and codes.
"""

import os
from typing import Final
lazy import traceback  # `safe` imports this module on every start

# Parts of hints that `safe` rewords. The first is also part of the replicated state.
DECIDE_ANEW: Final = "read it again and decide anew"
LOCAL_READ: Final = "?consistency=local (safe: --local)"
WITH_SAFE: Final = " (with `safe`: "

# Words in a node's last lines, which `safe` and safe-control look for.
NODE_ERROR: Final = "safe-node: "
HINT: Final = "hint: "
LAST_AUDIT_LINES: Final = "last audit lines"

DOCS: Final = "docs"
"""The location of the manual, which hints use as a prefix for its pages."""
NEW_VOLUME: Final = (
    "check `safe status` first: if a majority of the nodes is ready without this one, delete this node's volume; it "
    "rejoins empty and copies the data from the others. Do not delete another volume until it is ready again. "
    "Without such a majority, keep every volume unchanged"
)
"""The hint for an unusable volume. It is cautious, because deleting every node's volume would destroy the store."""
NEWER: Final = "run the version that wrote it, or a newer one; the volume is intact and was not modified"
"""The hint for data in a format that a newer version wrote. That is never treated as damage."""
MAX_LOGGED_FRAMES: Final = 6
"""The most stack frames that the description of an unexpected exception names."""

# Subcodes let a client distinguish cases within a code that cannot change.
LEVEL_TOO_LOW: Final = "level_too_low"
UNKNOWN_QUERY: Final = "unknown_query"
UNKNOWN_KEY: Final = "unknown_key"
UNKNOWN_ROUTE: Final = "unknown_route"
UNKNOWN_OUTCOME: Final = "unknown_outcome"
"""The change may still take effect."""
NODE_TOKEN_REJECTED: Final = "node_token_rejected"  # noqa: S105 - a code
"""The API server rejects the node's own token."""
TOO_MANY_REVIEWS: Final = "too_many_reviews"
"""The permissions for a batch could not all be reviewed in time. The node remembers its answers for some seconds."""
SUSPICIOUS_VALUE: Final = "suspicious_value"
"""A put or a patch is refused unless it has `allow_suspicious`."""
EMPTY_VALUE: Final = "empty_value"
"""The same, and only for values that are empty or white space."""
SUBCODES: Final = (
    LEVEL_TOO_LOW,
    UNKNOWN_QUERY,
    UNKNOWN_KEY,
    UNKNOWN_ROUTE,
    UNKNOWN_OUTCOME,
    NODE_TOKEN_REJECTED,
    TOO_MANY_REVIEWS,
    SUSPICIOUS_VALUE,
    EMPTY_VALUE,
)


class SafeError(Exception):
    """The base class of all errors."""

    code = "internal"
    """A stable, machine-readable code."""

    def __init__(self, message: str, *, code: str | None = None, hint: str = "", subcode: str = "") -> None:
        super().__init__(message)
        self.subcode = subcode
        self.message = message
        """One sentence about what went wrong."""
        self.code = code or self.code
        self.hint = hint
        """What the user can do about it."""


class Rejected(SafeError):
    """The caller's fault. sidecar/wire/reasons.py lists the codes."""

    code = "invalid"


class Retry(SafeError):
    """A temporary failure."""

    code = "unavailable"

    def __init__(
        self, message: str, *, code: str | None = None, hint: str = "", after: float = 0.5, subcode: str = ""
    ) -> None:
        super().__init__(message, code=code, hint=hint, subcode=subcode)
        self.after = after
        """The seconds to wait before trying again."""

    def unsure(self) -> Retry:
        """Return a copy which says that the change may still be applied, because a leader may have logged it."""
        is_unsure = self.subcode == UNKNOWN_OUTCOME
        message = self.message if is_unsure else f"{self.message}; the cluster did not answer in time"
        hint = "the change may have been applied, or may be applied later: check before you retry"
        return Retry(message, code=self.code, hint=hint, after=self.after, subcode=UNKNOWN_OUTCOME)


def level_too_low(message: str, hint: str) -> Retry:
    """Return the error for a feature that needs a higher storage level. Reaching that can take hours."""
    return Retry(message, hint=hint, after=60, subcode=LEVEL_TOO_LOW)


class Fatal(SafeError):
    """An invalid state, which stops the process. The message says what to restore or check."""

    code = "fatal"


class Damage(Fatal):
    """A file is altered, truncated or missing. This is never raised for a wrong root key, or for a newer format."""

    member = ""
    """The member that the volume belongs to, if that can still be read."""


def describe_unexpected(error: BaseException) -> str:
    """Return an exception's type and its innermost source locations, starting with the one that raised it.

    The message is omitted, because it may quote a secret value.
    """
    frames = traceback.extract_tb(error.__traceback__, limit=-MAX_LOGGED_FRAMES)
    where = " < ".join(f"{os.path.basename(frame.filename)}:{frame.lineno}" for frame in reversed(frames))
    return f"{type(error).__name__} at {where or 'an unknown location'}"
