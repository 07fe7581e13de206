"""Holds the words that one program of raftsafe looks for in the messages of another. Never reword them.

Old and new programs run side by side in an upgrade, in both directions, so the sender and the reader both take these
words from here. Add nothing: give a new case a code or a field, as `subcode` in model/errors.py. A test compares each
entry with the source of the releases.
"""

from typing import Final

# -- errors of the admin API that have a subcode: client/errors.py infers it for older nodes ---------------
NO_ANSWER: Final = "did not answer in time"
PAST_DEADLINE: Final = "within its deadline"
NO_ROUTE: Final = "there is no such route"
CANNOT_CHECK: Final = "cannot check permissions: "
RETURNED_401: Final = "it returned 401"
UNKNOWN_QUERY: Final = "the query has a key that does not exist"
UNKNOWN_KEY: Final = "has a key that does not exist"
UNKNOWN_NESTED_KEY: Final = ": expected an object with known keys"

# -- errors that only old nodes send -----------------------------------------------------------------------------------
OLD_UNKNOWN_NESTED_KEY: Final = ": it is not an object with known keys"
OLD_LEVEL_TOO_LOW: Final = (
    "not all nodes of this store know how to keep that yet",
    "the store cannot keep the field ",
    "keys can be rotated when the store is at level ",
)
"""How the messages of 0.1.0 and 0.2.0 start."""
OLD_VAGUE_LEVEL: Final = (OLD_LEVEL_TOO_LOW[0], "some nodes of this store do not support this feature yet")
"""The messages of 0.2.0 and 0.3.0 while the storage level is too low, even if every node is upgraded."""

# -- parts of errors that `safe` rewords for its users -----------------------------------------------------------------
NUMBERED: Final = "secret number"
"""Starts a message about one secret of a batch. `safe` replaces it and the number with the name."""
LOCAL_READ: Final = "?consistency=local (safe: --local)"
WITH_SAFE: Final = " (with `safe`: "
"""Starts the end of a hint, which names the options for the keys of a request."""
DECIDE_ANEW: Final = "read it again and decide anew"
"""A hint that is also part of the replicated state."""

# -- the reason for an undo, which is stored only as text --------------------------------------------------------------
UNDONE_BY: Final = "undone by "
WHY_NOT_KEPT: Final = "the audit log has the reason"
"""The reason once the cleanup after the undo has ended."""
NOT_REPORTED: Final = "has not reported"
BLAMED_POD_PATTERN: Final = r"([a-z0-9-]+)/\S*?(?:[:,] | \(| has not (?:said|reported))"
"""The start of a reason that names a pod (node/canaries/progress.py). Release 0.2.0 stored "has not said"."""

# -- from one store node to another ------------------------------------------------------------------------------------
NO_ROOM_PREFIX: Final = "no room on "
"""Starts the reason for a refusal for lack of room, followed by the names of the full members.

The outcome of such a refusal is OVERLOADED, which all releases understand.
"""

# -- a sidecar's receipts, which have no field for these cases ---------------------------------------------------------
RESTART_DUE: Final = "it has to be restarted"
"""The whole error of a notification until the pod is replaced."""
NOTIFY_DETAIL: Final = "notify: "
"""The start of a `Standing.detail` that holds the error of the pod's latest notification."""
NOT_IN_PLACE: Final = "is not in place"
"""Follows a missing secret's name in a render error."""


class NotifyWords:
    """The parts of the error of a notification."""

    ANSWERED: Final = ": the answer was "
    REFUSED: Final = ": connection refused"
    NO_PROCESS: Final = "no process "
    NOT_RUNNING: Final = " is running in the pod"
    REMEDY: Final = "; to fix it, "


# -- logs, which `safe doctor` and `safe dev --check` read -------------------------------------------------------------
UNRESOLVED: Final = "its name cannot be resolved"
TIMED_OUT: Final = "timed out"
NOT_IN_MEMORY: Final = "not in memory"
NODE_ERROR: Final = "safe-node: "
HINT: Final = "hint: "
LAST_AUDIT_LINES: Final = "last audit lines"

# -- what safe-control says through Kubernetes, in Events, conditions, probes and admission ----------------------------
CRASH: Final = "crashes with version {version} of {secret}, and was healthy with {before}"
CRASH_PATTERN: Final = r"with version (\d{1,18}) of (\S+), and was healthy with (?:version (\d{1,18})|an older)"
CORDONED: Final = "has been cordoned"
WARNING: Final = "; warning: "
"""Separates the warnings from the message of a SafeSecret's Ready condition."""
TOKEN_REJECTED: Final = "the API server rejects its token"  # noqa: S105 - a message
SERVER_UNTRUSTED: Final = "it cannot verify the API server's certificate"
DENIAL: Final = "raftsafe: "
MORE_WARNINGS: Final = "more warnings, which are shown when these are resolved"
