"""Recognizes pods that ask for a restart of their workload after a change (`raftsafe.io/notify: restart`). Pure."""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.control.injector.annotations import PREFIX
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.lenient import convert
from raftsafe.model.kube.workload import JOB_KINDS, Metadata
from raftsafe.sidecar.settings.notify_rule import RESTART

NOTIFY: Final = f"{PREFIX}notify"
WORKLOADS: Final = {"Deployment": "deployments", "StatefulSet": "statefulsets", "DaemonSet": "daemonsets"}
"""The API resource name of each kind that replaces its pods when its template changes."""
REPLICA_SET: Final = "ReplicaSet"
"""The kind that a Deployment owns, and that in turn owns its pods."""


def wants_restart(annotations: Mapping[str, str] | None) -> bool:
    return (annotations or {}).get(NOTIFY, "").split()[:1] == [RESTART]


def owner(metadata: Mapping[str, Any]) -> tuple[str, str]:
    """Return the kind and name of an object's controller, or ("", "") if it has none.

    An object declares its own owner, and Kubernetes accepts any name for it. An impossible one counts as none.
    """
    found = convert(metadata, Metadata).controller
    return (found.kind, found.name) if found and kube_paths.is_object_name(found.name) else ("", "")


def is_job(metadata: Mapping[str, Any]) -> bool:
    return owner(metadata)[0] in JOB_KINDS


def warnings(metadata: Mapping[str, Any]) -> list[str]:
    """Return a warning if the pod asks for a restart but belongs to no workload that can be restarted.

    A Job needs none: its pod completes, and a rotation with overlap waits for that.
    """
    kind, name = owner(metadata)
    if not wants_restart(metadata.get("annotations")) or kind in (*WORKLOADS, REPLICA_SET, *JOB_KINDS):
        return []
    owner_text = f"of {kind} {name}" if kind else "without a workload"
    return [f"{NOTIFY}: a pod {owner_text} is not restarted after a change; only pods of {', '.join(WORKLOADS)} are"]
