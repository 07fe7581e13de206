"""Checks the store's own pods: which are not running, and the cause that the scheduler, kubelet or container gives.

A `document` is the StatefulSet or Deployment that owns a pod, and `owner` is its name for kubectl: "statefulset/safe".
"""

from collections.abc import Container, Iterator, Sequence
from typing import Any, Final

from raftsafe.cli.doctor import commands, outages
from raftsafe.cli.doctor.facts import Facts, Installed, Unknown
from raftsafe.cli.doctor.finding import Finding, few, installation_check, newest_warning, node_statuses, recent_events
from raftsafe.install.installation import CONTROL, STATEFULSET
from raftsafe.kube import pod_status
from raftsafe.kube.pod_status import CORDONED
from raftsafe.model.errors import HINT
from raftsafe.terminal import output

STARTING: Final = "is starting"
DELETING: Final = "is being deleted"
STUCK: Final = "is stuck in Terminating"
STUCK_AFTER_MS: Final = 60_000
"""A pod that is still terminating this long after its grace period is held up by its Kubernetes node."""
_PREEMPTED: Final = "was preempted by a pod of higher priority"
_INTERRUPTED: Final = "was stopped by a reboot of its Kubernetes node, or a restart of the container runtime"
REMEDIES: Final = (
    (
        _PREEMPTED,
        "give {owner} a higher PriorityClass than other workloads, scale those down, or add a Kubernetes node",
    ),
    (_INTERRUPTED, "wait: the kubelet starts it again; if it does not, `kubectl -n {namespace} describe pod {pod}`"),
    ("exceeded quota", "`kubectl -n {namespace} describe quota` shows what is used: raise it, or remove it"),
    (
        "security context constraint",
        "OpenShift assigns user IDs: install again with --assigned-user, or with the chart value assignedUser=true",
    ),
    ("PersistentVolumeClaim", "`kubectl -n {namespace} get pvc`: a PVC has no volume, see storage"),
    ("persistentvolumeclaim", "`kubectl -n {namespace} get pvc`: a PVC has no volume, see storage"),
    (
        "Insufficient",
        "free CPU or memory on a Kubernetes node, or add one: `kubectl describe nodes` shows what is used",
    ),
    ("Too many pods", "remove pods from a Kubernetes node, or add one: `kubectl describe nodes` lists them"),
    ("-pressure", "free memory or disk space on the Kubernetes node: `kubectl describe nodes` shows what it lacks"),
    (
        "Unschedulable",
        "allow it on a Kubernetes node (`kubectl get nodes --show-labels`), or revert the last change: "
        "`kubectl -n {namespace} rollout undo {owner}`",
    ),
    ("OOMKilled", "give it more memory: `kubectl -n {namespace} set resources {owner} --limits memory=8Gi`"),
    ("Evicted", "`kubectl -n {namespace} delete pod {pod}`: it will be recreated"),
)
"""Pairs of a keyword in a pod's problem and the remedy. The first match applies."""


@installation_check("pods")
def pods(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report the pods that are missing or not ready. It is a failure if too few are ready to serve requests."""
    healthy = True
    running = 0
    down = outages.down_nodes(facts)
    workloads = (f"StatefulSet {STATEFULSET}", installed.pods), (f"Deployment {CONTROL}", installed.control)
    for name, owned_pods in workloads:
        document = installed.documents.get(name)
        if isinstance(owned_pods, Unknown):
            yield Finding("pods", "skipped", owned_pods.why)
            return
        if document is None:
            continue
        ready = sum(map(pod_status.is_serving, owned_pods))
        wanted = document["spec"].get("replicas", 1)
        # The store needs a majority of its pods, and safe-control needs one.
        has_enough_ready = 2 * ready > wanted if name.startswith("StatefulSet") else ready > 0
        for what, remedy in _group_problems(_pod_problems(facts, installed, name, owned_pods, down)):
            yield Finding("pods", "warn" if has_enough_ready else "FAIL", what, remedy)
            healthy = False
        running += sum(1 for pod in owned_pods if outages.kubernetes_node_of(installed, pod) not in down)
    if healthy:
        yield Finding(
            "pods",
            "ok",
            f"{running} running" + (f" on Kubernetes nodes other than {few(sorted(down))}" if down else ""),
        )


def _group_problems(problems: Iterator[tuple[str, str, str]]) -> list[tuple[str, str]]:
    """Merge the problems that differ only in the pod's name, and return (description, remedy) pairs.

    A remedy that deletes a pod names all of the pods. Any other remedy names the first.
    """
    groups: dict[tuple[str, str], list[str]] = {}
    for name, problem, remedy in problems:
        # Replace the pod's name in the remedy with a placeholder, so that equal remedies compare equal.
        groups.setdefault((problem, remedy.replace(f" {name}", " {names}")), []).append(name)
    return [
        (f"{few(names)}: {problem}", remedy.replace("{names}", " ".join(names) if "delete pod" in remedy else names[0]))
        for (problem, remedy), names in groups.items()
    ]


def _pod_problems(
    facts: Facts, installed: Installed, name: str, owned_pods: Sequence[Any], down: Container[str]
) -> Iterator[tuple[str, str, str]]:
    """Yield (pod or owner, problem, remedy) for the StatefulSet or Deployment called `name`."""
    document = installed.documents[name]
    owner = name.replace(" ", "/").lower()
    wanted = document["spec"].get("replicas", 1)
    if not wanted:
        # The manifests have two replicas of safe-control.
        replicas = commands.configured_size(document) if name.startswith("StatefulSet") else 2
        yield owner, "is scaled to 0", commands.kubectl(facts, f"scale {owner} --replicas {replicas}")
        return
    responding = {status.node for status in node_statuses(facts)}
    for pod in owned_pods:
        if pod_status.is_serving(pod) or pod["metadata"]["name"] in responding:  # other checks report it
            continue
        if outages.kubernetes_node_of(installed, pod) in down:
            continue  # the machines check reports it
        if (image := missing_image(pod)) and not _is_outdated(document, pod):
            continue  # the images check reports it
        if drained := _drained_member(facts, installed, pod):
            yield drained
            continue
        # A container's error message may end with its own remedy, after "hint: ".
        problem, _, hint = (image or _why_not_ready(facts, installed, pod)).partition(HINT)
        yield pod["metadata"]["name"], problem.strip(), hint or _remedy(facts, problem, owner, document, pod)
    if len(owned_pods) < wanted:
        creator_kind = "StatefulSet" if name.startswith("StatefulSet") else "ReplicaSet"
        warning = newest_warning(installed, lambda reference: reference.get("kind") == creator_kind, "FailedCreate")
        expected = output.counted(wanted, "pod was", "pods were")
        problem = f"{wanted - len(owned_pods)} of {expected} not created: {warning or 'no Event gives the cause'}"
        yield owner, problem, _known_remedy(facts, warning, owner) or commands.kubectl(facts, f"describe {owner}")


def _drained_member(facts: Facts, installed: Installed, pod: Any) -> tuple[str, str, str] | None:
    """Return (pod, problem, remedy) if safe-control reports that a cordoned Kubernetes node keeps this pod pending."""
    name = pod["metadata"]["name"]
    note = "" if isinstance(installed.replacement, Unknown) else installed.replacement.get(name, "")
    if CORDONED not in note or pod_status.machine(pod):
        return None
    problem = f"is pending, and safe-control reports: {note[: 2 * pod_status.MAX_PROBLEM_LENGTH]}"
    replace = commands.safe(facts, f"replace {name}")
    return name, problem, f"uncordon the Kubernetes node if it stays; otherwise, to replace the member now: {replace}"


def _why_not_ready(facts: Facts, installed: Installed, pod: Any) -> str:
    if deadline := pod["metadata"].get("deletionTimestamp"):
        if facts.now_ms - pod_status.ms(deadline) <= STUCK_AFTER_MS:
            return _disruption(pod) or DELETING
        return f"{STUCK}: Kubernetes node {pod_status.machine(pod)} does not confirm its deletion"
    if disruption := _disruption(pod):
        return disruption
    if cause := pod_status.problem(pod):
        earlier = "" if pod_status.placed(pod) else _predecessor_disruption(facts, installed, pod)
        return f"{earlier}; {cause}" if earlier else cause
    uid = pod["metadata"].get("uid")
    is_pending = (pod.get("status") or {}).get("phase") == "Pending"
    cause = newest_warning(installed, lambda reference: reference.get("uid") == uid) if is_pending else ""
    return cause or (STARTING if is_pending else "is running but not ready")


def _disruption(pod: Any) -> str:
    """Describe the preemption, eviction or reboot that stopped a pod, or return ""."""
    status = pod.get("status") or {}
    target = pod_status.condition(pod, "DisruptionTarget")
    if target.get("status") == "True" and target.get("reason") == "PreemptionByScheduler":
        return _PREEMPTED
    if status.get("reason") == "Evicted" and status.get("message"):
        return f"Evicted: {status['message']}"[: pod_status.MAX_PROBLEM_LENGTH]
    # This is how containerd reports a container that it no longer finds when it starts.
    ends = ((container.get("state") or {}).get("terminated") or {} for container in status.get("containerStatuses", ()))
    was_lost = any((end.get("reason"), end.get("exitCode")) == ("Unknown", 255) for end in ends)
    # An init container that has failed since is the newer cause.
    return _INTERRUPTED if was_lost and ": Error" not in pod_status.problem(pod) else ""


def _predecessor_disruption(facts: Facts, installed: Installed, pod: Any) -> str:
    """Describe the preemption or eviction of the pod that this one replaces, or return ""."""
    name = pod["metadata"]["name"]
    # The predecessor was removed at most a grace period before this pod was created.
    max_age_ms = facts.now_ms - pod_status.ms(pod["metadata"].get("creationTimestamp")) + STUCK_AFTER_MS
    for events in (installed.preemptions, installed.warnings):
        for event in recent_events(facts, events, max_age_ms):
            other = event["involvedObject"].get("name", "")
            if other == name or (name.startswith(CONTROL) and other.startswith(CONTROL)):
                if event.get("reason") == "Preempted":
                    return _PREEMPTED
                if event.get("reason") == "Evicted":
                    return f"was evicted: {event.get('message')}"[: pod_status.MAX_PROBLEM_LENGTH]
    return ""


def _remedy(facts: Facts, problem: str, owner: str, document: Any, pod: Any) -> str:
    """Return the remedy for a pod's problem. By default, suggest the log of the container that the problem names."""
    name = pod["metadata"]["name"]
    if problem.startswith(STUCK):
        forced = commands.kubectl(facts, f"delete pod {name} --force")
        # A pod of the StatefulSet is a member of the store, which is replaced. A pod of safe-control is only deleted.
        remedy = commands.safe(facts, f"replace {name}") if owner.startswith("state") else forced
        return f"if it is permanently off: {remedy}"
    if problem in (STARTING, DELETING):
        return f"wait; if it persists: {commands.kubectl(facts, f'describe pod {name}')}"
    if _is_outdated(document, pod):
        return f"it has an outdated template of {owner}: {commands.kubectl(facts, f'delete pod {name}')}"
    if known := _known_remedy(facts, problem, owner, name):
        return known
    container = problem.partition(":")[0] if ": " in problem else ""
    previous_flag = " --previous" if pod_status.restarts(pod).get(container) else ""
    logs = f"logs {name}{f' -c {container}' if container in pod_status.restarts(pod) else ''}{previous_flag}"
    return f"see {commands.kubectl(facts, logs)}"


def _known_remedy(facts: Facts, problem: str, owner: str, pod: str = "") -> str:
    """Return the remedy from `REMEDIES` that matches a problem, or "" if none does."""
    template = next((remedy for word, remedy in REMEDIES if word in problem), "")
    return template.format(namespace=facts.namespace, owner=owner, pod=pod)


def _is_outdated(document: Any, pod: Any) -> bool:
    """Return whether a pod was created from an earlier template.

    A pod that never became ready may keep its template after the StatefulSet is corrected.
    """
    newest = (document.get("status") or {}).get("updateRevision")
    revision = (pod["metadata"].get("labels") or {}).get("controller-revision-hash")
    return bool(newest and revision) and newest != revision


def missing_image(pod: Any) -> str:
    """Return the reason and the image if a container of the pod is waiting for its image, otherwise ""."""
    status = pod.get("status") or {}
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        reason = ((container.get("state") or {}).get("waiting") or {}).get("reason") or ""
        if "Image" in reason:
            return f"{reason} {container.get('image') or ''}".strip()
    return ""


@installation_check("images")
def images(facts: Facts, installed: Installed) -> Iterator[Finding]:
    """Report images that cannot be pulled, and store nodes that do not run the StatefulSet's image."""
    unknown = next((listing for listing in (installed.pods, installed.control) if isinstance(listing, Unknown)), None)
    if unknown is not None:
        yield Finding("images", "skipped", unknown.why)
        return
    nodes: Sequence[Any] = installed.pods  # type: ignore[assignment]
    control: Sequence[Any] = installed.control  # type: ignore[assignment]
    document = installed.documents.get(f"StatefulSet {STATEFULSET}", {})
    wanted = _image(document.get("spec", {}).get("template", {}))
    running = {pod["metadata"]["name"]: _image(pod) for pod in nodes}
    mismatched = sorted(name for name, image in running.items() if wanted and image != wanted)
    pull_failures = sorted(
        f"{pod['metadata']['name']}: {why}"
        for pod in (*nodes, *control)
        # A pod from an earlier template is left to the pods check.
        if (why := missing_image(pod)) and not _is_outdated(document, pod)
    )
    if pull_failures:
        owner = f"statefulset/{STATEFULSET}" if pull_failures[0].startswith(f"{STATEFULSET}-") else ""
        owner = f"deployment/{CONTROL}" if pull_failures[0].startswith(CONTROL) else owner
        undo = commands.kubectl(facts, f"rollout undo {owner}")
        remedy = f"load the image on that Kubernetes node, or correct its name; {undo} reverts to the previous one"
        yield Finding("images", "FAIL", few(pull_failures), remedy)
    elif mismatched:
        what = f"{few(mismatched)} not running the StatefulSet's image {wanted}"
        remedy = f"{commands.kubectl(facts, f'rollout status statefulset/{STATEFULSET}')} shows the progress"
        yield Finding("images", "warn", what, remedy)
    else:
        yield Finding("images", "ok", wanted or few(sorted(set(running.values()))) or "there are no pods")


def _image(pod: Any) -> str:
    """Return the image of the first container of a pod or a pod template, or ""."""
    containers = pod.get("spec", {}).get("containers") or [{}]
    return str(containers[0].get("image") or "")
