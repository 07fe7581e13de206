"""Words the progress of a canary for `safe rollout status --wait`: a line for each stage, and the outcome. Pure.

Pods that reload the secret get it in *waves*. A workload whose pods read it only at startup tries it in a *first pod*,
and is then restarted. A line says only what a poll has shown, so a stage that ends between two polls has none.

The lines go to standard error. A finished canary is `passed` until the store node that was its leader restarts, and
`ended` after that, or while that node does not respond.
"""

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftsafe.cli.rollouts.held_pods import USUAL_HOLD_SECONDS, HeldPods
from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, few_pods, full_name
from raftsafe.model.api.answers import HIDDEN, Canary, CanaryWorkload, FirstPod, Standing
from raftsafe.model.api.evidence import MIN_WAVE_SECONDS, SLOW_PROBES, proof_of, reported_facts
from raftsafe.terminal import output

MAX_NAMES_SHOWN: Final = 3
MAX_PAUSED_PODS_SHOWN: Final = 10
SILENCE_SECONDS: Final = 45.0
"""How long after the announced time the user learns what the canary is waiting for. A pod may take 30 s to stop."""
_QUICK_CHOICE_SECONDS: Final = 3.0
"""The leader usually chooses a first pod within this time, and that needs no line."""
_OBSERVED: Final = ("observed", SLOW_PROBES)
_GENERATED_PREFIX_CHARACTERS: Final = 58
"""Kubernetes cuts the prefix of a generated name to this length."""


@dataclass(frozen=True)
class _Line:
    event: Hashable
    """Identifies what has happened, so that it is told once."""
    text: str
    seconds: float = 0.0
    """For how long nothing else is expected to happen."""


@dataclass
class _Stage:
    """One wave, the first pod of one workload, or the restart of all workloads, as of the last poll."""

    label: str
    lines: list[_Line] = field(default_factory=list)
    pods: Sequence[str] = ()
    """In a wave, the pods that it has added."""
    proving: Sequence[str] = ()
    """The pods that have passed if the canary moves on from here."""


class CanaryStory:
    """Follows the canaries of one secret across the polls of its rollout."""

    def __init__(self) -> None:
        self._version = 0
        """The version whose canary was last seen running, or 0."""
        self._own_version = 0
        """The version that the outcome is about: the first that was seen in a canary, or 0."""
        self._told: set[Hashable] = set()
        self._stages: dict[Hashable, _Stage] = {}
        self._earlier: set[str] = set()
        """The pods of the waves that have ended."""
        self._has_slow_probes = False
        self._held_pods = HeldPods()
        self._first_seen = 0.0
        self._quiet_until = 0.0

    def follow(self, rollout: Rollout) -> None:
        """Take in a poll. A later canary is somebody else's, unless it is the next step of a rotation."""
        if rollout.canary is None or not rollout.tried:
            return
        if not self._own_version or rollout.canary.is_rotation:
            self._own_version = rollout.version

    def has_passed(self, rollout: Rollout) -> bool:
        """Return whether the store has let the canary pass. One that has merely ended may have been promoted."""
        version = self._own_version or rollout.version
        return rollout.canary is None and rollout.passed_version == version

    def tell(self, rollout: Rollout, summary: str, now: float) -> list[str]:
        """Return the new lines about a running canary. `summary` is added if it stands still; `now` is monotonic."""
        assert rollout.canary is not None
        if rollout.version != self._version:
            self._begin_version(rollout.version, now)
        self._has_slow_probes |= any(workload.reason == SLOW_PROBES for workload in rollout.waiting)
        lines = [_Line("start", f"following the canary of {rollout.name} version {rollout.version}")]
        is_overdue = now - self._first_seen >= _QUICK_CHOICE_SECONDS
        if stages := self._present_stages(rollout, rollout.canary):
            lines += self._conclude(rollout, [stage for key, stage in self._stages.items() if key not in stages])
            lines += (line for stage in stages.values() for line in stage.lines)
            self._stages = stages
        elif is_overdue and not self._stages and _is_choosing_first_pod(rollout, rollout.canary):
            lines.append(_Line("choosing", "waiting for a pod that can go first, which usually takes up to 20 s"))
        lines += (_Line(text, text, USUAL_HOLD_SECONDS) for text in self._held_pods.news(rollout, now))
        lines += _shortcut(rollout)
        lines += (_Line(text, text) for text in _describe_holdups(rollout))
        return self._untold(lines, summary, now)

    def _begin_version(self, version: int, now: float) -> None:
        self._version = version
        self._told = set()
        self._stages = {}
        self._earlier = set()
        self._has_slow_probes = False
        self._held_pods = HeldPods()
        self._first_seen = now

    def _untold(self, lines: Sequence[_Line], summary: str, now: float) -> list[str]:
        """Return the lines that are new, or the summary after a long silence, and remember them as told."""
        news = [line for line in lines if line.event not in self._told]
        if not news and now >= self._quiet_until and summary not in self._told:
            news = [_Line(summary, summary)]
        for line in news:
            self._told.add(line.event)
            self._quiet_until = now + max(each.seconds for each in news) + SILENCE_SECONDS
        return [line.text for line in news]

    def outcome(self, rollout: Rollout) -> str:
        """Return the last line, or "" if no canary is known to have run."""
        version = self._own_version or rollout.version
        canary = rollout.canary
        if canary is not None and rollout.undone:
            return f"undone: {describe_undo(rollout.version, is_deleted=canary.absent)}"
        if rollout.is_paused:
            return f"paused: {describe_pause(rollout)}; {canaries.describe_decision(rollout.name)}"
        if rollout.tried:
            return f"not finished: the canary of version {rollout.version} is still running"
        if self.has_passed(rollout) and not rollout.untried:
            return _describe_pass(version, rollout)
        if version != rollout.version:
            return f"ended: version {version} was replaced by version {rollout.version}"
        if rollout.untried:
            return f"untried: no pod has completed a canary with version {version}"
        if not self._own_version:
            return ""
        return f"ended: the canary of version {version} is not known to have passed, as after `safe rollout promote`"

    def _conclude(self, rollout: Rollout, ended: Iterable[_Stage]) -> Iterator[_Line]:
        """Yield a line for each stage that has ended well. It may also have ended because its pods are gone."""
        present = {full_name(pod) for pod in rollout.counted if pod.connected}
        for stage in ended:
            self._earlier.update(stage.pods)
            if rollout.has_passed_a_stage and (pods := [pod for pod in stage.proving if pod in present]):
                result = "not failed, but some probes can act later" if self._has_slow_probes else "passed"
                yield _Line(tuple(pods), f"{stage.label}: {_name_pods(pods, 'has', 'have')} {result}")

    def _present_stages(self, rollout: Rollout, canary: Canary) -> dict[Hashable, _Stage]:
        """Return the stages that run now, or none if this poll does not show them."""
        if canary.is_replacing_pods and not rollout.waiting:  # the leader has not answered
            return {}
        if canary.restarting:
            return {"restart": _restart(rollout, canary)}
        stages: dict[Hashable, _Stage] = {
            first.workload: _first_pod(rollout, canary, first) for first in canary.first_pods
        }
        # The waves come before the first pods, except that they run while a pod that was held is observed.
        is_only_held_pod = len(stages) == 1 and any(pod.verified for pod in rollout.counted)
        if stages and not is_only_held_pod:
            return stages
        earlier = self._earlier.union(*(each.pods for key, each in self._stages.items() if key != canary.wave))
        wave = _wave(rollout, canary, earlier)
        if wave.lines:
            stages[canary.wave] = wave
        return stages


def describe_undo(version: int, *, is_deleted: bool) -> str:
    """Say what an undo has left. `version` is the one that the undo has written."""
    if is_deleted:
        return "the new value is withdrawn, and the secret has no value."
    return f"the previous value is back, as version {version}. Do not revoke it at its provider."


def describe_pause(rollout: Rollout) -> str:
    """Name the pods at which a paused canary has stopped."""
    version = rollout.version
    if rollout.pause is None:  # only the leader knows the pods, and it has not named them
        return f"one pod of each workload at most has version {version}"
    pods = few_pods(rollout.pause.pods, MAX_PAUSED_PODS_SHOWN)
    if not rollout.pause.complete:
        text = f"the first pods are not all Ready with version {version}"
        return f"{text}, only {pods}" if pods else text
    if not pods:
        return f"no pod has version {version}"
    text = f"version {version} is only in {pods}"
    without_pod = canaries.name_workloads(each.workload for each in rollout.pause.workloads or () if not each.pod)
    return f"{text}, and in no pod of {without_pod}" if without_pod else text


def describe_shortcut(rollout: Rollout) -> str:
    """Tell somebody whose previous value is revoked how to skip the rest; "" until a held pod has passed its check.

    The check of a pod that the user may not see is another team's, and may not use the value at all.
    """
    if not rollout.tried or rollout.is_paused:
        return ""
    pods = [pod for pod in rollout.counted if pod.connected]
    passed = sorted(full_name(pod) for pod in pods if pod.verified and pod.namespace != HIDDEN)
    is_disputed = any(pod.well is False and (pod.in_canary or pod.started_on_trial) for pod in pods)
    if not passed or is_disputed:
        return ""
    promote = f"safe rollout promote {rollout.name} --if-version {rollout.version}"
    return (
        f"{passed[0]} has passed its check with version {rollout.version}\n"
        f"to skip the rest if the old value is revoked: {promote}"
    )


def _shortcut(rollout: Rollout) -> Iterator[_Line]:
    text = describe_shortcut(rollout)
    if text:
        yield _Line("shortcut", text)


def _describe_holdups(rollout: Rollout) -> list[str]:
    """Name the pods that a user may have to delete, and the workloads that the canary goes on without."""
    lines = canaries.describe_blocking(rollout.blocking_pods)
    awaited = {each.workload for each in rollout.waiting}
    skipped = [each for each in rollout.skipped if each.workload not in awaited]
    if awaited and skipped:
        lines.append(f"skipped for now: {canaries.describe_workloads(skipped)}")
    return lines


def _is_choosing_first_pod(rollout: Rollout, canary: Canary) -> bool:
    """Return whether the canary has yet to begin, as while the pods connect to a store node that has just started."""
    has_begun = canary.pod or canary.is_replacing_pods or rollout.has_passed_a_stage
    return not (has_begun or rollout.waiting or canaries.describe_later_start(canary))


def _wave(rollout: Rollout, canary: Canary, earlier: set[str]) -> _Stage:
    """Describe the present wave, without the pods of `earlier` ones."""
    stage = _Stage(canaries.describe_wave(canary, rollout.counted))
    members = [pod for pod in rollout.counted if canaries.is_in_wave(pod) and full_name(pod) not in earlier]
    if not members:
        return stage
    stage.pods = [full_name(pod) for pod in members]
    stage.proving = [full_name(pod) for pod in members if pod.well and proof_of(reported_facts(pod)).tries]
    subject = _name_pods(stage.pods, "gets", "get")
    text = f"{stage.label}: {subject} it, and must stay healthy for at least {MIN_WAVE_SECONDS:g} s"
    stage.lines.append(_Line((canary.wave, canary.pod), text, MIN_WAVE_SECONDS))
    seconds = max((workload.seconds for workload in rollout.waiting), default=0)
    if seconds > MIN_WAVE_SECONDS and not canary.first_pods and all(pod.well for pod in members):
        text = f"{stage.label}: watching for failed probes and crashes for {_about(seconds)}"
        stage.lines.append(_Line((canary.wave, canary.pod, "observed"), text, seconds))
    return stage


def _first_pod(rollout: Rollout, canary: Canary, first: FirstPod) -> _Stage:
    """Describe the first pod of a workload. An earlier one may still run, if that has given way to a release."""
    stage = _Stage("first pod")
    workload = first.workload
    evicted = first.evict
    awaited = next((each for each in rollout.waiting if each.workload == workload), None)
    pods = [pod for pod in _pods_of(workload, rollout) if pod.started_on_trial]
    newest = max(pods, key=lambda pod: pod.since_ms, default=None)
    is_starting = awaited is not None and awaited.reason in ("pending", "starting")
    if first.restart:
        text = f"{stage.label}: restarting {_name_workloads([workload])}, so that one new pod tries it"
        stage.lines.append(_Line(("restart", workload, first.restart), text))
    elif evicted:
        text = f"{stage.label}: replacing {workload.partition('/')[0]}/{evicted} with a pod that tries it"
        stage.lines.append(_Line(("evicted", workload, evicted), text))
    elif awaited is not None and awaited.reason in _OBSERVED:
        stage.proving = [full_name(newest)] if newest else []
        subject = full_name(newest) if newest else f"a pod of {_name_workloads([workload])}"
        text = f"{stage.label}: {subject} is Ready, and must stay healthy for {_about(awaited.seconds)}"
        stage.lines.append(_Line(("observed", subject), text, awaited.seconds))
    elif newest and is_starting and newest.since_ms >= canary.since_ms and not newest.holds:  # a held pod has its line
        stage.lines.append(_Line(("starting", full_name(newest)), f"{stage.label}: {full_name(newest)} is starting"))
    return stage


def _restart(rollout: Rollout, canary: Canary) -> _Stage:
    """Describe the restart of all workloads, or of the one that goes first because none can spare a pod."""
    is_all = canary.restart_stage == "all"
    stage = _Stage("all pods" if is_all else "first workload")
    due = [each for each in rollout.waiting if each.reason in ("not_restarted", "updating", "starting", *_OBSERVED)]
    if due:
        # Within a service account, safe-control chooses the workload.
        subject = _name_workloads(each.workload for each in due) if is_all or len(due) == 1 else "one workload"
        stage.lines.append(_Line((stage.label, canary.restarting), f"{stage.label}: restarting {subject}"))
    for workload in due:
        if workload.reason in _OBSERVED and (text := _describe_new_pods(workload, rollout)):
            stage.lines.append(_Line(("restarted", workload.workload), f"{stage.label}: {text}", workload.seconds))
    return stage


def _describe_new_pods(workload: CanaryWorkload, rollout: Rollout) -> str:
    """Say for how long a restarted workload is observed, or return "" while it has an old pod or has just got one."""
    pods = _pods_of(workload.workload, rollout)
    if not workload.seconds or not all(pod.started_on_trial for pod in pods):
        return ""
    subject = f"the new pods of {_name_workloads([workload.workload])}"
    return f"{subject} must stay healthy for {_about(workload.seconds)}"


def _pods_of(workload: str, rollout: Rollout) -> list[Standing]:
    """Return the connected pods that are named after a workload, unless a longer name of another one fits too."""

    def prefix(name: str) -> str:
        namespace, _, kind_and_name = name.partition("/")
        return f"{namespace}/" + f"{kind_and_name.partition('/')[2]}-"[:_GENERATED_PREFIX_CHARACTERS]

    own = prefix(workload)
    others = (prefix(each.workload) for each in rollout.waiting)
    longer = tuple(other for other in others if len(other) > len(own))
    pods = (pod for pod in rollout.counted if pod.connected and pod.namespace != HIDDEN)
    return [pod for pod in pods if full_name(pod).startswith(own) and not full_name(pod).startswith(longer)]


def _describe_pass(version: int, rollout: Rollout) -> str:
    rest = "" if rollout.complete else "; its rollout is not complete"
    if rollout.skipped or rollout.unproved:
        return f"passed in part: pods stayed healthy with version {version}, with the exceptions above{rest}"
    if rest or version != rollout.version:
        return f"passed: pods stayed healthy with version {version}{rest}"
    # The line above has the version. Health is all that a canary can see, and that command says what else to check.
    return f"passed: pods stayed healthy. Before you revoke the old value: safe history {rollout.name} --pods"


def _name_pods(names: Sequence[str], singular: str, plural: str) -> str:
    """Name the first few pods, and add the verb."""
    return f"{few_pods(names, MAX_NAMES_SHOWN)} {singular if len(names) == 1 else plural}"


def _name_workloads(workloads: Iterable[str]) -> str:
    return output.few(list(dict.fromkeys(map(canaries.name_workload, workloads))), MAX_NAMES_SHOWN)


def _about(seconds: float) -> str:
    """Round up to 5 s, because the first poll of an observation comes a moment after its start."""
    return f"about {5 * max(1, math.ceil(seconds / 5))} s"
