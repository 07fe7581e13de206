"""Checks that a workload's pods are admitted, reach the store, and run their entrypoint."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from raftsafe.cli.doctor import egress
from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.finding import Finding, few
from raftsafe.cli.doctor.moves.causes import about, quoting
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.control.injector.patch import INJECTED
from raftsafe.install.installation import DELIVERY_PORT, without_digest
from raftsafe.kube import pod_status
from raftsafe.model import shell
from raftsafe.model.kube.workload import workload_of
from raftsafe.sidecar.settings import render_rules
from raftsafe.terminal import output
from raftsafe.version import VERSION

ENTRYPOINT: Final = PREFIX + "entrypoint"
_LAUNCH_FAILURES: Final = {126: "cannot be run", 127: "is not found"}
"""The exit codes of the launcher, and of shells."""
_INSPECT: Final = "`docker inspect -f '{{json .Config.Entrypoint}} {{json .Config.Cmd}}' IMAGE`"
_CAUSE_AND_REMEDY: Final = re.compile(
    r"("  # the cause, which consists of
    r"(?>`[^`]*`"  # text in backticks,
    r"|; (?=[\w-]+=)"  # separators in a list,
    r"|(?!; ).)*+"  # and anything but another separator
    r")"
    r"(?:; )?"
    r"(.*)",  # the remedy
    re.DOTALL,
)
"""Splits at the first semicolon that is neither in backticks nor part of a list such as `a=X; b=Y`."""
_RELEASE_TAG: Final = re.compile(r":v?([0-9]+\.[0-9]+\.[0-9]+)$")


def admission(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report the webhook's denials and warnings."""
    for each in workloads:
        if each.unserved and scene.manifests:
            remedy = "name the release's namespace with -n after `doctor`, and its store with --store-namespace"
            what = f"{each.source.at()} gets no sidecar: {each.unserved}"
            yield about(each.source, "admission", "FAIL", what, remedy, cause=each.unserved)
        if each.denial:
            cause, remedy = _CAUSE_AND_REMEDY.findall(each.denial)[0]
            denied = "this manifest is denied" if each.is_itself_denied else "new pods are denied"
            what = f"{each.at_annotation(each.denial)}: {denied}: {cause}"
            yield quoting(each.source, "FAIL", what, remedy or "correct the pod template", message=cause)
        elif each.replaced:
            yield from _other_obstacles(scene, each)
        if each.unchecked:
            what = f"{each.source.title}: {each.unchecked}"
            yield about(each.source, "admission", "skipped", what, cause=each.unchecked)
        shows_warnings = scene.manifests or each.is_moved or not each.asks
        for warning in each.warnings if shows_warnings else ():
            cause, remedy = _CAUSE_AND_REMEDY.findall(warning)[0]
            yield quoting(each.source, "warn", f"{each.at_annotation(warning)}: {cause}", remedy, message=cause)
    for source in scene.unchangeable:
        what = f"{source.at()} already exists, and its pod cannot be changed"
        remedy = "delete it first, if it may run again; otherwise leave it out of this deployment"
        yield about(source, "admission", "FAIL", what, remedy, cause="it already exists")
    count = output.counted(sum(bool(each.options) for each in workloads), "workload")
    scope = f" in the namespace {scene.only_namespace}" if scene.only_namespace else ""
    scope += ", and the API server's dry run admits them" if scene.trials else ""
    yield Finding("admission", "ok", f"the webhook injects the pods of {count}{scope}")


def _other_obstacles(scene: Scene, workload: Workload) -> Iterator[Finding]:
    """Report what stops the pods of a moved workload, although the webhook admits them."""
    source = workload.source
    for condition in dig(source.body, "status", "conditions") or ():
        if (condition["type"], condition["status"]) == ("ReplicaFailure", "True"):
            what = (
                f"{source.title}: new pods are denied: {condition.get('message', '')[: pod_status.MAX_PROBLEM_LENGTH]}"
            )
            yield Finding(
                "admission", "FAIL", what, f"`kubectl -n {shell.names(source.namespace)} events` shows the attempts"
            )
    for name in scene.injector.pull_secrets if workload.options and not workload.is_ready else ():
        if scene.has_kubernetes_secret(f"{source.namespace}/{name}") is False:
            what = f"the Secret {source.namespace}/{name}, with which the sidecar's image is pulled, does not exist"
            yield Finding("admission", "warn", what, "create it in this namespace")


def webhook(scene: Scene) -> Iterator[Finding]:
    """Report a webhook that is down, or that may decide differently than this command."""
    if isinstance(scene.control, Unknown):
        yield Finding("webhook", "skipped", scene.control.why)
        return
    if not any(map(pod_status.is_serving, scene.control)):
        yield Finding("webhook", "FAIL", "safe-control is not ready, so new pods are denied", "run `safe doctor`")
    for pod in scene.control:
        tag = _RELEASE_TAG.search(without_digest(pod["spec"]["containers"][0]["image"]))
        if tag and tag[1] != VERSION:
            what = f"safe-control is {tag[1]}, and may deny what this check of version {VERSION} accepts"
            yield Finding("webhook", "warn", what, "use the same version for both")
    yield Finding("webhook", "ok", "safe-control is ready")


def network(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report egress policies that keep a sidecar from the store."""
    remedy = (
        f"allow these pods TCP port {DELIVERY_PORT} to the namespace with the label `{egress.NAME_LABEL}: "
        f"{scene.store.namespace}`, and UDP port 53 for DNS"
    )
    for workload in (each for each in workloads if each.options):
        source = workload.source
        policies = scene.seen_by(source, "NetworkPolicy")
        pod = {"metadata": {"labels": _pod_labels(workload)}, "spec": source.template["spec"]}
        obstacle = egress.obstacle([each.body for each in policies.values()], pod, scene.store)
        if obstacle is None:
            continue
        policy = policies[obstacle.policy].at("spec", "egress")
        cause = f"{policy} and {obstacle.target}"
        if obstacle.is_certain:
            note = "; this hook runs before the release's policies are applied" if source.is_early_hook else ""
            what = f"{policy} blocks {source.title} from {obstacle.target}"
            yield about(source, "egress", "FAIL", what, remedy + note, cause=cause)
        else:
            what = f"{policy} lets {source.title} reach {obstacle.target} only by a rule that cannot be verified"
            yield about(source, "egress", "skipped", what, f"to be certain, {remedy}", cause=cause)
    yield Finding("egress", "ok", "no NetworkPolicy blocks these pods from the store")


def _pod_labels(workload: Workload) -> dict[str, str]:
    """Return the labels of a workload's first pod. "?" stands for a value that no selector can know."""
    kind = workload.source.kind
    name = workload.source.name
    job_labels = ("job-name", "batch.kubernetes.io/job-name")
    added = {
        "Deployment": {"pod-template-hash": "?"},
        "StatefulSet": {"statefulset.kubernetes.io/pod-name": f"{name}-0", "apps.kubernetes.io/pod-index": "0"},
        "Job": dict.fromkeys(job_labels, name),
        "CronJob": dict.fromkeys(job_labels, "?"),
    }
    return {**added.get(kind, {}), **workload.labels, INJECTED: "true"}


def entrypoints(scene: Scene, workloads: Sequence[Workload]) -> Iterator[Finding]:
    """Report an annotated entrypoint that fails in a pod, or that was written for another image."""
    failing = [each for each in scene.live if each.kind == "Pod" and any(launch_failures(each))]
    remedy = f"{ENTRYPOINT} must be the output of {_INSPECT}"
    unverified = set()
    for workload in workloads:
        if not (images := _annotated_images(workload)):
            continue
        codes = _exit_codes(failing, workload, images)
        place = workload.at_annotation(ENTRYPOINT)
        earlier = scene.live_objects.get(workload.source.key)
        if earlier and Workload(earlier).annotations.get(ENTRYPOINT) != workload.annotations[ENTRYPOINT]:
            earlier = None
        earlier_images = _images(earlier) if earlier else {}
        for container, image in images.items():
            subject = f"{place}: the entrypoint of container {container}"
            if code := codes.get(container):
                what = f"{subject} exits with code {code}: a command {_LAUNCH_FAILURES[code]} in {image}"
                yield about(workload.source, "entrypoints", "FAIL", what, remedy, cause=f"{code} in {image}")
            elif workload.options and scene.entrypoints.get(image, ()) == workload.options.entrypoint.get(container):
                continue  # `safe move` has read the image, and the annotation agrees with it
            elif earlier is None:
                unverified.add(image)
            elif earlier_images.get(container) != image:
                what = f"{subject} stays, but its image changes to {image}"
                yield about(workload.source, "entrypoints", "warn", what, remedy, cause=f"changes to {image}")
    if unverified:
        what = f"images are not read, so the entrypoint is not verified for {few(sorted(unverified))}"
        yield Finding("entrypoints", "skipped", what, remedy)
    yield Finding("entrypoints", "ok", "no pod fails to find its annotated entrypoint")


def _images(source: Object) -> dict[str, str]:
    return {each["name"]: each.get("image", "") for each in pods.containers(source.template)}


def _annotated_images(workload: Workload) -> dict[str, str]:
    """Return the image of each container that is started with the annotation's command."""
    if workload.options is None or ENTRYPOINT not in workload.annotations:
        return {}
    launched = set(render_rules.parse_env(workload.options.environment.get("SAFE_ENV", "")))
    launched.update(workload.plan.containers if workload.plan else ())
    return {
        each["name"]: each.get("image", "")
        for each in pods.containers(workload.source.template)
        if not each.get("command") and launched & {each["name"], render_rules.ALL_CONTAINERS}
    }


def launch_failures(pod: Object) -> Iterator[tuple[str, int]]:
    status: Mapping[str, Any] = pod.body.get("status") or {}
    for container in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
        ended = dig(container, "state", "terminated") or dig(container, "lastState", "terminated") or {}
        if not container.get("ready") and ended.get("exitCode") in _LAUNCH_FAILURES:
            yield container["name"], ended["exitCode"]


def _exit_codes(failing: Sequence[Object], workload: Workload, images: Mapping[str, str]) -> dict[str, int]:
    """Return the first launch failure of each container, in the pods that start it as the workload would."""
    codes: dict[str, int] = {}
    for pod in (each for each in failing if _runs_like(each, workload)):
        pod_images = _images(pod)
        for name, code in launch_failures(pod):
            if pod_images.get(name) == images.get(name):
                codes.setdefault(name, code)
    return codes


def _runs_like(pod: Object, workload: Workload) -> bool:
    """Return whether a pod seems to be the workload's, and has the same entrypoint annotation."""
    return (
        pod.namespace == workload.source.namespace
        and workload_of(pod.body["metadata"]).name.startswith(workload.source.name)
        and pod.annotations.get(ENTRYPOINT) == workload.annotations[ENTRYPOINT]
    )
