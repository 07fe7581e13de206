"""Small operations on single objects: Secrets, ConfigMaps, PVCs and Events."""

import base64
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Literal

from raftsafe.install.installation import NODE_LABELS
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import ACCOUNT, in_cluster
from raftsafe.model.kube import kube_paths
from raftsafe.model.kube.documents import MutableDocument

Kind = Literal["secret", "config_map"]

_RESOURCES: Final = {"secret": kube_paths.SECRETS, "config_map": kube_paths.CONFIG_MAPS}
LABELS: Final = {**NODE_LABELS, "app.kubernetes.io/part-of": "raftsafe"}


class Objects:
    """Secrets and ConfigMaps of one namespace, as the pod that this process runs in."""

    def __init__(self, namespace: str, account: Path = ACCOUNT, environ: Mapping[str, str] = os.environ) -> None:
        """Raises ForbiddenError outside a pod."""
        self._api = Api(in_cluster(account, environ))
        self._namespace = namespace

    def get(self, kind: Kind, name: str) -> dict[str, bytes] | None:
        """Return the object's data, or None if it does not exist."""
        document = self._api.get(_RESOURCES[kind].one(self._namespace, name))
        if document is None:
            return None
        data = document.get("data") or {}
        if kind == "config_map":
            return {key: value.encode() for key, value in data.items()}
        return {key: base64.b64decode(value) for key, value in data.items()}

    def claim_uid(self, name: str) -> str:
        """Return the UID of a PersistentVolumeClaim, or "" if it does not exist."""
        claim = self._api.get(kube_paths.CLAIMS.one(self._namespace, name))
        return str(claim["metadata"]["uid"]) if claim else ""

    def create(self, kind: Kind, name: str, data: Mapping[str, bytes], about: str) -> bool:
        """Create the object unless it exists, and return whether it was created. `about` becomes an annotation."""
        if kind == "secret":
            encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
        else:
            encoded = {key: value.decode() for key, value in data.items()}
        body = {
            "metadata": {"name": name, "labels": LABELS, "annotations": {"raftsafe.io/about": about}},
            "data": encoded,
        }
        return self._api.create(_RESOURCES[kind].within(self._namespace), body) is not None


def write_event(api: Api, event: MutableDocument) -> None:
    """Updates the message, time and object of the Event of this name, or creates it. Raises what Api raises."""
    path = kube_paths.EVENTS.within(event["metadata"]["namespace"])
    changes = {key: event[key] for key in ("message", "lastTimestamp", "involvedObject")}
    if api.patch(kube_paths.below(path, event["metadata"]["name"]), changes) is None:
        api.create(path, event)
