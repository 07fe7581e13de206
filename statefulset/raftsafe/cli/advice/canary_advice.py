"""Decides what `safe put --canary` reports about the pods that can try a new value. Does no I/O.

Pods that reload the secret while they run get a new value in *waves*: one pod, then a quarter, then all. A pod that
reads it only at startup (`pinned`) cannot, so safe-control replaces it and the new pod tries the value.

A `Rollout` has one `Standing`, or status report, for each pod. A pod is `outside_canary` if it is the secret's applier
or does not use the secret.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftsafe.cli.advice import held_traffic
from raftsafe.client import canaries
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import evidence, present_value, whole_restarts
from raftsafe.client.rollouts.evidence import Witness
from raftsafe.control.controller.restarting.plan import Workload
from raftsafe.control.injector.restart import wants_restart
from raftsafe.kube.budget import why_left_out
from raftsafe.model.api.answers import Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.kube import rolling_update
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.pods import has_probe, probes_only_port
from raftsafe.model.kube.workloads import not_replaced


class PodDetails(NamedTuple):
    """What the API server shows of a pod."""

    pod: Document
    workload: Workload
    document: Document | None
    """The workload; None if the user may not read it."""


@dataclass(frozen=True)
class ClusterView:
    """The part of the cluster that the user may see."""

    pods: Mapping[str, PodDetails] = field(default_factory=dict)
    """By namespace/name."""
    without_permission: frozenset[str] = frozenset()
    """The namespaces whose workloads safe-control is known not to restart."""
    left_out: frozenset[str] = frozenset()
    """The namespaces of which some pods or workloads are missing because of their size."""
    services: Mapping[str, Sequence[Document]] = field(default_factory=dict)
    """By namespace, for those with pods that hold. A namespace is missing if its Services could not all be read."""


class Advice(NamedTuple):
    """What to tell the user about a canary that has just started."""

    warnings: Sequence[str] = ()
    wave_pods: int = 0
    """How many running pods get the value in waves."""
    restarted_workloads: int = 0
    """How many workloads are restarted to try it."""

    @property
    def restarts(self) -> bool:
        return self.restarted_workloads > 0


def startup_pods(rollout: Rollout) -> list[Standing]:
    """Return the pods whose application reads the secret only at startup."""
    return [pod for pod in rollout.counted if pod.connected and pod.pinned and not pod.outside_canary]


def advise(rollout: Rollout, cluster: ClusterView, consumers: Consumers | None = None) -> Advice:
    """Work out how the canary will proceed, and what to warn about.

    If the store has listed no `consumers`, the user's own view of the `cluster` stands in for them.
    """
    if consumers is None or not consumers.consumers:
        consumers = Consumers(
            consumers=tuple(_consumers_in(cluster, rollout)), error=consumers.error if consumers else ""
        )
    witnesses = evidence.witnesses(rollout, consumers)
    restarted = {witness.workload for witness in witnesses if witness.facts.pinned and witness.proof.tries}
    warnings = [
        *present_value.describe_outage(rollout, consumers),
        *_describe_untried(rollout, witnesses),
        *evidence.describe_gaps(rollout, consumers),
        *present_value.describe_unproven_check(rollout, consumers),
        *evidence.grouped(_find_risks(rollout, cluster, restarted - whole_restarts.with_first_pod(consumers))),
        *evidence.grouped(_find_held_traffic(rollout, cluster)),
        *(f"the risks of a restart are not all known: {why_left_out(each)}" for each in sorted(cluster.left_out)),
    ]
    wave_pods = sum(1 for witness in witnesses if not witness.facts.pinned and witness.is_running)
    notes = [canaries.describe_later_start(rollout.canary), *(f"warning: {warning}" for warning in warnings)]
    return Advice(list(filter(None, notes)), wave_pods, len(restarted))


def _describe_untried(rollout: Rollout, witnesses: Sequence[Witness]) -> list[str]:
    """Say so if no pod can try the value."""
    if any(witness.proof.tries or witness.is_unknown for witness in witnesses):
        return []
    if rollout.unasked:  # these store nodes may serve pods that can
        return [f"no pod is known to try {rollout.name}, so it may stay untried"]
    if not witnesses:
        return [f"no running pod uses {rollout.name}, so it stays untried unless one starts now"]
    return [f"no pod can try {rollout.name}, so it stays untried"]


def _consumers_in(cluster: ClusterView, rollout: Rollout) -> Iterator[Consumer]:
    """Yield what the user can see of the pods that read the secret only at startup."""
    for pod in startup_pods(rollout):
        details = cluster.pods.get(full_name(pod))
        if details:
            kind, name = details.workload
            metadata = details.pod["metadata"]
            kept, why = not_replaced(name, details.document["spec"] if details.document else {}, [metadata])
            yield Consumer(
                namespace=pod.namespace,
                pod=pod.pod,
                kind=kind,
                workload=name,
                notify_kind="restart" if wants_restart(metadata.get("annotations")) else "none",
                has_probe=has_probe(details.pod),
                probes_only_port=probes_only_port(details.pod),
                may_restart=pod.namespace not in cluster.without_permission,
                not_replaced=why if kept else "",
            )


def _find_held_traffic(rollout: Rollout, cluster: ClusterView) -> Iterator[tuple[str, str]]:
    """Yield the subject and the rest of each warning about traffic that a hold does not stop."""
    for pod in startup_pods(rollout):
        details = cluster.pods.get(full_name(pod))
        if details is None or not (pod.holds and pod.tries_at_startup):
            continue
        kind, name = details.workload
        for warning in held_traffic.describe(details.pod, kind, details.document, cluster.services.get(pod.namespace)):
            yield f"{kind} {pod.namespace}/{name}", warning


def _find_risks(rollout: Rollout, cluster: ClusterView, restarted: set[str]) -> Iterator[tuple[str, str]]:
    """Yield the subject and the rest of each warning about a restart that stops all pods of a workload."""
    for pod in startup_pods(rollout):
        details = cluster.pods.get(full_name(pod))
        if details is None or details.document is None:
            continue
        kind, name = details.workload
        workload = f"{kind} {pod.namespace}/{name}"
        if workload not in restarted:
            continue
        why = rolling_update.why_all_pods_stop(kind, details.document)
        if why:
            yield workload, f"will be down until the undo if the value is wrong: {why}"
