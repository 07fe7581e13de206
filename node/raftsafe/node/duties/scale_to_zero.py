"""Stops a store whose StatefulSet is scaled to 0, also while safe-control is down.

The StatefulSet controller may delete a running member only if safe-control allows it, because admission cannot tell
scaling from an update (statefulset/base/control/webhook.yaml). A store that is scaled to 0 has no quorum to protect, so
any member deletes all its pods. Every other deletion, including scaling from five to three, waits for safe-control.
"""

import asyncio
import json
import logging
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlencode

from raftsafe.model.kube import kube_paths
from raftsafe.node.base.ticks import next_tick
from raftsafe.node.kube.kube_api import ApiUnavailable, KubeApi

log = logging.getLogger("node.scale")

CHECK_INTERVAL_SECONDS: Final = 10.0
STATEFULSET: Final = "safe"
GONE_STATUSES: Final = (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT)
"""The responses to a deletion if the pod no longer exists, or has been recreated."""


class ScaleToZero:
    """Follows the StatefulSet of the store in `namespace`."""

    def __init__(self, api: KubeApi, namespace: str) -> None:
        self._api = api
        self._owner_path = kube_paths.STATEFUL_SETS.one(namespace, STATEFULSET)
        self._pods_path = kube_paths.PODS.within(namespace)

    async def run(self) -> None:
        while True:
            await next_tick(CHECK_INTERVAL_SECONDS)
            await self.check()

    async def check(self) -> None:
        """Delete the store's pods if it is scaled to 0. After a failure, the next check tries again."""
        try:
            if (owner := await self._read_if_scaled_to_zero()) is None:
                return
            pods = await self._list_pods(owner)
            # Read again, because the list may have the new pods of a store that was scaled up meanwhile.
            if pods and await self._read_if_scaled_to_zero():
                log.warning("the StatefulSet is scaled to 0: deleting %s", ", ".join(pods))
                # All at once, because this node stops when its own pod is deleted.
                await asyncio.gather(*(self._delete(name, uid) for name, uid in pods.items()))
        except ApiUnavailable as error:
            log.warning("the StatefulSet is scaled to 0, but the API server did not delete its pods: %s", error)
        except ValueError, LookupError, TypeError, AttributeError:
            log.warning("cannot check whether the StatefulSet is scaled to 0: the API server's response is invalid")

    async def _read_if_scaled_to_zero(self) -> Any:
        """Return the StatefulSet if a consistent read shows that it has no replicas, and otherwise None."""
        try:
            owner = await self._get(self._owner_path)
        except ApiUnavailable:  # other parts of the node report an unavailable API server
            return None
        return owner if owner["spec"].get("replicas") == 0 else None

    async def _list_pods(self, owner: Any) -> dict[str, str]:
        """Return the UID of each of the StatefulSet's pods that is not terminating, by name."""
        labels = owner["spec"]["selector"].get("matchLabels", {})
        query = urlencode({"labelSelector": kube_paths.labels(labels)})
        listed = [pod["metadata"] for pod in (await self._get(f"{self._pods_path}?{query}"))["items"]]
        return {
            pod["name"]: pod["uid"]
            for pod in listed
            if "deletionTimestamp" not in pod
            and any(reference["uid"] == owner["metadata"]["uid"] for reference in pod.get("ownerReferences", ()))
        }

    async def _get(self, path: str) -> Any:
        status, _, body = await self._api.request("GET", path)
        if status != HTTPStatus.OK:
            raise ApiUnavailable(f"it returned {status}")
        return json.loads(body)

    async def _delete(self, name: str, uid: str) -> None:
        status, _, _ = await self._api.request(
            "DELETE", kube_paths.below(self._pods_path, name), {"preconditions": {"uid": uid}}
        )
        if status >= HTTPStatus.MULTIPLE_CHOICES and status not in GONE_STATUSES:
            hint = "; apply the manifests of this release" if status == HTTPStatus.FORBIDDEN else ""
            raise ApiUnavailable(f"it returned {status} for {name}{hint}")
