"""Checks that the quotas which hold the workloads without sidecars also hold them with sidecars. Pure."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from operator import attrgetter
from typing import Final, NamedTuple

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, Level, few
from raftsafe.cli.doctor.moves import charges, prediction
from raftsafe.cli.doctor.moves.charges import Charge, LivePod
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene, Trial
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.control.injector.workloads import KINDS
from raftsafe.kube import scheduling
from raftsafe.model.kube import rolling_update
from raftsafe.terminal import output

_BUILT_IN: Final = KINDS | {"Pod", "ReplicaSet", "ReplicationController"}
_AMPLE: Final = "1Pi"
_REMEDY: Final = f"raise the quota, or give the sidecars less with the annotation {PREFIX}resources"


class _Pods(NamedTuple):
    """Some equal pods."""

    number: int
    moved: Charge
    twin: Charge
    full: Charge
    """That of a moved pod once the quota is raised. Until then, the webhook may make the sidecar smaller."""


class _Demand(NamedTuple):
    """The pods of one workload among the manifests."""

    source: Object
    new: _Pods
    old: Sequence[_Pods]
    surge: int
    needs_surge: bool
    """Whether its rollout stops no pod before an extra one is ready."""

    @property
    def is_passing(self) -> bool:
        return self.source.kind in ("Job", "CronJob") or bool(self.source.hooks)

    def more(self, number: int) -> _Pods:
        return self.new._replace(number=number)


class _Moment(NamedTuple):
    """The pods that a namespace has at one time, and the quotas that it has then."""

    when: str
    quotas: Sequence[Object]
    states: Sequence[Sequence[_Pods]]
    """A rollout passes through several."""
    is_required: bool = True


class _Usage(NamedTuple):
    """One entry of a quota at one moment."""

    quota: Object
    name: str
    moment: _Moment
    hard: Decimal
    moved: Decimal
    twin: Decimal
    full: Decimal


def quotas(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Count the manifests' pods, and the other live ones, against each quota."""
    for namespace, live in scene.live_pods.items():
        if isinstance(live, Unknown):
            yield Finding("admission", "skipped", f"the quotas of {namespace} are not counted: {live.why}")
            continue
        own = [each for each in workloads if each.source.namespace == namespace and not (each.denial or each.unserved)]
        try:
            yield from _in_namespace(scene, [each for each in own if not each.source.is_idle_hook], live)
        except KeyError, TypeError, AttributeError, ValueError, ArithmeticError:
            what = f"the quotas of {namespace} are not counted: a quota or a workload is not valid"
            yield Finding("admission", "skipped", what, "`kubectl apply --dry-run=server` says why")


def _in_namespace(scene: Scene, workloads: Sequence[Workload], live: Sequence[LivePod]) -> Iterator[Finding]:
    demands = []
    others = list(live)
    for workload in workloads:
        demands.append(_demand(scene, workload, [pod for pod in others if _owns(workload, pod)]))
        others = [pod for pod in others if not _owns(workload, pod)]
        if isinstance(nodes := scene.daemon_counts.get(workload.source), Unknown):
            what = f"only one pod of {workload.source.title} is counted against quotas: {nodes.why}"
            yield Finding("admission", "skipped", what)
    moments = []
    for demand in (each for each in demands if each.source.is_early_hook):
        limits = list(scene.seen_by(demand.source, "ResourceQuota").values())
        kept = _unchanged([pod for pod in live if not _owns(Workload(demand.source), pod)])
        moments.append(_Moment(f"while {demand.source.title} runs", limits, [[*kept, demand.new]]))
    if later := [each for each in demands if not each.source.is_early_hook]:
        limits = [
            each for each in scene.objects.values() if each.key[:2] == ("ResourceQuota", later[0].source.namespace)
        ]
        moments += _moments(limits, later, _unchanged(others))
    yield from _judge(moments)


def _moments(limits: Sequence[Object], demands: Sequence[_Demand], others: Sequence[_Pods]) -> Iterator[_Moment]:
    """Yield the moments after the early hooks, the most important first. Jobs need not run at the same time."""
    lasting = [each for each in demands if not each.is_passing]
    settled = [*others, *(each.new for each in lasting)]
    titles = [f"{each.source.title} ({output.counted(each.new.number, 'pod')})" for each in lasting]
    if lasting:
        yield _Moment(f"for {few(titles)}", limits, [settled])
    for each in demands:
        if each.is_passing:
            when = f"while {each.source.title} runs {output.counted(each.new.number, 'pod')}"
            yield _Moment(when, limits, [[*settled, each.new]])
        elif each.needs_surge:
            when = f"for the extra pod without which {each.source.title} cannot roll out"
            # At the rollout's start, old pods are in place of the new ones. They may be larger.
            old = each.old[: each.new.number]
            yield _Moment(when, limits, [[*settled, each.more(1)], [*settled, each.more(1 - len(old)), *old]])
    if surging := [each for each in lasting if each.surge]:
        when = f"for the surge of {few([each.source.title for each in surging])}, so a rollout is slower"
        yield _Moment(when, limits, [[*settled, *(each.more(each.surge) for each in surging)]], is_required=False)


def _judge(moments: Sequence[_Moment]) -> Iterator[Finding]:
    """Report the entries that only sidecars exceed. If the twins exceed one too, the move is not to blame."""
    usages: list[_Usage] = []
    blamed: list[_Usage] = []
    excused: list[_Usage] = []
    for moment in moments:
        found = [
            _usage(quota, name, moment) for quota in moment.quotas for name in dig(quota.body, "spec", "hard") or ()
        ]
        usages += found
        exceeded = [each for each in found if each.moved > max(each.hard, each.twin)]
        if not (without_sidecars := [each for each in found if each.twin > each.hard]):
            blamed += exceeded
        elif exceeded and moment.is_required:
            excused += without_sidecars
    if any(each.moment.is_required for each in blamed):
        # A larger quota lets the twins through later moments, and the sidecars grow. So name all that it needs.
        yield from map(_finding, _peaks(each for each in usages if each.full > max(each.hard, each.twin)))
    elif excused:
        first = excused[0]
        what = f"{first.quota.title} has too little {first.name} {first.moment.when}, even without sidecars"
        yield Finding("admission", "skipped", what, "check again when the quota has room")
    else:
        yield from map(_finding, blamed)


def _peaks(usages: Iterable[_Usage]) -> Iterator[_Usage]:
    """Yield the most that each entry must allow, and what a rollout at full speed needs beyond that."""
    entries: dict[tuple[Object, str], list[_Usage]] = {}
    for each in usages:
        entries.setdefault((each.quota, each.name), []).append(each)
    for entry in entries.values():
        peak = max(entry, key=lambda each: (each.moment.is_required, each.full))
        yield peak
        yield from (each for each in entry if each.full > peak.full)


def _finding(usage: _Usage) -> Finding:
    hard, full, twin = (_format(usage.name, amount) for amount in (usage.hard, usage.full, usage.twin))
    what = (
        f"{usage.quota.at('spec', 'hard', usage.name)} has too little {usage.name} {usage.moment.when}: it allows "
        f"{hard}, and the namespace needs {full} with sidecars and {twin} without"
    )
    level: Level = "FAIL" if usage.moment.is_required else "warn"
    label = f"too little {usage.name} (needs {full} with sidecars)"
    return Finding("admission", level, what, _REMEDY, cause=usage.quota.at(), label=label)


def _usage(quota: Object, name: str, moment: _Moment) -> _Usage:
    spec = quota.body["spec"]

    def peak(charge: Callable[[_Pods], Charge]) -> Decimal:
        return max(
            sum((each.number * charge(each).toward(spec, name) for each in pods), Decimal(0)) for pods in moment.states
        )

    moved, twin, full = (peak(attrgetter(field)) for field in ("moved", "twin", "full"))
    return _Usage(quota, name, moment, scheduling.quantity(spec["hard"][name]), moved, twin, max(moved, full))


def _format(name: str, amount: Decimal) -> str:
    """Round up, so that a quota of the printed amount is enough."""
    if name.endswith("cpu"):
        return f"{math.ceil(amount * 1000)}m"
    return f"{math.ceil(amount / (1 << 20))}Mi" if name.endswith(("memory", "storage")) else str(math.ceil(amount))


def _unchanged(live: Sequence[LivePod]) -> list[_Pods]:
    return [_Pods(1, pod.charge, pod.charge, pod.charge) for pod in live]


def _owns(workload: Workload, pod: LivePod) -> bool:
    source = workload.source
    (_, name) = pod.workload
    if source.kind in _BUILT_IN:
        return pod.workload == (source.kind, source.name)
    # The controller of a custom resource may create its pods through any other object.
    labels = {key: text for key, text in workload.labels.items() if not key.startswith(PREFIX)}
    return (name == source.name or name.startswith(f"{source.name}-")) and labels.items() <= pod.labels.items()


def _demand(scene: Scene, workload: Workload, old: Sequence[LivePod]) -> _Demand:
    source = workload.source
    number = _number(scene, source, len(old))
    surge = 0
    needs_surge = False
    if (
        number
        and source.kind in ("Deployment", "DaemonSet")
        and dig(source.body, "spec", "updateStrategy", "type") != "OnDelete"
    ):
        sized = {"spec": source.body["spec"] | {"replicas": number}, "status": {"desiredNumberScheduled": number}}
        step = rolling_update.first_step(source.kind, sized)
        surge = step.started - step.stopped
        needs_surge = not step.stopped
    full, _ = _charges(scene, _with_ample_quotas(workload))
    return _Demand(source, _Pods(number, *_charges(scene, workload), full), _unchanged(old), surge, needs_surge)


def _with_ample_quotas(workload: Workload) -> Workload:
    """Return the workload as the webhook would see it if no quota limited its sidecar."""
    if workload.options is None:
        return workload
    policies = tuple(
        {**each, "status": {"hard": dict.fromkeys(dig(each, "status", "hard") or (), _AMPLE)}}
        for each in workload.options.policies or ()
    )
    return replace(workload, options=replace(workload.options, policies=policies))


def _number(scene: Scene, source: Object, running: int) -> int:
    """Return how many pods a workload runs at once. Without `replicas`, an autoscaler keeps the present number."""
    if source.kind == "DaemonSet":
        nodes = scene.daemon_counts.get(source)
        return nodes if isinstance(nodes, int) else 1
    # The fields beside a pod template say how many there are.
    spec: Mapping[str, int] = dig(source.body, *(source.template_path or ())[:-1])
    if source.kind in ("Job", "CronJob"):
        parallelism = spec.get("parallelism", 1)
        return min(parallelism, spec.get("completions", parallelism))
    replicas = dig(spec, "replicas")
    return replicas if isinstance(replicas, int) else running or 1


def _charges(scene: Scene, workload: Workload) -> tuple[Charge, Charge]:
    """Return the charges of a moved pod and of its twin. The API server's pods also have what other webhooks add."""
    moved, twin = map(charges.of, prediction.specs(scene, workload))
    trial = scene.trials.get(workload.source)
    has_new_defaults = any(each.kind == "LimitRange" for each in scene.new_policies_for(workload.source))
    if not isinstance(trial, Trial) or trial.twin.charge is None or has_new_defaults:
        return moved, twin
    real = trial.twin.charge
    zero = Decimal(0)
    amounts = {
        name: real.amounts.get(name, zero) + moved.amounts.get(name, zero) - twin.amounts.get(name, zero)
        for name in {*real.amounts, *moved.amounts}
    }
    if admitted := trial.moved.charge:  # its sidecar may have yielded to a quota that the old pods still use
        full = {
            name: max(amounts.get(name, zero), admitted.amounts.get(name, zero))
            for name in {*amounts, *admitted.amounts}
        }
        return Charge(full, admitted.scopes), real
    return Charge(amounts, real.scopes if moved.scopes == twin.scopes else moved.scopes), real
