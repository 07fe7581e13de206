"""Reads and creates single Secrets and ConfigMaps, as the pod this process runs in."""

from __future__ import annotations

import base64
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Literal

from statefulset import reader
from statefulset.installation import NODE_LABELS
from statefulset.kube.api import Api
from statefulset.kube.endpoint import Endpoint, Login
from statefulset.kube.errors import ForbiddenError
from statefulset.kube.files import MAX_FILE

Kind = Literal["secret", "config_map"]

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
_PLURAL: Final = {"secret": "secrets", "config_map": "configmaps"}
_NO_CLUSTER: Final = "this process cannot speak to the API server of a cluster"
LABELS: Final = {**NODE_LABELS, "app.kubernetes.io/part-of": "raftsafe"}


def in_cluster(account: Path = ACCOUNT, environ: Mapping[str, str] = os.environ) -> Endpoint:
    """The API server of a pod. `account`: folder with `token` and `ca.crt`; the token is read for each request, because
    the kubelet renews it.

    Raises ForbiddenError when this is no pod of a cluster."""
    host, port = (environ.get(f"KUBERNETES_SERVICE_{part}") for part in ("HOST", "PORT"))
    if not host or not port:
        raise ForbiddenError(f"{_NO_CLUSTER}: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")

    def login() -> Login:
        return Login(f"Bearer {_read(account / 'token')}")

    login()
    host = f"[{host}]" if ":" in host else host
    return Endpoint(f"https://{host}:{port}", login, authority=_read(account / "ca.crt"))


def _read(path: Path) -> str:
    try:
        text = reader.setting(path, MAX_FILE, str(path)).decode("ascii", "ignore").strip()
    except reader.ReadError as error:
        raise ForbiddenError(f"{_NO_CLUSTER}: {error}") from None
    if not text:
        raise ForbiddenError(f"{_NO_CLUSTER}: {path} is empty")
    return text


class Objects:
    """Secrets and ConfigMaps of one namespace."""

    def __init__(self, namespace: str, account: Path = ACCOUNT, environ: Mapping[str, str] = os.environ) -> None:
        """Raises ForbiddenError when this is no pod of a cluster."""
        self._api = Api(in_cluster(account, environ))
        self._path = f"/api/v1/namespaces/{namespace}"

    def get(self, kind: Kind, name: str) -> dict[str, bytes] | None:
        """What the object holds, by key; None if there is none."""
        found = self._api.get(f"{self._path}/{_PLURAL[kind]}/{name}")
        if found is None:
            return None
        data = found.get("data") or {}
        if kind == "config_map":
            return {key: value.encode() for key, value in data.items()}
        return {key: base64.b64decode(value) for key, value in data.items()}

    def create(self, kind: Kind, name: str, data: Mapping[str, bytes], about: str) -> bool:
        """Whether it is ours now; False if there was one already, which is then left as it is.

        `about`: a sentence for whoever finds the object."""
        if kind == "secret":
            encoded = {key: base64.b64encode(value).decode() for key, value in data.items()}
        else:
            encoded = {key: value.decode() for key, value in data.items()}
        body = {
            "metadata": {"name": name, "labels": LABELS, "annotations": {"raftsafe.io/about": about}},
            "data": encoded,
        }
        return self._api.create(f"{self._path}/{_PLURAL[kind]}", body) is not None
