"""Maintains the webhook's serving certificate.

All replicas share one CA, which is stored in a Secret and which the API server trusts only for this webhook. Each
replica gets its own leaf certificate from `safe-node serving-certificate`, and renews it in the live TLS context. No
key is written to disk.
"""

from __future__ import annotations

import base64
import json
import ssl
import subprocess
from collections.abc import Mapping
from typing import Any, Final

from node import tls_key
from node.model import kube_paths
from statefulset.kube.api import Api
from statefulset.kube.errors import UnavailableError

SECRET: Final = "raftsafe-webhook"  # noqa: S105 - the name of an object
KEYS: Final = {"key": "ca.key", "certificate": "ca.crt"}
"""The Secret's key for each part of the CA."""
ISSUE_COMMAND: Final = ("safe-node", "serving-certificate")
ISSUE_TIMEOUT_SECONDS: Final = 30.0
"""How long issuing a certificate may take. It usually takes half a second."""
RENEW_AFTER_SECONDS: Final = 8 * 3600.0
"""A third of a leaf certificate's lifetime, so that it outlasts two failed renewals."""
CHECK_INTERVAL_SECONDS: Final = 10.0
"""How often to read the Secret. If it is deleted, a new CA is created, and for up to this long the replicas use two
CAs, of which the API server trusts only one.
"""


def issue(names: list[str], authority: Mapping[str, str] | None) -> dict[str, Any]:
    """Issue a certificate for the DNS `names`, and return it with its key and CA as PEM. A new CA is created if
    `authority` is None. Raises UnavailableError, as a retry may succeed.
    """
    request = json.dumps({"names": names, "authority": authority})
    try:
        process = subprocess.run(
            ISSUE_COMMAND, input=request, capture_output=True, text=True, timeout=ISSUE_TIMEOUT_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise UnavailableError(f"safe-node cannot issue a certificate: {type(error).__name__}") from None
    if process.returncode != 0:
        raise UnavailableError(f"safe-node cannot issue a certificate: {process.stderr.strip()[:200]}")
    issued: dict[str, Any] = json.loads(process.stdout)
    return issued


class Certificate:
    """One replica's serving certificate. `context` and `authority` are valid after the first `refresh`."""

    def __init__(self, api: Api, namespace: str, names: list[str]) -> None:
        self._api, self._namespace, self._names = api, namespace, names
        # The CA certificate that issued the current certificate, the monotonic time of the next renewal, and whether
        # `load_placeholder` has loaded a certificate.
        self._issuer, self._renew_at, self._has_placeholder = "", 0.0, False
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2  # what API servers speak at least
        self.authority = ""
        """The CA's certificate as PEM, for the API server."""

    def refresh(self, now: float) -> bool:
        """Issue a certificate if there is none, if it is due for renewal or if the Secret has another CA.

        Return whether one was issued; it applies from the next handshake. `now` is in monotonic seconds. Raises
        UnavailableError or ForbiddenError.
        """
        stored_ca = self._load_or_create_ca()
        if stored_ca["certificate"] == self._issuer and now < self._renew_at:
            return False
        issued = issue(self._names, stored_ca)
        tls_key.load(self.context, (issued["key"] + issued["certificate"]).encode())
        self.authority = issued["authority"]["certificate"]
        self._issuer, self._renew_at = stored_ca["certificate"], now + RENEW_AFTER_SECONDS
        return True

    def load_placeholder(self) -> None:
        """Load an untrusted certificate if there is none yet, so that probes succeed while the API server is
        unreachable.

        Otherwise the kubelet would restart the replica repeatedly, and its back-off would delay recovery by minutes.
        Raises UnavailableError.
        """
        if not self.authority and not self._has_placeholder:
            issued = issue(self._names, None)
            tls_key.load(self.context, (issued["key"] + issued["certificate"]).encode())
            self._has_placeholder = True

    def _load_or_create_ca(self) -> dict[str, str]:
        """Return the CA from the Secret. The first replica to find it missing creates it."""
        path = kube_paths.SECRETS.within(self._namespace)
        secret = self._api.get(kube_paths.below(path, SECRET))
        if secret is None:
            authority = issue(self._names, None)["authority"]
            data = {key: base64.b64encode(authority[part].encode()).decode() for part, key in KEYS.items()}
            self._api.create(path, {"metadata": {"name": SECRET}, "type": "Opaque", "data": data})
            secret = self._api.get(kube_paths.below(path, SECRET))  # another replica's, if it was first
        data = (secret or {}).get("data") or {}
        return {part: base64.b64decode(data.get(key, "")).decode() for part, key in KEYS.items()}
