"""How to reach an API server: address, TLS, proxy and credentials, and what client-go does around each request.

client-go is the Go library through which kubectl makes its requests. A `target` is the path and query of a URL.
ForbiddenError stands for any problem that a person must fix, including an invalid setting.

An Endpoint opens no connection. It configures both clients: kube/session.py, and the `kubernetes` package behind
kube/api.py. Several threads may use it at once.
"""

import contextlib
import functools
import ipaddress
import os
import re
import ssl
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol
from urllib.parse import SplitResult, quote, unquote, urljoin, urlsplit

from raftsafe.kube.errors import ForbiddenError
from raftsafe.runtime import tls_key
from raftsafe.terminal import output, reader

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
MAX_FILE_BYTES: Final = 16 << 20
"""Size limit of a kubeconfig, or of a file that it names. One with a thousand clusters has a few MiB."""
MAX_RETRIES: Final = 10
MAX_REDIRECTS: Final = 9
"""How often client-go repeats a request, and how many redirects Go follows."""
_PORTS: Final = {"http": 80, "https": 443}
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----")
_WARNING: Final = re.compile(r'(\d{3}) \S+ "((?:[^"\\]|\\.)*)"')
_NO_CLUSTER: Final = "this process cannot connect to a Kubernetes API server"


class Answer(Protocol):
    """A response of either client."""

    @property
    def status(self) -> int: ...
    @property
    def headers(self) -> Any: ...
    def close(self) -> None: ...


class Login:
    """The credentials for one request."""

    def __init__(self, header: str = "", certificate: bytes = b"", key: bytes = b"") -> None:
        self.header = header
        """The value of the Authorization header, or ""."""
        self.certificate = certificate
        """The client certificate, as PEM."""
        self.key = key
        """Its private key, as PEM."""


class Proxy:
    """An HTTP or HTTPS proxy. Its password is in `headers`, never in `url`. `source` names the setting in errors."""

    def __init__(self, url: str, source: str, context: Callable[[], ssl.SSLContext]) -> None:
        url = url if "://" in url else f"http://{url}"
        if url.lower().startswith("socks"):
            scheme = url.partition(":")[0]
            raise ForbiddenError(f"{source} names a {scheme} proxy; only http and https proxies are supported")
        parts, self.host, self.port = _address(url, source)
        self.url = f"{parts.scheme}://{_joined(self.host, self.port)}"
        self.headers = {"Proxy-Authorization": header} if (header := _userinfo(parts)) else {}
        self._context = functools.cache(context) if parts.scheme == "https" else None
        """Builds the TLS context for an HTTPS proxy, once. It is None for an HTTP proxy."""

    def tls(self) -> ssl.SSLContext | None:
        """Return the TLS context for the connection to the proxy itself, or None if that is plain HTTP."""
        return None if self._context is None else self._context()


class Endpoint:
    """The address, trust and credentials of an API server. The constructor and all methods may raise ForbiddenError.

    Arguments:
    - `login` is called before each request, and `refused` after a 401.
    - `authority` has the CAs as PEM, or "" for those of the system.
    - `name` is verified in the server's certificate. The default is the host.
    - `proxy` is a URL, or "" to use the environment.
    - `headers` are sent with every request.
    - `authority_file` is where `authority` came from, if it may change. It is read again before each request.
    """

    def __init__(
        self,
        url: str,
        login: Callable[[], Login] = Login,
        *,
        authority: str = "",
        name: str = "",
        verify: bool = True,
        proxy: str = "",
        headers: Sequence[tuple[str, str]] = (),
        refused: Callable[[], None] = lambda: None,
        authority_file: Path | None = None,
    ) -> None:
        parts, self.host, self.port = _address(url, "the address of the server")
        self.secure = parts.scheme == "https"
        self.netloc = _joined(self.host, parts.port)
        """The host, with the port if the URL has one, as in the Host header."""
        self.origin = f"{parts.scheme}://{self.netloc}"
        self.prefix = _escaped(parts.path.rstrip("/"))
        """The path in the server's URL, or "". It comes before every API path."""
        self.server_name = _server_name(name) if name else self.host
        """The name that the server's certificate must have."""
        self.warn: Callable[[str], None] = warn
        """Prints a Warning header of the server."""
        self._authority = authority
        self._verify = verify
        self._headers = headers
        self._authority_file = authority_file
        # `_userinfo` is the Authorization header for a user and password in the URL, or "".
        self._login = login
        self._refused = refused
        self._userinfo = _userinfo(parts)
        proxy_setting = "proxy-url" if proxy else f"{parts.scheme.upper()}_PROXY"
        proxy = proxy or _proxy_of(self.host, self.port, self.secure, os.environ)
        self.proxy = Proxy(proxy, proxy_setting, lambda: self._new_context(login(), system=True)) if proxy else None
        self._context: tuple[bytes, ssl.SSLContext] | None = None
        """The client certificate that was used last, and the TLS context that was built for it."""
        self._lock = threading.Lock()

    def load_credentials(self) -> None:
        """Obtain the credentials now, instead of during the first request."""
        self._login()

    def tls(self) -> ssl.SSLContext | None:
        """Return the TLS context, or None for plain HTTP. A new client certificate or CA gives a new context, and
        connections made with the previous one must not be reused.
        """
        if not self.secure:
            return None
        login = self._login()
        with self._lock:
            self._reread_authority()
            if self._context is None or self._context[0] != login.certificate:
                self._context = login.certificate, self._new_context(login, system=not self._authority)
            return self._context[1]

    def _reread_authority(self) -> None:
        """Drop the TLS context if the CA file has changed. While the file is missing or empty, the last CAs stay."""
        if self._authority_file is not None:
            with contextlib.suppress(ForbiddenError):
                if (authority := _read(self._authority_file)) != self._authority:
                    self._authority = authority
                    self._context = None

    def exchange[Response: Answer](
        self,
        send: Callable[[str, str, list[tuple[str, str]], bytes | None], Response],
        method: str,
        target: str,
        body: bytes | None,
        max_wait: float = 60.0,
        on_warning: Callable[[str], None] | None = None,
    ) -> Response:
        """Makes a request as client-go does: with credentials, retries, redirects and warnings.

        `send(method, target, headers, body)` makes one attempt, and raises ConnectionResetError if the server closes
        the connection without answering. `max_wait`: the most seconds to wait between attempts, in total.
        `on_warning` gets the server's warnings, which are otherwise printed."""
        retries = 0
        redirects = 0
        current_target = target
        while True:
            try:
                response = send(method, current_target, self._request_headers(), body)
            except ConnectionResetError, BrokenPipeError:
                # A server or a load balancer may close an idle connection just as it is reused, so the first retry
                # does not wait. Only a read is repeated, because a write may already have been applied.
                pause = 1 if retries else 0
                if method != "GET" or retries == MAX_RETRIES or pause > max_wait:
                    raise
            else:
                self._observe(response, on_warning or self.warn)
                if response.status in (301, 302, 303, 307, 308) and (location := response.headers.get("location")):
                    response.close()
                    current_target = self._redirected(method, current_target, response.status, location)
                    redirects += 1
                    if redirects > MAX_REDIRECTS:
                        raise ForbiddenError("the server redirects the request too many times")
                    continue
                retry_after = retry_after_seconds(response)
                if retry_after is None or retries == MAX_RETRIES or retry_after > max_wait:
                    return response
                response.close()
                pause = retry_after
            time.sleep(pause)
            # A retry starts again from the original target.
            retries += 1
            redirects = 0
            current_target = target
            max_wait -= pause

    def _request_headers(self) -> list[tuple[str, str]]:
        """Return the headers that every request has. A user and password in the URL take precedence over `login`."""
        header = self._userinfo or self._login().header
        return [("User-Agent", "raftsafe"), *self._headers, *([("Authorization", header)] if header else [])]

    def _observe(self, response: Answer, on_warning: Callable[[str], None]) -> None:
        """Report rejected credentials after a 401, and pass on the server's Warning headers."""
        if response.status == 401:
            self._refused()
        # A warning has the form `299 - "text"`, and Kubernetes uses only the code 299. The text is UTF-8 with backslash
        # escapes, but headers arrive decoded as Latin-1.
        for code, quoted in _WARNING.findall(response.headers.get("warning") or ""):
            text = re.sub(r"\\(.)", r"\1", quoted).encode("latin-1", "replace").decode("utf-8", "replace")
            if code == "299" and text:
                on_warning(text)

    def _redirected(self, method: str, target: str, status: int, location: str) -> str:
        """Return the target of a redirect, or raise ForbiddenError if it is not safe to follow.

        Unlike client-go, this refuses to send credentials to another server. It also refuses to redirect a write with a
        status below 307: that would turn it into a GET, whose success would be mistaken for that of the write.
        """
        parts, host, port = _address(location, "the server's redirect", base=self.origin + target)
        if (parts.scheme == "https", host.lower(), port) != (self.secure, self.host.lower(), self.port):
            raise ForbiddenError(
                f"the server redirects to {parts.scheme}://{_joined(host, port)}, and credentials are not sent to "
                "another server; if that is the right address, put it in the kubeconfig"
            )
        if method != "GET" and status < 307:
            raise ForbiddenError(f"the server redirects a {method} with status {status}, which would drop its body")
        return _escaped((parts.path or "/") + (f"?{parts.query}" if parts.query else ""))

    def _new_context(self, login: Login, *, system: bool) -> ssl.SSLContext:
        """Build a TLS context with the client certificate of `login`. With `system`, it also trusts the system's CAs.

        It verifies as Go does: an intermediate CA can be the trust anchor, the common name is not a host name, a
        damaged certificate in a bundle is skipped, and a CA need not follow RFC 5280 strictly.
        """
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.hostname_checks_common_name = False
        if not self._verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        elif self._authority:
            for certificate in _CERTIFICATE.findall(self._authority):
                with contextlib.suppress(ssl.SSLError, ValueError):
                    context.load_verify_locations(cadata=certificate)
            if not context.cert_store_stats()["x509"]:
                raise ForbiddenError("the server's certificate-authority contains no certificate")
        if self._verify and system:
            context.load_default_certs()
        if login.certificate:
            load_chain(context, login.certificate + b"\n" + login.key)
        return context


def in_cluster(account: Path = ACCOUNT, environ: Mapping[str, str] = os.environ) -> Endpoint:
    """Return the API server as seen from a pod, or raise ForbiddenError outside one. `account` is the directory with
    `token` and `ca.crt`. Both are read for each request, because the kubelet replaces them.
    """
    host, port = (environ.get(f"KUBERNETES_SERVICE_{part}") for part in ("HOST", "PORT"))
    if not host or not port:
        raise ForbiddenError(f"{_NO_CLUSTER}: KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set")

    def login() -> Login:
        return Login(f"Bearer {_read(account / 'token')}")

    login()  # raise now if the token is missing, and not at the first request
    ca_file = account / "ca.crt"
    return Endpoint(f"https://{_joined(host, None)}:{port}", login, authority=_read(ca_file), authority_file=ca_file)


@functools.lru_cache(1000)
def warn(text: str) -> None:
    """Prints each warning once."""
    output.note(f"warning: {text}")


def basic(name: str, password: str) -> str:
    """Return the Authorization header for basic authentication."""
    return f"Basic {b64encode(f'{name}:{password}'.encode()).decode()}"


def bearer(token: str, source: str) -> str:
    """Return the Authorization header for a token, or raise ForbiddenError with `source` if the token is malformed."""
    token = token.strip()  # a file often ends with a newline
    if not token or not token.isprintable() or not token.isascii():
        raise ForbiddenError(f"the kubeconfig cannot be used: {source} is not a valid token")
    return f"Bearer {token}"


def load_chain(context: ssl.SSLContext, pem: bytes) -> None:
    """Load a certificate and its key. Raises ForbiddenError."""
    try:
        tls_key.load(context, pem)
    except OSError, ValueError:
        raise ForbiddenError("the client certificate and its key are invalid or do not match") from None


def _read(path: Path) -> str:
    """Read a file of the pod's service account. Raise ForbiddenError if it is missing or empty."""
    try:
        text = reader.setting(path, MAX_FILE_BYTES, str(path)).decode("ascii", "ignore").strip()
    except reader.ReadError as error:
        raise ForbiddenError(f"{_NO_CLUSTER}: {error}") from None
    if not text:
        raise ForbiddenError(f"{_NO_CLUSTER}: {path} is empty")
    return text


def retry_after_seconds(response: Answer) -> int | None:
    """Return the seconds after which to retry, or None for no retry. Like client-go, ignore a date in Retry-After."""
    text = response.headers.get("retry-after") or ""
    transient = response.status == 429 or response.status >= 500
    return int(text) if transient and re.fullmatch(r"[0-9]{1,9}", text) else None


def _address(url: str, source: str, base: str = "") -> tuple[SplitResult, str, int]:
    """Parse a URL into its parts, its host in ASCII with the case unchanged, and its port. A relative URL is resolved
    against `base`. Raise ForbiddenError, in which `source` names the URL, if it is not an HTTP or HTTPS address.
    """
    with contextlib.suppress(ValueError):
        parts = urlsplit(urljoin(base, url))
        host = _split(parts.netloc.rpartition("@")[2])[0].encode("idna").decode()
        if parts.scheme in _PORTS and re.fullmatch(r"[\w.:%-]+", host) and parts.port != 0:
            return parts, host, parts.port or _PORTS[parts.scheme]
    raise ForbiddenError(f"{source} is not a URL of the form https://host:port")


def _server_name(name: str) -> str:
    """Convert the kubeconfig's tls-server-name to ASCII. Raise ForbiddenError if it is not a host name."""
    with contextlib.suppress(ValueError):
        if name.isprintable():
            return name.encode("idna").decode()
    raise ForbiddenError("tls-server-name is not a host name")


def _split(address: str) -> tuple[str, str]:
    """Split an address into host and port. The port is "" if there is none."""
    # Groups 1 and 2 are the host and port of `[IPv6]:port`, and groups 3 and 4 are those of `host:port`.
    match = re.fullmatch(r"\[(.*)\](?::(.*))?|([^:]*):([^:]*)", address)
    return (match[1] or match[3] or "", match[2] or match[4] or "") if match else (address, "")


def _joined(host: str, port: int | None) -> str:
    """Return host:port, with an IPv6 address in brackets. Without a port, return only the host."""
    return (f"[{host}]" if ":" in host else host) + (f":{port}" if port else "")


def _escaped(target: str) -> str:
    """Percent-encode the characters that a URL does not allow. Existing escapes and delimiters are kept."""
    return quote(target, safe="%/?:@!$&'()*+,;=")


def _userinfo(parts: SplitResult) -> str:
    """Return the Authorization header for a user and password in the URL, or ""."""
    return "" if parts.username is None else basic(unquote(parts.username), unquote(parts.password or ""))


def _proxy_of(host: str, port: int, secure: bool, env: Mapping[str, str]) -> str:
    """Return the proxy that the environment names for an address, or "". It follows Go's rules (x/net/http/httpproxy):
    upper case wins, ALL_PROXY is ignored, and loopback is never proxied.
    """
    name = "HTTPS_PROXY" if secure else "HTTP_PROXY"
    proxy = env.get(name) or env.get(name.lower()) or ""
    rules = (env.get("NO_PROXY") or env.get("no_proxy") or "").lower().split(",")
    address = _ip(host)
    if not proxy or host == "localhost" or (address is not None and address.is_loopback):
        return ""
    return "" if any(_exempts(rule.strip(), host.lower(), port) for rule in rules) else proxy


def _exempts(rule: str, host: str, port: int) -> bool:
    """Return whether one entry of NO_PROXY matches. An entry is `*`, a network, or an address or domain with an
    optional port. `example.com` includes its subdomains; `.example.com` and `*.example.com` match only the subdomains.
    """
    address = _ip(host)
    if rule == "*":
        return True
    if "/" in rule:
        with contextlib.suppress(ValueError):
            return address is not None and address in ipaddress.ip_network(rule, strict=False)
        return False
    name, only_port = _split(rule)
    if not name or only_port not in ("", str(port)):
        return False
    if address is not None:
        return address == _ip(name)
    if name.startswith((".", "*.")):
        return host.endswith(name.removeprefix("*"))
    return host == name or host.endswith(f".{name}")


def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP address, or return None for a host name. An IPv4-mapped IPv6 address counts as IPv4."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address
