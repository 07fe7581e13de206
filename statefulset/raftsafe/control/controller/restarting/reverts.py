"""Notices that something removes the restart annotation again, as an operator does that owns the pod template. Pure.

Each further attempt would start a rollout that replaces nothing, so a change gets only a few.
"""

from collections.abc import Mapping, Set
from typing import Any, Final, NamedTuple

from raftsafe.control.controller.restarting.pauses import SecretVersion
from raftsafe.control.controller.restarting.plan import RESTARTED_AT, restarted_at
from raftsafe.control.injector.restart import owner

MAX_ATTEMPTS: Final = 2
"""The first restart may only have coincided with a deployment."""
MAX_WORKLOADS: Final = 10_000
"""How many workloads are remembered. Forgetting one only costs further attempts."""


class Restart(NamedTuple):
    """A workload's last restart."""

    versions: Set[SecretVersion]
    """The change that it was for."""
    moment: str | None
    attempts: int


class Reverts:
    """The last restart of each workload, by its API path."""

    def __init__(self) -> None:
        self._last: dict[str, Restart] = {}

    def record(self, path: str, document: Mapping[str, Any], versions: Set[SecretVersion], moment: str | None) -> None:
        """Record a restart. `document` is the workload as it was before."""
        attempts = self._reverted(path, document, versions) + 1
        self._last.pop(path, None)
        self._last[path] = Restart(versions, moment, attempts)
        if len(self._last) > MAX_WORKLOADS:
            del self._last[next(iter(self._last))]

    def obstacle(self, path: str, document: Mapping[str, Any], versions: Set[SecretVersion]) -> str:
        """Return why the workload is not restarted again for these versions and what to do, or ""."""
        if self._reverted(path, document, versions) < MAX_ATTEMPTS:
            return ""
        kind, name = owner(document["metadata"])
        who = f"the operator of its owner, {kind} {name}," if kind else "a deployment tool or an operator"
        return (
            f"{who} reverts the annotation {RESTARTED_AT} in its pod template; delete the pods one at a time, and for "
            "later changes, configure it to keep that annotation, or notify the application with a signal or HTTP"
        )

    def _reverted(self, path: str, document: Mapping[str, Any], versions: Set[SecretVersion]) -> int:
        """Return how many consecutive restarts for these versions were reverted."""
        last = self._last.get(path)
        if last is None or last.versions != versions or last.moment == restarted_at(document["spec"]):
            return 0
        return last.attempts
