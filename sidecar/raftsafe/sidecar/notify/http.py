"""Sends one HTTP request to the pod itself. Only the child process of send.py imports this module.

It asks as the kubelet does (kubernetes, pkg/probe/http), except where that could pass a wrong value:

- The kubelet follows a redirect on the same host, and takes any other for a success. But a login page answers 200
  without using the value. So only a redirect that adds or removes the final slash is followed, and any other fails.
- The User-Agent is not the kubelet's, for which some servers answer any path with 200.
"""

import contextlib
import http.client
import re
import ssl
from http import HTTPStatus
from typing import Any, Final

from raftsafe.sidecar.notify import listeners
from raftsafe.sidecar.settings.route import Route

_REDIRECTS: Final = (301, 302, 303, 307, 308)


class _FinalResponse(http.client.HTTPResponse):
    """Skips interim responses such as 103 Early Hints. http.client skips only 100 Continue."""

    def begin(self, **options: Any) -> None:
        super().begin(**options)
        while HTTPStatus.SWITCHING_PROTOCOLS < self.status < HTTPStatus.OK:
            self.headers = None  # type: ignore[assignment]  # otherwise begin() reads nothing
            super().begin(**options)


def exchange(
    method: str, host: str, port: int, path: str, route: Route, seconds: float, max_bytes: int
) -> http.client.HTTPResponse:
    """Return the response, of whose body up to `max_bytes` were read. Raises OSError and HTTPException."""
    response = _request(method, host, port, path, route, seconds, max_bytes)
    other_path = _with_other_ending(path)
    location = re.sub("^https?://[^/]*", "", response.getheader("Location", ""))
    if method in ("GET", "HEAD") and response.status in _REDIRECTS and location == other_path:
        return _request(method, host, port, other_path, route, seconds, max_bytes)
    return response


def _with_other_ending(target: str) -> str:
    """Add a final slash to the path, or remove it. The query stays."""
    path, mark, query = target.partition("?")
    other = path.removesuffix("/") if path.endswith("/") else f"{path}/"
    return f"{other or '/'}{mark}{query}"


def _request(
    method: str, host: str, port: int, path: str, route: Route, seconds: float, max_bytes: int
) -> http.client.HTTPResponse:
    with contextlib.closing(_connection(host, port, route, seconds)) as connection:
        connection.response_class = _FinalResponse
        connection.putrequest(method, path, skip_host=True, skip_accept_encoding=True)
        for name, value in _headers(method, port, route):
            connection.putheader(name, value.encode())
        connection.endheaders()
        response = connection.getresponse()
        with contextlib.suppress(OSError, http.client.HTTPException):  # the body does not matter
            response.read(max_bytes)
        return response


def other_addresses(called: tuple[str, ...], port: int) -> list[str]:
    """Return where the application listens instead of the addresses that have refused a connection."""
    listening = listeners.addresses(port) or []
    wildcards = {"::" if ":" in host else "0.0.0.0" for host in called}  # noqa: S104 - it is only compared
    if not set(listening).isdisjoint({*called, *wildcards}):
        return []  # it has begun to listen since
    return sorted(set(listening))


def _connection(host: str, port: int, route: Route, seconds: float) -> http.client.HTTPConnection:
    # Binding fails unless the address is the pod's own, so no request can leave the pod.
    source = (route.address, 0) if route.address else None
    if not route.is_https:
        return http.client.HTTPConnection(host, port, timeout=seconds, source_address=source)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return http.client.HTTPSConnection(host, port, timeout=seconds, source_address=source, context=context)


def _headers(method: str, port: int, route: Route) -> list[tuple[str, str]]:
    """Return the route's headers, and the defaults for those that it lacks."""
    # The kubelet names the pod's address too, and applications allow that host for their probes.
    host = route.address or "localhost"
    if ":" in host:
        host = f"[{host}]"
    defaults = {"Host": f"{host}:{port}", "User-Agent": "safe-sidecar", "Accept": "*/*", "Connection": "close"}
    if method in ("POST", "PUT", "PATCH"):
        defaults["Content-Length"] = "0"
    given = {name.lower() for name, _ in route.headers}
    missing = [(name, value) for name, value in defaults.items() if name.lower() not in given]
    # An empty Accept is how a probe asks for none.
    return [(name, value) for name, value in (*missing, *route.headers) if value or name.lower() != "accept"]
