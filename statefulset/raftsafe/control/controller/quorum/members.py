"""Keeps the store's members as its StatefulSet declares them: their number, and the pods that are stuck."""

import logging
import time
from collections.abc import Callable

from raftsafe.client.errors import ClientError
from raftsafe.control.controller.quorum import stuck_pods, update_hold
from raftsafe.control.controller.quorum.disruptions import DisruptionCheck
from raftsafe.control.controller.quorum.update_events import HoldReporter
from raftsafe.control.controller.refusals import Refusals
from raftsafe.control.controller.store import Store
from raftsafe.install import installation
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api import requests, routes
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

log = logging.getLogger("safe-control")


def target_size(replicas: int, status: Status) -> int | None:
    """Return the size to which the store must be resized, or None to leave it. Zero replicas means that the store is
    stopped, so it keeps its members.
    """
    # If the store reports no target size, use its current number of voters.
    size = status.size or len(status.voters)
    return replicas if replicas and replicas != size else None


class Members:
    """`disruptions` checks whether a member may be stopped, by default through `store`. `now` returns monotonic
    seconds.
    """

    def __init__(
        self,
        api: Api,
        store: Store,
        namespace: str,
        refusals: Refusals,
        disruptions: DisruptionCheck | None,
        now: Callable[[], float],
    ) -> None:
        self._api = api
        self._store = store
        self._namespace = namespace
        self._refusals = refusals
        self._disruptions = disruptions or DisruptionCheck(api, store, namespace)
        self._now = now
        # Records an Event while the store's rolling update waits to protect the quorum.
        self._holds = HoldReporter(api)
        self._stuck_since: dict[str, float] = {}  # UID of a pod or PVC -> when it was first found stuck

    def reconcile(self) -> None:
        """Delete stuck pods, and resize the store to match the replicas of its StatefulSet."""
        if (statefulset := self.read_statefulset()) is None:
            return
        try:
            self._delete_stuck(statefulset)
        except ForbiddenError as error:
            log.warning("pods that fail to start are not recreated: %s; are the manifests as new as this image?", error)
            self._refusals.on_store(self._namespace, "a pod or PVC that holds up the update is not deleted", error)
        try:
            size = target_size(statefulset["spec"].get("replicas", 1), self._store.get(routes.STATUS))
            if size is not None:
                self._store.send(routes.RESIZE, body=requests.Size(size=size))
                log.info("scaling the store to %d members, to match its StatefulSet", size)
        except ClientError as error:
            if error.is_token_refused:
                self._refusals.of_token(statefulset, error)
            raise UnavailableError(f"members: {error.message}") from None
        self._refusals.forget_token()

    def read_statefulset(self) -> MutableDocument | None:
        """Return the store's StatefulSet, or None if it does not exist."""
        return self._api.get(kube_paths.STATEFUL_SETS.one(self._namespace, installation.STATEFULSET))

    def _delete_stuck(self, owner: MutableDocument) -> None:
        """Delete the pods and PVCs that the StatefulSet controller would never replace or remove.

        An object is deleted only after it has been stuck for some time, and a pod only if the store can spare it.
        `owner` is the store's StatefulSet.
        """
        status = owner.get("status") or {}
        replicas = owner["spec"].get("replicas", 1)
        # Nothing can be stuck while the StatefulSet has exactly its pods, and all are updated and ready.
        if all(status.get(count, 0) == replicas for count in ("replicas", "updatedReplicas", "readyReplicas")):
            self._stuck_since = {}
            self._holds.report(owner, (), self._now())
            return
        pods = list(self._api.items(kube_paths.PODS.within(self._namespace), labelSelector=installation.NODE_SELECTOR))
        pvcs = self._read_pvcs(owner)
        now_ms = time.time_ns() // 1_000_000
        stuck = [*stuck_pods.stuck(owner, pods, now_ms), *self._check_pending_deletion(owner, pods, now_ms)]
        to_delete = {f"pods/{pod['metadata']['name']}": pod for pod in stuck}
        # A PVC is not removed while a pod uses it, so that pod is deleted too.
        for pvc in stuck_pods.never_bound(owner, pvcs):
            name = pvc["metadata"]["name"]
            to_delete[f"persistentvolumeclaims/{name}"] = pvc
            to_delete |= {f"pods/{pod['metadata']['name']}": pod for pod in pods if stuck_pods.uses_pvc(pod, name)}
        now = self._now()
        self._stuck_since = {
            item["metadata"]["uid"]: self._stuck_since.get(item["metadata"]["uid"], now) for item in to_delete.values()
        }
        for path, item in to_delete.items():
            name = item["metadata"]["name"]
            uid = item["metadata"]["uid"]
            if now - self._stuck_since[uid] < stuck_pods.STUCK_TIMEOUT_SECONDS:
                continue
            if path.startswith("pods/") and self._disruptions.obstacles(name):
                continue
            if self._api.delete(kube_paths.NAMESPACES.named(self._namespace, *path.split("/")), uid=uid):
                log.warning("deleted %s: the StatefulSet has changed, and its controller has not done so", path)

    def _check_pending_deletion(
        self, owner: MutableDocument, pods: list[MutableDocument], now_ms: int
    ) -> list[MutableDocument]:
        """Report an update or a scale-down that must wait. If it need not, return the pod that it deletes next.

        After a denial, the StatefulSet controller retries when a pod changes, and otherwise with a backoff of up to
        1000 s. So if it does not delete this pod soon, safe-control does.
        """
        deletion = update_hold.pending_deletion(owner, pods)
        obstacles = self._disruptions.obstacles(deletion.pod) if deletion else []
        self._holds.report(owner, pods, self._now(), obstacles)
        if deletion is None or obstacles or not update_hold.may_proceed(owner, pods, now_ms):
            return []
        return [pod for pod in pods if pod["metadata"]["name"] == deletion.pod]

    def _read_pvcs(self, owner: MutableDocument) -> list[MutableDocument]:
        """Return the existing PVCs of the StatefulSet's pods."""
        templates = [template["metadata"]["name"] for template in owner["spec"].get("volumeClaimTemplates") or ()]
        names = [
            f"{template}-{pod}" for template in templates for pod in installation.pod_names(owner["spec"]["replicas"])
        ]
        pvcs = (self._api.get(kube_paths.CLAIMS.one(self._namespace, name)) for name in names)
        return [pvc for pvc in pvcs if pvc is not None]
