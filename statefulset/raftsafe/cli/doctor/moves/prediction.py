"""Asks the webhook's own code what it would do with each workload's pods."""

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from raftsafe.cli.doctor.moves import references
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.control.injector import admission, pods, workloads
from raftsafe.control.injector.annotations import (
    INJECT,
    OPTIONS,
    PREFIX,
    REPLACE_SECRETS,
    Options,
    PodDenied,
    qualified_name,
)
from raftsafe.control.injector.sizing import resources
from raftsafe.install.installation import STORE_LABEL
from raftsafe.sidecar.settings import replacement

REPLACE: Final = PREFIX + REPLACE_SECRETS
_NO_JINJA: Final = "its templates can be parsed only with Jinja2: `pip install 'raftsafe[cli,template]'`"


@dataclass(frozen=True, eq=False)
class Workload:
    """An object with a pod template, and the webhook's decision."""

    source: Object
    options: Options | None = None
    """None if its pods get no sidecar."""
    warnings: Sequence[str] = ()
    denial: str = ""
    is_itself_denied: bool = False
    """The denial is for the object. The webhook would admit its pods."""
    unserved: str = ""
    """Why this store's webhook would not receive its pods."""
    unchecked: str = ""
    """Why the decision is incomplete."""

    @property
    def annotations(self) -> Mapping[str, str]:
        return dig(self.source.template, "metadata", "annotations") or {}

    @property
    def labels(self) -> Mapping[str, str]:
        return dig(self.source.template, "metadata", "labels") or {}

    @property
    def asks(self) -> bool:
        """Whether the API server sends its pods to the webhook."""
        return self.annotations.get(INJECT, self.labels.get(INJECT, "false")) != "false"

    @property
    def is_moved(self) -> bool:
        """Whether it is meant to replace Secrets, even if the annotation is misplaced."""
        return REPLACE in self.annotations or REPLACE in self.source.annotations

    @property
    def is_ready(self) -> bool:
        """Whether it is live, and all of its pods are ready."""
        status = self.source.body.get("status") or {}
        wanted = status.get("replicas", status.get("desiredNumberScheduled", 0))
        ready = status.get("readyReplicas", status.get("numberReady", 0))
        return self.source.is_live and self.source.kind not in ("Job", "CronJob", "Pod") and ready >= wanted

    @property
    def account_name(self) -> str:
        spec = self.source.template["spec"]
        return str(spec.get("serviceAccountName") or spec.get("serviceAccount") or "default")

    @property
    def account(self) -> str:
        return f"{self.source.namespace}/{self.account_name}"

    @functools.cached_property
    def replaced(self) -> frozenset[str]:
        """The full names of the Secrets that it asks to replace, even if it is denied."""
        try:
            listed: Any = OPTIONS[REPLACE_SECRETS](self.annotations.get(REPLACE, "")) if self.asks else ()
        except ValueError:
            listed = ()
        return frozenset(qualified_name(name, self.source.namespace) for name in listed)

    @property
    def referenced(self) -> set[str]:
        """The full names of the Secrets from which it takes variables or files."""
        return {each.secret for each in references.find(self.source) if each.use == "replaceable"}

    @functools.cached_property
    def first_references(self) -> dict[tuple[str, str | None], references.Reference]:
        """Its first reference to each key of each Secret, and under the key None its first to that Secret."""
        return {(each.secret, key): each for each in reversed(references.find(self.source)) for key in (each.key, None)}

    @functools.cached_property
    def plan(self) -> replacement.Replacement | None:
        """What the sidecar would put in place of its references."""
        text = self.options.environment.get(replacement.VARIABLE) if self.options else None
        return replacement.parse(text) if text else None

    def at(self, *path: str | int) -> str:
        """Name the workload, and the line of a field of its pod template."""
        return self.source.at(*(self.source.template_path or ()), *path)

    def at_annotation(self, message: str) -> str:
        """Name the workload, and the line of the first annotation that a message mentions."""
        if self.source.is_live:  # it has no lines
            return self.source.title
        mentioned = sorted((key for key in self.annotations if "/" in key and key in message), key=message.index)
        return self.at("metadata", "annotations", *mentioned[:1])


def predict(scene: Scene) -> list[Workload]:
    """Return the workloads to check: those of the manifests, or else the live ones."""
    sources = (each for each in scene.effective if each.template_path is not None)
    if scene.manifests:
        return [_decide(scene, Workload(each)) for each in sources if not each.is_live]
    return [_decide(scene, Workload(each)) for each in sources if each.kind != "Pod"]


def specs(scene: Scene, workload: Workload) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the spec of a workload's pod with the sidecar's resources, and without."""
    pod = _pod(scene, workload, _policies(scene, workload.source) or ())
    twin = pod["spec"]
    if workload.options is None or any(map(pods.is_ours, pods.containers(pod))):
        return twin, twin
    fit = resources.fit(pod, workload.options)
    mode = workload.options.mode
    sidecar = {"resources": fit.container, "restartPolicy": "Always" if mode == "native" else None}
    return twin | {
        "initContainers": [sidecar, *(twin.get("initContainers") or ())],
        "containers": [*twin["containers"], *([sidecar] if mode == "classic" else [])],
        "resources": fit.pod or twin.get("resources"),
    }, twin


def why_unserved(scene: Scene, namespace: str) -> str:
    """Return why this store injects no pods in a namespace, or ""."""
    if namespace in admission.SYSTEM_NAMESPACES | {scene.store.namespace}:
        return f"pods in the namespace {namespace} are never injected"
    labels = scene.namespace_labels.get(namespace)
    if declared := scene.objects.get(("Namespace", namespace, namespace)):
        labels = {**(labels or {}), **(dig(declared.body, "metadata", "labels") or {})}
    store = "" if labels is None else labels.get(STORE_LABEL, scene.first_store)
    if store not in ("", scene.store.namespace):
        return f"the namespace {namespace} uses the store in {store}, which its label {STORE_LABEL} can change"
    return ""


def _decide(scene: Scene, workload: Workload) -> Workload:
    source = workload.source
    if source.is_live and not (workload.asks or workload.is_moved):
        # The webhook never sees its pods, so nothing else would report a mistyped or misplaced annotation.
        template = {"metadata": {"annotations": workload.annotations, "labels": workload.labels}}
        template["spec"] = dig(source.template, "spec") or {}
        return replace(workload, warnings=list(workloads.mistakes(source.kind, source.as_workload, template)))
    if workload.asks and (unserved := why_unserved(scene, source.namespace)):
        return replace(workload, unserved=unserved)
    policies = _policies(scene, source)
    try:
        pod = _pod(scene, workload, policies or ())
        mistakes = list(workloads.mistakes(source.kind, source.as_workload, pod))
        if missed_restart := workloads.missed_restart(source.kind, source.as_workload, pod):
            mistakes.append(missed_restart)
        if mistakes and not source.is_live:
            return replace(workload, denial="; ".join(mistakes), is_itself_denied=True)
        workload = replace(workload, warnings=[*mistakes, *workloads.warnings(source.kind, source.as_workload, pod)])
        return _admit(scene, workload, pod, policies)
    except PodDenied as denied:
        return replace(workload, denial=str(denied))
    except KeyError, TypeError, AttributeError, ValueError:  # the webhook relies on the API server's validation
        return replace(workload, denial="the pod template is not valid; `kubectl apply --dry-run=server` says why")


def _admit(scene: Scene, workload: Workload, pod: pods.Pod, policies: admission.Policies) -> Workload:
    """Add the webhook's decision. Without Jinja2, all but the rendered files are decided. Raises PodDenied."""
    try:
        injection = admission.inject(pod, workload.source.namespace, scene.injector, policies)
    except ModuleNotFoundError:
        workload = replace(workload, unchecked=_NO_JINJA)
        had_rules = pod["metadata"]["annotations"].pop(PREFIX + "render", None)
        return _admit(scene, workload, pod, policies) if had_rules else workload
    return replace(workload, options=injection.options, warnings=[*workload.warnings, *injection.warnings])


def _pod(scene: Scene, workload: Workload, policies: Sequence[Mapping[str, Any]]) -> pods.Pod:
    """Return the pod that the webhook would receive."""
    source = workload.source
    body = pods.deep_copy(source.as_workload)
    spec = Object(*source.key, body).template["spec"]
    if account := scene.objects.get(("ServiceAccount", source.namespace, workload.account_name)):
        spec.setdefault("automountServiceAccountToken", account.body.get("automountServiceAccountToken"))
    if source.kind != "Pod":
        return workloads.predict_pod(source.kind, body, policies)
    pod = workloads.predict_pod(source.kind, {"metadata": {}, "spec": {"template": body}}, policies)
    return {**pod, "metadata": body["metadata"]}


def _policies(scene: Scene, workload: Object) -> admission.Policies:
    policies = [each.body for each in scene.seen_by(workload, "LimitRange").values()]
    for quota in scene.seen_by(workload, "ResourceQuota").values():
        # The usage already includes the pods of a live workload.
        live = None if workload.is_live else scene.live_objects.get(quota.key)
        used = (live and dig(live.body, "status", "used")) or {}
        # Without the used amounts, no sidecar yields. So the check counts full sizes.
        counts = {name: number for name, number in used.items() if name in ("pods", "count/pods")}
        status = {"hard": dig(quota.body, "spec", "hard"), "used": counts}
        policies.append({**quota.body, "status": status})
    return tuple(policies)
