"""Decides whether a store can take a pattern at its storage level.

Any leader generates values from stored patterns. A 0.3.0 leader would draw from the characters that `[^...]` excludes,
and would fail to rotate `base64:N`. Nodes check this before they propose a change. Clients check it too, because their
request may reach a 0.3.0 node.
"""

from collections.abc import Mapping

from raftsafe.model import patterns
from raftsafe.model.errors import level_too_low
from raftsafe.model.levels import Level


def check(name: str, wanted: Mapping[str, str], stored: Mapping[str, str], level: int) -> None:
    """Raise Retry if `wanted` adds a pattern that a member of a store at this level may misread.

    A pattern that the field already has is accepted, so that its secret can still be changed."""
    for field, pattern in wanted.items():
        if level < Level.CHANGE_RULES and pattern != stored.get(field) and patterns.is_misread_by_older_nodes(pattern):
            raise level_too_low(
                f"the pattern of {field} in {name} requires store level {Level.CHANGE_RULES}, because nodes before "
                f"0.4.0 misread base64:N and [^...]; the store is at level {level}",
                hint="list the allowed characters, as in [A-Za-z0-9]{32}, or wait: `safe status` shows when the level "
                "rises, or what blocks it",
            )
