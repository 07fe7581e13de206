"""Defines the storage levels: the versions of what is stored and replicated. Every member can read its store's level.

**What goes into the log or a snapshot depends on the store's level, never on the version of the code.** Nodes of two
releases hold the same state only if they write, answer and refuse alike. docs/upgrading.md explains how a level rises.

To change a stored form, add an entry to RELEASES, and write the new form only once `State.level` has reached it. The
old form stays readable forever; tests/vectors holds a store of each level.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from node.errors import Fatal
from node.model.basic import APPLICATIONS, CHANGE_RULES, ROTATIONS

RESTORED_TIMES: Final = 11
"""The level from which each restored put in a batch can have its own time, so that they can share a log entry."""
RELEASES: Final[Mapping[int, str]] = {
    1: "0.1.0", 2: "0.2.0", 3: "0.2.0", 4: "0.2.0", 5: "0.3.0", 6: "0.3.0", 7: "0.3.0", ROTATIONS: "0.3.0",
    CHANGE_RULES: "0.4.0", APPLICATIONS: "0.4.0", RESTORED_TIMES: "0.4.0",
}  # fmt: skip
"""Level -> the first release that reads it. 2: snapshots name their columns; fields are named as Kubernetes allows.
3: keys are rotated. 4: a new version may be tried by few pods first. 5: see MARKS. 6: see QUOTAS.
7: see KMS. ROTATIONS: the store generates and rotates values. CHANGE_RULES: one table decides what a command does to
a change in progress, and versions keep their rotation settings. APPLICATIONS: appliers, and canaries in
applications that read a secret only at startup."""
MARKS: Final = 5
"""The level from which a record remembers which versions were deleted or only tried, and what a restore replaced."""
QUOTAS: Final = 6
"""The level from which namespaces can have limits."""
KMS: Final = 7
"""The level from which a KMS can encrypt the identity. An older node would write the plaintext Secret back."""
NEWEST: Final = max(RELEASES)


def check(level: int, release: str) -> None:
    """Raise Fatal if this version cannot read `level`. The hint names `release`, the first release that can."""
    if level > NEWEST:
        raise Fatal(
            f"the store is at level {level}, and this version supports up to level {NEWEST}",
            hint=f"run raftsafe {release} or newer on this node; its volume is intact and was not modified",
        )
