"""Reduces a live object to what the checks of workloads read. A check that reads another field must add it here."""

from typing import Any, Final

from raftsafe.cli.doctor.moves.objects import Object
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.install.installation import APPLIED
from raftsafe.kube.pod_summary import pick

_CONTAINERS: Final = ("initContainers", "containers")
_STATUSES: Final = ("initContainerStatuses", "containerStatuses")


def of(kind: str, body: dict[str, Any]) -> Object:
    """Return the summary of a listed object, which it changes in place."""
    metadata = body["metadata"]
    metadata.pop("managedFields", None)
    (metadata.get("annotations") or {}).pop(APPLIED, None)
    if kind == "SafeSecret":  # the store shows what it declares
        metadata = pick(metadata, ("namespace", "name"))
        body = {"metadata": metadata, "spec": {}}
    body["kind"] = kind
    source = Object(kind, metadata["namespace"], metadata["name"], body)
    if kind == "Pod":
        status = body.get("status") or {}
        body["status"] = pick(status, ("phase",)) | {
            group: [pick(each, ("name", "ready", "state", "lastState")) for each in status.get(group) or ()]
            for group in _STATUSES
        }
    if source.template_path is not None and not _is_predicted(Workload(source)):
        source.template["spec"] = _images_and_references(source.template["spec"])
    return source


def _is_predicted(workload: Workload) -> bool:
    """Return whether the webhook's code gets its pod template, which must then be whole."""
    return workload.source.kind != "Pod" and (workload.asks or workload.is_moved)


def _images_and_references(spec: dict[str, Any]) -> dict[str, Any]:
    containers = {group: list(map(_of_container, spec[group])) for group in _CONTAINERS if spec.get(group)}
    return pick(spec, ("serviceAccountName", "serviceAccount", "imagePullSecrets", "volumes")) | containers


def _of_container(container: dict[str, Any]) -> dict[str, Any]:
    """A variable with a literal value becomes None, because findings name the others by their position."""
    variables = [each if "valueFrom" in each else None for each in container.get("env") or ()]
    return pick(container, ("name", "image", "envFrom", "volumeMounts")) | {"env": variables}
