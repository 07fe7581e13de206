"""Words the progress of a canary for the command that follows it: a line for each step of its plan. Pure.

A line says only what a poll has shown, so a step that ends between two polls has none.
"""

import math
from collections.abc import Hashable, Iterator
from typing import Final, NamedTuple

from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import plan
from raftsafe.model.api.answers import Canary, FirstPod
from raftsafe.model.canaries import Step, Way

SILENCE_SECONDS: Final = 45.0
"""How long after the announced time the user gets a summary. A pod may take 30 s to stop."""
USUAL_HOLD_SECONDS: Final = 60.0
"""A check has usually passed or failed by then. Its earlier answers would alarm in vain while the application starts,
or be repeated by the undo."""
_USUAL_PLANNING_SECONDS: Final = 3.0
"""The leader usually stores the plan within this time, and that needs no line."""


class _Line(NamedTuple):
    text: str
    event: Hashable = None
    """Identifies what has happened if the text changes with each poll, so that it is told once."""
    seconds: float = 0.0
    """For how long nothing else is expected to happen."""


def introduce(name: str, version: int) -> str:
    return f"following the canary of {name} version {version}"


class CanaryStory:
    """Follows the canaries of one secret across the polls of its rollout."""

    def __init__(self, written_version: int = 0) -> None:
        """A command that has written a version introduces its canary itself."""
        self.own_version = written_version
        """The version that the outcome is about: the written one, or the first that was seen in a canary, or 0."""
        self._written_version = written_version
        self._version = 0
        """The version whose canary was last seen running, or 0."""
        self._told: set[Hashable] = set()
        self._held_since: dict[str, float] = {}
        self._first_seen = 0.0
        self._quiet_until = 0.0

    def follow(self, rollout: Rollout) -> None:
        """Take in a poll. A later canary is somebody else's, unless it is the next step of a rotation."""
        if rollout.canary is None or not rollout.tried:
            return
        if not self.own_version or rollout.canary.is_rotation:
            self.own_version = max(self.own_version, rollout.version)

    def tell(self, rollout: Rollout, summary: str, now: float, wall_seconds: float) -> list[str]:
        """Return the new lines about a running canary. `summary` is added if it stands still; `now` is monotonic."""
        canary = rollout.canary
        assert canary is not None
        if rollout.version != self._version:
            self._version = rollout.version
            self._told = set()
            self._held_since = {}
            self._first_seen = now
            self._quiet_until = now + SILENCE_SECONDS
        lines = [] if rollout.version == self._written_version else [_Line(introduce(rollout.name, rollout.version))]
        if later_start := canaries.describe_later_start(canary):
            lines.append(_Line(later_start))
        elif not canary.is_planned and now - self._first_seen >= _USUAL_PLANNING_SECONDS:
            lines.append(_Line("waiting for the store to choose the pods that go first"))
        lines += _present_lines(rollout, canary, wall_seconds)
        if rollout.is_blocked:
            lines.append(_Line(f"the canary is blocked; {canaries.describe_way_out(rollout.name)}"))
        lines += self._long_holds(rollout, now)
        news = [line for line in lines if (line.event or line.text) not in self._told]
        if not news and now >= self._quiet_until and summary not in self._told:
            news = [_Line(summary)]
        if news:
            self._told.update(line.event or line.text for line in news)
            self._quiet_until = now + max(line.seconds for line in news) + SILENCE_SECONDS
        return list(dict.fromkeys(line.text for line in news))

    def _long_holds(self, rollout: Rollout, now: float) -> Iterator[_Line]:
        for pod in rollout.counted:
            if not pod.connected or pod.held_version != rollout.version:
                continue
            if now - self._held_since.setdefault(full_name(pod), now) >= USUAL_HOLD_SECONDS:
                text = f"{canaries.name_pod(full_name(pod))} is still held: {canaries.one_line(pod.held)}"
                yield _Line(text, ("answer", pod.held), USUAL_HOLD_SECONDS)


def describe_steps(rollout: Rollout, wall_seconds: float) -> list[str]:
    """Say how far each workload of a running canary has come, and what keeps one from going on."""
    if rollout.canary is None or not rollout.tried:
        return []
    return list(dict.fromkeys(line.text for line in _present_lines(rollout, rollout.canary, wall_seconds)))


def _present_lines(rollout: Rollout, canary: Canary, wall_seconds: float) -> Iterator[_Line]:
    for first in filter(canaries.can_try, rollout.first_pods):
        if line := _describe_step(first, canary, wall_seconds):
            yield line
    if canary.behind:
        yield _Line(f"the canary {canaries.describe_behind(canary)}")
    if canary.is_released and any(first.is_failing and first.step == Step.WATCHED for first in rollout.first_pods):
        yield _Line("the rest of the watch is skipped, because the old pods fail with the previous value")
    if canary.is_released:
        yield _Line("all pods: they get it now, and a failure before their rollout has ended still undoes it")
    yield from (_Line(f"warning: {remark}") for remark in plan.obstacles(canary))


def _describe_step(first: FirstPod, canary: Canary, wall_seconds: float) -> _Line | None:
    workload = canaries.name_workload(first.workload)
    pod = canaries.name_pod(first.pod) if first.pod else f"a pod of {workload}"
    match first.step, first.way:
        case Step.WANTED, Way.HOLD | Way.RESTART if not (canary.behind or canary.is_released):
            return _Line(f"first pod: restarting {workload}, so that one new pod tries it")
        case Step.STARTING | Step.CHECKING, Way.HOLD:
            return _Line(f"first pod: {pod} is held, and not Ready until its check passes", None, USUAL_HOLD_SECONDS)
        case Step.STARTING | Step.CHECKING, Way.RESTART:
            return _Line(f"first pod: {pod} is starting")
        case Step.STARTING | Step.CHECKING, Way.RELOAD:
            return _Line(f"first pod: {pod} gets it while it runs")
        case Step.WATCHED, _:
            seconds = (first.watched_until_ms or 0) / 1000 - wall_seconds
            text = f"first pod: {pod} is healthy, and must stay so for {_about(seconds)}"
            return _Line(text, ("watched", first.workload, first.pod, first.uid), seconds)
        case Step.PASSED, _:
            return _Line(f"first pod: {pod} has passed")
    return None


def _about(seconds: float) -> str:
    """Round up to 5 s, because the first poll of a watch comes a moment after its start."""
    return f"about {5 * max(1, math.ceil(seconds / 5))} s"
