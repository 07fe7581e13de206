"""Sends each pod of the manifests, and its twin, as a server-side dry run, and reads what quotas are counted with."""

import json
import re
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any, Final

from raftsafe.cli.doctor.facts import Unknown, why_unavailable
from raftsafe.cli.doctor.moves import charges, verdicts
from raftsafe.cli.doctor.moves.charges import LivePod
from raftsafe.cli.doctor.moves.gathering import first_pod
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Answer, Scene, Trial
from raftsafe.cli.doctor.target import Target
from raftsafe.control.injector import pods
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.kube import scheduling
from raftsafe.kube.errors import CredentialsError, ForbiddenError, UnavailableError, error_for_status
from raftsafe.kube.session import MAX_IDLE, Session
from raftsafe.model.kube import kube_paths

_POLICY_GROUPS: Final = re.compile(
    r"admissionregistration\.k8s\.io/|(.*\.)?(kyverno\.io|gatekeeper\.sh|kubewarden\.io)/"
)
_NAMES_PODS: Final = re.compile(r'"(pods|Pod|\*)"')
_NAMES_KINDS: Final = re.compile(r'"(resources|kinds)": \[')
_POD_SECURITY: Final = "pod-security.kubernetes.io/"
_PREAMBLE: Final = re.compile(r'pods? "[^"]*" is (forbidden|invalid): ', re.IGNORECASE)
_RUN_ONCE: Final = {"Job": kube_paths.Resource("batch/v1", "jobs"), "Pod": kube_paths.PODS}
_MAX_NAME_PREFIX: Final = 58
"""The API server shortens `generateName` to this, and appends five characters."""


def complete(target: Target, scene: Scene, workloads: Sequence[Workload]) -> Scene:
    """Add the API server's answers to the scene. What cannot be asked is recorded with the reason."""
    sources = [each.source for each in workloads if each.asks and not (each.denial or each.unserved)]
    if target.user is None or not sources:  # without a user, every check is already reported as incomplete
        return scene
    session = target.user.session
    dry_runs = _DryRuns(target.user.session, scene)
    with ThreadPoolExecutor(MAX_IDLE) as threads:
        trials = dict(zip(sources, threads.map(dry_runs.trial, sources), strict=True))
    limited = {each.namespace for each in scene.objects.values() if each.kind == "ResourceQuota"}
    limited &= {each.namespace for each in sources}
    daemons = [each for each in scene.manifests if each.kind == "DaemonSet" and each.namespace in limited]
    is_new = {each: _is_new_policy(session, scene, each) for each in scene.manifests}
    live_pods = {namespace: _live_pods(session, namespace) for namespace in sorted(limited)}
    daemon_counts = {each: _daemon_count(session, scene, each) for each in daemons}
    answers = [*trials.values(), *is_new.values(), *live_pods.values(), *daemon_counts.values()]
    return replace(
        scene,
        trials=trials,
        new_policies=[each for each in scene.manifests if is_new[each] is not False],
        live_pods=live_pods,
        daemon_counts=daemon_counts,
        unchangeable=_unchangeable(session, sources),
        outages=[*scene.outages, *why_unavailable(answers)],
    )


def _unknown(error: UnavailableError | ForbiddenError, refusal: str) -> Unknown:
    """Return what stands in for the answer to a failed request. `refusal` describes a missing permission."""
    if isinstance(error, UnavailableError | CredentialsError):
        return Unknown(str(error), unavailable=True)
    return Unknown(refusal, refused=True)


class _DryRuns:
    def __init__(self, session: Session, scene: Scene) -> None:
        self._session = session
        self._scene = scene
        self._outage: Unknown | None = None
        """Why no further request is made. Each could wait for a timeout."""

    def trial(self, source: Object) -> Trial | Unknown:
        if self._outage:
            return self._outage
        pod = first_pod.moved(source, self._scene.live_objects.get(source.key))
        path = kube_paths.PODS.within(source.namespace)
        answers = []
        statuses = []
        try:
            for each in (pod, first_pod.twin(pod)):
                status, document, warnings = self._session.dry_run(path, each)
                answers.append(self._answer(source.namespace, each, status, document, warnings))
                statuses.append(status)
        except (UnavailableError, CredentialsError) as error:
            self._outage = Unknown(str(error), unavailable=True)
            return self._outage
        except ForbiddenError as error:
            return Unknown(str(error))
        trial = Trial(*answers)
        # A webhook that is down ends admission. If only the moved pod needs it, that is a verdict.
        if trial.moved.denial and trial.twin.denial and max(statuses) >= 500:
            message = answers[statuses.index(max(statuses))].denial
            return Unknown(f"admission fails: {verdicts.quoted(self._scene, source, message)}", unavailable=True)
        return trial

    @staticmethod
    def _answer(
        namespace: str, pod: Mapping[str, Any], status: int, document: dict[str, Any], said: Sequence[str]
    ) -> Answer:
        """Raises ForbiddenError if the user cannot have a dry run, and UnavailableError if it has no verdict."""
        warnings = tuple(_without_random_name(pod, each) for each in said)
        if 200 <= status < 300 and dig(document, "spec", "containers"):
            return Answer("", warnings, charges.of(document["spec"]), pods.sidecar(document) is not None)
        message = _without_random_name(pod, _PREAMBLE.sub("", str(document.get("message") or ""), count=1))
        # Quotas are the last step of admission, and names are compared after it. Quotas are counted separately,
        # because the old pods still use them.
        if message.startswith("exceeded quota: ") or document.get("reason") == "AlreadyExists":
            return Answer("", warnings)
        if status == 403 and 'cannot create resource "pods"' in message:
            raise ForbiddenError(f"you may not create pods in {namespace}")
        if status == 404 and dig(document, "details", "kind") == "namespaces":
            raise ForbiddenError(f"the namespace {namespace} does not exist yet")
        if not message or (status not in (400, 403, 413, 422) and "webhook" not in message):
            raise UnavailableError(str(error_for_status(status)))
        return Answer(message, warnings)


def _without_random_name(pod: Mapping[str, Any], text: str) -> str:
    prefix = pod["metadata"].get("generateName", "")[:_MAX_NAME_PREFIX]
    return re.sub(rf"(?<={re.escape(prefix)})[a-z0-9]{{5}}\b", "xxxxx", text) if prefix else text


def _is_new_policy(session: Session, scene: Scene, source: Object) -> bool | Unknown:
    """Return whether a manifest changes how pods are admitted. A policy that the user may not read counts as changed.

    That covers LimitRanges, a Namespace's Pod Security labels, and the objects of `_POLICY_GROUPS`.
    """
    if source.kind == "Namespace":
        labels = dig(source.body, "metadata", "labels") or {}
        wanted = {key: text for key, text in labels.items() if key.startswith(_POD_SECURITY)}
        return not _is_part(wanted, scene.namespace_labels.get(source.name, {}))
    content = {key: source.body[key] for key in ("spec", "webhooks") if key in source.body}
    if source.kind == "LimitRange":
        live = scene.live_objects.get(source.key)
        return live is None or not _is_part(content, live.body)
    if not _POLICY_GROUPS.match(version := source.body.get("apiVersion", "")):
        return False
    if _NAMES_KINDS.search(text := json.dumps(content, default=str)) and not _NAMES_PODS.search(text):
        return False
    kind = source.kind.lower()
    resource = kube_paths.Resource(
        version, kind if version.startswith("constraints.") else re.sub("y$", "ie", kind) + "s"
    )
    try:
        found = session.get(resource.named(source.name)) or session.get(resource.one(source.namespace, source.name))
    except (UnavailableError, ForbiddenError) as error:
        return _unknown(error, f"you may not read {source.title}")
    return found is None or not _is_part(content, found)


def _is_part(declared: object, live: object) -> bool:
    """Return whether a live value has all that a manifest declares. The API server adds defaults."""
    if isinstance(declared, dict) and isinstance(live, dict):
        return all(_is_part(value, live.get(key)) for key, value in declared.items())
    if isinstance(declared, list) and isinstance(live, list):
        return len(declared) == len(live) and all(map(_is_part, declared, live, strict=True))
    return declared == live or not (declared or live)


def _unchangeable(session: Session, sources: Sequence[Object]) -> list[Object]:
    """Return the Jobs and Pods that exist with other annotations of ours.

    A Job's pod template is immutable, and the webhook can add a sidecar to a Pod only when that is created.
    """
    found = []
    for source in sources:
        if source.kind not in _RUN_ONCE or source.hooks:  # a hook is recreated each time
            continue
        try:
            live = session.get(_RUN_ONCE[source.kind].one(source.namespace, source.name))
        except UnavailableError, ForbiddenError:
            continue  # listing this kind has failed too, which is reported
        # With this option, Argo CD deletes the object and creates it again.
        is_recreated = "Force=true" in source.annotations.get("argocd.argoproj.io/sync-options", "")
        if live and not is_recreated and _changes_our_annotations(source, Object(*source.key, live)):
            found.append(source)
    return found


def _changes_our_annotations(manifest: Object, live: Object) -> bool:
    added_or_changed = Workload(manifest).annotations.items() - Workload(live).annotations.items()
    return any(key.startswith(PREFIX) for key, _ in added_or_changed)


def _live_pods(session: Session, namespace: str) -> list[LivePod] | Unknown:
    try:
        return list(filter(None, map(charges.of_live_pod, session.items(kube_paths.PODS.within(namespace)))))
    except (UnavailableError, ForbiddenError) as error:
        return _unknown(error, f"you may not read pods in {namespace}")


def _daemon_count(session: Session, scene: Scene, source: Object) -> int | Unknown:
    """Return on how many Kubernetes nodes a DaemonSet runs."""
    if (live := scene.live_objects.get(source.key)) and (count := dig(live.body, "status", "desiredNumberScheduled")):
        return int(count)
    machines = map(scheduling.Machine.of, session.items(kube_paths.NODES.everywhere()))
    try:
        return sum(not scheduling.why_not(source.template["spec"], each) for each in machines)
    except (UnavailableError, ForbiddenError) as error:
        return _unknown(error, "you may not read nodes")
    except KeyError, TypeError, AttributeError:
        return Unknown("its pod template is not valid")
