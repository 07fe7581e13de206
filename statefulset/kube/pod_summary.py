"""Reduces pods to the fields that are read, for lists that grow with the cluster. Pure.

A whole injected pod takes about 70 KiB as a document, and its metadata alone a third of that, mostly `managedFields`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

Document = dict[str, Any]

_METADATA: Final = ("name", "namespace", "uid", "labels", "creationTimestamp", "deletionTimestamp")
_CONTAINER_STATUS: Final = ("name", "state", "lastState")
_CONTAINER_RESOURCES: Final = ("resources", "restartPolicy")
_MAX_SETTING_CHARS: Final = 256
_MAX_MESSAGE_CHARS: Final = 4096


def pick(document: Mapping[str, Any] | None, keys: Iterable[str]) -> Document:
    """Return those of the keys that the document has, with their values."""
    return {key: document[key] for key in keys if key in document} if document else {}


def settings(metadata: Mapping[str, Any], keys: Iterable[str]) -> Document:
    """Return these annotations, of which only the first words are read. Long ones are cut."""
    return {
        key: text if len(text) <= _MAX_SETTING_CHARS else " ".join(text.split())[:_MAX_SETTING_CHARS]
        for key, text in pick(metadata.get("annotations"), keys).items()
    }


def controller(metadata: Mapping[str, Any]) -> Document:
    """Return the field `ownerReferences` with only the controller, or {} if the object has no owners."""
    controllers = [each for each in metadata.get("ownerReferences") or () if each.get("controller")]
    return {"ownerReferences": controllers[:1]} if "ownerReferences" in metadata else {}


def of_event(event: Mapping[str, Any]) -> Document:
    """Keep what an Event says about which object, and when. The API server does not limit every Event's message."""
    kept = pick(event, ("involvedObject", "reason", "message", "lastTimestamp", "eventTime"))
    return kept | ({"message": kept["message"][:_MAX_MESSAGE_CHARS]} if kept.get("message") else {})


def for_status(pod: Mapping[str, Any]) -> Document:
    """Keep what says whether a pod runs and why not: its node, its init containers' images, and most of its status."""
    spec, status = pod.get("spec") or {}, pod.get("status") or {}
    return {
        "metadata": pick(pod["metadata"], _METADATA),
        "spec": pick(spec, ("nodeName",)) | _pick_in_lists(spec, ("initContainers",), ("name", "image")),
        "status": pick(status, ("phase", "reason", "conditions"))
        | _pick_in_lists(status, ("initContainerStatuses", "containerStatuses"), _CONTAINER_STATUS),
    }


def for_scheduling(pod: Mapping[str, Any]) -> Document:
    """Keep what decides whether another pod can be scheduled near this one (scheduling.py, topology.py)."""
    spec = pod.get("spec") or {}
    return {
        "metadata": pick(pod["metadata"], _METADATA),
        "spec": pick(spec, ("nodeName", "affinity", "overhead", "resources", "priority"))
        | _pick_in_lists(spec, ("initContainers", "containers"), _CONTAINER_RESOURCES),
        "status": pick(pod.get("status"), ("phase",)),
    }


def _pick_in_lists(document: Mapping[str, Any], lists: Iterable[str], keys: tuple[str, ...]) -> Document:
    """Return those of the lists that the document has, with only `keys` in each item."""
    return {name: [pick(item, keys) for item in items or ()] for name, items in pick(document, lists).items()}
