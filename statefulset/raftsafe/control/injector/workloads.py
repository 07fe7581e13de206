"""Predicts the pod that the injector would receive for a workload, and finds annotations that cannot reach it. Pure.

A pod differs from its template: the workload's controller, the API server's defaults and the built-in admission plugins
change it before any webhook is called. This module repeats the changes that affect the answer. It cannot know what
other webhooks add.
"""

import difflib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from raftsafe.control.injector import amounts, hold, implied, pods, restart, restarters
from raftsafe.control.injector.annotations import INJECT, KNOWN, PREFIX, STATUS
from raftsafe.control.injector.pods import Pod, deep_copy
from raftsafe.control.injector.replacement import secret_names
from raftsafe.model.kube.documents import MutableDocument
from raftsafe.model.kube.workload import template_of, template_path

KINDS: Final = frozenset({"Deployment", "StatefulSet", "DaemonSet", "Job", "CronJob"})
TOKEN_PATH: Final = "/var/run/secrets/kubernetes.io/serviceaccount"  # noqa: S105 - a directory
"""Where the ServiceAccount admission plugin mounts the token."""
TOKEN_VOLUME: Final = "kube-api-access"  # noqa: S105 - a volume's name
_POD_ANNOTATIONS: Final = frozenset(PREFIX + name for name in KNOWN) - {STATUS}


def predict_pod(kind: str, workload: Mapping[str, Any], policies: Iterable[Mapping[str, Any]]) -> Pod:
    """Returns a pod of the workload, in a namespace with these LimitRanges and ResourceQuotas."""
    template = deep_copy(template_of(kind, workload))
    owner = {"kind": kind, "name": workload["metadata"].get("name", ""), "controller": True}
    metadata = {**(template.get("metadata") or {}), "ownerReferences": [owner]}
    spec = template["spec"]
    _add_pvc_volumes(spec, workload["spec"].get("volumeClaimTemplates") or ())
    _mount_token(spec)
    _default_requests(spec)
    _apply_limit_ranges(spec, policies)
    return {"metadata": metadata, "spec": spec}


def mistakes(kind: str, workload: Mapping[str, Any], pod: Pod) -> Iterator[str]:
    """Yield each reason why the webhook would never see annotations that are meant for the pods."""
    annotations = pod["metadata"].get("annotations") or {}
    inject = secret_names.inject_setting(pod)
    place = ".".join((*template_path(kind), "metadata", "annotations"))
    if inject == "false":
        return
    if misplaced := _own_settings(workload) - annotations.keys() - ({INJECT} if inject else set()):
        yield f"no effect on the {kind} itself; move to {place}: {', '.join(sorted(misplaced))}"
    if inject is not None or pods.sidecar(pod):  # a sidecar that is added by hand needs no webhook
        return
    yield from _mistyped_inject(pod)
    if ignored := sorted(_POD_ANNOTATIONS.intersection(key for key, text in annotations.items() if text)):
        yield f'no effect without `{INJECT}: "true"` in {place}; add that, or remove: {", ".join(ignored)}'


def missed_restart(kind: str, workload: Mapping[str, Any], pod: Pod) -> str:
    """Return why the workload would miss the restarts that another tool gives its twin, or ""."""
    return restarters.mistake(kind, workload["metadata"].get("annotations") or {}, pod)


def warnings(kind: str, workload: Mapping[str, Any], pod: Pod) -> Iterator[str]:
    """Yield a warning for each way in which the updates of the workload's pods may not be what its author expects."""
    if secret_names.inject_setting(pod) != "true":
        return
    pod = implied.with_restart(pod)
    updates_on_delete = (workload["spec"].get("updateStrategy") or {}).get("type") == "OnDelete"
    if updates_on_delete and restart.wants_restart(pod["metadata"].get("annotations")):
        yield (
            f"{restart.NOTIFY}: with the update strategy OnDelete, pods are not restarted after a change; use "
            "RollingUpdate, or delete the pods yourself"
        )
    if kind in restart.WORKLOADS:
        yield from hold.workload_warnings(kind, workload["spec"], pod)


def _mistyped_inject(pod: Pod) -> Iterator[str]:
    metadata = pod["metadata"]
    keys = {key.lower(): key for part in ("labels", "annotations") for key in metadata.get(part) or ()}
    keys.pop(f"{PREFIX}injected", None)  # the webhook's own label
    # Our other annotations reach a similarity of about 0.8 through their prefix alone.
    for similar in difflib.get_close_matches(INJECT, keys, 1, cutoff=0.88):
        yield f"{keys[similar]} is unknown, so the pods get no secrets; did you mean {INJECT}?"


def _own_settings(workload: Mapping[str, Any]) -> set[str]:
    """Return the pod annotations, and the label, that are on the workload itself or on a CronJob's Job template."""
    found: set[str] = set()
    for owner in (workload, workload["spec"].get("jobTemplate") or {}):
        metadata = owner.get("metadata") or {}
        if secret_names.inject_setting({"metadata": metadata}) != "false":
            found |= _POD_ANNOTATIONS.intersection(metadata.get("annotations") or ())
            found |= {INJECT}.intersection(metadata.get("labels") or ())
    return found


def _containers(spec: MutableDocument) -> list[MutableDocument]:
    return [*(spec.get("initContainers") or ()), *spec["containers"]]


def _add_pvc_volumes(spec: MutableDocument, pvc_templates: Iterable[Mapping[str, Any]]) -> None:
    """Adds a volume for each of a StatefulSet's volumeClaimTemplates, which replaces a volume of the same name."""
    by_name = {volume["name"]: volume for volume in spec.get("volumes") or ()}
    for pvc_template in pvc_templates:
        name = pvc_template["metadata"]["name"]
        by_name[name] = {"name": name, "persistentVolumeClaim": {"claimName": name}}
    spec["volumes"] = list(by_name.values())


def _mount_token(spec: MutableDocument) -> None:
    """Mounts the service account token unless the pod opts out. The service account is assumed not to opt out."""
    if spec.get("automountServiceAccountToken") is False:
        return
    spec["volumes"].append({"name": TOKEN_VOLUME, "projected": {}})
    for container in _containers(spec):
        mounts = container.get("volumeMounts") or []
        if all(mount["mountPath"] != TOKEN_PATH for mount in mounts):
            container["volumeMounts"] = [*mounts, {"name": TOKEN_VOLUME, "mountPath": TOKEN_PATH, "readOnly": True}]


def _default_requests(spec: MutableDocument) -> None:
    """Sets missing requests from limits, as the API server does in a pod but not in a template."""
    for container in _containers(spec):
        _set_defaults(container, "requests", (container.get("resources") or {}).get("limits") or {})
    _set_defaults(spec, "requests", amounts.pod_level_requests({"spec": spec}))


def _apply_limit_ranges(spec: MutableDocument, policies: Iterable[Mapping[str, Any]]) -> None:
    """Sets the defaults of the namespace's LimitRanges, as the LimitRanger admission plugin does."""
    items = [item for policy in policies for item in (policy.get("spec") or {}).get("limits") or ()]
    for kind, field in (("limits", "default"), ("requests", "defaultRequest")):
        defaults: dict[str, str] = {}
        for item in (item for item in reversed(items) if item["type"] == "Container"):  # the first one wins
            defaults |= item.get(field) or {}
        for container in _containers(spec):
            _set_defaults(container, kind, defaults)


def _set_defaults(owner: MutableDocument, kind: str, defaults: Mapping[str, str]) -> None:
    """Adds the missing "requests" or "limits" to the `resources` of a container or of a pod's spec."""
    if defaults:
        present = owner.get("resources") or {}
        owner["resources"] = {**present, kind: {**defaults, **(present.get(kind) or {})}}
