"""Maintains the webhook's serving certificate.

All replicas share one CA, which is stored in a Secret and which the API server trusts only for this webhook. Each
replica gets its own leaf certificate from `safe-node serving-certificate`, and renews it in the live TLS context. No
key is written to disk.

The Secret is never updated. When the CA's certificate in it nears its end, each replica gets a longer one for the same
key. Any of those verifies the leaves of all replicas, so it does not matter whose the API server has.

A KMS does not encrypt that Secret, but no store node or sidecar trusts its CA.
"""

import base64
import json
import ssl
import subprocess
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.kube.api import Api
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.kube import kube_paths
from raftsafe.runtime import tls_key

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
        self._api = api
        self._namespace = namespace
        self._names = names
        self._stored_ca: dict[str, str] = {}
        """The CA that issued the current certificate, as it was in the Secret."""
        # When the current certificate was issued and when it ends, in seconds since the epoch.
        self._issued_at = self._ends_at = 0.0
        self._has_placeholder = False
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.minimum_version = ssl.TLSVersion.TLSv1_2  # what API servers speak at least
        self.authority = ""
        """The CA's certificate as PEM, for the API server."""

    def refresh(self, now: float) -> bool:
        """Issue a certificate if there is none, if it is due for renewal or if the Secret has another CA.

        Return whether one was issued; it applies from the next handshake. `now` is in seconds since the epoch: the API
        server verifies by the wall clock, and the monotonic one stops while a machine is suspended. Raises
        UnavailableError or ForbiddenError.
        """
        # A renewal does not wait for the API server, which may be down for longer than a certificate lasts.
        if renewed := self.is_due(now):
            self._issue(self._stored_ca, now)
        if (stored_ca := self._load_or_create_ca()) == self._stored_ca:
            return renewed
        self._issue(stored_ca, now)
        return True

    def is_due(self, now: float) -> bool:
        """Return whether there is a certificate that must be renewed, also because the clock was set back."""
        return bool(self._stored_ca) and not 0 <= now - self._issued_at < RENEW_AFTER_SECONDS

    def has_expired(self, now: float) -> bool:
        """Return whether there is a certificate, and it has ended."""
        return bool(self._stored_ca) and now >= self._ends_at

    def _issue(self, stored_ca: dict[str, str], now: float) -> None:
        """Issue and load a certificate. The CA's certificate is kept once it is extended, so that the webhook
        configurations do not change with each renewal.
        """
        extended = {"certificate": self.authority} if stored_ca == self._stored_ca else {}
        issued = issue(self._names, stored_ca | extended)
        tls_key.load(self.context, (issued["key"] + issued["certificate"]).encode())
        self.authority = issued["authority"]["certificate"]
        self._issued_at = now
        self._ends_at = issued["not_after"]
        self._stored_ca = stored_ca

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
