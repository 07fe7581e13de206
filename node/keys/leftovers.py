"""Where a retired key may still be, by what the members announce. Pure.

A member announces `keys`, the revision of the identity that it uses, and `stored`, the one in its identity folder; and
`erased`, a log index up to which no replaced data key is left on its volume. Version 0.2.0 announces `keys` only.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, NamedTuple

Announcements = Mapping[str, Mapping[str, Any]]


class Leftover(NamedTuple):
    """`why`: a sentence that names the member. `soon`: it is connected and at work."""

    why: str
    soon: bool


def of_data_key(members: Announcements, connected: Collection[str], index: int) -> list[Leftover]:
    """`index`: of the command that replaced the key."""
    found = []
    for name, announced in sorted(members.items()):
        if name not in connected:
            found.append(_away(name))
        elif "keys" in announced and "erased" not in announced:
            why = f"{name} runs a version before 0.3.0, which keeps it in its log until the node is upgraded"
            found.append(Leftover(why, soon=False))
        elif not reached(announced.get("erased"), index):
            found.append(Leftover(f"{name} has not erased it from its volume yet", soon=True))
    return found


def of_identity_key(members: Announcements, connected: Collection[str], revision: int) -> list[Leftover]:
    """`revision`: of an identity without the key."""
    found = []
    for name, announced in sorted(members.items()):
        if name not in connected:
            found.append(_away(name))
        elif not reached(announced.get("stored", announced.get("keys")), revision):
            found.append(Leftover(f"{name} has not removed it from its copy of the identity yet", soon=True))
    return found


def reached(announced: object, wanted: int) -> bool:
    return type(announced) is int and announced >= wanted


def _away(name: str) -> Leftover:
    return Leftover(f"{name} is not connected", soon=False)
