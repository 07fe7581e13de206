"""Decides which failed notification checks of sidecars are worth a warning. Pure.

A sidecar cannot tell a wrong process name from an application that has not started, for example behind a slow init
container. The pod's status can, so doctor and safe-control compare the two.

In a sidecar's report (*receipt*), `notify_check` says why a signal would not reach the application now, and `notify` is
the error of a notification that was really attempted.
"""

from collections.abc import Iterable
from typing import Final

from raftsafe.kube import pod_status
from raftsafe.model.api.answers import Sidecar
from raftsafe.model.kube.documents import Document
from raftsafe.sidecar.wire.reasons import NotifyWords

ENTRYPOINT_MS: Final = 30_000
"""How long a Ready pod has to start its process. Without a readiness probe, it is Ready while an entrypoint runs."""
NEVER_READY_MS: Final = 600_000
"""Time after which running containers count as started although the pod is not Ready."""


def failing(receipts: Iterable[Sidecar]) -> list[Sidecar]:
    """Return the connected sidecars whose check fails, except those already reported for a failed notification."""
    return [receipt for receipt in receipts if receipt.connected and receipt.notify_check and not receipt.notify]


def may_be_starting(receipt: Sidecar) -> bool:
    """Return whether the check found no process, which is normal until the application starts."""
    return NotifyWords.NOT_RUNNING in (receipt.notify_check or "")


def is_confirmed(receipt: Sidecar, pod: Document, now_ms: int) -> bool:
    """Return whether the pod's status shows that the application has started, so that the failure is real.

    A Ready pod counts at once, or after ENTRYPOINT_MS if the check only found no process. A pod that is not Ready
    counts once all its containers have run for NEVER_READY_MS. A terminating pod never counts.
    """
    if pod["metadata"].get("deletionTimestamp"):
        return False
    if pod_status.is_ready(pod):
        ready_ms = now_ms - pod_status.ms(pod_status.condition(pod, "Ready").get("lastTransitionTime"))
        return ready_ms >= ENTRYPOINT_MS or not may_be_starting(receipt)
    containers = (pod.get("status") or {}).get("containerStatuses") or ()
    running = [(container.get("state") or {}).get("running") for container in containers]
    return bool(running) and all(
        state and now_ms - pod_status.ms(state.get("startedAt")) >= NEVER_READY_MS for state in running
    )
