"""The wait for a secret's applier: the workload that makes another system accept each new version.

Every new version goes to the applier first. Applications keep the released version until the applier has confirmed the
new one, unless it holds only values that the applier accepts already. Meanwhile a canary and a rotation are paused.
"""

from typing import Literal

from raftsafe.model.basic import Count, Millis
from raftsafe.node.store.columns import Stored

Cause = Literal[
    "", "absent", "not_granted", "no_verify", "disconnected", "behind", "not_notified", "unhealthy", "needs_restart",
    "unknown",
]  # fmt: skip
"""Why the applier has not confirmed; raftsafe.model.api.answers.APPLIER_CAUSES describes each. Empty until it is late.
"""


class Applying(Stored, frozen=True, array_like=True):
    """The state of the wait while the applier has not confirmed the newest version."""

    confirmed: Count
    """The last version that it has confirmed, or 0."""
    released: Count
    """The version that applications get, or 0 for none. If it is the newest, only the confirmation is missing."""
    since_ms: Millis
    """When the wait began."""
    cause: Cause = ""
