"""Checks that the quotas which hold the workloads without sidecars also hold them with sidecars. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from typing import Final, NamedTuple

from node.model import rolling_update
from statefulset import output
from statefulset.doctor.facts import Unknown
from statefulset.doctor.finding import Finding, few
from statefulset.doctor.moves import charges, prediction
from statefulset.doctor.moves.charges import Charge, LivePod
from statefulset.doctor.moves.objects import Object, dig
from statefulset.doctor.moves.prediction import Workload
from statefulset.doctor.moves.scene import Scene, Trial
from statefulset.injector.annotations import PREFIX
from statefulset.injector.workloads import KINDS
from statefulset.kube import scheduling

_BUILT_IN: Final = KINDS | {"Pod", "ReplicaSet", "ReplicationController"}
_REMEDY: Final = f"raise the quota, or give the sidecars less with the annotation {PREFIX}resources"


class _Pods(NamedTuple):
    """Some equal pods."""

    number: int
    moved: Charge
    twin: Charge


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
    """The pods that a namespace has at one time."""

    when: str
    pods: Sequence[_Pods]
    is_required: bool = True


class _Usage(NamedTuple):
    """One entry of a quota at one moment."""

    quota: Object
    name: str
    hard: Decimal
    moved: Decimal
    twin: Decimal


def quotas(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Count the manifests' pods, and the other live ones, against each quota."""
    for namespace, live in scene.live_pods.items():
        if isinstance(live, Unknown):
            yield Finding("admission", "skipped", f"the quotas of {namespace} are not counted: {live.why}")
            continue
        own = [each for each in workloads if each.source.namespace == namespace and not (each.denial or each.unserved)]
        try:
            yield from _in_namespace(scene, own, live)
        except (KeyError, TypeError, AttributeError, ValueError, ArithmeticError):
            what = f"the quotas of {namespace} are not counted: a quota or a workload is not valid"
            yield Finding("admission", "skipped", what, "`kubectl apply --dry-run=server` says why")


def _in_namespace(scene: Scene, workloads: Sequence[Workload], live: Sequence[LivePod]) -> Iterator[Finding]:
    demands, others = [], list(live)
    for workload in workloads:
        demands.append(_demand(scene, workload, [pod for pod in others if _owns(workload, pod)]))
        others = [pod for pod in others if not _owns(workload, pod)]
        if isinstance(nodes := scene.daemon_counts.get(workload.source), Unknown):
            what = f"only one pod of {workload.source.title} is counted against quotas: {nodes.why}"
            yield Finding("admission", "skipped", what)
    for demand in (each for each in demands if each.source.is_early_hook):
        limits = list(scene.seen_by(demand.source, "ResourceQuota").values())
        kept = _unchanged([pod for pod in live if not _owns(Workload(demand.source), pod)])
        yield from _judge(limits, _Moment(f"while {demand.source.title} runs", [*kept, demand.new]))
    if demands:
        place = "ResourceQuota", demands[0].source.namespace
        limits = [each for each in scene.objects.values() if each.key[:2] == place]
        moments = _moments([each for each in demands if not each.source.is_early_hook], _unchanged(others))
        # Each later moment has more pods than the first, and would only repeat its finding.
        yield from next(filter(None, (list(_judge(limits, moment)) for moment in moments)), ())


def _moments(demands: Sequence[_Demand], others: Sequence[_Pods]) -> Iterator[_Moment]:
    """Yield the moments after the early hooks, the most important first. Jobs need not run at the same time."""
    lasting = [each for each in demands if not each.is_passing]
    settled = [*others, *(each.new for each in lasting)]
    titles = [f"{each.source.title} ({output.counted(each.new.number, 'pod')})" for each in lasting]
    if lasting:
        yield _Moment(f"for {few(titles)}", settled)
    for each in demands:
        if each.is_passing:
            yield _Moment(
                f"while {each.source.title} runs {output.counted(each.new.number, 'pod')}", [*settled, each.new]
            )
        elif each.needs_surge:
            when = f"for the extra pod without which {each.source.title} cannot roll out"
            yield _Moment(when, [*settled, each.more(1)])
            # At the rollout's start, old pods are in place of the new ones. They may be larger.
            old = each.old[: each.new.number]
            yield _Moment(when, [*settled, each.more(1 - len(old)), *old])
    if surging := [each for each in lasting if each.surge]:
        when = f"for the surge of {few([each.source.title for each in surging])}, so a rollout is slower"
        yield _Moment(when, [*settled, *(each.more(each.surge) for each in surging)], is_required=False)


def _judge(limits: Sequence[Object], moment: _Moment) -> Iterator[Finding]:
    """Report the entries that only sidecars exceed. If the twins exceed one too, the move is not to blame."""
    usages = [_usage(quota, name, moment.pods) for quota in limits for name in dig(quota.body, "spec", "hard") or ()]
    exceeded = [each for each in usages if each.moved > max(each.hard, each.twin)]
    if exceeded and (full := next((each for each in usages if each.twin > each.hard), None)):
        if moment.is_required:
            what = f"{full.quota.title} has too little {full.name} {moment.when}, even without sidecars"
            yield Finding("admission", "skipped", what, "check again when the quota has room")
        return
    for each in exceeded:
        hard, moved, twin = (_format(each.name, amount) for amount in (each.hard, each.moved, each.twin))
        what = (
            f"{each.quota.at('spec', 'hard', each.name)} has too little {each.name} {moment.when}: it allows {hard}, "
            f"and the namespace needs {moved} with sidecars and {twin} without"
        )
        yield Finding("admission", "FAIL" if moment.is_required else "warn", what, _REMEDY)


def _usage(quota: Object, name: str, pods: Sequence[_Pods]) -> _Usage:
    spec = quota.body["spec"]
    moved = sum((each.number * each.moved.toward(spec, name) for each in pods), Decimal(0))
    twin = sum((each.number * each.twin.toward(spec, name) for each in pods), Decimal(0))
    return _Usage(quota, name, scheduling.quantity(spec["hard"][name]), moved, twin)


def _format(name: str, amount: Decimal) -> str:
    if name.endswith("cpu"):
        return f"{amount * 1000:.0f}m"
    return f"{amount / (1 << 20):.0f}Mi" if name.endswith(("memory", "storage")) else f"{amount:.0f}"


def _unchanged(live: Sequence[LivePod]) -> list[_Pods]:
    return [_Pods(1, pod.charge, pod.charge) for pod in live]


def _owns(workload: Workload, pod: LivePod) -> bool:
    source, (kind, name) = workload.source, pod.workload
    if source.kind == "CronJob":
        return kind == "Job" and name.rpartition("-")[0] == source.name and name.rpartition("-")[2].isdigit()
    if source.kind in _BUILT_IN:
        return pod.workload == (source.kind, source.name)
    # The controller of a custom resource may create its pods through any other object.
    labels = {key: text for key, text in workload.labels.items() if not key.startswith(PREFIX)}
    return (name == source.name or name.startswith(f"{source.name}-")) and labels.items() <= pod.labels.items()


def _demand(scene: Scene, workload: Workload, old: Sequence[LivePod]) -> _Demand:
    source = workload.source
    number = _number(scene, source, len(old))
    surge, needs_surge = 0, False
    if (
        number
        and source.kind in ("Deployment", "DaemonSet")
        and dig(source.body, "spec", "updateStrategy", "type") != "OnDelete"
    ):
        sized = {"spec": source.body["spec"] | {"replicas": number}, "status": {"desiredNumberScheduled": number}}
        step = rolling_update.first_step(source.kind, sized)
        surge, needs_surge = step.started - step.stopped, not step.stopped
    return _Demand(source, _Pods(number, *_charges(scene, workload)), _unchanged(old), surge, needs_surge)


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
    real, zero = trial.twin.charge, Decimal(0)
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
