"""The node's client for the Kubernetes API server: token reviews, access reviews, and requests for objects.

No exception of the HTTP client leaves this module, because it may contain a token. Nothing is retried here, because
only the caller knows whether it still needs the answer.
"""

import asyncio
import contextlib
import ssl
import zlib
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Final

import aiohttp

from raftsafe.model.errors import NODE_TOKEN_REJECTED
from raftsafe.node.kube import reviews
from raftsafe.node.kube.own_token import OwnToken
from raftsafe.node.kube.reviews import Right, TokenReview, User
from raftsafe.node.settings import MAX_TOKEN

REQUEST_TIMEOUT_SECONDS: Final = 3.0
"""The timeout of one request. The API server answers a review from memory in a few milliseconds."""
MAX_CONNECTIONS: Final = 96
"""The size of the connection pool. It covers the concurrency of the review queues (see ApiQueue), and the watches of
canaries and rotations (see node/kube/object_list.py)."""
MAX_RESPONSE_BYTES: Final = 1 << 20
"""The default size limit of a response. A review repeats the request, and may list thousands of groups."""


class ApiUnavailable(Exception):
    """The API server gave no usable response. The message never contains a token.

    `after` is the number of seconds that the server asked clients to wait, or 0. `subcode` is from model/errors.py.
    """

    def __init__(self, reason: str, after: float = 0.0, subcode: str = "") -> None:
        super().__init__(reason)
        self.reason = reason
        self.after = after
        self.subcode = subcode


class Throttled(ApiUnavailable):
    """The API server asked for the same request to be sent again later."""


class TooLong(ApiUnavailable):
    """The response was abandoned, because it exceeds a size limit."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"its response is invalid: it is longer than {max_bytes} bytes")


class KubeApi:
    """A client for the API server at the https address `server`. Call `close` at the end.

    `ca_file` is the PEM bundle that the server's certificate must chain to, or None for the system's CAs. `token_file`
    has this node's bearer token, and is read for each request because the kubelet renews it.
    """

    def __init__(self, server: str, ca_file: Path | None, token_file: Path) -> None:
        self._server = server.rstrip("/")
        self._ca_file = ca_file
        self._token = OwnToken(token_file)
        self._session: aiohttp.ClientSession | None = None

    def is_token_rejected(self) -> bool:
        """Return whether the API server has lately rejected this node's own tokens."""
        return self._token.is_rejected

    async def review(self, token: str, audience: str | None) -> TokenReview | None:
        """Return whose token this is, or None if it is unknown, has expired, or its pod or service account is gone.

        The token must be valid for `audience`, or for the API server itself if that is None. Raises ApiUnavailable, and
        Undecided if the API server could not check the token.
        """
        return await self._post_review(
            reviews.TOKEN_REVIEWS_PATH, reviews.build_token_review(token, audience), reviews.parse_token_review
        )

    async def requester(self, token: str, now: float) -> User | None:
        """Return the creator of the CertificateSigningRequest that is named after the token's hash, if it is valid.

        `now` is in seconds since the epoch. Raises ApiUnavailable or Undecided.

        This is how a user with a client certificate authenticates. The certificate never reaches a node, so the user
        creates such a request, and the API server records who did.
        """
        status, headers, body = await self.request("GET", reviews.signing_request_path(token))
        if status == 404:
            return None
        if status == 403:  # Not ApiUnavailable: its backoff would also delay users with ordinary tokens.
            raise reviews.Undecided(
                "this node may not read certificatesigningrequests, because its ClusterRole is from an older version"
            )
        return _parse_response(status, headers, body, lambda answer: reviews.parse_requester(answer, now))

    async def access(self, user: User, right: Right) -> bool:
        """Return whether the user has the right. Raises ApiUnavailable."""
        return await self._post_review(
            reviews.ACCESS_REVIEWS_PATH, reviews.build_access_review(user, right), reviews.parse_access_review
        )

    async def may_restart(self, account_namespace: str, account: str, namespace: str) -> bool:
        """Return whether a service account may restart the workloads of `namespace`. Raises ApiUnavailable."""
        review = reviews.build_restart_review(account_namespace, account, namespace)
        return await self._post_review(reviews.ACCESS_REVIEWS_PATH, review, reviews.parse_access_review)

    async def close(self) -> None:
        session = self._session
        self._session = None
        if session is not None:
            with contextlib.suppress(Exception):
                await session.close()

    async def _post_review[Answer](
        self, path: str, review: Mapping[str, Any], parse: Callable[[bytes], Answer]
    ) -> Answer:
        """Post a review, and return the response as `parse` reads it. Raises ApiUnavailable on any failure."""
        return _parse_response(*await self.request("POST", path, review), parse)

    async def request(
        self, method: str, path: str, document: Mapping[str, Any] | None = None, most: int = MAX_RESPONSE_BYTES
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Send a request, and return the status, headers and body of the response, whatever its status.

        Raises ApiUnavailable if there is no response, and TooLong if its body exceeds `most` bytes. After a connection
        error the session is recreated, because the CA file may have been replaced.
        """
        return await self._guard(self._send(method, path, document, most), REQUEST_TIMEOUT_SECONDS)

    async def stream(self, path: str, media_type: str, receive: Callable[[bytes], None], timeout: float) -> int:
        """Send a GET request, and return its status. With status 200, `receive` gets the body in parts as they arrive.

        Raises ApiUnavailable unless the response ends properly within `timeout` seconds, or if `receive` raises
        Malformed. Raises Throttled for a temporary error that has a Retry-After header.
        """
        return await self._guard(self._stream(path, media_type, receive), timeout)

    async def _guard[Answer](self, exchange: Awaitable[Answer], timeout: float) -> Answer:
        """Wait for a request's result, and replace any failure with ApiUnavailable."""
        try:
            async with asyncio.timeout(timeout):
                return await exchange
        except reviews.Malformed as error:
            reason = f"its response is invalid: {error}"
        except TimeoutError:
            reason = f"no response within {timeout:g} s"
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = f"it cannot be reached: {type(error).__name__}"
            await self.close()
        raise ApiUnavailable(reason)

    async def _stream(self, path: str, media_type: str, receive: Callable[[bytes], None]) -> int:
        token_file = self._token.file
        headers = {"Authorization": f"Bearer {_read_token(token_file)}", "Accept": media_type}
        async with self._get_session().get(self._server + path, headers=headers, allow_redirects=False) as response:
            self._token.record_status(token_file, response.status)
            if response.status == 200:
                async for chunk in response.content.iter_any():
                    receive(chunk)
            raise_if_throttled(response.status, response.headers)
            return response.status

    async def _send(
        self, method: str, path: str, document: Mapping[str, Any] | None, max_bytes: int
    ) -> tuple[int, Mapping[str, str], bytes]:
        """Send one request. Redirects are not followed, because the request contains tokens."""
        token_file = self._token.file
        headers = {"Authorization": f"Bearer {_read_token(token_file)}"}
        if may_be_large := max_bytes > MAX_RESPONSE_BYTES:
            headers["Accept-Encoding"] = "gzip"
        async with self._get_session().request(
            method, self._server + path, json=document, headers=headers, allow_redirects=False
        ) as response:
            self._token.record_status(token_file, response.status)
            body = bytearray()
            async for chunk in response.content.iter_any():
                body += chunk
                if len(body) > max_bytes:
                    raise TooLong(max_bytes)
            is_compressed = may_be_large and response.headers.get("Content-Encoding") == "gzip"
            return response.status, response.headers, _decompress(body, max_bytes) if is_compressed else bytes(body)

    def _get_session(self) -> aiohttp.ClientSession:
        """Return the HTTP session, and create it if there is none."""
        if self._session is None:
            context = api_context(self._ca_file)
            self._session = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=context, limit=MAX_CONNECTIONS),
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,  # Decompression would bypass the size limit.
                headers={"Accept": "application/json", "Accept-Encoding": "identity", "User-Agent": "raftsafe"},
                trust_env=False,  # A proxy from the environment must not see tokens.
            )
        return self._session


def _read_token(path: Path) -> str:
    with path.open("rb") as file:
        return file.read(MAX_TOKEN).strip().decode("ascii", "replace")


def api_context(ca_file: str | Path | None) -> ssl.SSLContext:
    """Return a TLS context that verifies the API server's certificate chain and name as client-go does.

    Every certificate in the file is a trust anchor, even an intermediate CA. A CA does not have to follow RFC 5280
    strictly, as Python's default context would require.
    """
    context = ssl.create_default_context(cafile=ca_file)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def raise_if_throttled(status: int, headers: Mapping[str, str]) -> None:
    """Raise Throttled for a temporary error that has a Retry-After header."""
    if "Retry-After" in headers and (status == 429 or status >= 500):
        raise Throttled(*_describe_error_status(status, headers))


def _decompress(body: bytes | bytearray, max_bytes: int) -> bytes:
    """Decompress a gzip body. Raises Malformed if it is damaged, and TooLong if the result would exceed `max_bytes`."""
    decompressor = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    with contextlib.suppress(zlib.error):
        data = decompressor.decompress(body, max_bytes)
        if decompressor.eof:
            return data
        if len(data) == max_bytes:
            raise TooLong(max_bytes)
    raise reviews.Malformed("it is damaged")


def _parse_response[Answer](
    status: int, headers: Mapping[str, str], body: bytes, parse: Callable[[bytes], Answer]
) -> Answer:
    """Parse a successful response. Raises ApiUnavailable for an error status or a malformed body."""
    if not 200 <= status < 300:
        raise ApiUnavailable(*_describe_error_status(status, headers))
    try:
        return parse(body)
    except reviews.Malformed as error:
        reason = f"its response is invalid: {error}"
    raise ApiUnavailable(reason)


def _describe_error_status(status: int, headers: Mapping[str, str]) -> tuple[str, float, str]:
    """Return an error status's description, the seconds that Retry-After asks for (at most 60), and its subcode."""
    after = 0.0
    with contextlib.suppress(ValueError):  # The header may also be a date, which is ignored.
        after = min(60.0, max(0.0, float(headers.get("Retry-After", 0))))
    if status == 401:
        cause = "it rejects this node's own token, as after a change of issuer or signing key"
        return f"it returned 401: {cause}", after, NODE_TOKEN_REJECTED
    if status == 403:
        return f"it returned {status}: this node is not authorized; bind system:auth-delegator to it", after, ""
    return f"it returned {status}", after, ""
