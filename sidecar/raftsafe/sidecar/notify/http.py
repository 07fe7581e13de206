"""Sends one HTTP request to the pod itself. Only the child process of send.py imports this module."""

import contextlib
import http.client
import ssl

from raftsafe.sidecar.notify import listeners
from raftsafe.sidecar.settings.route import Route


def exchange(
    method: str, host: str, port: int, path: str, route: Route, seconds: float, max_bytes: int
) -> http.client.HTTPResponse:
    """Return the response, of whose body up to `max_bytes` were read. Raises OSError and HTTPException."""
    with contextlib.closing(_connection(host, port, route, seconds)) as connection:
        connection.putrequest(method, path, skip_host=True)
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
    defaults = {"Host": f"{host}:{port}", "User-Agent": "safe-sidecar"}
    if method in ("POST", "PUT", "PATCH"):
        defaults["Content-Length"] = "0"
    given = {name.lower() for name, _ in route.headers}
    missing = [(name, value) for name, value in defaults.items() if name.lower() not in given]
    return [*missing, *route.headers]
