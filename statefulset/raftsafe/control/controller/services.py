"""Recreates a deleted Service of the store, without which pods are denied or wait. It never changes one that exists."""

import logging
import time
from collections.abc import Callable, Mapping
from typing import Final

from raftsafe.install.installation import CONTROL, STATEFULSET
from raftsafe.kube import ownership
from raftsafe.kube.api import NAMES_ONLY, Api
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument
lazy from raftsafe.install import manifests  # a YAML parser costs memory, and most installations never need it

log = logging.getLogger("safe-control")

_NAMES: Final = ("safe-peers", "safe-delivery", "safe-admin", CONTROL)
_RECREATE_AFTER_SECONDS: Final = 5.0
"""How long a Service must be missing. `helm uninstall` deletes it just before the StatefulSet."""
_MANAGED_BY: Final = "app.kubernetes.io/managed-by"


def _restored(packaged: MutableDocument, statefulset: MutableDocument) -> MutableDocument:
    """Return a packaged Service, marked as a part of the StatefulSet's Helm release if there is one."""
    annotations = ownership.annotations_of(statefulset)
    release = {key: annotations[key] for key in (ownership.RELEASE, ownership.RELEASE_NAMESPACE) if key in annotations}
    if not release:
        return packaged
    labels = {**packaged["metadata"]["labels"], _MANAGED_BY: "Helm"}
    return {**packaged, "metadata": {**packaged["metadata"], "labels": labels, "annotations": release}}


def _packaged(namespace: str) -> Mapping[str, MutableDocument]:
    """Return the Services of this release's manifests, by name."""
    documents = manifests.install(manifests.load(), manifests.Options(namespace=namespace))
    return {document["metadata"]["name"]: document for document in documents if document["kind"] == "Service"}


class Services:
    def __init__(self, api: Api, namespace: str, now: Callable[[], float] = time.monotonic) -> None:
        self._api = api
        self._namespace = namespace
        self._now = now
        self._missing_since: dict[str, float] = {}

    def restore(self) -> None:
        """Create the Services that have been missing for a while, unless the store is being uninstalled.

        Raises UnavailableError or ForbiddenError.
        """
        path = kube_paths.SERVICES.within(self._namespace)
        now = self._now()
        existing = {service["metadata"]["name"] for service in self._api.items(path, NAMES_ONLY)}
        self._missing_since = {name: self._missing_since.get(name, now) for name in _NAMES if name not in existing}
        due = [name for name, since in self._missing_since.items() if now - since >= _RECREATE_AFTER_SECONDS]
        if not due:
            return
        statefulset = self._api.get(kube_paths.STATEFUL_SETS.one(self._namespace, STATEFULSET))
        if statefulset is None or statefulset["metadata"].get("deletionTimestamp"):
            self._missing_since = {}
            return
        packaged = _packaged(self._namespace)
        for name in due:
            if self._api.create(path, _restored(packaged[name], statefulset)) is not None:
                log.warning("the Service %s was missing, and has been created", name)
            del self._missing_since[name]
