"""Pure functions that read the status of pods and Nodes."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftsafe.model.errors import HINT, LAST_AUDIT_LINES, NODE_ERROR
from raftsafe.model.kube.documents import Document
from raftsafe.model.kube.timestamps import milliseconds

# What safe-control says in its probe and in Events, where `safe doctor` looks for it.
TOKEN_REJECTED: Final = "the API server rejects its token"  # noqa: S105 - a message
SERVER_UNTRUSTED: Final = "it cannot verify the API server's certificate"
CORDONED: Final = "has been cordoned"

NORMAL_STATES: Final = (("waiting", "PodInitializing"), ("terminated", "Completed"))
"""Container states that are no problem: it has not started yet, or it has completed."""
FAILED_MOUNT: Final = "FailedMount"
"""The reason of the kubelet's Event for a volume that it cannot set up."""
MAX_PROBLEM_LENGTH: Final = 500
"""A longer description of a container's problem is truncated."""
_AUDIT: Final = re.compile(r'^\{"|"\}$|^\}$')
"""Matches a JSON line of the audit log, or the end of one, because the kubelet keeps only a log's last 2048 bytes."""


def ms(moment: str | None) -> int:
    """Convert an API server timestamp to milliseconds since the epoch, or to 0."""
    return milliseconds(moment)


def condition(document: Document, kind: str) -> Document:
    """Return the condition of this type from a pod or a Node, or an empty mapping."""
    conditions = (document.get("status") or {}).get("conditions") or ()
    return next((entry for entry in conditions if entry["type"] == kind), {})


def machine(pod: Document) -> str:
    """Return the name of the pod's Kubernetes node, or "" until it is scheduled."""
    return str((pod.get("spec") or {}).get("nodeName") or "")


def not_ready_since(node: Document) -> int | None:
    """Return when a Node stopped being Ready, in milliseconds since the epoch, or None if it is Ready."""
    ready = condition(node, "Ready")
    return None if ready.get("status") in (None, "True") else ms(ready.get("lastTransitionTime"))


def is_ready(pod: Document) -> bool:
    """Return whether the pod's Ready condition is true, even if it is terminating."""
    return condition(pod, "Ready").get("status") == "True"


def uid(pod: Document) -> str:
    return str(pod["metadata"]["uid"])


def is_serving(pod: Document) -> bool:
    """Return whether the pod is Ready and not terminating."""
    return is_ready(pod) and not pod["metadata"].get("deletionTimestamp")


def _containers(pod: Document) -> Iterator[Document]:
    status = pod.get("status") or {}
    for kind in ("initContainerStatuses", "containerStatuses"):
        yield from status.get(kind) or ()


def _states(container: Document) -> Iterator[tuple[str, Document]]:
    """Yield the kind ("waiting" or "terminated") and the details of a container's states. The details are empty if it
    is not in that state. Its previous state is included, unless the container has since completed successfully.
    """
    current = container.get("state") or {}
    previous = container.get("lastState") or {}
    completed = (current.get("terminated") or {}).get("exitCode") == 0
    for state in (current,) if completed else (current, previous):
        for kind in ("waiting", "terminated"):
            yield kind, state.get(kind) or {}


def placed(pod: Document) -> bool:
    """Return false if the pod's status says that it could not be scheduled."""
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return not any(entry["type"] == "PodScheduled" and entry["status"] != "True" for entry in conditions)


def ended(pod: Document) -> bool:
    """Return whether the pod has terminated, so that none of its containers will run again."""
    return (pod.get("status") or {}).get("phase") in ("Failed", "Succeeded")


def restarts(pod: Document) -> dict[str, int]:
    """Return the restart count of each container."""
    return {container["name"]: int(container.get("restartCount", 0)) for container in _containers(pod)}


def is_container_running(pod: Document, name: str) -> bool:
    return any(each["name"] == name and "running" in (each.get("state") or {}) for each in _containers(pod))


def _is_problem(kind: str, state: Document) -> bool:
    return bool(state.get("reason")) and (kind, state["reason"]) not in NORMAL_STATES


def _describe_state(state: Document) -> str:
    """Describe a container state: its reason, its exit code, and the cause from its termination message."""
    code = f" with code {state['exitCode']}" if state.get("exitCode") else ""
    return f"{state['reason']}{code} {_cause((state.get('message') or '').strip().splitlines())}".strip()


def _cause(log: Sequence[str]) -> str:
    """Return the error line at the end of a container's log, followed by its hint if there is one.

    The error line is the last one that starts with "safe-node: ", or else the last line. If that line is a hint, the
    error is the line before it. Audit lines go to another stream and can appear anywhere, so they are skipped. So is
    the remark at exit that the last audit lines could not be written.
    """
    lines = [line for line in log if line.strip() and not _AUDIT.search(line) and LAST_AUDIT_LINES not in line]
    error_index = max(
        (index for index, line in enumerate(lines) if line.startswith(NODE_ERROR)), default=len(lines) - 1
    )
    if error_index > 0 and HINT in lines[error_index]:
        error_index -= 1
    hint = "".join(line[line.index(HINT) :] for line in lines[error_index + 1 : error_index + 2] if HINT in line)
    return " ".join([*lines[error_index : error_index + 1], hint]).strip()


def problem(pod: Document) -> str:
    """Describe why a pod is not running, in the words of the scheduler and the kubelet, or return ""."""
    status = pod.get("status") or {}
    problems = []
    for container in _containers(pod):
        descriptions = [
            f"{container['name']}: {_describe_state(state)}"
            for kind, state in _states(container)
            if _is_problem(kind, state)
        ]
        # CrashLoopBackOff says less than the way in which the container exited.
        problems += [line for line in descriptions if "CrashLoopBackOff" not in line or len(descriptions) == 1]
    # No container has a problem, so report why the pod is not scheduled, if that is the case.
    if not problems:
        problems = [
            f"{entry.get('reason', entry['type'])}: {entry['message']}"
            for entry in status.get("conditions") or ()
            if entry["type"] == "PodScheduled" and entry["status"] == "False" and entry.get("message")
        ]
    return "; ".join(line[:MAX_PROBLEM_LENGTH] for line in dict.fromkeys(problems)) or str(status.get("reason") or "")
