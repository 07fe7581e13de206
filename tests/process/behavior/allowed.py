"""The differences that are no breaks. Each is a corrected result, which the changelog lists.

An entry applies only if its release is the old commit, so it expires with the next release. Its condition must describe
both the input and the new result, or it would hide the next break.
"""

import dataclasses
from collections.abc import Callable
from typing import Final

from .differences import Difference, InStore


@dataclasses.dataclass(frozen=True)
class Allowed:
    release: str
    condition: Callable[[InStore], bool]
    reason: str


ALLOWED: Final[tuple[Allowed, ...]] = ()


def entry(old_commit: str, difference: Difference) -> Allowed | None:
    """Return the entry that allows a difference. `old_commit` is a full ID. No difference in admission is allowed."""
    if not isinstance(difference, InStore):
        return None
    return next((each for each in ALLOWED if old_commit.startswith(each.release) and each.condition(difference)), None)
