"""Words the ways in which a wrong value could go unnoticed, with their remedies.

A canary's plan and verdict say what would show a wrong value in each workload that has pods. The *consumers*, which a
store node lists from Kubernetes, add the workloads without pods, and the fields that each pod reads.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from raftsafe.client import canaries
from raftsafe.client.errors import ClientError
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import plan, present_value
from raftsafe.client.rollouts.plan import RESTART, VERIFY, Remark
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Canary
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Evidence, Way
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_NAMES_SHOWN: Final = 5
"""The number of workloads that one message names."""
_WEAK: Final[dict[str, Remark]] = {
    Evidence.START: Remark(
        "it has no readiness probe that does more than open a port, so only a crash counts",
        f"add {VERIFY} with a path that needs the secret or, for a worker, `raftsafe.io/verify: container NAME`",
    ),
    Evidence.NOTIFICATION: Remark(
        "nothing checks it after its reload", f"add {VERIFY} with a path that needs the new value, or use {RESTART}"
    ),
}
_STOPS_ALL: Final = Remark(
    "is down until the undo if the value is wrong: its update stops its only pod before a new one is Ready",
    "give it two replicas, or a rolling update that starts the new pod first",
)
_UNTIL_RUN: Final = "keep the old value valid until it has run with the new one"


def ask_consumers(client: Client, name: str) -> Consumers:
    """Ask one node for the consumers of a secret. A failure is returned as the `error`."""
    try:
        return client.get(routes.CONSUMERS, name).data
    except ClientError as error:
        return Consumers(error=error.message)


def by_pod(consumers: Consumers) -> dict[str, Consumer]:
    """Return the consumers that are pods, by namespace/name."""
    return {f"{consumer.namespace}/{consumer.pod}": consumer for consumer in consumers.consumers if consumer.pod}


def gaps(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[Remark]:
    """Return what is worth a warning about a canary. With `namespace`, the workloads of others are not named.

    The most urgent come first, because a SafeSecret's status has room for only a few sentences.
    """
    remarks = []
    about: list[tuple[str, Remark]] = []
    if rollout.canary is not None and rollout.first_pods:
        remarks = list(dict.fromkeys(plan.obstacles(rollout.canary, namespace)))[: 2 * MAX_NAMES_SHOWN]
        about += _weak_spots(rollout.canary, consumers)
    remarks += risks(rollout, consumers, namespace)
    planned = {first.workload for first in rollout.first_pods}
    for workload, cause in _without_pods(rollout, consumers):
        if workload not in planned:
            about.append((workload, Remark(f"will not try the value: {cause}", _UNTIL_RUN)))
    remarks += grouped(about, namespace)
    if consumers.error:
        problem = f"workloads without pods could not be listed: {consumers.error}"
        remarks.append(Remark(problem, "keep the old value valid until those have run"))
    return remarks


def risks(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[Remark]:
    """Return the harm that the canary itself may do. Unlike the other gaps, no step and no verdict shows this."""
    stopping = {pod.group for pod in consumers.consumers if pod.stops_all_pods}
    first_turn = plan.first_turn(rollout.canary) if rollout.canary is not None and rollout.first_pods else []
    restarted = (first.workload for first in first_turn if first.way != Way.RELOAD)
    outages = grouped(((workload, _STOPS_ALL) for workload in restarted if workload in stopping), namespace)
    return present_value.failing_checks(rollout, consumers, namespace) + outages


def describe_gaps(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[str]:
    """Return each of the `gaps` as a sentence."""
    return list(map(str, gaps(rollout, consumers, namespace)))


def held_pods(rollout: Rollout) -> list[Remark]:
    """Name the first few pods that are held for the newest version."""
    held = [pod for pod in rollout.counted if pod.connected and pod.held_version == rollout.version]
    remedy = f"`safe rollout status {rollout.name}` shows the answer of its check"
    problems = (f"{canaries.name_pod(full_name(pod))} is held, and not Ready until verify passes" for pod in held)
    return [Remark(problem, remedy) for problem in problems][:MAX_NAMES_SHOWN]


def describe_unproved(evidence: Mapping[str, str], rollout: Rollout, consumers: Consumers) -> list[str]:
    """Return a line for each way in which a wrong value could be in use, beside the gaps of the verdict.

    `evidence` says what would have shown a wrong value in each workload (namespace/Kind/name) that has used it.
    """
    causes = [(workload, _WEAK[evidence[workload]].problem) for workload in _unprotected(evidence, consumers)]
    skipped = {each.workload for each in rollout.skipped}
    causes += [(workload, cause) for workload, cause in _without_pods(rollout, consumers) if workload not in skipped]
    remarks = grouped((workload, Remark(f"({cause})", "")) for workload, cause in causes)
    unchecked = [f"workloads that could not be checked ({consumers.error})"] if consumers.error else []
    return [f"not proved: {line}" for line in (*(remark.problem for remark in remarks), *unchecked)]


def _weak_spots(canary: Canary, consumers: Consumers) -> Iterator[tuple[str, Remark]]:
    """Yield the workloads that try the version, but may not notice a wrong one."""
    trying = list(filter(canaries.can_try, canary.first_pods))
    evidence = {first.workload: first.evidence for first in trying}
    for workload in _unprotected(evidence, consumers):
        cause, remedy = _WEAK[evidence[workload]]
        yield workload, Remark(f"may not notice a wrong value: {cause}", remedy)


def _unprotected(evidence: Mapping[str, str], consumers: Consumers) -> Iterator[str]:
    """Yield the workloads with weak evidence, unless another one checks all the fields that they read.

    The check of a workload that the user may not see is another team's, and may not use the value at all.
    """
    checked = {name for name, each in evidence.items() if each == Evidence.CHECK and not canaries.is_foreign(name)}
    checking = [pod for pod in consumers.consumers if pod.group in checked]
    if any(pod.gets_all_fields for pod in checking):
        return
    covered = {field for pod in checking for field in pod.named_fields}
    exposed = {pod.group for pod in consumers.consumers if pod.gets_all_fields or not covered >= {*pod.named_fields}}
    for workload, each in evidence.items():
        if each in _WEAK and (workload in exposed or not checked):
            yield workload


def _without_pods(rollout: Rollout, consumers: Consumers) -> Iterator[tuple[str, str]]:
    """Yield each workload and service account that no canary reaches, as namespace/Kind/name, with the cause."""
    idle = "it has no running pod"
    for consumer in consumers.consumers:
        if not consumer.pod:
            yield consumer.group, "a canary starts no Job" if consumer.kind == "CronJob" else idle
    connected = {f"{pod.namespace}/{pod.serviceaccount}" for pod in rollout.counted if pod.connected}
    if not connected and not consumers.consumers:
        return  # nothing is deployed yet
    for account in consumers.idle_accounts:
        if account not in connected:
            yield account.replace("/", "/ServiceAccount/"), idle


def grouped(about: Iterable[tuple[str, Remark]], namespace: str = "") -> list[Remark]:
    """Give each remark its workloads as the subject. Workloads with the same remark share one sentence."""
    subjects: dict[Remark, set[str]] = {}
    for workload, remark in about:
        subjects.setdefault(remark, set()).add(canaries.name_workload(workload, namespace))
    return sorted(
        Remark(f"{output.few(sorted(names), MAX_NAMES_SHOWN)} {problem}", remedy)
        for (problem, remedy), names in subjects.items()
    )
