"""Names the stages of a canary, in their order. trial.py decides which one it is in. Pure."""

import enum


class Stage(enum.Enum):
    HELD_POD = enum.auto()
    """Only if a workload holds: one new pod passes `verify` before any other pod gets the version (holds.py)."""
    PAUSE = enum.auto()
    """Only on request: one pod of each workload gets the version, and then a user decides (pause.py)."""
    WAVES = enum.auto()
    """The pods that reload the secret get the version: one, then a quarter, then all (progress.py)."""
    STARTUP = enum.auto()
    """One new pod of each workload that reads it at startup tries the version, and then they restart (startup.py)."""
