"""Tracks whether a replica of safe-control reaches the API server as itself, and decides what that means for readiness.

A rejected token and an unverifiable server are both repaired by the kubelet, which replaces the files that each request
reads. A restarted container would get the same files, and lose the webhook's certificate, whose CA it could not read.

Such a replica still admits pods, but cannot read their namespace's policies or check a disruption. So it is ready only
while no other replica works fully. It cannot learn that from the API server, so it asks through the webhook's Service.

While its token or CA is refused, safe-control still injects sidecars, but does not fit them to LimitRanges and
ResourceQuotas. It also does not apply SafeSecrets, restart workloads or replace members.

The kubelet replaces a rejected token within ten minutes. A new pod gets one at once, so `kubectl rollout restart` is
faster.
"""

import asyncio
import contextlib
import logging
import ssl
from typing import Final

from raftsafe.kube.errors import CredentialsError, ForbiddenError, UntrustedServerError
from raftsafe.kube.pod_status import SERVER_UNTRUSTED, TOKEN_REJECTED
from raftsafe.kube.transport.http import Link
from raftsafe.kube.transport.stream import Stream, dial, secured

log = logging.getLogger("safe-control")

_LASTING_SECONDS: Final = 15.0
"""How long a trouble must last. An API server that is starting can reject a good token."""
_ASK_INTERVAL_SECONDS: Final = 1.0
_ASK_TIMEOUT_SECONDS: Final = 2.0
_ASK_ATTEMPTS: Final = 4
"""The Service may lead a connection back to the replica that asks."""


class ApiAccess:
    """One replica's access to the API server."""

    def __init__(self) -> None:
        self.trouble = ""
        """TOKEN_REJECTED or SERVER_UNTRUSTED once that has lasted, and otherwise ""."""
        self._since: float | None = None
        self._another_works = False

    @property
    def stands_by(self) -> bool:
        """Whether this replica leaves admission to another."""
        return bool(self.trouble) and self._another_works

    def record(self, error: Exception | None, now: float) -> None:
        """Record the outcome of a request at a monotonic time. An API server that is down or overloaded says nothing
        about the replica, and a missing permission shows that it knows who asks.
        """
        if isinstance(error, CredentialsError | UntrustedServerError):
            self._since = now if self._since is None else self._since
            trouble = TOKEN_REJECTED if isinstance(error, CredentialsError) else SERVER_UNTRUSTED
            if now - self._since >= _LASTING_SECONDS and trouble != self.trouble:
                log.error("this replica can only admit pods until the kubelet renews its files: %s", trouble)
                self.trouble = trouble
        elif error is None or isinstance(error, ForbiddenError):
            if self.trouble:
                log.warning("this replica reaches the API server again")
            self.trouble = ""
            self._since = None

    async def watch_others(self, host: str, port: int) -> None:
        """While there is a trouble, keep asking the Service at this address whether another replica works."""
        while True:
            works = bool(self.trouble) and await asyncio.to_thread(_finds_working_replica, host, port)
            if self.trouble and works != self._another_works:
                log.warning("this replica is ready again" if not works else "this replica is unready, as another works")
            self._another_works = works
            await asyncio.sleep(_ASK_INTERVAL_SECONDS)


def ask_readiness(stream: Stream, host: str) -> str:
    """Return a replica's answer to the readiness probe: "ok", or a trouble. Raises OSError."""
    return Link(stream).request("GET", "/readyz", {"Host": host}).read().decode("ascii", "replace").strip()


def _finds_working_replica(host: str, port: int) -> bool:
    """Return whether the Service leads to a replica without a trouble.

    Like a kubelet's probe, this verifies no certificate: the webhook's CA may have been replaced since this replica
    read it, and whoever can answer for the Service can deny admission anyway.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with contextlib.suppress(OSError):
        for _ in range(_ASK_ATTEMPTS):
            with (
                dial(host, port, _ASK_TIMEOUT_SECONDS) as connection,
                contextlib.closing(secured(connection, context, host)) as stream,
            ):
                if ask_readiness(stream, host) == "ok":
                    return True
    return False
