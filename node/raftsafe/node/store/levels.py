"""Defines the storage levels: the versions of what is stored and replicated. Every member can read its store's level.

**What goes into the log or a snapshot depends on the store's level, never on the version of the code.** Nodes of two
releases hold the same state only if they write, answer and refuse alike. docs/upgrading.md explains how a level rises.

To change a stored form, add a `Level` and its entry in RELEASES, and write the new form only once `State.level` has
reached it. The old form stays readable forever; tests/vectors holds a store of each level.

A new store starts at the newest level. A store below LOWEST_WRITABLE (model/levels.py) takes no changes from this
version, so code outside this package need not know the lower levels.
"""

from collections.abc import Mapping
from typing import Final

from raftsafe.model.errors import Fatal
from raftsafe.model.levels import Level

RELEASES: Final[Mapping[int, str]] = {
    Level.FIRST: "0.1.0",
    Level.NAMES: "0.2.0",
    Level.KEY_ROTATION: "0.2.0",
    Level.CANARIES: "0.2.0",
    Level.MARKS: "0.3.0",
    Level.QUOTAS: "0.3.0",
    Level.KMS: "0.3.0",
    Level.SECRET_ROTATION: "0.3.0",
    Level.CHANGE_RULES: "0.4.0",
    Level.APPLICATIONS: "0.4.0",
    Level.RESTORED_TIMES: "0.4.0",
    Level.EVIDENCE: "0.5.0",
    Level.FIRST_PODS: "0.7.0",
    Level.PAUSES: "0.9.0",
    Level.AUTHORS: "0.10.0",
    Level.ALWAYS_CANARY: "0.11.0",
    Level.PLANS: "0.12.0",
}
"""The first release that reads each level."""
NEWEST: Final = max(RELEASES)


def check(level: int, release: str) -> None:
    """Raise Fatal if this version cannot read `level`. The hint names `release`, the first release that can."""
    if level > NEWEST:
        raise Fatal(
            f"the store is at level {level}, and this version supports up to level {NEWEST}",
            hint=f"run raftsafe {release} or newer on this node; its volume is intact and was not modified",
        )
