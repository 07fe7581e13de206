"""Builds the pod that a workload's controller would submit, and its twin without raftsafe. Pure."""

from typing import Any, Final

from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.control.injector.pods import deep_copy

_HASH: Final = "5d8f7c6b94"
_UID: Final = "00000000-0000-4000-8000-000000000000"
_JOB_LABELS: Final = ("", "batch.kubernetes.io/")
_MAX_CRON_JOB_NAME: Final = 52


def moved(source: Object, live: Object | None) -> dict[str, Any]:
    """Return a new pod of a manifest. `live` is the workload that the manifest overrides."""
    template = deep_copy(source.template)
    declared = template.get("metadata") or {}
    metadata = {key: declared.get(key) or {} for key in ("labels", "annotations")}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}
    if source.kind == "Pod":
        metadata["generateName" if source.name == declared.get("generateName") else "name"] = source.name
        return pod
    version, kind, name = _controller(source)
    metadata["generateName"] = f"{name}-"
    metadata["ownerReferences"] = [{"apiVersion": version, "kind": kind, "name": name, "uid": _UID, "controller": True}]
    if source.kind == "Deployment":
        metadata["labels"]["pod-template-hash"] = _HASH
    elif source.kind == "DaemonSet":
        metadata["labels"] |= {"controller-revision-hash": _HASH, "pod-template-generation": "1"}
    elif source.kind == "StatefulSet":
        _give_identity(pod, source, live)
    elif source.kind in ("Job", "CronJob"):
        for prefix in _JOB_LABELS:
            metadata["labels"] |= {f"{prefix}job-name": name, f"{prefix}controller-uid": _UID}
    return pod


def twin(pod: dict[str, Any]) -> dict[str, Any]:
    """Return the same pod without raftsafe's annotations and label."""
    own = {
        section: {key: text for key, text in pod["metadata"][section].items() if not key.startswith(PREFIX)}
        for section in ("labels", "annotations")
    }
    return {**pod, "metadata": pod["metadata"] | own}


def _controller(source: Object) -> tuple[str, str, str]:
    """Return the API version, kind and name of the object that owns the pods."""
    name = source.name
    if name == source.body["metadata"].get("generateName"):
        name += _HASH[:5]
    if source.kind == "Deployment":
        return "apps/v1", "ReplicaSet", f"{name}-{_HASH}"
    if source.kind == "CronJob":
        return "batch/v1", "Job", f"{name[:_MAX_CRON_JOB_NAME]}-29000000"
    return source.body["apiVersion"], source.kind.partition(".")[0], name


def _give_identity(pod: dict[str, Any], source: Object, live: Object | None) -> None:
    """Make it the StatefulSet's next pod, with its claims. The API server does not return a pod whose name is taken."""
    counts = dig(source.body, "spec", "ordinals", "start"), live and dig(live.body, "spec", "replicas")
    ordinal = sum(each for each in counts if isinstance(each, int))
    metadata = pod["metadata"]
    spec = pod["spec"]
    name = metadata["name"] = spec["hostname"] = f"{source.name}-{ordinal}"
    spec["subdomain"] = dig(source.body, "spec", "serviceName") or ""
    metadata["labels"] |= {
        "controller-revision-hash": f"{source.name}-{_HASH}",
        "statefulset.kubernetes.io/pod-name": name,
        "apps.kubernetes.io/pod-index": str(ordinal),
    }
    claims = [each["metadata"]["name"] for each in dig(source.body, "spec", "volumeClaimTemplates") or ()]
    spec["volumes"] = [
        *({"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}} for claim in claims),
        *(volume for volume in spec.get("volumes") or () if volume["name"] not in claims),
    ]
