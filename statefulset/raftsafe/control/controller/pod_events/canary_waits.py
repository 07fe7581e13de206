"""Finds the new pods that wait for a canary. They have no connection to the store, and that is no problem. Pure."""

from collections.abc import Iterable, Mapping
from typing import Any

from raftsafe.model.api.answers import Canary
from raftsafe.model.canaries import Way
from raftsafe.model.kube.lenient import convert
from raftsafe.model.kube.workload import Metadata


def waiting_workloads(canaries: Iterable[Canary]) -> set[str]:
    """Return the workloads (namespace/Kind/name) whose new pods may have to wait for a first pod."""
    return {
        first.workload
        for canary in canaries
        if canary.state == "running" and not (canary.is_released or canary.is_paused or canary.is_blocked)
        for first in canary.first_pods
        if first.way != Way.NONE
    }


def workload_name(pod: Mapping[str, Any]) -> str:
    """Return the name that a plan has for the workload of a pod, which is given by its metadata."""
    return f"{pod['namespace']}/{convert(pod, Metadata).canary_workload.kind_and_name}"
