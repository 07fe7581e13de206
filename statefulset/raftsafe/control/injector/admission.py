"""Computes the response to an AdmissionReview (admission.k8s.io/v1). Pure.

Pods in the store's namespace and in the system namespaces are never changed: a store that waited for itself would never
start.

A pod may also have the annotations of HashiCorp Vault's agent injector, which are translated to raftsafe's.

https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/
"""

import base64
import dataclasses
import itertools
import json
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

from raftsafe.control.injector import (
    backup_hooks,
    backups,
    check_container,
    gate,
    implied,
    merge,
    mistakes,
    needs,
    omissions,
    pods,
    restart,
    restarters,
    restored,
    vault,
    verify,
    workloads,
)
from raftsafe.control.injector.annotations import SKIPPED, STATUS, Options, PartMissing, PodDenied, asks_for_injection
from raftsafe.control.injector.checks import warnings
from raftsafe.control.injector.patch import InjectorSettings, Operation, patch, set_metadata
from raftsafe.control.injector.replacement import rewrite
from raftsafe.model.kube import services, short_verify
from raftsafe.model.kube.workload import template_of
from raftsafe.sidecar.wire import names

API_VERSION: Final = "admission.k8s.io/v1"
SYSTEM_NAMESPACES: Final = frozenset({"kube-system", "kube-public", "kube-node-lease"})
MAX_WARNING_CHARS: Final = 256
"""The length at which the API server may truncate a single warning."""
MAX_TOTAL_WARNING_CHARS: Final = 4096
"""The total length beyond which the API server drops warnings."""
MAX_DENIAL_CHARS: Final = 1024
"""The length of a denial that is reported as the only warning. The API server truncates no warning while the total
fits.
"""


Policies = tuple[Mapping[str, Any], ...] | None
"""A namespace's LimitRanges and ResourceQuotas, and its Services if the review needs them. None if they are unknown."""
DENIAL: Final = "raftsafe: "
"""Starts the message of a denial. `safe doctor` finds it in the API server's answer to a dry run."""
MORE_WARNINGS: Final = "more warnings, which are shown when these are resolved"
"""Ends the last warning if not all fit. `safe doctor` looks for it too."""


class Injection(NamedTuple):
    """The decision about a pod that is admitted."""

    operations: list[Operation]
    warnings: list[str]
    options: Options | None = None
    """None if the pod gets no sidecar."""


def policy_namespace(body: Mapping[str, Any]) -> str:
    """Return the namespace whose policies the review needs, or "" if `body` is invalid."""
    try:
        namespace: str = body["request"]["namespace"]
        return namespace if names.is_namespace(namespace) else ""
    except KeyError, TypeError, AttributeError:
        return ""


def needs_services(body: Mapping[str, Any]) -> bool:
    """Return whether the review is of a pod whose check has the number of a port that no container declares."""
    try:
        pod = body["request"]["object"]
        form = short_verify.parse(pod["metadata"]["annotations"][short_verify.ANNOTATION].split()[0])
        ports = (port for container in pod["spec"]["containers"] for port in container.get("ports") or ())
        return form is not None and form.number not in (None, *(port["containerPort"] for port in ports))
    except LookupError, TypeError, AttributeError, ValueError:
        return False


def _is_service(policy: Mapping[str, Any]) -> bool:
    return policy.get("kind") == "Service"


def _any_request(body: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request of an AdmissionReview. Raise ValueError for any other body."""
    request = body.get("request")
    if (
        body.get("apiVersion") != API_VERSION
        or not isinstance(request, dict)
        or not isinstance(request.get("uid"), str)
    ):
        raise ValueError(f"not an AdmissionReview of {API_VERSION}")
    return request


def _request(body: Mapping[str, Any], kinds: Collection[str]) -> dict[str, Any]:
    """Return the request of an AdmissionReview. Raise ValueError unless it has an object of one of these kinds."""
    request = _any_request(body)
    if not isinstance(request.get("object"), dict) or request.get("kind", {}).get("kind") not in kinds:
        raise ValueError(f"not a review of a {' or '.join(sorted(kinds))}")
    return request


def review(
    body: Mapping[str, Any], injector: InjectorSettings, own_namespace: str, policies: Policies = None
) -> dict[str, Any]:
    """Return the response to a pod's review: a patch, warnings or a denial. Raise ValueError for any other body."""
    request = _request(body, {"Pod"})
    response: dict[str, Any] = {"uid": request["uid"], "allowed": True}
    namespace = request.get("namespace") or "default"
    try:
        if request.get("operation") == "CREATE" and namespace not in SYSTEM_NAMESPACES | {own_namespace}:
            response |= _injection_response(request["object"], namespace, injector, policies, request["uid"])
    except PodDenied as denied:
        return deny(body, str(denied))
    return _answer(response)


def _answer(response: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": API_VERSION, "kind": "AdmissionReview", "response": response}


def allow(body: Mapping[str, Any], *warnings: str) -> dict[str, Any]:
    response = {"uid": _any_request(body)["uid"], "allowed": True}
    if warnings:
        response["warnings"] = list(warnings)
    return _answer(response)


def deny(body: Mapping[str, Any], cause: str) -> dict[str, Any]:
    status = {"code": 400, "reason": "BadRequest", "message": DENIAL + cause}
    response = {"uid": _any_request(body)["uid"], "allowed": False, "status": status}
    return _answer(response)


def warn_of_denial(body: Mapping[str, Any], cause: str) -> dict[str, Any]:
    """Return the response that allows the workload of a review, although its pods would be denied."""
    return allow(body, _denial_warning(cause))


def dropped_secrets(body: Mapping[str, Any]) -> dict[str, str]:
    """Return the secrets that a workload's update drops, with their stamps. An invalid `body` has none."""
    try:
        request = body["request"]
        return omissions.dropped(request["kind"]["kind"], request["oldObject"], request["object"], request["namespace"])
    except KeyError, TypeError, AttributeError:
        return {}


def review_workload(
    body: Mapping[str, Any], injector: InjectorSettings, own_namespace: str, policies: Policies = None
) -> dict[str, Any]:
    """Return the response to a workload's review: a denial, or the warnings that its pods would get.

    Only the request that brings a mistake is denied. A workload that has one already can still be scaled, restarted,
    repaired and deleted. Raises ValueError if `body` is no review of a workload.
    """
    request = _request(body, workloads.KINDS)
    response: dict[str, Any] = {"uid": request["uid"], "allowed": True}
    namespace = request.get("namespace") or "default"
    if namespace in SYSTEM_NAMESPACES | {own_namespace}:
        return _answer(response)

    kind = request["kind"]["kind"]
    workload = request["object"]
    stored = request.get("oldObject") or {}
    new = _forecast(kind, workload, namespace, injector, policies)
    # Nobody would read the denial of a controller's request, and a CronJob would stop running.
    if new.mistakes and not restart.owner(workload["metadata"])[0]:
        old = _forecast(kind, stored, namespace, injector, policies).mistakes if stored else {}
        # This mistake stops no pod, so nothing but a denied release would make anybody repair it.
        if "restart" in old and restarters.is_release(template_of(kind, stored), template_of(kind, workload)):
            del old["restart"]
        if added := [mistake for place, mistake in new.mistakes.items() if place not in old]:
            return deny(body, added[0])
    if new.warnings:
        response["warnings"] = new.warnings
    return _answer(response)


class _Forecast(NamedTuple):
    mistakes: dict[Literal["workload", "restart", "pod"], str]
    """The first reason to deny the workload that is in its metadata, in how it is restarted, and in its pods."""
    warnings: list[str]
    """They include those reasons."""


def _forecast(
    kind: str, workload: Mapping[str, Any], namespace: str, injector: InjectorSettings, policies: Policies
) -> _Forecast:
    """Return what would become of a workload's pods. Raises ValueError."""
    try:
        pod = workloads.predict_pod(kind, workload, policies or ())
        misplaced = list(workloads.mistakes(kind, workload, pod))
        missed_restart = workloads.missed_restart(kind, workload, pod)
        messages = [*misplaced, *workloads.warnings(kind, workload, pod)]
    except KeyError, TypeError, AttributeError:
        raise ValueError("the workload has no valid pod template") from None
    found = _Forecast({"workload": "; ".join(misplaced)} if misplaced else {}, _fit_warnings(messages))
    if missed_restart:
        found.mistakes["restart"] = missed_restart
        found.warnings.extend(_fit_warnings([missed_restart]))
    try:
        found.warnings.extend(_fit_warnings(inject(pod, namespace, injector, policies).warnings))
    except PodDenied as denied:
        found.warnings.append(_denial_warning(str(denied)))
        if not isinstance(denied, PartMissing):
            found.mistakes["pod"] = str(denied)
    return found


def denial(template: pods.Pod, namespace: str, vault_json: bool = False) -> str:
    """Return why the webhook would deny a pod like this template or live pod, or "". It is for `safe doctor`."""
    try:
        inject(template, namespace, InjectorSettings("", "safe:8400", vault_json=vault_json, custom_image=True), None)
    except PartMissing:
        return ""
    except PodDenied as denied:
        return str(denied)
    return ""


def disrupted_pod(body: Mapping[str, Any], own_namespace: str) -> str | None:
    """Return the name of the pod that a review evicts or deletes, or None if it is not in the store's namespace. Raise
    ValueError if `body` is not a review.
    """
    request = _any_request(body)
    return str(request.get("name")) if request.get("namespace") == own_namespace else None


def review_disruption(body: Mapping[str, Any], obstacles: Collection[str]) -> dict[str, Any]:
    """Return the response to a member's eviction or deletion. A denial has the status 429, which drains retry."""
    response: dict[str, Any] = {"uid": _any_request(body)["uid"], "allowed": not obstacles}
    if obstacles:
        message = f"waiting to protect the quorum: {', '.join(obstacles)}; see `safe doctor`"
        response["status"] = {"code": 429, "reason": "TooManyRequests", "message": message}
    return _answer(response)


def exec_request(body: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request to execute a command in a pod. Raise ValueError for any other body."""
    request = _request(body, {"PodExecOptions"})
    texts = request.get("namespace"), request.get("name"), request["object"].get("container", "")
    if not all(isinstance(text, str) for text in texts) or not isinstance(request["object"].get("command"), list):
        raise ValueError("not a command for a pod")
    return request


def review_exec(body: Mapping[str, Any], prefix: Sequence[str]) -> dict[str, Any]:
    """Return the response that puts these words before the command of a review."""
    answer = allow(body)
    if prefix:
        command = [*prefix, *exec_request(body)["object"]["command"]]
        answer["response"] |= _patch_fields([{"op": "replace", "path": "/command", "value": command}])
    return answer


def _patch_fields(operations: list[Operation]) -> dict[str, Any]:
    return {"patchType": "JSONPatch", "patch": base64.b64encode(json.dumps(operations).encode()).decode()}


def _denial_warning(cause: str) -> str:
    return _printable(f"raftsafe would deny the pods: {cause}"[:MAX_DENIAL_CHARS])


def _injection_response(
    pod: Mapping[str, Any], namespace: str, injector: InjectorSettings, policies: Policies, request_uid: str
) -> dict[str, Any]:
    """Return the response fields with the pod's patch and warnings, or {} if it does not ask for injection. Raises
    PodDenied.
    """
    operations, messages, _ = inject(pod, namespace, injector, policies, request_uid)
    fields: dict[str, Any] = {}
    if operations:
        fields = _patch_fields(operations)
    if messages:
        fields["warnings"] = _fit_warnings(messages)
    return fields


def inject(
    pod: Mapping[str, Any], namespace: str, injector: InjectorSettings, policies: Policies, request_uid: str = ""
) -> Injection:
    """Decide about a pod, for the webhook and for `safe doctor`. Only a forecast may omit the UID. Raises PodDenied."""
    metadata = pod.get("metadata") or {}
    annotations = metadata.get("annotations") or {}
    if not asks_for_injection(metadata.get("labels") or {}, annotations):
        return Injection([], [])
    given = {**pod, "metadata": metadata}
    completed = implied.with_restart(given)
    injection = _patch_and_warnings(completed, namespace, injector, policies, request_uid)
    if injection.options is None or completed is given:
        return injection
    implied_operations = set_metadata(given, "annotations", completed["metadata"]["annotations"])
    return injection._replace(operations=injection.operations + implied_operations)


def _patch_and_warnings(
    pod: pods.Pod, namespace: str, injector: InjectorSettings, policies: Policies, request_uid: str
) -> Injection:
    """Return the patch and the warnings, starting with those about missing files. Raises PodDenied."""
    annotations = pod["metadata"].get("annotations") or {}
    translated = vault.translate(annotations, namespace, _first_user(pod), injector.vault_json)
    service_ports = services.target_ports(filter(_is_service, policies or ()), pod)
    policies = policies and tuple(itertools.filterfalse(_is_service, policies))
    options, merge_warnings = merge.merge_options(pod, annotations, translated, namespace, service_ports)
    try:
        options, template_warnings = needs.add_rendered_secrets(options, namespace)
    except PodDenied:
        if pods.sidecar(pod) is None:
            raise
        template_warnings = []  # the existing sidecar has its own settings
    options = dataclasses.replace(options, custom_image=injector.custom_image, policies=policies)
    ordered = gate.directly_after_sidecar(pod)
    rewritten, options, replacement_warnings = rewrite.rewrite(ordered, options, namespace, request_uid)
    rewritten = restored.without_restored_files(rewritten)
    injection = patch(rewritten, options, injector)  # also validates the options
    if mistake := next(mistakes.find(rewritten, options, namespace), ""):
        raise PodDenied(mistake)
    if not needs.needs_sidecar(rewritten, options):
        skipped = {**backup_hooks.changed_annotations(rewritten, options), STATUS: SKIPPED}
        return Injection(set_metadata(pod, "annotations", skipped), replacement_warnings)
    check_container.check(rewritten, options)
    rewritten = restored.in_this_namespace(rewritten, options, injector)
    operations = rewrite.operations(pod, rewritten) + injection + backups.operations(rewritten)
    if translated and vault.must_disable_injector(annotations):
        # Vault's injector, if it is still installed, skips a pod with this annotation.
        operations += set_metadata(pod, "annotations", {vault.STATUS: "injected"})
    missing_files = [*replacement_warnings, *merge_warnings, *template_warnings]
    others = [*warnings(rewritten, options), *backups.warnings(rewritten)]
    others += verify.image_warnings(options, injector.image)
    return Injection(operations, [*missing_files, *others], options)


def _fit_warnings(messages: list[str]) -> list[str]:
    """Fit warnings to the API server's length limits, and replace control characters, for which it would drop a
    warning.
    """
    fitted: list[str] = []
    for text in messages:
        # Leave room for this warning, and for the last one that counts the rest.
        if sum(map(len, fitted)) > MAX_TOTAL_WARNING_CHARS - 2 * MAX_WARNING_CHARS:
            return [
                *fitted,
                f"and {len(messages) - len(fitted)} {MORE_WARNINGS}",
            ]
        fitted.append(_printable(text[:MAX_WARNING_CHARS]))
    return fitted


def _printable(text: str) -> str:
    return "".join(char if char.isprintable() else " " for char in text)


def _first_user(pod: Mapping[str, Any]) -> int | None:
    """Return the `runAsUser` of the pod's first container, if it sets one."""
    containers = pod["spec"].get("containers") or [{}]
    user: int | None = (containers[0].get("securityContext") or {}).get("runAsUser")
    return user
