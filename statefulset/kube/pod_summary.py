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


def pick(document: Mapping[str, Any] | None, keys: Iterable[str]) -> Document:
    """Return those of the keys that the document has, with their values."""
    return {key: document[key] for key in keys if key in document} if document else {}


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
