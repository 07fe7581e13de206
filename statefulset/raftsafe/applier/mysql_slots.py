"""Decides how a MySQL account's two passwords change. Pure.

An account has a *primary* password, and may have a *secondary* one. Each step is one atomic statement that ends no
wanted password, so the applier can be killed between any two.

If a user has ended the wait for a free slot, with `--force` or by removing the applier, the store retires the oldest
password early, once the secret has an applier and no canary. `safe rotate --now` never has to wait.
"""

from collections.abc import Container, Sequence
from enum import Enum, auto
from typing import Final

ROOM: Final = 2


def two_of[Key](slots: Sequence[Key], on_server: Container[Key], proven: Container[Key]) -> list[Key]:
    """Return the passwords to have if a version has three. `slots` has the previous, the current and the next one.

    The store releases no version that the applier has not confirmed, so pods use only what the server has. If it has
    lost those, they are the ones that this process has `proven`. Failing that, the login that most pods use is the
    previous one if the version was written, and the current one if it stages a rotation.
    """
    return sorted(slots, key=lambda key: (key not in on_server, key not in proven))[:ROOM]


class Step(Enum):
    """A statement, by what follows ALTER USER."""

    REPLACE = auto()
    """IDENTIFIED: replaces the primary password, and leaves the secondary one."""
    RETAIN = auto()
    """IDENTIFIED ... RETAIN CURRENT PASSWORD: the primary password takes the place of the secondary one."""
    DISCARD = auto()
    """DISCARD OLD PASSWORD: ends the secondary password."""


def step_to_add[Key](primary: Key | None, secondary: Key | None, wanted: Container[Key]) -> Step:
    """Return how to add one of at most two wanted passwords. None stands for an empty slot."""
    if primary is None:  # the server refuses to retain an empty password
        return Step.REPLACE
    return Step.RETAIN if primary in wanted or secondary is None else Step.REPLACE


def steps_to_end[Key](key: Key, primary: Key | None, secondary: Key | None) -> list[Step]:
    """Return how to end a password of an account whose other one is wanted. REPLACE sets that other one."""
    if key == primary:
        return [Step.REPLACE] if secondary is None else [Step.REPLACE, Step.DISCARD]
    return [Step.DISCARD] if key == secondary else []
