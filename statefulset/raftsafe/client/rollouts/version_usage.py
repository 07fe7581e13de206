"""Determines which pods use which version of a secret, and whether older values can be retired safely.

The result is based on what pods report to their store nodes. A pod that has not reported never counts as up to date. A
*pinned* pod reads the secret only at startup, so its application may use an older version than its files have.

A `Standing` is a pod's report for one secret: `version` is in its files, and `in_use` is what a pinned application
started with (0 for none, None if unknown). A *former store* is one that served the pod before this one. A disconnected
pod on a NotReady Kubernetes node is *stranded*.

A pinned pod whose container has restarted may have read a newer version, so it is listed under each that it may have.
The result cannot account for a pod in `init` mode that started more than a day ago, or before the last start of the
store node that served it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from raftsafe.client import canaries, merge
from raftsafe.client.merge import Rollout, full_name
from raftsafe.client.rollouts import evidence
from raftsafe.client.rollouts.kept_values import KeptValues
from raftsafe.model.api.answers import NOTIFY_KINDS, Sidecar, Standing
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.canaries import Evidence, Gap
from raftsafe.model.kube.cut_off import CAUSES
from raftsafe.terminal import output

MAX_HISTORY_VERSIONS: Final = 11
"""The most older versions that a store lists."""


@dataclass
class VersionUsage:
    """The pods that use each version of a secret, and the reasons why older values must stay valid."""

    newest: int
    pods: dict[int, list[str]] = field(default_factory=dict)
    """For each version, the pods whose application uses it."""
    perhaps: dict[int, list[str]] = field(default_factory=dict)
    """For each version, the pods that started with an older one but may use it.

    A container that has restarted since has read this version, which its sidecar cannot detect.
    """
    needed: list[str] = field(default_factory=list)
    """Sentences that say where an older value is still in use."""
    unknown: list[str] = field(default_factory=list)
    """Phrases that say what is not known, and could hide a use of an older value."""
    since_ms: int | None = None
    """When the last pod reported the newest version, or None if no pod has."""
    stranded: dict[str, list[str]] = field(default_factory=dict)
    """For each NotReady Kubernetes node, its pods that may still use an older value."""
    grounds: set[str] = field(default_factory=set)
    """Phrases that say how applications are known to have the newest version, such as "were notified"."""
    only_signalled: list[str] = field(default_factory=list)
    """The pods whose application got a signal, after which no check would see a failed reload."""
    kept: KeptValues | None = None
    """The values that the newest version has left in use, if it has changed only other fields."""
    slowly_probed: list[str] = field(default_factory=list)
    """The pods whose probes can act later than a canary waits, so that being healthy now proves little."""
    evidence: dict[str, Evidence] = field(default_factory=dict)
    """What would show that the newest version is wrong, for each workload (namespace/Kind/name) that uses it."""
    unproved: list[str] = field(default_factory=list)
    """A line for each way in which pods can look healthy although the newest version does not work."""
    undone_versions: Collection[int] = ()
    """The versions whose canary was undone."""
    with_undone: list[str] = field(default_factory=list)
    """Sentences that name the pods with such a version. They do not need its value, but lack the newest one."""

    def keep(self, kept: KeptValues | None) -> None:
        """Record the values that are still in use. After a change that missed its field, no older value may go."""
        self.kept = kept
        if kept is not None and kept.mistake:
            self.needed.append(f"{kept.describe_use()}: {kept.mistake}")

    @property
    def may_go(self) -> bool:
        """Whether older values can be retired, because it is certain that no pod uses them."""
        return not self.needed and not self.unknown and not self.stranded and not self.with_undone

    def stranded_in_words(self, most: int) -> list[str]:
        """Return a warning for each NotReady Kubernetes node, naming at most `most` of its pods."""
        return [
            f"Kubernetes node {machine} is NotReady; if it is only unreachable, {output.few(pods, most)} may still "
            "use an older value"
            for machine, pods in sorted(self.stranded.items())
        ]

    def as_json(self) -> dict[str, Any]:
        answer: dict[str, Any] = {"may_go": self.may_go, "since_ms": self.since_ms}
        if self.kept is not None:
            answer["kept_fields"] = self.kept.kept
        if self.unproved:
            answer["unproved"] = self.unproved
        undone = [f"{use}, which was undone" for use in self.with_undone]
        unknown = [*self.unknown, *undone, *self.stranded_in_words(5)]
        return {**answer, "needed": self.needed, "unknown": unknown} | (
            {"stranded": self.stranded} if self.stranded else {}
        )


def _checked(rollout: Rollout) -> dict[str, str]:
    """Return the evidence of the workloads whose check has passed in the canary."""
    proofs = rollout.verdict.proofs if rollout.verdict is not None else ()
    return {proof.workload: proof.evidence for proof in proofs if proof.evidence == Evidence.CHECK}


def usage_of(
    rollout: Rollout,
    receipts: Sequence[Sidecar] | None,
    consumers: Consumers | None = None,
    undone_versions: Collection[int] = (),
) -> VersionUsage:
    """Determine which version each pod uses, and what still depends on older versions.

    `receipts` are the sidecar reports of every node that responded, or None if the user may not list sidecars.
    """
    result = VersionUsage(rollout.version, undone_versions=undone_versions)
    by_pod = None if receipts is None else {full_name(receipt): receipt for receipt in merge.sidecars(receipts)}
    if rollout.tried:
        result.needed.append(f"version {rollout.version} is in a canary, which can still be undone")
    if rollout.applying is not None and not rollout.applying.released:
        result.unknown.append(
            f"whether the applier accepts version {rollout.version}, which pods do not get until then"
        )
    elif rollout.awaits_applier:
        result.needed.append(f"version {rollout.version} waits for the applier, so new pods do not get it yet")
    reporting = _pods_with_current_reports(result, rollout, by_pod or {})
    updated = [pod for pod in reporting if _record_version(result, pod, rollout.name, by_pod)]
    listed = evidence.by_pod(consumers or Consumers())
    _record_applications(result, updated, by_pod, listed)
    result.slowly_probed = _slowly_probed(updated, listed, rollout)
    result.unproved = canaries.describe_skipped(rollout.skipped) + _describe_init_workloads(listed, rollout)
    result.unproved += evidence.describe_unproved(
        result.evidence | _checked(rollout), rollout, consumers or Consumers()
    )
    for pod in rollout.init_pods:
        if (pod.version or 0) < rollout.version:
            result.unknown.append(_describe_init_pod(pod))
        else:
            result.since_ms = max(result.since_ms or 0, pod.at_ms)
    if rollout.unlisted:
        result.unknown.append(f"whether running pods are missing here: {rollout.unlisted}")
    # With fewer failures than absent members, the client has no address for some of the members.
    silence = "did not respond" if len(rollout.failures) >= len(rollout.absent) else "was not queried"
    result.unknown += [f"{node} {silence}, and may serve pods with an older value" for node in rollout.unasked]
    return result


def _slowly_probed(pods: Sequence[Standing], listed: Mapping[str, Consumer], rollout: Rollout) -> list[str]:
    slow = {each.workload for each in rollout.skipped if each.reason == Gap.SLOW_PROBES}
    return [name for name in map(full_name, pods) if name in listed and listed[name].group in slow]


def _describe_init_workloads(listed: Mapping[str, Consumer], rollout: Rollout) -> list[str]:
    """Name the workloads whose pods read an older version once, unless the verdict has named them."""
    older = {pod.group for pod in listed.values() if pod.init and not (pod.started_with_value or pod.leaving)}
    names = canaries.name_workloads(sorted(older - {each.workload for each in rollout.skipped}))
    return [f"not proved: {names} (it has no sidecar)"] if names else []


def _record_applications(
    result: VersionUsage,
    pods: Sequence[Standing],
    receipts: Mapping[str, Sidecar] | None,
    consumers: Mapping[str, Consumer],
) -> None:
    """For the pods that have the newest version, record what shows that their applications work with it."""
    if receipts is None and not all(pod.pinned for pod in pods):
        result.unknown.append("whether applications were notified, because you may not list sidecars")
    unproven = []
    for pod in pods:
        name = full_name(pod)
        consumer = consumers.get(name)
        receipt = (receipts or {}).get(name)
        if receipts is not None and not pod.pinned:
            _record_notification_state(result, name, receipt)
        if (consumer is not None and consumer.ready is False) or (pod.pinned and pod.well is False):
            result.unknown.append(f"whether {name} can use version {result.newest}: it is not healthy")
        if not _record_proof(result, pod, receipt, consumer) and (receipt or pod.notify_kind):
            unproven.append(name)
    if unproven and result.newest > 1:
        result.unknown.append(
            f"whether {merge.few_pods(unproven, evidence.MAX_NAMES_SHOWN)} read version {result.newest}: only the file "
            "is known to have changed (restart the workload, or add `raftsafe.io/verify`)"
        )


def _notification(pod: Standing, receipt: Sidecar | None, consumer: Consumer | None) -> tuple[str, bool]:
    """Return how a pod's application is notified, and whether it is checked. An old sidecar does not report that."""
    if consumer is not None and pod.notify_kind not in NOTIFY_KINDS:
        return consumer.notify_kind, consumer.verifies
    was_notified = receipt is not None and bool(receipt.notified)
    return pod.notify_kind or ("sent" if was_notified else ""), pod.verifies


def _evidence_in(pod: Standing, receipt: Sidecar | None, consumer: Consumer | None) -> Evidence:
    """Return what would show a wrong value in a pod that has the newest version."""
    notify, verifies = _notification(pod, receipt, consumer)
    # Outside a canary, an init container skips its test. The verdict shows whether it has tested this version.
    if verifies and not (consumer is not None and consumer.checks_in_container):
        return Evidence.CHECK
    if _has_started_with_newest(pod, consumer):
        lacks_probe = consumer is not None and (consumer.probes_only_port or not consumer.has_probe)
        return Evidence.START if lacks_probe else Evidence.PROBE
    # A probe adds nothing here: a program whose reload fails usually keeps serving with the old value.
    return Evidence.NOTIFICATION if notify in ("signal", "http", "sent") else Evidence.NONE


def _has_started_with_newest(pod: Standing, consumer: Consumer | None) -> bool:
    """The sidecar of a pod that reloads reports no version at startup, so the store judges by the pod's age."""
    return pod.pinned or (consumer is not None and consumer.started_with_value)


def _record_proof(result: VersionUsage, pod: Standing, receipt: Sidecar | None, consumer: Consumer | None) -> bool:
    """Record how a pod's application has tried the newest version. Return False if it has not."""
    shown_by = _evidence_in(pod, receipt, consumer)
    if not pod.outside_canary:
        result.evidence[consumer.group if consumer else f"{pod.namespace}/Pod/{pod.pod}"] = shown_by
    if shown_by == Evidence.NOTIFICATION and _notification(pod, receipt, consumer)[0] == "signal":
        result.only_signalled.append(full_name(pod))
    if _has_started_with_newest(pod, consumer):
        result.grounds.add("do not name it as a secret that they read" if pod.outside_canary else "started with it")
    elif shown_by != Evidence.NONE:
        result.grounds.add("passed their health check" if shown_by == Evidence.CHECK else "were notified")
    return shown_by != Evidence.NONE


def _record_version(result: VersionUsage, pod: Standing, secret: str, receipts: Mapping[str, Sidecar] | None) -> bool:
    """Record which version a pod uses, or why that is unknown. Return whether it is known to be the newest."""
    name = full_name(pod)
    used = pod.in_use if pod.pinned and pod.in_use else pod.version
    if used is None:
        _record_pod_without_version(result, pod, secret, receipts)
        return False
    if not pod.connected:
        result.unknown.append(f"{name} is not connected, and had version {used}{_cause(pod)}")
        return False
    if pod.pinned and pod.in_use is None:
        _record_unknown_start_version(result, name, (receipts or {}).get(name))
        return False
    if pod.is_unread:
        result.needed.append(f"{name} is not known to have read version {used}: restart it, or let it reread its file")
        return False
    result.pods.setdefault(used, []).append(name)
    delivered = pod.version or 0
    # A container that has restarted may have read any version that was delivered after the one it started with.
    for later in range(max(used + 1, delivered - MAX_HISTORY_VERSIONS), delivered + 1):
        result.perhaps.setdefault(later, []).append(name)
    if used < result.newest:
        use = f"started with version {used}" if pod.pinned else f"has version {used}"
        uses = result.with_undone if used in result.undone_versions else result.needed
        uses.append(f"{name} {use}")
        return False
    result.since_ms = max(result.since_ms or 0, pod.at_ms)
    return True


def _pods_with_current_reports(
    result: VersionUsage, rollout: Rollout, receipts: Mapping[str, Sidecar]
) -> Iterator[Standing]:
    """Yield the pods whose reports are current. Record each other pod in `result` as stranded or unknown."""
    for pod in rollout.pods:
        name = full_name(pod)
        if machine := rollout.stranded_on(pod):
            if not _used_newest_before_loss(pod, receipts.get(name), rollout.version):
                result.stranded.setdefault(machine, []).append(name)
        elif not pod.node:
            result.unknown.append(f"{name} is running, but is not connected to a node that responded{_cause(pod)}")
        elif pod.node in rollout.absent:
            result.unknown.append(f"{name} was served by {pod.node}, and has not reconnected{_cause(pod)}")
        else:
            yield pod


def _cause(pod: Standing) -> str:
    """Return why a pod is not connected, in parentheses, or "" if that is not known."""
    return next((f" ({cause})" for cause in CAUSES.values() if cause in pod.detail), "")


def _record_pod_without_version(
    result: VersionUsage, pod: Standing, secret: str, receipts: Mapping[str, Sidecar] | None
) -> None:
    """Record a pod that has no version from this store, if it has or may have the value from a former store."""
    name = full_name(pod)
    if receipts is None and pod.counts:
        result.unknown.append(f"whether {name} has the value from a former store, because you may not list sidecars")
    elif receipts and name in receipts and secret in receipts[name].former:
        result.needed.append(f"{name} has the value from a former store")


def _used_newest_before_loss(pod: Standing, receipt: Sidecar | None, newest: int) -> bool:
    """Return whether a pod's application already used the newest version before the pod was lost.

    If so, it still does, because a pod never goes back to an older version.
    """
    if pod.pinned:
        return (pod.in_use or 0) >= newest
    # Use a temporary result to find out whether anything shows that the application was not notified.
    scratch = VersionUsage(newest)
    _record_notification_state(scratch, full_name(pod), receipt)
    return (pod.version or 0) >= newest and scratch.may_go and _evidence_in(pod, receipt, None) != Evidence.NONE


def _describe_init_pod(pod: Standing) -> str:
    """Describe what is unknown about an init-only pod that may have read an older version."""
    if not pod.version:
        return f"which version {full_name(pod)} read once, in mode init"
    return f"whether {full_name(pod)} is still running: it read version {pod.version} once, in mode init"


def _record_unknown_start_version(result: VersionUsage, name: str, receipt: Sidecar | None) -> None:
    """Record a pinned pod that does not report which version it started with."""
    if receipt is not None and receipt.notify:
        result.needed.append(f"the application of {name} does not use version {result.newest}: {receipt.notify}")
    else:
        result.unknown.append(f"which version the application of {name} started with: its sidecar does not report it")


def _record_notification_state(result: VersionUsage, name: str, receipt: Sidecar | None) -> None:
    """For a pod whose files have the newest version, record any reason why its application may not use it.

    `receipt.index` is the log index that the files reflect, and `told` that of the last change of which the application
    was notified. `unwell` and `notify` are the errors of its health check and of its notification.
    """
    if receipt is None or receipt.told is None:
        result.unknown.append(f"whether the application of {name} was notified: its sidecar does not report it")
    elif why := receipt.unwell or receipt.notify:  # a pod that waits for a restart is healthy, but has the old values
        state = "is unhealthy with" if receipt.unwell else "does not use"
        result.needed.append(f"the application of {name} {state} version {result.newest}: {why}")
    elif receipt.told < receipt.index:
        pending = "its notification or health check is pending"
        result.needed.append(f"{name} has not confirmed version {result.newest} yet: {pending}")
