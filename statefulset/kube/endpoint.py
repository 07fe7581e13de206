"""The connection to an API server: address, TLS, who we are, and the proxy before it if there is one.

Used by several threads at once; each request has a connection of its own meanwhile.
"""

from __future__ import annotations

import contextlib
import os
import ssl
from base64 import b64encode
from collections.abc import Callable, Mapping
from urllib.parse import unquote, urlsplit

from statefulset import signals
from statefulset.kube.errors import ForbiddenError
from statefulset.transport.http1 import Link, ProtocolError, Response, Stream, ascii_name, dial
from statefulset.transport.tls import Inner

MAX_IDLE = 4
"""Connections that are kept for the next request."""


class Login:
    """What a request is signed with. `header`: of Authorization, "" for none. `certificate` and `key`: PEM."""

    def __init__(self, header: str = "", certificate: bytes = b"", key: bytes = b"") -> None:
        self.header, self.certificate, self.key = header, certificate, key


class Endpoint:
    """`login` is asked before each request; `refused` is told when the server did not know us. `authority`: PEM, "" for
    the system's. `name`: in the server's certificate, "" for that of the address. Raises ForbiddenError for what cannot
    be an address."""

    def __init__(
        self,
        url: str,
        login: Callable[[], Login],
        *,
        authority: str = "",
        name: str = "",
        verify: bool = True,
        proxy: str | None = None,
        refused: Callable[[], None] = lambda: None,
    ) -> None:
        self._host, self._port, self._tls, self._base = _address(url)
        self._authority, self._name, self._verify = authority, name or self._host, verify
        self._login, self._refused = login, refused
        self._proxy = _proxy_of(self._host, self._port, self._tls, os.environ) if proxy is None else proxy
        self._context: tuple[bytes, ssl.SSLContext] | None = None
        self._idle: list[Link] = []

    def request(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, deadline: tuple[float, float]
    ) -> tuple[Link, Response]:
        """`deadline`: seconds for the connection, and for each silence afterwards. The link is to be given to `done`.
        Raises OSError."""
        login = self._login()
        link = self._link(login, deadline[0])
        try:
            link.stream.settimeout(deadline[1])
            response = link.request(method, self._base + path, self._headers(login, headers), body)
        except BaseException:
            link.close()
            raise
        if response.status == 401:
            self._refused()
        return link, response

    def done(self, link: Link) -> None:
        """Keeps it for the next request if that can be."""
        if link.idle and len(self._idle) < MAX_IDLE:
            self._idle.append(link)
        else:
            link.close()

    def take(self, seconds: float) -> tuple[Link, Mapping[str, str], str]:
        """A connection for good, the headers that each request on it needs, and what its paths begin with."""
        login = self._login()
        return self._link(login, seconds), self._headers(login, {}), self._base

    def _headers(self, login: Login, more: Mapping[str, str]) -> dict[str, str]:
        host = f"[{self._host}]" if ":" in self._host else self._host
        out = {"Host": f"{host}:{self._port}", "User-Agent": "raftsafe", **more}
        return {**out, "Authorization": login.header} if login.header else out

    def _link(self, login: Login, seconds: float) -> Link:
        context = self._secured(login) if self._tls else None
        while self._idle:
            with contextlib.suppress(IndexError):  # another thread's by now
                link = self._idle.pop()
                if link.fresh():
                    return link
                link.close()
        stream = self._dialled(seconds)
        try:
            return Link(stream if context is None else wrapped(stream, context, self._name))
        except BaseException:
            stream.close()
            raise

    def _dialled(self, seconds: float) -> Stream:
        if not self._proxy:
            return dial(self._host, self._port, seconds)
        parts = urlsplit(self._proxy if "://" in self._proxy else f"http://{self._proxy}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ForbiddenError(f"a proxy of the kind {parts.scheme or '?'} cannot be used; http and https can")
        port = parts.port or {"http": 80, "https": 443}[parts.scheme]
        stream: Stream = dial(parts.hostname, port, seconds)
        if parts.scheme == "https":
            stream = wrapped(stream, _context(""), parts.hostname)
        host = f"[{self._host}]" if ":" in self._host else self._host
        headers = {"Host": f"{host}:{self._port}"}
        if parts.username:
            user = f"{unquote(parts.username)}:{unquote(parts.password or '')}"
            headers["Proxy-Authorization"] = f"Basic {b64encode(user.encode()).decode()}"
        link = Link(stream)
        response = link.request("CONNECT", f"{host}:{self._port}", headers)
        if response.status != 200:
            link.close()
            raise ProtocolError(f"the proxy answered with status {response.status}")
        return stream

    def _secured(self, login: Login) -> ssl.SSLContext:
        if self._context is None or self._context[0] != login.certificate:
            context = _context(self._authority, verify=self._verify)
            if login.certificate:
                load_chain(context, login.certificate + b"\n" + login.key)
            self._context = login.certificate, context
            self._idle = []  # those know another user
        return self._context[1]


def wrapped(stream: Stream, context: ssl.SSLContext, name: str) -> Stream:
    """TLS over a socket, or over what has TLS already. Raises OSError."""
    import socket

    if isinstance(stream, socket.socket) and not isinstance(stream, ssl.SSLSocket):
        return context.wrap_socket(stream, server_hostname=ascii_name(name))
    return Inner(stream, context, name)


def _context(authority: str, *, verify: bool = True) -> ssl.SSLContext:
    """Checks chain and name as kubectl does: Python's own defaults refuse authorities that are not written to the
    letter of RFC 5280 (`basicConstraints` not critical), as those of clusters put together by hand often are. Raises
    ForbiddenError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if not verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif authority:
        try:
            context.load_verify_locations(cadata=authority)
        except (ssl.SSLError, ValueError):
            raise ForbiddenError("the API server's authority is no certificate") from None
    else:
        context.load_default_certs()
    return context


def load_chain(context: ssl.SSLContext, pem: bytes) -> None:
    """ssl reads files only: this one is memory of this process (memfd_create(2)), or where that is missing a file
    that is gone at once. Raises ForbiddenError."""
    with signals.as_interrupt():
        _load_chain(context, pem)


def _load_chain(context: ssl.SSLContext, pem: bytes) -> None:
    if hasattr(os, "memfd_create"):
        handle = os.memfd_create("client", os.MFD_CLOEXEC)
        path, temporary = f"/proc/self/fd/{handle}", False
    else:
        import tempfile

        (handle, path), temporary = tempfile.mkstemp(), True
    try:
        os.write(handle, pem)
        context.load_cert_chain(path)
    except (ssl.SSLError, OSError, ValueError):
        raise ForbiddenError("the client certificate and its key do not fit together, or are none") from None
    finally:
        os.close(handle)
        if temporary:
            os.unlink(path)


def _address(url: str) -> tuple[str, int, bool, str]:
    try:
        parts = urlsplit(url if "://" in url else f"https://{url}")
        port = parts.port
    except ValueError:
        parts, port = urlsplit(""), None
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise ForbiddenError("the address of the API server is no https://host:port")
    secure = parts.scheme == "https"
    return parts.hostname, port or (443 if secure else 80), secure, parts.path.rstrip("/")


def _proxy_of(host: str, port: int, secure: bool, env: Mapping[str, str]) -> str:
    """The proxy that the environment names for an address, "" for none."""
    name = "https_proxy" if secure else "http_proxy"
    found = env.get(name) or env.get(name.upper()) or env.get("all_proxy") or env.get("ALL_PROXY") or ""
    return "" if not found or _direct(host, port, env.get("no_proxy") or env.get("NO_PROXY") or "") else found


def _direct(host: str, port: int, exceptions: str) -> bool:
    """NO_PROXY: names with all below them, names with a port, addresses and networks, or *."""
    import ipaddress

    for each in filter(None, map(str.strip, exceptions.lower().split(","))):
        with contextlib.suppress(ValueError):
            if ipaddress.ip_address(host) in ipaddress.ip_network(each, strict=False):
                return True
        name = each.lstrip(".")
        if each == "*" or any(f".{one}".endswith(f".{name}") for one in (host.lower(), f"{host.lower()}:{port}")):
            return True
    return False
