"""Compares the pods that the store knows with the pods that Kubernetes knows (the *census*). Performs no I/O.

A store node remembers a pod that vanished without shutting down, and the pods of an *absent* member, one that does not
respond, are not reported at all. Only Kubernetes knows which pods exist.

A Kubernetes node without power cannot be told apart from a partitioned one, so a pod on a NotReady node is *stranded*:
a rollout does not wait for it, but it may still be running with its old files. Any other running pod without a
connection is *cut off* (cut_off.py). A rollout waits for it, unless it is another team's and does not name the secret.

A rollout waits for the pods whose report has `counts` set. Its `away` maps each stranded pod to its Kubernetes node,
and it is `accounted` once its pods have been compared with a full list from Kubernetes. `amended` copies a report with
some fields changed.
"""

import dataclasses
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftsafe.client.decoding import amended
from raftsafe.client.merge import Rollout, key
from raftsafe.client.rollouts.cut_off import stays_connected
from raftsafe.model.api import answers_consumers
from raftsafe.model.api.answers import HIDDEN, Sidecar, Standing
from raftsafe.model.grants import cover
from raftsafe.model.kube import pods as specs
from raftsafe.model.kube.cut_off import CAUSES, NO_CONNECTION
from raftsafe.model.kube.pod import AnyPod, decode
from raftsafe.sidecar.wire import reasons

Name = tuple[str, str]
"""Namespace and name of a pod."""
Receipt = Sidecar | Standing
"""What a store node reports about a pod: in general (Sidecar), or for one secret (Standing)."""
_UNKNOWN: Final = "unknown"
"""The service account of a hidden pod that was only counted."""


@dataclasses.dataclass(frozen=True, slots=True)
class Pod:
    """What the census needs to know about a Kubernetes pod."""

    namespace: str
    name: str
    serviceaccount: str
    machine: str
    """The name of its Kubernetes node."""
    created_ms: int
    terminating: bool
    abandoned: bool
    """Whether its status shows that its Kubernetes node is NotReady."""
    must_connect: bool = False
    """Whether it is cut off unless its sidecar is connected."""

    @classmethod
    def of(cls, pod: AnyPod) -> Pod:
        pod = decode(pod)
        return cls(
            pod.metadata.namespace,
            pod.metadata.name,
            pod.spec.account,
            pod.spec.node_name,
            pod.created_ms,
            pod.is_terminating,
            pod.status.is_abandoned,
            stays_connected(pod),
        )


@dataclasses.dataclass(frozen=True)
class Consumers:
    """The running pods that request one secret and are granted it."""

    grants: Sequence[str]
    changed_ms: int
    """When the secret last changed."""
    with_sidecar: Sequence[Pod]
    """The pods with a sidecar, which receive updates."""
    init_only: Sequence[Pod]
    """The pods with only an init container, which read the secret once."""


@dataclasses.dataclass(frozen=True)
class Census:
    """What Kubernetes knows about the pods that are relevant to the store."""

    pods: Mapping[Name, Pod | None] = dataclasses.field(default_factory=dict)
    """The pods that were looked up. None means that the pod does not exist or has terminated."""
    not_ready_nodes: frozenset[str] = frozenset()
    consumers: Consumers | None = None
    """The pods that use the secret, or None if they were not listed."""
    why: str = ""
    """The error that prevented listing them, if any."""

    def is_gone(self, receipt: Receipt) -> bool:
        """Return whether a disconnected pod no longer exists, even if a newer pod has taken its name."""
        if not is_lost(receipt) or name_of(receipt) not in self.pods:
            return False
        pod = self.pods[name_of(receipt)]
        return pod is None or pod.created_ms > receipt.since_ms

    def stranded_on(self, receipt: Receipt) -> str:
        """Return the NotReady Kubernetes node of a disconnected pod, or "" for any other pod."""
        pod = self.pods.get(name_of(receipt)) if is_lost(receipt) else None
        return pod.machine if pod is not None and pod.machine in self.not_ready_nodes else ""


def name_of(receipt: Receipt) -> Name:
    return receipt.namespace, receipt.pod


def is_lost(receipt: Receipt) -> bool:
    """Return whether a pod disconnected without a clean shutdown."""
    return not receipt.connected and not (isinstance(receipt, Sidecar) and receipt.left)


def requested_mode(pod: AnyPod, secret: str, store_namespace: str) -> str:
    """Return the mode in which a pod's spec requests a secret from the store: "run", "init", or "" if it does not."""
    return specs.mode_for(specs.requests(pod, store_namespace), secret)


def apply_census(rollout: Rollout, census: Census) -> Rollout:
    """Correct a rollout with the census: drop pods that no longer exist, and add pods that no store node reported."""
    # `consumers` has the pods in Kubernetes that use the secret, and is None if they were not listed.
    if census.consumers is not None and any(pod.namespace == HIDDEN for pod in (*rollout.pods, *rollout.init_pods)):
        return _apply_to_hidden_pods(rollout, census, census.consumers)
    if census.consumers is not None:
        # Drop the pods that are known only from an absent member's last list, which does not show which secrets they
        # request. Those that use this secret are added back below, from Kubernetes.
        answered = [
            [pod for pod in pods if pod.node not in rollout.absent] for pods in (rollout.pods, rollout.init_pods)
        ]
        rollout = dataclasses.replace(rollout, pods=answered[0], init_pods=answered[1])
    pods = [_with_wait_decision(pod, rollout, census) for pod in rollout.pods if not census.is_gone(pod)]
    stranded = {key(pod): machine for pod in pods if (machine := census.stranded_on(pod))}
    rollout = dataclasses.replace(rollout, pods=pods, obstacle=census.why, away=stranded)
    if census.consumers is None:
        return rollout
    unreported = list(_unreported_pods(rollout, census.consumers, census.not_ready_nodes))
    pods = sorted([*pods, *(pod for pod, _ in unreported)], key=name_of)
    stranded = stranded | {key(pod): machine for pod, machine in unreported if machine}
    inits = list(_running_init_pods(rollout, census.consumers))
    return dataclasses.replace(rollout, pods=pods, init_pods=inits, accounted=True, away=stranded)


def apply_consumers(rollout: Rollout, consumers: answers_consumers.Consumers) -> Rollout:
    """Count the cut-off pods that a store node has listed, and add their causes. This needs no permission for pods."""
    listed = {(each.namespace, each.pod): each for each in consumers.consumers if each.if_disconnected}
    known = set(map(name_of, rollout.pods))
    missing = [
        _unreported_standing(Pod(each.namespace, each.pod, each.serviceaccount, "", 0, False, False))
        for name, each in listed.items()
        if name not in known
    ]
    pods = list(rollout.pods)
    if any(pod.namespace == HIDDEN for pod in missing):  # these replace the placeholders of `_apply_to_hidden_pods`
        pods = [pod for pod in pods if (pod.namespace, pod.serviceaccount) != (HIDDEN, _UNKNOWN) or not pod.counts]
    explained = (
        _as_cut_off(pod, rollout, listed[name_of(pod)]) if name_of(pod) in listed else pod for pod in (*pods, *missing)
    )
    return dataclasses.replace(rollout, pods=sorted(explained, key=name_of))


def _as_cut_off(pod: Standing, rollout: Rollout, consumer: answers_consumers.Consumer) -> Standing:
    """Decide whether the rollout waits for a pod that must be connected and is not, and add the cause to its detail."""
    cause = consumer.if_disconnected
    if pod.connected or rollout.stranded_on(pod) or pod.reason in reasons.NOT_WAITED_FOR:
        return pod
    # An absent member may be serving it, or a node has said why it refuses it.
    is_explained = cause == NO_CONNECTION and (rollout.absent or pod.reason == reasons.AHEAD)
    details = (pod.detail, "" if is_explained else CAUSES.get(cause, cause))
    return amended(pod, counts=True, detail="; ".join(filter(None, details)))


def _apply_to_hidden_pods(rollout: Rollout, census: Census, consumers: Consumers) -> Rollout:
    """Correct a rollout in which the store hides the names of other namespaces' pods from the caller.

    Those pods can only be counted. If Kubernetes has more of them than the store reported, the surplus is added under
    placeholder names. Equal counts prove nothing, so the result is never marked as accounted for.
    """
    why = "you may not see the names of pods in other namespaces"
    rollout = apply_census(rollout, dataclasses.replace(census, consumers=None, why=why))
    visible_namespaces = {rollout.name.partition("/")[0], *(pod.namespace for pod in rollout.pods)}
    unreported = list(_unreported_pods(rollout, consumers, census.not_ready_nodes))
    added = [(pod, machine) for pod, machine in unreported if pod.namespace in visible_namespaces]
    hidden = [(pod, machine) for pod, machine in unreported if pod.namespace not in visible_namespaces]
    hidden.sort(key=lambda entry: bool(entry[1]))  # stranded pods last, so that they count as the surplus first
    reported_count = sum(pod.namespace == HIDDEN for pod in rollout.pods)
    for number, (pod, machine) in enumerate(hidden[reported_count:], 1):
        added.append((amended(pod, namespace=HIDDEN, pod=f"unknown-{number}", serviceaccount=_UNKNOWN), machine))
    stranded = {**rollout.away, **{key(pod): machine for pod, machine in added if machine}}
    pods = sorted([*rollout.pods, *(pod for pod, _ in added)], key=name_of)
    return dataclasses.replace(rollout, pods=pods, away=stranded)


def _with_wait_decision(pod: Standing, rollout: Rollout, census: Census) -> Standing:
    """Decide from the census whether the rollout waits for a pod, and return it with `counts` set accordingly."""
    if census.stranded_on(pod):
        return amended(pod, counts=False)
    existing = census.pods.get(name_of(pod)) if is_lost(pod) else None
    if existing is None or pod.reason in reasons.NOT_WAITED_FOR:
        return pod
    # However long ago it disconnected, it may have moved to the absent member.
    return amended(pod, counts=True) if rollout.absent or (existing.must_connect and not pod.init) else pod


def _unreported_pods(
    rollout: Rollout, consumers: Consumers, not_ready_nodes: frozenset[str]
) -> Iterator[tuple[Standing, str]]:
    """Yield each pod that no store node reported, with its Kubernetes node if that is NotReady, otherwise "".

    The rollout waits for such a pod (`counts`) if it is cut off, or if an absent member may be serving it and it is not
    stranded. With no absent member, a terminating pod is omitted unless it is stranded.
    """
    seen = set(map(name_of, rollout.pods))
    for pod in consumers.with_sidecar:
        if (pod.namespace, pod.name) in seen:
            continue
        if pod.machine in not_ready_nodes:
            yield _unreported_standing(pod), pod.machine
        elif rollout.absent:
            yield (
                amended(
                    _unreported_standing(pod), counts=True, detail=f"it may be served by {' or '.join(rollout.absent)}"
                ),
                "",
            )
        elif not pod.terminating:
            yield amended(_unreported_standing(pod), counts=pod.must_connect), ""


def _running_init_pods(rollout: Rollout, consumers: Consumers) -> Iterator[Standing]:
    """Yield the init-only pods that may still be running, including those that an absent member may have served.

    A store node keeps one receipt for all init-only pods of a service account, so the receipt is dropped only if
    Kubernetes lists no running pod with that account.
    """
    running = {(pod.namespace, pod.serviceaccount) for pod in consumers.init_only}
    grants = frozenset(consumers.grants)
    for receipt in rollout.init_pods:
        namespace = receipt.namespace
        account = receipt.serviceaccount
        # Only pods that match a grant were listed, so the list says nothing about an account without one.
        if not cover(grants, f"{namespace}/{account}") or (namespace, account) in running:
            yield receipt
    seen = set(map(name_of, rollout.init_pods))
    # A pod that is older than the last change may have read an older version from an absent member. 0 means unknown.
    for pod in consumers.init_only if rollout.absent else ():
        if pod.created_ms <= consumers.changed_ms and (pod.namespace, pod.name) not in seen:
            yield amended(_unreported_standing(pod), version=0, init=True, pinned=True)


def _unreported_standing(pod: Pod) -> Standing:
    """Build the report for a pod that no store node knows: disconnected, and without a version."""
    return Standing(
        pod=pod.name, namespace=pod.namespace, serviceaccount=pod.serviceaccount, node="", connected=False,
        since_ms=0, at_ms=0, version=None, reason=reasons.DISCONNECTED, detail="", counts=False,
    )  # fmt: skip
