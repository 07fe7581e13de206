"""The few requests that `safe` makes to reach a store, without the `kubernetes` package, which is slow to import.

Several threads may use a Session at once; each request has a connection to itself. No error quotes a response body.
"""

import contextlib
import functools
import json
import ssl
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final
from urllib.parse import urlencode

from raftsafe.kube import pages
from raftsafe.kube.endpoint import Endpoint
from raftsafe.kube.errors import UnavailableError, describe_connection_error, error_for_status
from raftsafe.kube.transport.http import Headers, Link, ProtocolError, Response
from raftsafe.kube.transport.stream import Stream, dial, secured
from raftsafe.model.kube import paging

CONNECT_TIMEOUT_SECONDS: Final = 3.0
READ_TIMEOUT_SECONDS: Final = 10.0
"""The longest silence on an open connection."""
_ADMISSION_TIMEOUT_SECONDS: Final = 40.0
"""Other webhooks can be slow. The API server itself gives a creation up after 34 seconds."""
PAGE_SIZE: Final = 500
"""Objects in one page of a list, as kubectl requests."""
MAX_IDLE: Final = 4
"""Connections kept for reuse."""
JSON: Final = "application/json"


class Session:
    """A small API client. get(), items() and create() raise UnavailableError (retry) or ForbiddenError (a person must
    act).
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._idle: list[tuple[ssl.SSLContext, Link]] = []
        """Open connections that can be reused, each with the TLS context that it was made with."""

    def get(self, path: str) -> dict[str, Any] | None:
        """Return the object, or None if it does not exist."""
        status, document = self._json("GET", path, None, 404)
        return None if status == 404 else document

    def items(self, path: str, **query: str) -> Iterator[dict[str, Any]]:
        """Yield every object of a list, page by page."""
        return pages.read(functools.partial(self._page, path), {"limit": str(PAGE_SIZE), **query}, paging.Page.items)

    def _page(self, path: str, query: Mapping[str, str], most: int) -> bytearray | None:
        """Return one page of a list, or None if there is no such list. Raises PageTooLarge beyond `most` bytes."""
        try:
            with self._request("GET", f"{path}?{urlencode(query)}", None, JSON) as response:
                body = paging.join(response.pieces(), most)
        except OSError as error:
            raise UnavailableError(describe_connection_error(error)) from None
        if response.status != 404 and not 200 <= response.status < 300:
            raise error_for_status(response.status)
        return None if response.status == 404 else body

    def create(self, path: str, body: Mapping[str, Any]) -> dict[str, Any] | None:
        """Create an object and return it, or None if the name is taken. Status 409 can also mean a conflict over
        another object, such as a ResourceQuota that two creations update at once. That raises UnavailableError.
        """
        status, document = self._json("POST", path, json.dumps(body).encode(), 409)
        if status == 409 and document.get("reason") == "Conflict":
            raise UnavailableError("the API server created nothing, because of a conflict over another object")
        return None if status == 409 else document

    def dry_run(self, path: str, body: Mapping[str, Any]) -> tuple[int, dict[str, Any], list[str]]:
        """Have the API server admit an object without creating it. Return the status, the admitted object or the
        Status of a refusal, and the warnings.
        """
        warnings: list[str] = []
        data = json.dumps(body, default=str).encode()
        try:
            with self._request(
                "POST", f"{path}?dryRun=All", data, JSON, warnings.append, _ADMISSION_TIMEOUT_SECONDS
            ) as response:
                document = json.loads(response.read())
        except OSError as error:
            raise UnavailableError(describe_connection_error(error)) from None
        except ValueError, RecursionError:
            document = None
        return response.status, document if isinstance(document, dict) else {}, warnings

    def fetch(self, method: str, path: str, body: bytes | None = None, kind: str = JSON) -> tuple[int, object]:
        """Send a request, and return its status and parsed JSON body, or None for other content. `kind` is the content
        type of `body`. Raise OSError or ForbiddenError.
        """
        with self._request(method, path, body, kind) as response:
            try:
                return response.status, json.loads(response.read())
            except ValueError, RecursionError:
                return response.status, None

    @contextlib.contextmanager
    def _request(
        self,
        method: str,
        path: str,
        body: bytes | None,
        kind: str,
        on_warning: Callable[[str], None] | None = None,
        silence: float | None = None,
    ) -> Iterator[Response]:
        """Send a request, and yield its unread response. `silence` replaces the read timeout, in seconds."""
        endpoint = self.endpoint
        base_headers = [("Host", endpoint.netloc), ("Accept", JSON), *([("Content-Type", kind)] if body else [])]
        tls_context: ssl.SSLContext | None = None

        def send(method: str, target: str, headers: Headers, body: bytes | None) -> Response:
            """Make one attempt at the request, and remember the TLS context of its connection."""
            nonlocal tls_context
            if endpoint.proxy is not None and not endpoint.secure:  # the proxy forwards plain HTTP without a tunnel
                link = Link(self._dial(CONNECT_TIMEOUT_SECONDS, tunnel=False))
                target = endpoint.origin + target
                headers = [*headers, *endpoint.proxy.headers.items()]
            else:
                tls_context = endpoint.tls()
                link = self.take(tls_context, CONNECT_TIMEOUT_SECONDS)
            try:
                link.stream.settimeout(silence or READ_TIMEOUT_SECONDS)
                return link.request(method, target, base_headers + headers, body)
            except BaseException:
                link.close()
                raise

        response = endpoint.exchange(send, method, endpoint.prefix + path, body, on_warning=on_warning)
        try:
            yield response
        finally:
            # Keep the connection for reuse, with its TLS context, which `take` compares with the current one.
            if tls_context is not None and response.link.idle and len(self._idle) < MAX_IDLE:
                self._idle.append((tls_context, response.link))
            else:
                response.close()

    def take(self, context: ssl.SSLContext | None, seconds: float) -> Link:
        """Return an idle connection that uses the current TLS `context`, or a new one. Raise OSError or
        ForbiddenError.
        """
        # Another thread may take the last idle connection at any time, so pop until the list is empty.
        with contextlib.suppress(IndexError):
            while True:
                link_context, link = self._idle.pop()
                if link_context is context and link.fresh():  # another context means an earlier client certificate
                    return link
                link.close()
        stream = self._dial(seconds, tunnel=True)
        try:
            return Link(stream if context is None else secured(stream, context, self.endpoint.server_name))
        except BaseException:
            stream.close()
            raise

    def _dial(self, seconds: float, *, tunnel: bool) -> Stream:
        """Open a connection to the API server, or to its proxy if there is one. With `tunnel`, ask the proxy to connect
        it through to the API server (HTTP CONNECT). TLS with the API server is left to the caller.
        """
        host = self.endpoint.host
        port = self.endpoint.port
        proxy = self.endpoint.proxy
        if proxy is None:
            return dial(host, port, seconds)
        context = proxy.tls()
        try:
            stream: Stream = dial(proxy.host, proxy.port, seconds)
            stream = stream if context is None else secured(stream, context, proxy.host)
        except OSError as error:
            raise ProtocolError(
                f"the proxy {proxy.url} failed: {describe_connection_error(error).partition(': ')[2]}"
            ) from None
        try:
            target = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            status = (
                Link(stream).request("CONNECT", target, {"Host": target, **proxy.headers}).status if tunnel else 200
            )
            if status != 200:
                raise ProtocolError(f"the proxy {proxy.url} returned status {status}")
        except BaseException:
            stream.close()
            raise
        return stream

    def _json(self, method: str, path: str, body: bytes | None, expected: int) -> tuple[int, dict[str, Any]]:
        """Return the status and JSON object of a request. Any error status except `expected` raises."""
        try:
            status, document = self.fetch(method, path, body)
        except OSError as error:
            raise UnavailableError(describe_connection_error(error)) from None
        if status != expected and not 200 <= status < 300:
            raise error_for_status(status)
        if status != expected and not isinstance(document, dict):
            raise UnavailableError("the response of the API server is not a JSON object")
        return status, document if isinstance(document, dict) else {}
