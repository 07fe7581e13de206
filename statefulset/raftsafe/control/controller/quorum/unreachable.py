"""Marks the pod of an unreachable member not ready, so that the disruption budget makes drains wait for it.

When a Kubernetes node fails, its pods stay Ready until the node controller notices, which takes about 50 s. The other
members notice within seconds. The mark needs no cleanup: a running kubelet restores its own view of the condition.

Every replica does this in its own thread. The holder of the Lease may have failed with the same Kubernetes node, and
its other tasks can each wait seconds for the failed member.
"""

import logging
import threading
import time
from collections.abc import Callable, Collection
from typing import Final

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.store import Store
from raftsafe.install.installation import NODE_SELECTOR
from raftsafe.kube import pod_status
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import routes
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.errors import describe_unexpected
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

log = logging.getLogger("safe-control")

INTERVAL_SECONDS: Final = 1.0
STORE_TIMEOUT_SECONDS: Final = 2.0
"""Short, because a request may go to the failed member."""
CA_REFRESH_SECONDS: Final = 10.0
"""How often the store's CA is read. No error announces a rotation, because the connection for polling stays open."""


def watch_members(
    api: Api,
    store: Store,
    namespace: str,
    authority: Callable[[], str],
    stop: threading.Event,
    interval: float = INTERVAL_SECONDS,
) -> None:
    """Mark unreachable members until `stop` is set, and then close `store`. `authority` returns the store's CA."""
    with store:
        refresh_at = 0.0
        while not stop.wait(interval):
            try:
                if time.monotonic() >= refresh_at:
                    store.trust(authority())
                    refresh_at = time.monotonic() + CA_REFRESH_SECONDS
                mark_not_ready(api, store, namespace, store.get(routes.STATUS))
            except (ClientError, UnavailableError, ForbiddenError) as error:
                log.debug("cannot check for unreachable members: %s", error)  # the controller reports the same cause
                refresh_at = 0.0  # the CA may be missing or out of date
            except Exception as error:  # nothing would restart this thread
                log.error("cannot check for unreachable members: internal error: %s", describe_unexpected(error))


def is_unreachable(name: str, statuses: Collection[Status]) -> bool:
    """Return whether a majority of the voters have a quorum without this voter, and no node is connected to it."""
    # The witnesses are the ready store nodes that count `name` as a voter.
    witnesses = [status for status in statuses if status.ready and name in status.voters]
    if not witnesses or any(name == status.name or name in status.connected for status in statuses):
        return False
    return all(2 * len(witnesses) > len(status.voters) for status in witnesses)


def mark_not_ready(api: Api, store: Store, namespace: str, status: Status) -> None:
    """Mark the Ready pods of unreachable voters as not ready, starting from any node's `status`. Raises
    UnavailableError, ForbiddenError or ClientError.
    """
    suspects = set(status.voters) - {status.name, *status.connected}
    if not suspects:
        return
    path = kube_paths.PODS.within(namespace)
    # Pods are read first, so that the patch fails for one that has restarted or reconnected since.
    pods = {pod["metadata"]["name"]: pod for pod in api.items(path, labelSelector=NODE_SELECTOR)}
    ready = [name for name in sorted(suspects) if name in pods and pod_status.is_serving(pods[name])]
    if not ready:
        return
    statuses = store.statuses([name for name in status.voters if name not in suspects]).values()
    try:
        for name in ready:
            if is_unreachable(name, statuses) and api.patch(
                kube_paths.below(path, name, "status"), _not_ready(pods[name])
            ):
                log.warning("marked pod %s not ready: the other members cannot reach it", name)
    except ForbiddenError as error:
        log.warning("cannot mark an unreachable member not ready: %s; are the manifests as new as this image?", error)


def _not_ready(pod: MutableDocument) -> MutableDocument:
    """Return the patch that sets the pod's Ready condition to False.

    Like the node controller, it gives no reason, whereas a kubelet always gives one. `Status.is_abandoned` relies on
    that to recognize a pod on a failed Kubernetes node.
    """
    mark = {
        "type": "Ready",
        "status": "False",
        "lastTransitionTime": utc_now(),
        "message": "the other members of the store cannot reach this pod",
    }
    conditions = [mark if condition["type"] == "Ready" else condition for condition in pod["status"]["conditions"]]
    return {"metadata": {"resourceVersion": pod["metadata"]["resourceVersion"]}, "status": {"conditions": conditions}}
