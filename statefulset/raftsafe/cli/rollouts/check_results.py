"""Decides which pod `safe rollout resume --check` checks next, and what the results prove. Pure.

A result counts only if the store still offers the same pod afterwards. A pod that a deployment, an eviction or a
deletion has removed meanwhile says nothing about the value, so its successor is checked. Times are monotonic seconds.
"""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import HIDDEN, Pause
from raftsafe.model.basic import MAX_WHY

UNDATED_LIST_SECONDS: Final = 5.0
"""How long a store that gives no age for its list of pods gets to notice that one is gone."""
_SHORT_KINDS: Final = {"deployment": "deploy", "statefulset": "sts", "daemonset": "ds", "replicaset": "rs", "pod": "po"}


@dataclass(frozen=True)
class Target:
    """A pod that can be checked."""

    pod: str
    """namespace/name"""
    workload: str
    """namespace/Kind/name, or "" if the store does not say."""
    instance: str
    """Tells it from a StatefulSet's next pod of the same name: its UID, or else the time at which it connected."""

    @property
    def place(self) -> str:
        """What it has in common with its successor. Pods without a workload succeed each other."""
        return "" if "/Pod/" in self.workload else self.workload


@dataclass(frozen=True)
class Passed:
    """The value has passed every check that was asked for."""

    unchecked: tuple[str, ...]
    """The other workloads, as namespace/Kind/name."""


@dataclass(frozen=True)
class FailedCheck:
    """The command's verdict that the value does not work in a pod."""

    pod: str
    exit_code: int
    suspects: str = ""
    """What else may be the cause, in the store's words."""

    @property
    def why(self) -> str:
        """The reason that is stored with the undo. The store hides it from other teams by the pod at its start."""
        text = f"{self.pod}: it failed the check of `safe rollout resume` (exit code {self.exit_code})"
        if self.suspects:
            return f"{text}; {self.suspects}"[:MAX_WHY]
        return text


@dataclass(frozen=True)
class NoPod:
    """The pause has all its pods, and lacks one that must be checked."""


@dataclass(frozen=True)
class _Result:
    exit_code: int
    ended_at: float

    def is_older_than_list(self, pause: Pause, asked_at: float) -> bool:
        """Return whether the store would know by now that the pod was removed during the check."""
        if pause.age_ms is not None:
            return asked_at - pause.age_ms / 1000 >= self.ended_at
        return self.exit_code == 0 or asked_at >= self.ended_at + UNDATED_LIST_SECONDS


def is_hidden(name: str) -> bool:
    """Return whether this is the store's pseudonym for a pod or a workload that the user may not see."""
    return name.startswith(f"{HIDDEN}/")


def _is_named(workload: str, option: str) -> bool:
    """Return whether a value of --workload names this workload. A kind may be spelled as for kubectl."""
    namespace, _, kind_and_name = workload.lower().partition("/")
    kind, _, name = kind_and_name.partition("/")
    prefixes = (namespace, f"{namespace}/{kind}", kind, f"{kind}s", f"{kind}.apps", _SHORT_KINDS.get(kind, kind))
    spellings = [name, *(f"{prefix}/{name}" for prefix in prefixes)]
    return option.lower() in spellings


class Results:
    """The results for one version. `wanted` has the values of --workload. Without any, every pod is checked."""

    def __init__(self, wanted: Sequence[str]) -> None:
        self._wanted = wanted
        self._results: dict[Target, _Result] = {}

    def add(self, target: Target, exit_code: int, now: float) -> None:
        self._results[target] = _Result(exit_code, now)

    @property
    def is_empty(self) -> bool:
        return not self._results

    @property
    def open_failure(self) -> FailedCheck | None:
        """A failed check that no later pod of its workload has made up for."""
        latest = {target.place: target for target in self._results}
        for target in latest.values():
            exit_code = self._results[target].exit_code
            if exit_code != 0:
                return FailedCheck(target.pod, exit_code)
        return None

    def next_step(self, rollout: Rollout, asked_at: float) -> Target | Passed | FailedCheck | NoPod | None:
        """Return the pod to check now, or the verdict, or None to wait. The rollout was requested at `asked_at`."""
        pause = rollout.pause
        if pause is None:
            return None
        targets = self._targets(rollout, pause)
        results = {target: self._results[target] for target in targets if target in self._results}
        for target, result in results.items():
            if result.exit_code == 0:
                continue
            # A pod on a failed Kubernetes node is listed as Ready for almost a minute, but loses its connection.
            if result.is_older_than_list(pause, asked_at) and target.pod in _connected_since(rollout):
                return FailedCheck(target.pod, result.exit_code, pause.suspects.get(target.pod, ""))
            return None
        for target in targets:
            if target not in results:
                return target
        if not all(result.is_older_than_list(pause, asked_at) for result in results.values()):
            return None
        return self._conclude(pause, targets)

    def _conclude(self, pause: Pause, passed: Sequence[Target]) -> Passed | NoPod | None:
        """Decide once all pods that can be checked at the moment have passed."""
        if self.open_failure is not None:
            return None  # that pod is gone, and its successor must pass
        if not passed or self.missing(pause):
            # A workload whose pod was checked has only lost it, and gets another.
            is_final = pause.complete and not self._has_lost_pod(passed)
            return NoPod() if is_final else None
        if not self._wanted and not pause.complete:
            return None
        return Passed(self._unchecked(pause))

    def verdict_without(self, pause: Pause, unaffected: Collection[str]) -> Passed | None:
        """Return the verdict that replaces NoPod if only workloads that do not read the change lack a pod.

        `unaffected` has the workloads that use the secret, and that the pause does not concern. A mistyped --workload
        names none of them.
        """
        concerned = [each.workload for each in pause.workloads or ()]
        missing = self.missing(pause)
        if not unaffected or (concerned and not missing):
            return None
        for option in missing:
            is_concerned = any(_is_named(workload, option) for workload in concerned)
            if is_concerned or not any(_is_named(workload, option) for workload in unaffected):
                return None
        return Passed(self._unchecked(pause))

    def _has_lost_pod(self, present: Sequence[Target]) -> bool:
        places = {target.place for target in present}
        return any(target.place not in places for target in self._results)

    def _unchecked(self, pause: Pause) -> tuple[str, ...]:
        if not pause.workloads:
            return tuple(pod for pod in pause.pods if is_hidden(pod))
        unchecked = [each.workload for each in pause.workloads if not (each.pod and self._wants(each.workload))]
        return tuple(dict.fromkeys(unchecked))

    def expected_verdict(self, rollout: Rollout) -> Passed | FailedCheck | None:
        """Return the verdict that follows if the store's next list has the same pods."""
        step = self.next_step(rollout, asked_at=math.inf)
        return step if isinstance(step, Passed | FailedCheck) else None

    def missing(self, pause: Pause) -> list[str]:
        """Return the values of --workload that name no workload, or one without a pod to check."""
        missing = []
        for option in self._wanted:
            named = [each for each in pause.workloads or () if _is_named(each.workload, option)]
            if not named or not all(each.pod for each in named):
                missing.append(option)
        return missing

    def _wants(self, workload: str) -> bool:
        if is_hidden(workload):
            return False  # no command could reach its pod
        return not self._wanted or any(_is_named(workload, option) for option in self._wanted)

    def _targets(self, rollout: Rollout, pause: Pause) -> list[Target]:
        described = {each.pod: each for each in pause.workloads or ()}
        connected_since = _connected_since(rollout)
        targets = []
        for pod in pause.pods:
            if pod in described:
                targets.append(Target(pod, described[pod].workload, described[pod].uid))
            else:
                targets.append(Target(pod, "", str(connected_since.get(pod))))
        return [target for target in targets if not is_hidden(target.pod) and self._wants(target.workload)]


def _connected_since(rollout: Rollout) -> dict[str, int]:
    return {full_name(pod): pod.since_ms for pod in rollout.pods if pod.connected}
