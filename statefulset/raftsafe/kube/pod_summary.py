"""Reduces pods to the fields that are read, for lists that grow with the cluster. Pure.

A whole injected pod takes about 70 KiB as a document, and its metadata alone a third of that, mostly `managedFields`.
A pod whose summary would still be heavy, as with thousands of labels or containers, is reduced further.
"""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from raftsafe.kube import scheduling
from raftsafe.model.kube import weight
from raftsafe.model.kube.documents import MutableDocument

_METADATA: Final = ("name", "namespace", "uid", "labels", "creationTimestamp", "deletionTimestamp")
_CONTAINER_STATUS: Final = ("name", "state", "lastState")
_CONTAINER_RESOURCES: Final = ("resources", "restartPolicy")
_OWNER: Final = ("apiVersion", "kind", "name", "uid")
_CONDITIONS: Final = ("PodScheduled", "Initialized", "ContainersReady", "Ready", "DisruptionTarget")
_FEW: Final = 16
"""How many containers, labels or resources of a heavy pod are kept."""
_MAX_SETTING_CHARS: Final = 256
_MAX_MESSAGE_CHARS: Final = 4096


def pick(document: Mapping[str, Any] | None, keys: Iterable[str]) -> MutableDocument:
    """Return those of the keys that the document has, with their values."""
    return {key: document[key] for key in keys if key in document} if document else {}


def settings(metadata: Mapping[str, Any], keys: Iterable[str]) -> MutableDocument:
    """Return these annotations, of which only the first words are read. Long ones are cut."""
    return {
        key: text if len(text) <= _MAX_SETTING_CHARS else " ".join(text.split())[:_MAX_SETTING_CHARS]
        for key, text in pick(metadata.get("annotations"), keys).items()
    }


def controller(metadata: Mapping[str, Any]) -> MutableDocument:
    """Return the field `ownerReferences` with only the controller, or {} if the object has no owners."""
    controllers = [each for each in metadata.get("ownerReferences") or () if each.get("controller")]
    kept = [
        each | {key: weight.shortened(text) for key, text in pick(each, _OWNER).items()} for each in controllers[:1]
    ]
    return {"ownerReferences": kept} if "ownerReferences" in metadata else {}


def of_event(event: Mapping[str, Any]) -> MutableDocument:
    """Keep what an Event says about which object, and when. The API server does not limit every Event's message."""
    kept = pick(event, ("involvedObject", "reason", "message", "lastTimestamp", "eventTime"))
    return kept | ({"message": kept["message"][:_MAX_MESSAGE_CHARS]} if kept.get("message") else {})


def for_status(pod: Mapping[str, Any]) -> MutableDocument:
    """Keep what says whether a pod runs and why not: its node, its init containers' images, and most of its status."""
    spec = pod.get("spec") or {}
    status = pod.get("status") or {}
    kept = {
        "metadata": pick(pod["metadata"], _METADATA),
        "spec": pick(spec, ("nodeName",)) | _pick_in_lists(spec, ("initContainers",), ("name", "image")),
        "status": pick(status, ("phase", "reason", "conditions"))
        | _pick_in_lists(status, ("initContainerStatuses", "containerStatuses"), _CONTAINER_STATUS),
    }
    return _least_for_status(kept) if weight.is_heavy(kept) else kept


def _least_for_status(pod: MutableDocument) -> MutableDocument:
    """Keep Kubernetes' own conditions, and the first containers, among which the webhook puts the sidecar."""
    spec = pod["spec"]
    status = pod["status"]
    conditions = [each for each in status.get("conditions") or () if each["type"] in _CONDITIONS]
    light = {"spec": spec, "status": status | {"conditions": conditions}}
    return {"metadata": _with_few_labels(pod["metadata"]), **_first_of(light)}


def _first_of(value: Any) -> Any:
    """Cut each list and each text within a value."""
    if isinstance(value, dict):
        return {key: _first_of(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_first_of(each) for each in value[:_FEW]]
    return value[:_MAX_SETTING_CHARS] if isinstance(value, str) else value


def _with_few_labels(metadata: MutableDocument) -> MutableDocument:
    labels = metadata.get("labels") or {}
    return metadata | {"labels": pick(labels, list(labels)[:_FEW])} if weight.is_heavy(labels) else metadata


def for_scheduling(pod: Mapping[str, Any]) -> MutableDocument:
    """Keep what decides whether another pod can be scheduled near this one (scheduling.py, topology.py)."""
    spec = pod.get("spec") or {}
    kept = {
        "metadata": pick(pod["metadata"], _METADATA),
        "spec": pick(spec, ("nodeName", "affinity", "overhead", "resources", "priority"))
        | _pick_in_lists(spec, ("initContainers", "containers"), _CONTAINER_RESOURCES),
        "status": pick(pod.get("status"), ("phase",)),
    }
    if not weight.is_heavy(kept):
        return kept
    return kept | {"metadata": _with_few_labels(kept["metadata"]), "spec": _least_for_scheduling(kept["spec"])}


def _least_for_scheduling(spec: MutableDocument) -> MutableDocument:
    """Replace the containers by the sum of their requests, and keep the affinity only if it is light."""
    amounts = {name: str(amount) for name, amount in scheduling.requests(spec).items() if amount and name != "pods"}
    native_first = sorted(amounts, key=lambda name: "/" in name)
    kept = pick(spec, ("nodeName", "priority")) | {"overhead": pick(amounts, native_first[:_FEW])}
    return kept if weight.is_heavy(spec.get("affinity")) else kept | pick(spec, ("affinity",))


def _pick_in_lists(document: Mapping[str, Any], lists: Iterable[str], keys: tuple[str, ...]) -> MutableDocument:
    """Return those of the lists that the document has, with only `keys` in each item."""
    return {name: [pick(item, keys) for item in items or ()] for name, items in pick(document, lists).items()}
