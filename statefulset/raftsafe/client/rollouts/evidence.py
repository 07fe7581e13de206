"""Finds out what each pod of a secret proves about a new value, and words the gaps with their remedies.

It combines what sidecars report (a `Standing`) with what Kubernetes shows (a `Consumer`). Either may be missing.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from raftsafe.client import canaries
from raftsafe.client.errors import ClientError
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import holds, predicted_roles, present_value, slow_probes
from raftsafe.model.api import routes
from raftsafe.model.api.answers import HIDDEN, Standing
from raftsafe.model.api.answers_consumers import HIDDEN_NOT_REPLACED, Consumer, Consumers
from raftsafe.model.api.evidence import (
    NOTIFY_KINDS,
    SLOW_PROBES,
    UNCHECKED,
    Gap,
    PodFacts,
    Proof,
    proof_of,
    reported_facts,
)
from raftsafe.terminal import output

if TYPE_CHECKING:
    from raftsafe.client.http import Client

MAX_NAMES_SHOWN: Final = 5
"""The number of workloads that one message names."""
_PROBE_GAPS: Final = (Gap.NO_PROBE, Gap.PORT_PROBE)
_FOREIGN: Final = "a workload in another namespace"
_RESTART: Final = "`raftsafe.io/notify: restart`"
_VERIFY: Final = '`raftsafe.io/verify: ":PORT/PATH"`'
EXPLANATIONS: Final = {
    Gap.FILE_ONLY: f"it only receives the file; add {_RESTART} or, if it rereads the file, {_VERIFY}",
    Gap.NO_RESTART: f"it reads the secret only at startup; add {_RESTART} to the pod template",
    Gap.NOT_NAMED: "it receives the file, but restarts only for other secrets; list all that it reads in "
    "`raftsafe.io/secrets`",
    Gap.NO_SIDECAR: f"it has no sidecar; remove `raftsafe.io/mode: init`, and add {_RESTART}",
    Gap.OLD_SIDECAR: "it needs a sidecar of 0.4.0 or later; restart it once with `kubectl rollout restart`",
    Gap.JOB: "a canary starts no Job; keep the old value valid until the next run has succeeded",
    Gap.NO_WORKLOAD: f"safe-control cannot restart it; use a Deployment, StatefulSet or DaemonSet with {_RESTART}",
    Gap.RESTARTS_OFF: "safe-control lacks the permission to restart it; run `safe install --restart-workloads`",
    Gap.UNCHECKED_SIGNAL: f"a reload that fails after a signal leaves it Ready; add {_VERIFY} with a path that needs "
    f"the new value, or use {_RESTART}",
    Gap.UNCHECKED_RELOAD: f"nothing checks it after its reload; add {_VERIFY} with a path that needs the new value",
    Gap.NO_PROBE: f"it has no readiness probe, so only a crash counts; if it serves HTTP, add {_VERIFY} with a port "
    "from its `ports` and a path that needs the secret, and otherwise a `readinessProbe` that does",
    Gap.PORT_PROBE: f"its probe only opens a port; if it serves HTTP, add {_VERIFY} with a port from its `ports` and "
    "a path that needs the secret, and otherwise an `exec` readiness probe that does",
}
"""The cause and the remedy of each gap. Those of NOT_REPLACED come with the workload."""


class Witness(NamedTuple):
    """A pod or CronJob that uses a secret."""

    namespace: str
    workload: str
    """As in "Deployment shop/web". It names the pod if the workload is unknown."""
    facts: PodFacts
    not_replaced: str = ""
    is_running: bool = True
    """Its sidecar is connected, and it is not known to be unready."""
    template_unready: bool = False
    is_unhealthy: bool = False
    """Its sidecar reports a problem with the value that it had before the canary."""

    @property
    def proof(self) -> Proof:
        return proof_of(self.facts)

    @property
    def is_unknown(self) -> bool:
        """Whether neither its sidecar nor Kubernetes has shown how its application is notified."""
        return self.proof.gap is Gap.OLD_SIDECAR and not self.facts.pinned


def ask_consumers(client: Client, name: str) -> Consumers:
    """Ask one node for the consumers of a secret. A failure is returned as the `error`."""
    try:
        return client.get(routes.CONSUMERS, name).data
    except ClientError as error:
        return Consumers(error=error.message)


def by_pod(consumers: Consumers) -> dict[str, Consumer]:
    """Return the consumers that are pods, by namespace/name."""
    return {f"{consumer.namespace}/{consumer.pod}": consumer for consumer in consumers.consumers if consumer.pod}


def facts_of(pod: Standing, consumer: Consumer | None) -> PodFacts:
    """Return the facts of a pod. Its spec supplies what its sidecar cannot know, or is too old to report."""
    reported = reported_facts(pod)
    if consumer is None:
        return reported
    facts = _listed_facts(consumer)._replace(
        pinned=pod.pinned,
        init=pod.init,
        tries_at_startup=reported.tries_at_startup,
        names_secret=not pod.outside_canary,
    )
    return facts._replace(notify=pod.notify_kind, verifies=pod.verifies) if pod.notify_kind in NOTIFY_KINDS else facts


def _listed_facts(consumer: Consumer) -> PodFacts:
    return PodFacts(
        notify=consumer.notify_kind,
        verifies=consumer.verifies,
        pinned=consumer.pinned,
        init=consumer.init,
        tries_at_startup=consumer.notify_kind == "restart",
        kind=consumer.kind,
        lacks_probe=not consumer.has_probe,
        probes_only_port=consumer.probes_only_port,
        may_restart=consumer.may_restart,
        is_replaced=not consumer.not_replaced,
    )


def witnesses(rollout: Rollout, consumers: Consumers, *, counts_starts: bool = False) -> list[Witness]:
    """Return the pods and CronJobs that use the secret, without its applier.

    With `counts_starts`, a pod that has started with the newest version has tried it, whatever has restarted it.
    """

    def started(witness: Witness, has_started: bool) -> Witness:
        if not (counts_starts and has_started):
            return witness
        facts = witness.facts._replace(started_with_value=True)
        return witness._replace(facts=facts)

    listed = by_pod(consumers)
    # Only Kubernetes knows whether a pod in mode init still exists.
    reporting = [pod for pod in rollout.pods if pod.connected] + (list(rollout.init_pods) if consumers.error else [])
    found = []
    for pod in reporting:
        consumer = listed.pop(full_name(pod), None)
        if _is_witness(pod, consumer):
            witness = _reporting_witness(pod, consumer)
            found.append(started(witness, _has_started_with(rollout.version, pod, consumer)))
    others = [*listed.values(), *(consumer for consumer in consumers.consumers if _is_cron_job(consumer))]
    return found + [started(_listed_witness(each), each.started_with_value) for each in others if not each.leaving]


def _has_started_with(newest_version: int, pod: Standing, consumer: Consumer | None) -> bool:
    if pod.outside_canary:
        return False
    if pod.pinned:
        return pod.in_use == newest_version
    # The sidecar of a pod that reloads reports no such version, so the store judges by the pod's age.
    return consumer is not None and consumer.started_with_value


def _is_cron_job(consumer: Consumer) -> bool:
    return not consumer.pod and consumer.kind == "CronJob"


def _is_witness(pod: Standing, consumer: Consumer | None) -> bool:
    """A pod outside the canary counts only if it is among the consumers, because the applier never is."""
    return (pod.counts or pod.init) and not (consumer.leaving if consumer else pod.outside_canary)


def _reporting_witness(pod: Standing, consumer: Consumer | None) -> Witness:
    facts = facts_of(pod, consumer)
    tries_anyway = pod.holds and pod.tries_at_startup
    is_unhealthy = pod.well is False and not (pod.in_canary or pod.started_on_trial or tries_anyway)
    if consumer is None:
        name = f"Pod {full_name(pod)}"
        return Witness(pod.namespace, name, facts, is_unhealthy=is_unhealthy)
    return _listed_witness(consumer)._replace(
        facts=facts,
        is_running=consumer.ready is not False or bool(pod.held),  # a held pod is unready on purpose
        template_unready=consumer.template_unready and not pod.held,
        is_unhealthy=is_unhealthy,
    )


def _listed_witness(consumer: Consumer) -> Witness:
    workload = f"{consumer.kind} {consumer.namespace}/{consumer.workload}"
    return Witness(
        consumer.namespace,
        workload,
        _listed_facts(consumer),
        consumer.not_replaced,
        is_running=False,
        template_unready=consumer.template_unready,
    )


def describe_gaps(rollout: Rollout, consumers: Consumers, namespace: str = "") -> list[str]:
    """Return one sentence for each way in which a wrong value could pass, with the workloads and the remedy.

    With `namespace`, the workloads of other namespaces are not named.
    """
    found = witnesses(rollout, consumers)
    trying = {each.workload for each in found if each.proof.tries and each.is_running and not each.is_unhealthy}
    gaps = list(_idle_gaps(rollout, consumers, namespace, with_accounts=bool(found)))
    with_failing_check = {workload for workload, _ in present_value.pods_with_failing_check(rollout, consumers)}
    for witness in _without_shielded(found, rollout, consumers):
        if witness.workload in with_failing_check and witness.proof.gap is None:
            continue  # it has a more exact warning
        is_foreign = _is_foreign(witness, namespace)
        if text := _describe_gap(witness, is_foreign, workload_tries=witness.workload in trying):
            gaps.append((_FOREIGN if is_foreign else witness.workload, text))
    for consumer, text in (*slow_probes.gaps(consumers), *holds.gaps(rollout, consumers)):
        witness = _listed_witness(consumer)
        if witness.proof.tries:  # any other has its warning
            gaps.append((_FOREIGN if _is_foreign(witness, namespace) else witness.workload, text))
    for consumer, text in (*holds.skipped(rollout, consumers), *holds.without_port(rollout, consumers)):
        witness = _listed_witness(consumer)
        gaps.append((_FOREIGN if _is_foreign(witness, namespace) else witness.workload, text))
    unchecked = [f"not all workloads were checked, so a wrong value may pass: {consumers.error}"]
    # These go first, because a SafeSecret's status has room for only a few sentences.
    failing_checks = present_value.describe_failing_checks(rollout, consumers, namespace)
    return failing_checks + grouped(gaps) + (unchecked if consumers.error else [])


def _without_shielded(found: Sequence[Witness], rollout: Rollout, consumers: Consumers) -> list[Witness]:
    """Leave out the pods that need no probe, because a held pod keeps a wrong value from them."""
    shielded = {_listed_witness(pod).workload for pod in predicted_roles.shielded_pods(consumers, rollout)}
    return [each for each in found if each.workload not in shielded or each.proof.gap not in _PROBE_GAPS]


def describe_held(rollout: Rollout) -> list[str]:
    """Return a sentence with a remedy for each of the first few pods that are held for the newest version."""
    held = [pod for pod in rollout.counted if pod.connected and pod.held_version == rollout.version]
    remedy = f"`safe rollout status {rollout.name}` shows the answer of its check"
    return [f"{full_name(pod)} is held, and not Ready until verify passes; {remedy}" for pod in held[:MAX_NAMES_SHOWN]]


def describe_unproved(rollout: Rollout, consumers: Consumers) -> list[str]:
    """Return a line for each gap that remains once the pods have the newest version, without the remedy.

    These are the gaps of `describe_gaps` that a canary does not list among the workloads that it has skipped.
    """
    found = witnesses(rollout, consumers, counts_starts=True)
    trying = {each.workload for each in found if each.proof.tries}
    causes = [
        (name, "it has no running pod") for name, _ in _idle_gaps(rollout, consumers, "", with_accounts=bool(found))
    ]
    has_verified_pod = any(pod.verified for pod in rollout.pods)
    for witness in _without_shielded(found, rollout, consumers) if has_verified_pod else found:
        gap = witness.proof.gap
        subject = _FOREIGN if _is_foreign(witness, "") else witness.workload
        if gap is Gap.NOT_REPLACED and witness.workload not in trying:  # a partition keeps only some pods
            causes.append((subject, HIDDEN_NOT_REPLACED))
        elif gap in EXPLANATIONS:
            causes.append((subject, EXPLANATIONS[gap].partition("; ")[0]))
    untried = [each for each in rollout.skipped if each.reason not in (SLOW_PROBES, UNCHECKED)]
    skipped = {canaries.name_workload(each.workload) for each in untried}
    lines = grouped((subject, f"({cause})") for subject, cause in causes if subject not in skipped)
    unchecked = [f"workloads that could not be checked ({consumers.error})"] if consumers.error else []
    return [f"not proved: {line}" for line in (*lines, *unchecked)]


def _is_foreign(witness: Witness, namespace: str) -> bool:
    return witness.namespace == HIDDEN or namespace not in ("", witness.namespace)


def _idle_gaps(
    rollout: Rollout, consumers: Consumers, namespace: str, *, with_accounts: bool
) -> Iterator[tuple[str, str]]:
    """Yield the subject and the rest of a sentence for each workload and service account that has no pod."""
    idle = "will not try the value: it has no running pod; keep the old value valid until one has run"
    for consumer in consumers.consumers:
        if not consumer.pod and not _is_cron_job(consumer):
            witness = _listed_witness(consumer)
            yield _FOREIGN if _is_foreign(witness, namespace) else witness.workload, idle
    connected = {f"{pod.namespace}/{pod.serviceaccount}" for pod in rollout.counted if pod.connected}
    if with_accounts:
        yield from ((f"ServiceAccount {name}", idle) for name in consumers.idle_accounts if name not in connected)


def _describe_gap(witness: Witness, is_foreign: bool, workload_tries: bool) -> str:
    """Return a sentence about a witness without its subject, or "" if there is nothing to warn about."""
    tries, gap = witness.proof
    if workload_tries and tries and witness.facts.pinned and witness.template_unready:
        return "may not try the value: its rolling update has pods that are not Ready; check `kubectl rollout status`"
    if workload_tries and gap in (None, Gap.NOT_REPLACED):  # a partition keeps only some pods
        return ""
    if gap is None and witness.is_running and witness.is_unhealthy:
        return "may not try the value: it is already unhealthy; `safe doctor` shows why"
    if gap is None:
        return "may not try the value: none of its pods is Ready and connected; `safe doctor` may show why"
    if witness.is_unknown:
        return "may not try the value: check that it has `raftsafe.io/notify` or `raftsafe.io/verify`"
    if gap is Gap.NOT_REPLACED:
        why = HIDDEN_NOT_REPLACED if is_foreign else witness.not_replaced
    else:
        why = EXPLANATIONS[gap]
    return f"{'may not notice a wrong value' if tries else 'will not try the value'}: {why}"


def grouped(sentences: Iterable[tuple[str, str]]) -> list[str]:
    """Join the sentences that differ only in their subject. Each is given as its subject and the rest."""
    subjects: dict[str, set[str]] = {}
    for subject, rest in sentences:
        subjects.setdefault(rest, set()).add(subject)
    return sorted(f"{output.few(sorted(names), MAX_NAMES_SHOWN)} {rest}" for rest, names in subjects.items())
