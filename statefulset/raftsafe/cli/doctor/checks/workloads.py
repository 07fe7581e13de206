"""Checks the sidecars. Pure.

A `Sidecar` is what a store node reports about one pod. `present` holds the sidecars whose pods may still be running.

A *former store* is one that was lost and that this store replaces; pods keep its files. The *census* is what Kubernetes
knows about the pods whose sidecar is disconnected.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.cli.doctor import commands, outages
from raftsafe.cli.doctor.checks import appliers, crashes, network, old_sidecars, restored
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import MAX_NAMED, Finding, account_of, few, missing_secrets, namespaced_name
from raftsafe.client import merge
from raftsafe.client.advice.typos import secret_first
from raftsafe.client.merge import full_name
from raftsafe.client.rollouts import notify_checks
from raftsafe.client.rollouts.census import Census, is_lost, name_of
from raftsafe.control.controller.pod_events import canary_waits
from raftsafe.control.injector.pods import INIT, SIDECAR
from raftsafe.kube import pod_status
from raftsafe.model import grants
from raftsafe.model.api.answers import Secret, Sidecar
from raftsafe.model.kube import cut_off
from raftsafe.sidecar.settings.render_rules import NOT_IN_PLACE
from raftsafe.sidecar.wire import reasons
from raftsafe.sidecar.wire.reasons import TIMED_OUT, NotifyWords
from raftsafe.terminal import output
from raftsafe.version import DOCS

DELIVERY_GRACE_MS: Final = 10_000
"""How long a delivery may take before a missing secret or version is reported."""
STARTUP_GRACE_MS: Final = 30_000
"""How long a pod may take to start before the delay counts as a problem."""
MAX_MISSING_FINDINGS: Final = 5
"""The most findings about secrets that pods lack."""
DETAILS_HINT: Final = "`safe sidecars` and `safe rollout status NAMESPACE/NAME` show the details"


def sidecars(facts: Facts) -> Iterator[Finding]:
    """Report every problem with the pods that use the store, or a single `ok`."""
    if isinstance(facts.sidecars, Unknown):
        yield from _check_not_started(facts, set())
        yield Finding("sidecars", "skipped", facts.sidecars.why)
        return
    present = _present_sidecars(facts, facts.sidecars)
    connected = {full_name(sidecar) for sidecar in present if sidecar.connected}
    not_rejected = [sidecar for sidecar in present if not _is_rejected(sidecar)]
    restartable = crashes.safe_to_restart(facts, present)  # for the warnings whose remedy replaces the pod
    findings = [
        *_check_former_store(facts, present),
        *_check_missing_secrets(facts, present),
        *_check_empty(facts, present),
        *_check_not_started(facts, connected),
        *_check_rejected(present),
        *old_sidecars.check_refused(present),
        *restored.check_lost_versions(facts, present),
        *_check_write_errors(not_rejected),
        *_check_disconnected(facts, present),
        *_check_versions(facts, not_rejected),
        *_check_degraded_delivery(not_rejected),
        *_check_health(facts, present),
        *_check_failed_notifications(restartable),
        *_check_notification_targets(facts, restartable),
    ]
    caveats = _caveats(facts)
    what = f"{len(present)} connected, up to date{caveats}"
    yield from findings or [Finding("sidecars", "ok", what, note=what if caveats else "")]


def _present_sidecars(facts: Facts, reported: Sequence[Sidecar]) -> list[Sidecar]:
    """Leave out the pods that shut down or no longer exist, and those that were lost with their Kubernetes node.

    The machines check reports the latter.
    """
    census = _census(facts)
    down = outages.down_nodes(facts)
    stranded = {name for name, pod in census.pods.items() if pod is not None and pod.machine in down}
    existing = [sidecar for sidecar in reported if not sidecar.left and not census.is_gone(sidecar)]
    return [sidecar for sidecar in existing if not (is_lost(sidecar) and name_of(sidecar) in stranded)]


def _caveats(facts: Facts) -> str:
    """Return the notes to append to an `ok` finding about what could not be examined, or "" if there are none."""
    notes = []
    if isinstance(facts.versions, Unknown):
        notes.append(f"versions not compared: {facts.versions.why}")
    pending = facts.installed if isinstance(facts.installed, Unknown) else facts.installed.pending_pods
    if isinstance(pending, Unknown):
        notes.append(f"pods that do not start: {pending.why}")
    nodes = () if isinstance(facts.nodes, Unknown) else facts.nodes
    if silent := [node.server for node in nodes if not node.status]:
        notes.append(f"unknown: those served by {few(silent)}")
    return "".join(f" ({note})" for note in notes)


def _census(facts: Facts) -> Census:
    return facts.installed.census if isinstance(facts.installed, Installed) else Census()


def _check_former_store(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report pods that kept the files of a lost store. It is a failure if they request those secrets by name."""
    if not (with_former := [sidecar for sidecar in present if sidecar.former]):
        return
    pods = sorted(map(full_name, with_former))
    names = sorted({name for sidecar in with_former for name in sidecar.former})
    what = f"{output.counted(len(pods), 'pod holds', 'pods hold')} secrets of a former store ({few(names)})"
    remedy = (
        f"restore its backup: {commands.safe(facts, 'backup restore FILE')} ({DOCS}/backup.md#restore); without a "
        "backup, put the secrets again. Until then, do not recreate these pods: new ones would not get the secrets"
    )
    fails = any(name in sidecar.former for sidecar in with_former for name in _overdue_secrets(facts, sidecar))
    yield Finding("sidecars", "FAIL" if fails else "warn", f"{what}: {few(pods)}", remedy)


def _overdue_secrets(facts: Facts, sidecar: Sidecar) -> list[str]:
    """Return the secrets that a pod requests and should have received by now."""
    # Another check reports a sidecar that cannot write. A missing secret also keeps a file from being rendered.
    if sidecar.error not in ("", reasons.RENDER_FAILED) or facts.now_ms - sidecar.since_ms <= DELIVERY_GRACE_MS:
        return []
    verdicts = {} if isinstance(facts.verdicts, Unknown) else facts.verdicts
    optional = (verdicts.get((account_of(sidecar), name)) for name in merge.absent_optional_secrets(sidecar))
    not_granted = [verdict.secret for verdict in optional if verdict and verdict.code == reasons.NOT_GRANTED]
    return missing_secrets(sidecar) + (not_granted if sidecar.connected else [])


def _check_missing_secrets(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report pods that wait for a secret, with one finding per secret and service account."""
    waiting: dict[tuple[str, str], list[Sidecar]] = {}
    for sidecar in present:
        for name in _overdue_secrets(facts, sidecar):
            if name not in sidecar.former:
                waiting.setdefault((account_of(sidecar), name), []).append(sidecar)
    verdicts = {} if isinstance(facts.verdicts, Unknown) else facts.verdicts
    for (workload, name), pods in list(waiting.items())[:MAX_MISSING_FINDINGS]:
        verdict = verdicts.get((workload, name))
        why = verdict.detail if verdict else "not delivered"
        if verdict is None:
            remedy = f"`safe explain {workload} {name}` shows why"
        elif verdict.code == reasons.NOT_FOUND:
            remedy = f"check the name in the pod, or `safe put {name} --for {workload}`"
            remedy = secret_first(name, _stored(facts), remedy)
        elif verdict.code == reasons.NOT_GRANTED:
            remedy = _grant_remedy(facts, name, workload)
        elif verdict.code == reasons.APPLIER and (secret := appliers.awaiting_first_version(facts, name)):
            why = f"it waits for the applier {secret.applier}"
            remedy = appliers.waiting_remedy(facts, secret)
        elif verdict.hint:
            remedy = verdict.hint
        else:
            why = "it is granted, but was not delivered"
            remedy = _logs_remedy(full_name(pods[0]), INIT if pods[0].mode == "init" else SIDECAR)
        subject = f"{few(sorted(map(full_name, pods)))} {'lacks' if len(pods) == 1 else 'lack'}"
        yield Finding("sidecars", "FAIL", f"{subject} {name}: {why}", remedy)


def _stored(facts: Facts) -> dict[str, Secret]:
    listed = () if isinstance(facts.secrets, Unknown) else facts.secrets
    return {secret.name: secret for secret in listed if not secret.deleted}


def _grant_remedy(facts: Facts, name: str, workload: str) -> str:
    remedy = reasons.grant_remedy(name, workload, f"`safe grant {name} {workload}`")
    secret = _stored(facts).get(name)
    if secret:
        return grants.account_first(grants.accounts_beside(secret.grants, workload, secret.applier), remedy)
    if workload.endswith("/default"):
        return f"check that the pod template sets serviceAccountName; otherwise {remedy}"
    return remedy


def _check_empty(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Warn about the pods that have started with an empty directory, because they name no secret to wait for."""
    settled = (pod for pod in present if pod.connected and facts.now_ms - pod.since_ms > DELIVERY_GRACE_MS)
    empty = sorted(f"{full_name(pod)} (as {pod.serviceaccount})" for pod in settled if merge.has_no_secret(pod))
    if empty:
        count = output.counted(len(empty), "pod has", "pods have")
        what = f"{count} no secret, because none is named and no valid one is granted: {few(empty)}"
        remedy = (
            "check serviceAccountName in the pod template; then list its secrets in raftsafe.io/secrets, and grant them"
        )
        yield Finding("sidecars", "warn", what, remedy)


def _logs_remedy(pod: str, container: str) -> str:
    namespace, _, name = pod.partition("/")
    return f"see {commands.on_pod('logs', namespace, name, '-c', container)}"


def _blocking_container(pod: Any, problem: str) -> str:
    """Return the injected container that `problem` names, or else the first, which fetches the pod's first files."""
    names = [container.get("name") for container in pod["spec"].get("initContainers") or ()]
    first = INIT if INIT in names and SIDECAR not in names else SIDECAR
    return next((name for name in (SIDECAR, INIT) if f"{name}: " in problem), first)


def _check_not_started(facts: Facts, connected: Collection[str]) -> Iterator[Finding]:
    """Report pods whose sidecar does not run or reaches no store node, and pods that were not injected."""
    if isinstance(facts.installed, Unknown):
        return
    pending = () if isinstance(facts.installed.pending_pods, Unknown) else facts.installed.pending_pods
    down = outages.down_nodes(facts)
    in_canary = canary_waits.waiting_workloads(() if isinstance(facts.canaries, Unknown) else facts.canaries.values())
    for pod, last_log_line in pending:
        name = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
        # Skip a pod whose sidecar is connected, that is not scheduled yet, or whose Kubernetes node is down.
        if name in connected or not pod_status.placed(pod) or pod_status.machine(pod) in down:
            continue
        if policy := facts.installed.blocking_policies.get(name):
            yield _blocked_finding(name, policy, "does not start")
            continue
        age = facts.now_ms - pod_status.ms(pod["metadata"]["creationTimestamp"])
        # The log's last line counts as a problem only once the pod has had time to start, and may not have to wait.
        is_overdue = age > STARTUP_GRACE_MS and canary_waits.workload_name(pod["metadata"]) not in in_canary
        if problem := pod_status.problem(pod) or (last_log_line if is_overdue else ""):
            container = _blocking_container(pod, problem)
            remedy = (
                _image_remedy(facts, pod)
                if f"{container}: " in problem and "Image" in problem
                else _logs_remedy(name, container)
            )
            if problem.startswith(pod_status.FAILED_MOUNT):
                remedy = (
                    "provide what the volume needs, such as a ConfigMap or its key; the pod then starts automatically"
                )
            elif TIMED_OUT in problem and network.is_node_policy_broken(facts):
                problem = f"the store's {network.NODE_POLICY} is missing or changed: {problem}"
                remedy = f"{commands.reapply(facts)} restores it"
            yield Finding("sidecars", "FAIL", f"{name} does not start: {problem}", remedy)
    not_injected = () if isinstance(facts.installed.not_injected, Unknown) else facts.installed.not_injected
    if not_injected:
        namespace, _, name = not_injected[0].partition("/")
        what = f"{len(not_injected)} created without the sidecar although injection is requested: {few(not_injected)}"
        yield Finding("sidecars", "FAIL", what, f"recreate them: {commands.on_pod('delete pod', namespace, name)}")


def _blocked_finding(pod: str, policy: str, symptom: str) -> Finding:
    """Build the finding for a pod that a NetworkPolicy blocks from the store."""
    why = f"the NetworkPolicy {policy} in its namespace blocks access to the store"
    return Finding(
        "sidecars",
        "FAIL",
        f"{pod} {symptom}: {why}",
        f"apply a policy that allows it: {DOCS}/using.md#network-policies",
    )


def _image_remedy(facts: Facts, pod: Any) -> str:
    """Return the remedy for a sidecar image that cannot be pulled."""
    namespace = pod["metadata"]["namespace"]
    name = pod["metadata"]["name"]
    delete = commands.on_pod("delete pod", namespace, name)
    current_image = commands.sidecar_image(facts)
    if current_image and current_image not in [
        container.get("image") for container in pod["spec"].get("initContainers") or ()
    ]:
        return f"new pods get {current_image}, so recreate this one: {delete}"
    undo = commands.kubectl(facts, "rollout undo deployment/safe-control")
    return (
        f"load the image on that Kubernetes node, revert to the previous one with {undo}, or name a copy in another "
        f"registry with {commands.reapply(facts, other_sidecar=True)}; then {delete}"
    )


def _check_rejected(present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods that the store rejects because they have newer data than it does."""
    if rejected := sorted(full_name(sidecar) for sidecar in present if _is_ahead_of_store(sidecar)):
        because = output.counted(len(rejected), "rejected, because it has", "rejected, because they have")
        remedy = "if the store was restored from an older backup, recreate these pods; they keep their files until then"
        yield Finding("sidecars", "FAIL", f"{because} newer data than this store: {few(rejected)}", remedy)


def _check_write_errors(present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the sidecars that cannot write their files. A full volume has a remedy of its own."""
    failing = [sidecar for sidecar in present if sidecar.error and not _only_lacks_secrets(sidecar)]
    if full := sorted(full_name(sidecar) for sidecar in failing if sidecar.error == reasons.NO_SPACE):
        remedy = "raise the annotation `raftsafe.io/size` in the workload's pod template"
        yield Finding("sidecars", "FAIL", f"the memory volume is full (no_space): {few(full)}", remedy)
    pods_by_cause: dict[str, list[str]] = {}
    for sidecar in failing:
        if sidecar.error != reasons.NO_SPACE:
            pods_by_cause.setdefault(sidecar.render or "", []).append(f"{full_name(sidecar)} ({sidecar.error})")
    causes = sorted(pods_by_cause)
    for cause in causes[:MAX_MISSING_FINDINGS]:
        pods = sorted(pods_by_cause[cause])
        text = f"{len(pods)} cannot write: {few(pods)}" + (f": {cause}" if cause else "")
        yield Finding("sidecars", "FAIL", text, DETAILS_HINT)
    if others := sorted(pod for cause in causes[MAX_MISSING_FINDINGS:] for pod in pods_by_cause[cause]):
        yield Finding("sidecars", "FAIL", f"{len(others)} more cannot write: {few(others)}", DETAILS_HINT)


def _only_lacks_secrets(sidecar: Sidecar) -> bool:
    """Return whether files cannot be rendered only because of secrets that another check reports as missing."""
    endings = tuple(f": {name} {NOT_IN_PLACE}" for name in missing_secrets(sidecar))
    causes = (sidecar.render or "").split("; ")
    return sidecar.error == reasons.RENDER_FAILED and all(cause.endswith(endings) for cause in causes)


def _check_versions(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods that have an old version of a secret.

    A disconnected pod may have been deleted, so it is reported only if Kubernetes confirms that it exists.
    """
    versions = {} if isinstance(facts.versions, Unknown) else facts.versions
    census = _census(facts)
    existing = [sidecar for sidecar in present if sidecar.connected or name_of(sidecar) in census.pods]
    outdated = sorted(
        f"{full_name(sidecar)} ({', '.join(secrets)})"
        for sidecar in existing
        if (secrets := _outdated_secrets(sidecar, versions, facts.now_ms))
    )
    if outdated:
        yield Finding("sidecars", "FAIL", f"{len(outdated)} without the newest version: {few(outdated)}", DETAILS_HINT)


def _check_degraded_delivery(present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report connected pods that have no room for some secrets, or whose store node is stale."""
    connected = [sidecar for sidecar in present if sidecar.connected]
    if crowded := sorted(full_name(each) for each in connected if reasons.TOO_LARGE in each.denied.values()):
        what = f"{len(crowded)} granted more secrets than a pod can hold, so new pods cannot start: {few(crowded)}"
        yield Finding("sidecars", "FAIL", what, "list the secrets that they need in `raftsafe.io/secrets`")
    if stale := sorted(full_name(sidecar) for sidecar in connected if sidecar.stale or sidecar.staleness_ms):
        remedy = f"their node has no quorum or is lagging; {DETAILS_HINT}"
        yield Finding("sidecars", "warn", f"{len(stale)} stale: {few(stale)}", remedy)


def _check_disconnected(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods without a connection: a failure for each known cause, and warnings for the rest.

    `present` includes the pods that the store rejects, which another check reports.
    """
    installed = facts.installed if isinstance(facts.installed, Installed) else Installed()
    policies = installed.blocking_policies
    causes = _cut_off_causes(facts, installed)
    lost = {full_name(sidecar) for sidecar in present if not sidecar.connected}
    rejected = {full_name(sidecar) for sidecar in present if _is_rejected(sidecar)}
    by_cause: dict[str, list[str]] = {}
    for pod in sorted((lost | causes.keys()) - rejected):
        if pod in policies:
            yield _blocked_finding(pod, policies[pod], "is not connected")
        else:
            by_cause.setdefault(causes.get(pod, ""), []).append(pod)
    if unexplained := by_cause.pop("", None):
        yield Finding("sidecars", "warn", f"{len(unexplained)} not connected: {few(unexplained)}", DETAILS_HINT)
    for cause, pods in by_cause.items():
        problem, _, remedy = cut_off.CAUSES[cause].partition("; ")
        what = f"{len(pods)} running, but not connected: {few(pods)} ({problem})"
        if cause == cut_off.NO_CONNECTION:  # it may be moving to another store node
            yield Finding("sidecars", "warn", what, f"{_logs_remedy(pods[0], SIDECAR)}, and the NetworkPolicies")
        else:
            yield Finding("sidecars", "FAIL", what, remedy)


def _cut_off_causes(facts: Facts, installed: Installed) -> dict[str, str]:
    """Return why pods are cut off, without those that may be on a silent store node or a lost Kubernetes node."""
    running = () if isinstance(installed.running_pods, Unknown) else installed.running_pods
    down = outages.down_nodes(facts)
    stranded = {pod.full_name for pod in running if pod.machine in down}
    all_respond = not isinstance(facts.nodes, Unknown) and all(node.status for node in facts.nodes)
    return {
        pod: cause
        for pod, cause in installed.cut_off.items()
        if pod not in stranded and (all_respond or cause in (cut_off.SIDECAR_DOWN, cut_off.ACCOUNT_DELETED))
    }


def _check_health(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods that are unhealthy with their files. Appliers are listed apart, because their remedy differs."""
    applications = []
    applier_pods = []
    for pod in sorted(present, key=full_name):
        if not pod.connected or not (why := merge.unhealthy_reason(pod)):
            continue
        described = f"{full_name(pod)} ({why})"
        if secret := appliers.applied_by(facts, pod):
            if not appliers.waits_for_room(facts, secret):
                applier_pods.append((described, appliers.unhealthy_remedy(pod, secret)))
        else:
            applications.append(described)
    if applications:
        what = f"{len(applications)} unhealthy with the values that they have: {few(applications)}"
        remedy = "if a new value is wrong: `safe rollback NAMESPACE/NAME`; otherwise correct `raftsafe.io/verify`"
        yield Finding("sidecars", "FAIL", what, remedy)
    for described, remedy in applier_pods[:MAX_NAMED]:
        yield Finding("sidecars", "FAIL", f"an applier is unhealthy: {described}", remedy)
    if more := [described for described, _ in applier_pods[MAX_NAMED:]]:
        yield Finding("sidecars", "FAIL", f"more appliers are unhealthy: {few(more)}", "read their logs")


def _check_failed_notifications(present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the pods whose latest notification failed."""
    connected = {full_name(sidecar): sidecar for sidecar in present if sidecar.connected}
    errors = {pod: sidecar.notify for pod, sidecar in connected.items() if sidecar.notify}
    # An error that contains the REMEDY separator names its own fix.
    explained = {pod: error for pod, error in errors.items() if NotifyWords.REMEDY in error}
    if unexplained := sorted(f"{pod} ({error})" for pod, error in errors.items() if pod not in explained):
        remedy = "restart them, or correct `raftsafe.io/notify`; see `kubectl describe pod`"
        yield Finding("sidecars", "warn", f"{len(unexplained)} may still use old values: {few(unexplained)}", remedy)
    yield from _group_by_problem("may still use old values", explained)


def _check_notification_targets(facts: Facts, present: Sequence[Sidecar]) -> Iterator[Finding]:
    """Report the applications that the next signal would not reach.

    A sidecar also reports this while its application is only starting. The pod's status decides if it could be read.
    Otherwise such a report is shown as uncertain, once the pod has had time to start.
    """
    listed = facts.installed.injected_pods if isinstance(facts.installed, Installed) else {}
    pods = {namespaced_name(pod): pod for namespace_pods in listed.values() for pod in namespace_pods}
    certain = {}
    uncertain = {}
    for receipt in notify_checks.failing(present):
        name = full_name(receipt)
        problem = receipt.notify_check or ""
        if receipt.namespace in listed:
            if name in pods and notify_checks.is_confirmed(receipt, pods[name], facts.now_ms):
                certain[name] = problem
        elif not notify_checks.may_be_starting(receipt):
            certain[name] = problem
        elif facts.now_ms - max(receipt.since_ms, receipt.at_ms) > STARTUP_GRACE_MS:
            uncertain[name] = problem
    yield from _group_by_problem("cannot be notified of changes", certain)
    yield from _group_by_problem("cannot be notified of changes, or did not start yet", uncertain)


def _group_by_problem(symptom: str, problems: Mapping[str, str]) -> Iterator[Finding]:
    """Group pods by their sidecar's error, and show the fix that it names. `problems` maps each pod to its error."""
    pods_by_problem: dict[str, list[str]] = {}
    for pod, problem in sorted(problems.items()):
        pods_by_problem.setdefault(problem, []).append(pod)
    for problem, pods in pods_by_problem.items():
        cause, _, remedy = problem.partition(NotifyWords.REMEDY)
        remedy = remedy or f"see {DOCS}/using.md#notify-the-application"
        yield Finding("sidecars", "warn", f"{len(pods)} {symptom}: {few(pods)} ({cause})", remedy)


def _is_rejected(sidecar: Sidecar) -> bool:
    return _is_ahead_of_store(sidecar) or old_sidecars.is_refused(sidecar)


def _is_ahead_of_store(sidecar: Sidecar) -> bool:
    """Return whether a store node rejected the sidecar because the sidecar has newer data than the store."""
    return sidecar.error == reasons.NODE_BEHIND and not sidecar.connected


def _outdated_secrets(sidecar: Sidecar, versions: Mapping[str, tuple[int, int]], now_ms: int) -> list[str]:
    """Return the secrets of which a pod still has an old version, although the new one had time to arrive.

    `versions` holds, for each secret, the lowest version that a pod should have and the time of its last change.
    """
    return sorted(
        name
        for name, version in sidecar.placed.items()
        if name in versions and version < versions[name][0] and now_ms - versions[name][1] > DELIVERY_GRACE_MS
    )
