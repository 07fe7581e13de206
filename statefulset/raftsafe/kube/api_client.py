"""The `kubernetes` package's ApiClient, configured from an Endpoint.

The package's own loaders are not used: they differ from kubectl, and write a client's private key to a temporary file.
Each difference from the package's defaults has a test in tests/unit/kube/test_api_client.py.
"""

import contextlib
import logging
import ssl
import threading
import warnings
from collections.abc import Iterator, Mapping, Sequence
from http.client import HTTPException
from typing import Any, Final

import urllib3
from kubernetes.client import ApiClient, ApiException, Configuration
from kubernetes.client.rest import RESTClientObject, RESTResponse

from raftsafe.kube import status
from raftsafe.kube.endpoint import Endpoint, retry_after_seconds
from raftsafe.kube.errors import UnavailableError, UntrustedServerError, describe_connection_error, error_for_status

TIMEOUTS_SECONDS: Final = (3.0, 10.0)
"""Seconds to connect, and to wait for data. The package has no default."""
MAX_RETRY_WAIT_SECONDS: Final = 5.0
"""The total time that one request may wait because of Retry-After."""
POOL_SIZE: Final = 8
"""The number of connections that are kept open for reuse."""
OUTCOMES: Final = (400, 404, 409)
"""Error statuses that callers interpret. All others are raised."""

# These loggers quote responses, which may hold a Secret.
for _name in ("urllib3", "leaderelection"):
    logging.getLogger(_name).setLevel(logging.CRITICAL)
# Only raised if the kubeconfig sets insecure-skip-tls-verify, and then for every request.
warnings.simplefilter("ignore", urllib3.exceptions.InsecureRequestWarning)


class _Retry(urllib3.Retry):
    """A retry policy that never retries after a timeout, because callers have deadlines."""

    def increment(self, *args: Any, **kwargs: Any) -> Any:
        if isinstance(kwargs.get("error"), urllib3.exceptions.TimeoutError):
            raise kwargs["error"]
        return super().increment(*args, **kwargs)


RETRY: Final = _Retry(
    connect=0, read=2, other=0, redirect=False, allowed_methods=("GET",), respect_retry_after_header=False
)
"""A read is repeated if its connection breaks; a write is not, because it may have been applied. Redirects and
Retry-After are left to Endpoint.exchange, so that both of our clients treat them as kubectl does."""


class Client(ApiClient):
    """An ApiClient that makes its requests through an Endpoint. It is thread-safe. Every request may raise
    UnavailableError and ForbiddenError.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        # The proxy is set for each connection pool, in _rest_client().
        super().__init__(Configuration(endpoint.origin + endpoint.prefix, proxy="", no_proxy=""))
        self._endpoint = endpoint
        self._lock = threading.Lock()
        self._pools: dict[ssl.SSLContext | None, Any] = {}
        """The connection pool of the current TLS context, which is None for plain HTTP. It has at most one entry."""

    def call_api(
        self,
        method: str,
        url: str,
        header_params: Mapping[str, str],
        body: object = None,
        post_params: object = None,
        _request_timeout: tuple[float, float] | None = None,
    ) -> Any:
        """Send a request with our credentials, retries and errors. The package makes all its requests through this."""
        origin = self._endpoint.origin
        timeout = _request_timeout or TIMEOUTS_SECONDS

        def send(method: str, target: str, identity: Sequence[tuple[str, str]], _: bytes | None) -> Any:
            """Make one attempt at the request. `identity` has the endpoint's headers, such as Authorization, which take
            precedence over the caller's.
            """
            headers = urllib3.HTTPHeaderDict(identity)  # one line per Impersonate-Group: the server does not split them
            for name, value in header_params.items():
                headers.setdefault(name, value)
            return self._rest().request(method, origin + target, headers, body, None, timeout).response

        with translated():
            response = self._endpoint.exchange(send, method, url.removeprefix(origin), None, MAX_RETRY_WAIT_SECONDS)
        if not 200 <= response.status < 300 and response.status not in OUTCOMES:
            reason = status.reason(url, _read_error(response))
            raise error_for_status(response.status, retry_after_seconds(response), reason)
        return RESTResponse(response)

    def _rest(self) -> Any:
        """Return the connection pool for the current client certificate, and drop that of an earlier one."""
        context = self._endpoint.tls()
        with self._lock:
            if context not in self._pools:
                self._pools = {context: _rest_client(self._endpoint, context)}
            return self._pools[context]


def _read_error(response: Any) -> bytes:
    """Return the start of an error's body, and close the response. A body that does not arrive is empty."""
    with contextlib.closing(response), contextlib.suppress(UnavailableError), translated():
        return bytes(response.read(status.MAX_BODY_BYTES))
    return b""


def _rest_client(endpoint: Endpoint, context: ssl.SSLContext | None) -> Any:
    """Build the package's connection pool with the endpoint's TLS and proxy settings."""
    proxy = endpoint.proxy
    configuration = Configuration(
        endpoint.origin,
        verify_ssl=context is None or context.verify_mode != ssl.CERT_NONE,
        tls_server_name=endpoint.server_name if context else None,
        proxy=proxy.url if proxy else "",
        no_proxy="",
        proxy_headers=dict(proxy.headers) if proxy else None,
        proxy_ssl_context=proxy.tls() if proxy else None,
        retries=RETRY,
        connection_pool_maxsize=POOL_SIZE,
    )
    configuration.keep_alive = True
    rest = RESTClientObject(configuration)
    # Configuration accepts a client key only as a file.
    rest.pool_manager.connection_pool_kw["ssl_context"] = context
    return rest


@contextlib.contextmanager
def translated() -> Iterator[None]:
    """Replaces the package's exceptions, which quote the response, with ours, which do not."""
    try:
        yield
    except ApiException as error:
        raise (error_for_status(error.status) if error.status else _unreachable(error)) from None
    except (urllib3.exceptions.HTTPError, HTTPException, OSError) as error:
        raise _unreachable(error) from None
    except ValueError, KeyError, TypeError:
        raise UnavailableError("the API server's response cannot be parsed") from None


def _unreachable(error: BaseException | None) -> UnavailableError:
    """Build an UnavailableError from the OSError that caused `error`."""
    while error is not None and not isinstance(error, OSError):
        error = error.__context__
    kind = UntrustedServerError if isinstance(error, ssl.SSLCertVerificationError) else UnavailableError
    return kind(describe_connection_error(error or ConnectionError()))
