"""Which pods use which version of a secret, and whether a value that only older ones have may go.

It is put together from what pods say to their nodes. What nobody has said is unknown, never fine.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from statefulset.client import merge
from statefulset.client.merge import Rollout

HISTORY: Final = 11
"""Older versions that a store lists at most."""


@dataclass
class Holders:
    """`pods`: version -> pods whose application uses it; `newest`: the highest version. In words: `needed`, why an
    older value is still in use; `unknown`, what would have to be known. `since_ms`: when the last pod said that it has
    the newest one, None if no pod has. `perhaps`: version -> pods that started with an older one; a container that
    was restarted since has read this one, which no sidecar can see."""

    newest: int
    pods: dict[int, list[str]] = field(default_factory=dict)
    perhaps: dict[int, list[str]] = field(default_factory=dict)
    needed: list[str] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    since_ms: int | None = None

    @property
    def may_go(self) -> bool:
        """Whether no pod needs what only older versions hold."""
        return not self.needed and not self.unknown

    def as_json(self) -> dict[str, Any]:
        answer = {"may_go": self.may_go, "since_ms": self.since_ms}
        return {**answer, "needed": self.needed, "unknown": self.unknown}


def holders(found: Rollout, receipts: Sequence[dict[str, Any]] | None) -> Holders:
    """`receipts`: of GET /v1/sidecars, from every node that answered; None if this person may not see them."""
    out = Holders(found.version)
    told = {_pod(each): each for each in merge.sidecars(receipts or ())}
    unasked = False
    for pod in found.pods:
        name, version = _pod(pod), pod["version"]
        pinned = pod.get("pinned", False)  # a node of 0.2.0 does not say
        used = pod["in_use"] if pinned and pod["in_use"] else version
        if used is None:
            continue
        if not pod["connected"]:
            out.unknown.append(f"{name} is not connected, and had version {used}")
            continue
        if pinned and pod["in_use"] is None:
            _unknown_start(out, name, told.get(name))
            continue
        out.pods.setdefault(used, []).append(name)
        for later in range(max(used + 1, (version or 0) - HISTORY), (version or 0) + 1):
            out.perhaps.setdefault(later, []).append(name)
        if used < found.version:
            out.needed.append(
                f"{name} uses version {used} until it restarts" if pinned else f"{name} has version {used}"
            )
            continue
        out.since_ms = max(out.since_ms or 0, pod["at_ms"])
        if pinned:
            continue
        unasked = receipts is None
        if receipts is not None:
            _judge(out, name, told.get(name))
    for pod in found.init_pods:
        if pod["version"] < found.version:
            out.unknown.append(f"whether {_pod(pod)} still runs: it read version {pod['version']} once, in mode init")
        else:
            out.since_ms = max(out.since_ms or 0, pod["at_ms"])
    if unasked:
        out.unknown.append("whether applications have heard of it, as you may not list sidecars")
    out.unknown += [f"{node} was not asked" for node in found.absent]
    return out


def _unknown_start(out: Holders, name: str, receipt: Mapping[str, Any] | None) -> None:
    """A pod that reads the secret only when it starts, and does not say which version that was."""
    if receipt is not None and receipt["notify"]:
        out.needed.append(f"the application of {name} does not use version {out.newest}: {receipt['notify']}")
    else:
        out.unknown.append(f"which version the application of {name} started with: its sidecar does not say")


def _judge(out: Holders, name: str, receipt: Mapping[str, Any] | None) -> None:
    """Whether the application of a pod that has the newest version uses it."""
    if receipt is None or receipt.get("told") is None:
        out.unknown.append(f"whether the application of {name} has heard of it: its sidecar does not say")
    elif why := receipt["unwell"] or receipt["notify"]:  # one that waits for a restart is well, with the old values
        out.needed.append(f"the application of {name} does not use version {out.newest}: {why}")
    elif receipt["told"] < receipt["index"]:
        out.needed.append(f"the application of {name} has not heard of version {out.newest} yet")


def _pod(item: Mapping[str, Any]) -> str:
    return f"{item['namespace']}/{item['pod']}"
