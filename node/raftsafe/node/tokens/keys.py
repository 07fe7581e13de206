"""Fetches the public keys of the cluster's token issuer from the API server, and keeps them during an outage.

The keys come from the API server, not from the issuer's address in a token, which pods often cannot reach. A failed
fetch never drops a key: keys expire only when the last successful fetch is too old. Tokens with invented key IDs cause
at most one request in ten seconds.
"""

import asyncio
import logging
import math
import ssl
from pathlib import Path
from typing import Final

import aiohttp

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube.kube_api import api_context
from raftsafe.node.kube.own_token import OwnToken
from raftsafe.node.settings import MAX_TOKEN
from raftsafe.node.tokens.jwks import PublicKey, UnusableResponse, is_https, parse_keys

REFRESH_INTERVAL_SECONDS: Final = 300.0
"""The interval between refreshes, and so how long a withdrawn key stays trusted while the API server is available."""
UNKNOWN_KEY_INTERVAL_SECONDS: Final = 10.0
"""The shortest interval between fetches for unknown key IDs. Anyone who can reach the port can invent one."""
NO_KEYS_INTERVAL_SECONDS: Final = 1.0
"""The shortest interval between fetches while there are no keys at all, and so no caller can be served."""
JWKS_PATH: Final = "/openid/v1/jwks"
"""Where the API server publishes the keys. The ClusterRole system:service-account-issuer-discovery grants access.
https://kubernetes.io/docs/tasks/configure-pod-container/configure-service-account/#service-account-issuer-discovery"""
JWKS_MEDIA_TYPE: Final = "application/jwk-set+json"
"""The only media type that this path serves. A client that accepts only application/json gets status 406."""
FETCH_TIMEOUT_SECONDS: Final = 3.0
"""The timeout of one fetch. A caller that gives up earlier does not cancel it for the others."""
MAX_DOCUMENT_BYTES: Final = 256 << 10
"""The size limit of the response. A set of three RSA keys has 2 KiB."""

_STATUS_EXPLANATIONS: Final = {
    401: ": it does not accept this node's own token",
    403: ": this node may not read it; the ClusterRole raftsafe-review from `safe install` allows it",
    404: ": it publishes no keys unless its --service-account-issuer is an https URL",
}

log = logging.getLogger("node.tokens")


class KeySet:
    """The signing keys that the API server at `server` publishes. Raises Fatal if that is not an https address.

    `ca_file` is the PEM bundle that the server's certificate must chain to, or None for the system's CAs. `token_file`
    has the node's own bearer token. Both are read for each fetch, because Kubernetes rotates them. Keys are refreshed
    every `period` seconds, and distrusted `max_age` seconds after the last successful fetch.
    """

    def __init__(
        self,
        server: str,
        ca_file: Path | None,
        token_file: Path,
        clock: Clock,
        *,
        period: float = REFRESH_INTERVAL_SECONDS,
        max_age: float = math.inf,
    ) -> None:
        if not is_https(server):
            raise Fatal("SAFE_API_SERVER is not an https address", hint="set it to https://host:port")
        self._url = server.rstrip("/") + JWKS_PATH
        self._ca_file = ca_file
        self._clock = clock
        self._token = OwnToken(token_file)
        self._period = period
        self._max_age = max_age
        self._fetched_at = clock.now()
        """When the last fetch succeeded, in monotonic seconds."""
        self._keys: dict[str, PublicKey] = {}
        """The trusted keys, by key ID."""
        self._unknown_id_fetch_at: float | None = None
        """When an unknown key ID last caused a fetch."""
        self._failing = False
        """Whether the last fetch failed."""
        self._stopped = False
        self._fetch_task: asyncio.Task[None] | None = None
        """The fetch in progress, which all callers share."""
        self._refresh_task: asyncio.Task[None] | None = None
        """The loop that starts the periodic fetches."""

    async def start(self) -> None:
        """Start fetching in the background, so that a node also starts while the API server is unavailable.

        Raises Fatal if the CA file cannot be read.
        """
        try:
            await asyncio.to_thread(self._tls_context)
        except OSError as error:
            raise Fatal(
                f"the API server's CA cannot be loaded from {self._ca_file}: {type(error).__name__}",
                hint="SAFE_API_CA must be a PEM file, for example the ca.crt next to a service account token",
            ) from None
        self._stopped = False
        self._refresh_task = asyncio.create_task(self._refresh_periodically(), name="issuer-keys")

    async def stop(self) -> None:
        """Cancel all fetches. The keys that were fetched remain usable."""
        self._stopped = True
        tasks = [task for task in (self._refresh_task, self._fetch_task) if task is not None]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._refresh_task = self._fetch_task = None

    async def get(self, kid: str) -> PublicKey | None:
        """Return the key with this ID, or None if the issuer is not known to publish it.

        A known key is returned immediately. An unknown ID may wait for one fetch. Raises Retry if there are no keys at
        all.
        """
        self._drop_expired_keys()
        key = self._keys.get(kid)
        if key is None and self._may_fetch():
            await self._refresh()
            key = self._keys.get(kid)
        if key is None and not self._keys:
            raise Retry(
                "this node has no recent signing keys from the token issuer, and cannot reach it",
                hint="try again; if this persists, see the node's log",
                after=NO_KEYS_INTERVAL_SECONDS,
            )
        return key

    def _drop_expired_keys(self) -> None:
        """Drop all keys if the last successful fetch is older than `max_age`."""
        if self._keys and self._clock.now() - self._fetched_at > self._max_age:
            log.error(
                "the issuer has been unreachable for more than %.0f s: its keys are no longer trusted", self._max_age
            )
            self._keys = {}

    def _may_fetch(self) -> bool:
        """Return whether an unknown key ID may cause a fetch now, and if so, count it against the rate limit.

        Joining a running fetch is always allowed. Periodic fetches do not count, so they never cause the first token
        after a key rotation to be rejected.
        """
        if self._stopped:
            return False
        if self._fetch_task is not None:
            return True
        now = self._clock.now()
        if self._unknown_id_fetch_at is not None and now - self._unknown_id_fetch_at < (
            UNKNOWN_KEY_INTERVAL_SECONDS if self._keys else NO_KEYS_INTERVAL_SECONDS
        ):
            return False
        self._unknown_id_fetch_at = now
        return True

    async def _refresh_periodically(self) -> None:
        """Refresh the keys until cancelled, sooner after a failure. Jitter keeps the nodes from fetching at the same
        time.
        """
        while True:
            await self._refresh()
            pause = (
                min(self._period, UNKNOWN_KEY_INTERVAL_SECONDS if self._keys else NO_KEYS_INTERVAL_SECONDS)
                if self._failing
                else self._period
            )
            await asyncio.sleep(pause * self._clock.uniform(0.9, 1.1))

    async def _refresh(self) -> None:
        """Wait for a fetch, starting one unless it is running. A caller's cancellation does not cancel the fetch."""
        if self._fetch_task is None:
            self._fetch_task = asyncio.create_task(self._update_keys(), name="issuer-keys-fetch")
            self._fetch_task.add_done_callback(self._on_fetch_done)
        await asyncio.wait({self._fetch_task})

    def _on_fetch_done(self, task: asyncio.Task[None]) -> None:
        """Clear the finished fetch, and log an unexpected exception from it."""
        if self._fetch_task is task:
            self._fetch_task = None
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("fetching the issuer's keys failed: %s", type(error).__name__)
            self._failing = True

    async def _update_keys(self) -> None:
        """Fetch the keys and replace all of them, or keep them all on failure. Only changes are logged."""
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_SECONDS):
                keys = await self._fetch()
        except (aiohttp.ClientError, OSError, ValueError, UnusableResponse) as error:
            if not self._failing:
                log.warning(
                    "the issuer's keys cannot be fetched (%d kept): %s", len(self._keys), _describe_error(error)
                )
            self._failing = True
            return
        if self._failing or keys.keys() != self._keys.keys():
            log.info("fetched %d keys from the issuer", len(keys))
        self._keys = keys
        self._fetched_at = self._clock.now()
        self._failing = False

    async def _fetch(self) -> dict[str, PublicKey]:
        """Download and parse the key set, over a new connection with the current CA file and token."""
        context = await asyncio.to_thread(self._tls_context)
        token_file = self._token.file
        token = await asyncio.to_thread(_read_token, token_file)
        async with (
            aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=context, force_close=True),
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,  # Decompression would bypass the size limit.
                headers={"Accept": JWKS_MEDIA_TYPE, "Accept-Encoding": "identity", "Authorization": f"Bearer {token}"},
            ) as session,
            session.get(self._url, allow_redirects=False) as response,
        ):
            self._token.record_status(token_file, response.status)
            return parse_keys(await _download(response))

    def _tls_context(self) -> ssl.SSLContext:
        return api_context(self._ca_file)


def _read_token(path: Path) -> str:
    """Read this node's own token. Raises UnusableResponse unless it is printable ASCII within the size limit."""
    with path.open("rb") as file:
        data = file.read(MAX_TOKEN + 1).strip()
    if not data or len(data) > MAX_TOKEN or not all(0x21 <= byte <= 0x7E for byte in data):
        raise UnusableResponse("the node's own token file does not contain a token")
    return data.decode("ascii")


async def _download(response: aiohttp.ClientResponse) -> bytes:
    """Return the body. Raises UnusableResponse unless it has status 200 and is within the size limit."""
    if response.status != 200:
        why = _STATUS_EXPLANATIONS.get(response.status, "")
        raise UnusableResponse(f"{JWKS_PATH} of the API server returned status {response.status}{why}")
    if response.headers.get("Content-Encoding", "identity").lower() != "identity":
        raise UnusableResponse("the API server unexpectedly compressed its response")
    data = bytearray()
    async for chunk in response.content.iter_chunked(1 << 14):
        data += chunk
        if len(data) > MAX_DOCUMENT_BYTES:
            raise UnusableResponse(f"the key set is larger than {MAX_DOCUMENT_BYTES} bytes")
    return bytes(data)


def _describe_error(error: Exception) -> str:
    """Describe a failed fetch for the log. Errors that could quote a header are reduced to their type."""
    if isinstance(error, (UnusableResponse, aiohttp.ClientConnectorError, aiohttp.ClientConnectorCertificateError)):
        return str(error)
    return type(error).__name__
