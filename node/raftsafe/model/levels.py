"""Names the storage levels: the versions of what is stored and replicated.

node/store/levels.py lists the release that introduced each level, and explains how to add one.
"""

from typing import Final


class Level:
    """Each level, named after what it adds.

    These are plain integers and not an enum, because a volume or a member can report a level of a later release.
    """

    FIRST: Final = 1
    """Every release reads it. A store or a member that reports no level is at this one."""
    NAMES: Final = 2
    """Snapshots name their columns, and a field can have any name that a Kubernetes Secret allows."""
    KEY_ROTATION: Final = 3
    """Keys are rotated, and data keys record when they were created."""
    CANARIES: Final = 4
    """A new version can go to a few pods first."""
    MARKS: Final = 5
    """A record remembers which versions were deleted or only tried, and what a restore replaced."""
    QUOTAS: Final = 6
    """Namespaces can have limits."""
    KMS: Final = 7
    """A KMS can encrypt the identity. An older node would write the plaintext Secret back."""
    SECRET_ROTATION: Final = 8
    """The store generates and rotates values."""
    CHANGE_RULES: Final = 9
    """Every command follows node/store/rules.py and reports its effect, and versions keep their rotation settings."""
    APPLICATIONS: Final = 10
    """Secrets can have an applier, and canaries can restart a workload."""
    RESTORED_TIMES: Final = 11
    """Each restored put in a batch can have its own time, so that they can share a log entry."""
    EVIDENCE: Final = 12
    """A canary restarts every workload, and records whether a pod has tried the version and which workloads did not.
    A secret with an applier records the versions that applications keep, and the logins that they use."""
    FIRST_PODS: Final = 13
    """A canary tries a version in one pod of each workload that reads it at startup, before it restarts them all."""
    PAUSES: Final = 14
    """A canary can be paused at its first pods, until a user resumes it."""
    AUTHORS: Final = 15
    """Each version records its author, and a pod can stay unready until it has verified a version on trial."""
    ALWAYS_CANARY: Final = 16
    """A secret can require a canary for every new value."""
    PLANS: Final = 17
    """A canary stores its plan, and a version the verdict of its canary. A secret records whether a workload verifies
    it, and `always_canary` can be false."""


LOWEST_WRITABLE: Final = Level.AUTHORS
"""This version proposes changes only from this level on. It reads every lower one, and raises it to this one at once.

It does not go further at once, because the wait for the next level is what allows a rollback.
"""
