"""Names the states and results of a canary. The store keeps these values, and the API shows them.

A canary gives a new version to one *first pod* of each workload, watches those pods, and then *releases* the version to
all pods. node/canaries/decide.py has the rules.
"""

import enum


class Way(enum.StrEnum):
    """How a workload gets its first pod."""

    HOLD = enum.auto()
    """A restart brings a new pod, which is not Ready until `verify` has passed."""
    RESTART = enum.auto()
    """A restart brings a new pod, which serves as soon as its probes allow."""
    RELOAD = enum.auto()
    """A running pod rereads its files."""
    NONE = enum.auto()
    """No pod of the workload can try a version."""


class Step(enum.StrEnum):
    """How far a workload's first pod has come."""

    QUEUED = enum.auto()
    """The workload waits for its turn."""
    WANTED = enum.auto()
    """It has no first pod yet."""
    STARTING = enum.auto()
    """The pod gets the version, and its containers are not ready yet."""
    CHECKING = enum.auto()
    """Its containers are ready, and its sidecar has not reported the application as healthy yet."""
    WATCHED = enum.auto()
    """It is healthy, but a failure has not had the time to show."""
    PASSED = enum.auto()


class Evidence(enum.StrEnum):
    """What would show a wrong value in a pod, from the strongest to none."""

    CHECK = enum.auto()
    """Its `verify` check."""
    PROBE = enum.auto()
    """A readiness or startup probe that does more than open a port."""
    START = enum.auto()
    """Only an exit of the application, which has started with the value."""
    NOTIFICATION = enum.auto()
    """Only an exit of the application, or its refusal to reload."""
    NONE = enum.auto()
    """Nothing shows that the application reads what has changed."""


class Gap(enum.StrEnum):
    """Why a workload has not tried a version, or not fully."""

    # Its pods can never try one.
    JOB = enum.auto()
    NO_RESTART = enum.auto()
    NO_SIDECAR = enum.auto()
    UNNAMED = enum.auto()
    FILE_ONLY = enum.auto()
    WRONG_PORT = enum.auto()
    # An obstacle keeps it from getting a first pod.
    NO_WORKLOAD = enum.auto()
    RESTARTS_OFF = enum.auto()
    PAUSED = enum.auto()
    CANNOT_START = enum.auto()
    UNREADY_POD = enum.auto()
    CUT_OFF = enum.auto()
    NO_POD = enum.auto()
    GONE = enum.auto()
    TOO_MANY = enum.auto()
    # These appear only in a verdict.
    UNHEALTHY = enum.auto()
    STALLED = enum.auto()
    SLOW_PROBES = enum.auto()
    UNCHECKED = enum.auto()
    UNREAD = enum.auto()
    """The entry names a field, as namespace/field/NAME."""


class Cause(enum.StrEnum):
    """Why a version was undone."""

    CHECK_FAILED = enum.auto()
    """The sidecar of a pod reported a failed check, notification or rendering."""
    CRASHED = enum.auto()
    NEVER_READY = enum.auto()
    LOST_READINESS = enum.auto()
    PODS_VANISH = enum.auto()
    """One first pod after the other has disappeared."""
    PARTNER = enum.auto()
    """A secret was undone that was written together with it, and shared its first pod."""
    DEFECT = enum.auto()
    """No pod could use it, as with an expired version or a certificate that does not match its key."""
    REPLACED = enum.auto()
    """A later write has begun a canary of its own."""
    USER = enum.auto()
    UNKNOWN = enum.auto()
    """Below storage level 17, only a sentence is stored."""


class Waiver(enum.StrEnum):
    """Why all pods get a version without proof."""

    PROMOTED = enum.auto()
    RESUMED = enum.auto()
    """A user has resumed its pause, and nothing else could tell that it works."""
    NO_CANARY = enum.auto()
    """Its writer has skipped the canary."""
    NO_READER = enum.auto()
    """No running pod is known to read what it changes."""
    NO_VERIFY = enum.auto()
    """It got a canary only because a workload had `verify`. None has that any longer, and no pod can prove it."""
    UNKNOWN = enum.auto()
    """The reason was not stored, as for a first value, or below storage level 17."""
