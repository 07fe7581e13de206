"""Decides which pod `safe rollout resume --check` checks next, and what the results prove. Pure.

A result counts only if the same pod still runs afterwards. A pod that a deployment, an eviction or a deletion has
removed meanwhile says nothing about the value, so its successor is checked. The plan names such a pod until the leader
has noticed, so the caller lists the pods before it accepts a verdict.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from raftsafe.client.merge import Rollout, full_name
from raftsafe.model.api.answers import HIDDEN, Pause

_SHORT_KINDS: Final = {"deployment": "deploy", "statefulset": "sts", "daemonset": "ds", "replicaset": "rs", "pod": "po"}


@dataclass(frozen=True)
class Target:
    """A pod that can be checked."""

    pod: str
    """namespace/name"""
    workload: str
    """namespace/Kind/name, which it has in common with its successor."""
    uid: str
    connected_ms: int | None
    """When it connected with the version, or None. This tells it from a successor that the plan does not name yet."""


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

    @property
    def why(self) -> str:
        return f"{self.pod}: it {self._what}"

    def stored_reason(self, secret: str) -> str:
        """The secret's whole team reads the reason for an undo, and may not see the pods of other namespaces."""
        is_own = self.pod.partition("/")[0] == secret.partition("/")[0]
        return self.why if is_own else f"a pod in another namespace {self._what}"

    @property
    def _what(self) -> str:
        return f"failed the check of `safe rollout resume` (exit code {self.exit_code})"


@dataclass(frozen=True)
class NoPod:
    """The pause has all its pods, and lacks one that must be checked."""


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
        self._results: dict[Target, int] = {}
        """The exit code of each check."""
        self._removed: set[Target] = set()

    def add(self, target: Target, exit_code: int) -> None:
        self._results[target] = exit_code

    def keep_only(self, running: Collection[str]) -> None:
        """Take in the pods that Kubernetes lists after the checks, without those that are terminating."""
        self._removed.update(target for target in self._results if target.pod not in running)

    @property
    def is_empty(self) -> bool:
        return not self._results

    @property
    def open_failure(self) -> FailedCheck | None:
        """A failed check that no later pod of its workload has made up for."""
        latest = {target.workload: target for target in self._results}
        for target in latest.values():
            exit_code = self._results[target]
            if exit_code != 0:
                return FailedCheck(target.pod, exit_code)
        return None

    def next_step(self, rollout: Rollout) -> Target | Passed | FailedCheck | NoPod | None:
        """Return the pod to check now, or the verdict, or None to wait."""
        pause = rollout.pause
        if pause is None:
            return None
        targets = self._targets(rollout, pause)
        # A pod on a failed Kubernetes node is listed as Ready for almost a minute, but loses its connection.
        present = [target for target in targets if target.connected_ms is not None and target not in self._removed]
        for target in present:
            if self._results.get(target):
                return FailedCheck(target.pod, self._results[target])
        for target in present:
            if target not in self._results:
                return target
        return self._conclude(pause, present) if present == targets else None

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
        concerned = [each.workload for each in pause.workloads]
        missing = self.missing(pause)
        if not unaffected or (concerned and not missing):
            return None
        for option in missing:
            is_concerned = any(_is_named(workload, option) for workload in concerned)
            if is_concerned or not any(_is_named(workload, option) for workload in unaffected):
                return None
        return Passed(self._unchecked(pause))

    def _has_lost_pod(self, present: Sequence[Target]) -> bool:
        workloads = {target.workload for target in present}
        return any(target.workload not in workloads for target in self._results)

    def _unchecked(self, pause: Pause) -> tuple[str, ...]:
        unchecked = [each.workload for each in pause.workloads if not (each.pod and self._wants(each.workload))]
        return tuple(dict.fromkeys(unchecked))

    def expected_verdict(self, rollout: Rollout) -> Passed | FailedCheck | None:
        """Return the verdict that follows if the checked pods still run."""
        step = self.next_step(rollout)
        return step if isinstance(step, Passed | FailedCheck) else None

    def missing(self, pause: Pause) -> list[str]:
        """Return the values of --workload that name no workload, or one without a pod to check."""
        missing = []
        for option in self._wanted:
            named = [each for each in pause.workloads if _is_named(each.workload, option)]
            if not named or not all(each.pod for each in named):
                missing.append(option)
        return missing

    def _wants(self, workload: str) -> bool:
        if is_hidden(workload):
            return False  # no command could reach its pod
        return not self._wanted or any(_is_named(workload, option) for option in self._wanted)

    def _targets(self, rollout: Rollout, pause: Pause) -> list[Target]:
        with_version = (pod for pod in rollout.pods if pod.connected and pod.version == rollout.version)
        connected_ms = {full_name(pod): pod.since_ms for pod in with_version}
        wanted = (each for each in pause.workloads if each.pod and self._wants(each.workload))
        return [Target(each.pod, each.workload, each.uid, connected_ms.get(each.pod)) for each in wanted]
