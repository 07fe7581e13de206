"""The HTTPS client of the admin API. It retries a call on several servers, with the same Idempotency-Key.

`get`, `get_each` and `send` take a route from model and return its types. They are built on `read`, `ask_each` and
`change`, which take a path and JSON.

The token is sent only to a server whose certificate was verified, or through this pod's socket. Redirects are not
followed, and proxy settings in the environment are ignored. No error contains a secret value or the token.
"""

import contextlib
import dataclasses
import functools
import json
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec

from raftsafe.client.attributes import with_option_names
from raftsafe.client.connection import Connection
from raftsafe.client.decoding import decode, encode, prepare_decoding
from raftsafe.client.errors import (
    INTERRUPTED,
    REFUSED,
    UNAVAILABLE,
    ClientError,
    is_from_old_store,
    old_store,
    reword_hint,
    usage,
)
from raftsafe.client.failures import failure_of, unavailable, unknown_outcome
from raftsafe.client.links import FORWARD_TIMEOUT_SECONDS, Links
from raftsafe.client.retries import (
    CONNECT_SECONDS,
    READ_SECONDS,
    SLOW_CONNECT_SECONDS,
    TOKEN_TIME_CODES,
    Attempt,
    Failure,
    Kind,
    Retries,
    Stop,
    Wait,
    may_be_slow,
)
from raftsafe.client.together import run_concurrently
from raftsafe.kube.transport.http import Upload
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Page, Problem
from raftsafe.model.api.requests import Nothing, Request
from raftsafe.model.api.routes import Route

RETRYABLE_STATUSES = frozenset({429, 500, 502, 503, 504})
"""Status codes after which another server, or the same one later, may succeed."""
INSUFFICIENT_STORAGE = 507
"""The status for full volumes. It is not retried, because every node would answer the same for now."""
UPLOAD_TIMEOUT_SECONDS = 60.0
"""The socket timeout during an upload."""
MAX_TRANSFER_ATTEMPTS = 5
"""How often a streamed transfer is started: enough for one failed node and a rolling update of the others."""
BACKUP_CONTENT_TYPE = routes.BACKUP_TYPE
APPLY_PATH = routes.APPLY.path
"""The path of apply. Its body comes from a file, so its errors name keys instead of options."""


@dataclasses.dataclass(repr=False)
class Answer[Data]:
    """A successful (2xx) response."""

    data: Data
    stale: bool
    """Whether the node marked it as stale."""
    server: str
    span: tuple[float, float] = (0.0, 0.0)
    """The local wall clock before the request and after the response, in ms."""


def _path(route: routes.AnyRoute, name: str) -> str:
    """Return a route's path, with `name`, the NAMESPACE/NAME of a secret or workload, in place of its parameters."""
    return re.sub(r"\{.*\}", lambda _: name, route.path)


def _params(query: Request | None) -> dict[str, str]:
    """Convert a query to URL parameters. Values that are not strings are written as JSON."""
    given = msgspec.to_builtins(query or Nothing())
    return {key: value if isinstance(value, str) else json.dumps(value) for key, value in given.items()}


def _typed[Data](route: Route[Any, Any, Data], answer: Answer[Any]) -> Answer[Data]:
    """Decode a response's JSON into the route's response type. Raises ClientError."""
    return dataclasses.replace(answer, data=decode(answer.data, route.answer, answer.server))


class Client:
    """A thread-safe client for one store. Use it as a context manager.

    `timeout` covers all attempts of one call, and `forward_timeout` the first port-forward; both are in seconds.
    `on_change` is called after each acknowledged change.
    """

    def __init__(
        self,
        connection: Connection,
        timeout: float,
        *,
        on_change: Callable[[], None] = lambda: None,
        forward_timeout: float = FORWARD_TIMEOUT_SECONDS,
        now: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self.connection = connection
        self._timeout = timeout
        self._on_change = on_change
        self._now = now
        self._sleep = sleep
        self._last_good = 0
        """The index of the server that last responded, which is tried first."""
        self._links = Links(connection, forward_timeout)
        """The pool of connections to the servers."""

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self._links.close()

    def learn(self, members: Iterable[str]) -> None:
        """Add these members to the servers, if the store is reached through an API server.

        A member's pod may not have existed when the connection was set up.
        """
        if self.connection.tunnel is not None:
            servers = dict.fromkeys((*self.connection.servers, *(f"https://{member}" for member in members)))
            self.connection = dataclasses.replace(self.connection, servers=tuple(servers))

    def get[Query: Request, Data](
        self, route: Route[Nothing, Query, Data], name: str = "", query: Query | None = None, *, patient: bool = False
    ) -> Answer[Data]:
        """Send a GET request for a route, and decode the response. Retries and errors are those of `read`."""
        self._prepare(route)
        return _typed(route, self.read(_path(route, name), _params(query), patient=patient))

    def _prepare(self, route: routes.AnyRoute) -> None:
        """Start the port-forward, if a request needs one, and get the decoder and the token while it opens."""
        if self.connection.tunnel is not None:
            self._links.open_ahead(self.connection.tunnel, self.connection.servers[self._last_good])
            prepare_decoding(route.answer)
            self.connection.token()

    def get_each[Query: Request, Data](
        self,
        route: Route[Nothing, Query, Data],
        name: str = "",
        servers: Sequence[str] = (),
        query: Query | None = None,
    ) -> list[Answer[Data] | Failure]:
        """Send a GET request to every server, as `ask_each` does, and decode the responses.

        A response that cannot be decoded is a failure of that server only.
        """

        def typed(result: Answer[Any]) -> Answer[Data] | Failure:
            try:
                return _typed(route, result)
            except ClientError as error:
                return Failure("answered", result.server, error.message, error.code, error.hint)

        results = self.ask_each(_path(route, name), servers, _params(query))
        return [typed(result) if isinstance(result, Answer) else result for result in results]

    def pages(self, query: queries.ListQuery) -> Iterator[Answer[Page]]:
        """Yield the pages of the list of secrets, requesting each one only when it is needed."""
        while True:
            yield (page := self.get(routes.LIST_SECRETS, query=query))
            if not page.data.next:
                return
            query = msgspec.structs.replace(query, after=page.data.next)

    def send[Body, Query: Request, Data](
        self, route: Route[Body, Query, Data], name: str = "", body: Body | None = None, query: Query | None = None
    ) -> Data:
        """Send a change, as `change` does, and decode the response.

        If the response cannot be decoded, the error says that the change may have been applied.
        """
        self._prepare(route)
        path = _path(route, name)
        answer = self.change(route.method, path, _params(query), body)
        try:
            return _typed(route, answer).data
        except ClientError as error:
            raise unknown_outcome(path, error.message, error.code, error.exit_code) from None

    def dry_run[Body, Query: Request, Data](self, route: Route[Body, Query, Data], body: Body, query: Query) -> Data:
        """Send a request whose query asks the store to change nothing. Raises ClientError as `read` does."""
        return _typed(route, self._call(route.method, route.path, _params(query), body, patient=True)).data

    def download[Query: Request](
        self, route: Route[Nothing, Query, bytes], take: Callable[[Iterator[bytes]], None], query: Query | None = None
    ) -> Answer[None]:
        """Stream the response to `take`. Raises ClientError as `read` does.

        If the connection breaks, `take` is called again with the stream from its start.
        """
        return self._transfer(route.method, route.path, _params(query), None, take)

    def upload[Query: Request, Data](
        self, route: Route[bytes, Query, Data], body: Upload, query: Query | None = None
    ) -> Data:
        """Stream a request body, and decode the response. Raises ClientError as `read` does.

        If the connection breaks, the body is sent again from its start, so the request must be safe to repeat.
        """
        return _typed(route, self._transfer(route.method, route.path, _params(query), body, None)).data

    def read(self, path: str, params: Mapping[str, str] | None = None, *, patient: bool = False) -> Answer[Any]:
        """Send a GET request, and return the first server's successful response.

        With `patient`, keep retrying until the timeout even if no server is reachable. Raises ClientError: refused or
        unavailable.
        """
        return self._call("GET", path, params, None, patient=patient)

    def change(
        self, method: str, path: str, params: Mapping[str, str] | None = None, body: object = None
    ) -> Answer[Any]:
        """Send a change, which the store applies once however often it is retried.

        Raises ClientError: refused or unavailable.
        """
        try:
            answer = self._call(method, path, params, body, patient=True)
        except KeyboardInterrupt:
            raise unknown_outcome(path, "stopped", "stopped", INTERRUPTED) from None
        self._on_change()
        return answer

    def _transfer(
        self,
        method: str,
        path: str,
        params: Mapping[str, str] | None,
        body: Upload | None,
        take: Callable[[Iterator[bytes]], None] | None,
    ) -> Answer[Any]:
        """Run a streamed request, and start it again if it fails after transferring some data.

        `body` is the data of an upload, and `take` receives that of a download. The timeout only limits the search for
        a server, so each new start gets the full timeout.
        """
        transferred_bytes = 0

        def counted(pieces: Iterator[bytes]) -> Iterator[bytes]:
            nonlocal transferred_bytes
            for piece in pieces:
                transferred_bytes += len(piece)
                yield piece

        counted_body = None if body is None else Upload(body.size, lambda: counted(body.pieces()))
        counted_take = None if take is None else lambda pieces: take(counted(pieces))
        for _ in range(MAX_TRANSFER_ATTEMPTS):
            before = transferred_bytes
            try:
                return self._call(method, path, params, counted_body, patient=True, take=counted_take)
            except ClientError as error:
                if error.exit_code != UNAVAILABLE or transferred_bytes == before:
                    raise
                last_error = error
        raise last_error

    def ask_each(
        self, path: str, servers: Sequence[str] = (), params: Mapping[str, str] | None = None
    ) -> list[Answer[Any] | Failure]:
        """Send a GET request to all servers (or to `servers`) concurrently, and return each one's result.

        This is for data of which each node has only a part. A rejection is raised as ClientError only if no server
        succeeds, because a lagging node may not yet know what the others do.
        """
        servers = servers or self.connection.servers
        headers = self._authorization()

        def ask(server: str, connect: float) -> Answer[Any] | Failure | ClientError:
            try:
                attempt = Attempt(server, connect, min(self._timeout, READ_SECONDS))
                return self._attempt(attempt, "GET", path, params or {}, None, headers)
            except ClientError as error:
                if error.exit_code != REFUSED:
                    raise
                return error

        results = run_concurrently(functools.partial(ask, server, CONNECT_SECONDS) for server in servers)
        # If no server was reached and a connection timed out, the network may be slow: try once more, for longer.
        if (
            may_be_slow(results)
            and (longer_timeout := min(SLOW_CONNECT_SECONDS, self._timeout - CONNECT_SECONDS)) > CONNECT_SECONDS
        ):
            results = run_concurrently(functools.partial(ask, server, longer_timeout) for server in servers)
        by_server = dict(zip(servers, results, strict=True))
        answered = [server for server, result in by_server.items() if isinstance(result, Answer)]
        if not answered and (refused := [result for result in by_server.values() if isinstance(result, ClientError)]):
            raise refused[0]
        # Later calls start with `_last_good`, so point it at a server that has responded.
        if answered and self.connection.servers[self._last_good] not in answered:
            self._last_good = self.connection.servers.index(answered[0])
        return [self._as_failure("answered", server, by_server[server]) for server in servers]

    def _as_failure(
        self, kind: Kind, server: str, result: Answer[Any] | Failure | ClientError
    ) -> Answer[Any] | Failure:
        """Convert a server's ClientError to a Failure of the given kind. Return any other result unchanged."""
        if not isinstance(result, ClientError):
            return result
        return Failure(kind, self._display_name(server), result.message, result.code, result.hint, result.request_id)

    def _display_name(self, server: str) -> str:
        """Return the name of a server for messages: its pod through a tunnel, otherwise its URL."""
        tunnel = self.connection.tunnel
        return server if tunnel is None else tunnel.pod_of(server)

    def _authorization(self) -> dict[str, str]:
        token = self.connection.token()
        return {"Authorization": f"Bearer {token}"} if token else {}

    def _call(
        self,
        method: str,
        path: str,
        params: Mapping[str, str] | None,
        body: object,
        *,
        patient: bool,
        take: Callable[[Iterator[bytes]], None] | None = None,
    ) -> Answer[Any]:
        """Try a request on one server after another, as `Retries` directs, until one succeeds.

        Every attempt of a change carries the same Idempotency-Key. Raises ClientError.

        With `patient`, it keeps trying until the timeout even if no server is reachable. `take` receives a streamed
        response.
        """
        streamed = isinstance(body, Upload)
        headers = {} if method == "GET" or streamed else {"Idempotency-Key": os.urandom(16).hex()}
        content = body if isinstance(body, Upload) else None if body is None else encode(body)
        servers = self.connection.servers
        began = self._now()
        # Prefer the server that succeeded last, and then those after it.
        first = self._links.quickest(servers[self._last_good :] + servers[: self._last_good])
        retries = Retries(servers, servers.index(first), began, self._timeout, patient=patient)
        while True:
            step = retries.next(self._now())
            if isinstance(step, Stop):
                # The path is passed only for a change, so that the error can say that it may have been applied.
                raise unavailable(step, "" if method == "GET" or streamed or "dry_run" in (params or ()) else path)
            if isinstance(step, Wait):
                self._sleep(step.seconds)
                continue
            try:
                result = self._attempt(step, method, path, params or {}, content, headers | self._authorization(), take)
            except ClientError as error:
                if error.code not in TOKEN_TIME_CODES:
                    raise
                # This node's clock may be wrong, so another node may accept the token.
                result = self._as_failure("untimely", step.server, error)
            if isinstance(result, Answer):
                self._last_good = servers.index(step.server)
                return result
            retries.record(result)

    def _attempt(
        self,
        attempt: Attempt,
        method: str,
        path: str,
        params: Mapping[str, str],
        content: bytes | Upload | None,
        headers: Mapping[str, str],
        take: Callable[[Iterator[bytes]], None] | None = None,
    ) -> Answer[Any] | Failure:
        """Send a request to one server. Return a Failure if it may be retried; raise ClientError if it may not.

        If the node rejects the token and the tunnel can provide another, the request is repeated with that one.
        """
        server = attempt.server
        server_name = self._display_name(attempt.server)
        headers = {"Host": urlsplit(server).netloc, "Accept": "application/json", **headers}
        if content is not None:
            headers["Content-Type"] = BACKUP_CONTENT_TYPE if isinstance(content, Upload) else "application/json"
        began = time.time() * 1000
        link = None
        try:
            link = self._links.take(server, attempt.connect)
            # The node processes each part of an upload before it reads the next.
            link.stream.settimeout(UPLOAD_TIMEOUT_SECONDS if isinstance(content, Upload) else attempt.read)
            response = link.request(method, f"{path}?{urlencode(params)}" if params else path, headers, content)
            status = response.status
            response_headers = response.headers
            if take is not None and status == 200:
                take(response.pieces())
                return Answer(None, response_headers.get("raftsafe-stale") == "true", server_name)
            data = response.read()
        except OSError as error:
            return failure_of(
                error, server_name, connected=link is not None, forwarded=self.connection.tunnel is not None
            )
        except UnicodeError:
            raise usage(f"{server} is not a usable URL", "write SAFE_SERVER as https://host:port") from None
        finally:
            if link is not None:
                self._links.done(server, link)
        try:
            answer = answer_of(status, response_headers, data, server_name, "" if path == APPLY_PATH else "--")
        except ClientError as error:
            tunnel = self.connection.tunnel
            token = headers.get("Authorization", "").removeprefix("Bearer ")
            if error.code != "token_rejected" or tunnel is None or not tunnel.replaces(token):
                raise
            return self._attempt(attempt, method, path, params, content, headers | self._authorization(), take)
        if isinstance(answer, Answer):
            # When the request was sent and answered, in Unix milliseconds.
            answer.span = (began, time.time() * 1000)
        return answer


def answer_of(
    status: int, headers: Mapping[str, str], body: bytes, server: str, prefix: str = "--"
) -> Answer[Any] | Failure:
    """Interpret an HTTP response: return an Answer for success or a Failure to retry, or raise ClientError.

    The header names must be in lower case. `prefix` is put before the option names in an error message.
    """
    try:
        data = json.loads(body)
    except ValueError, RecursionError:
        data = None
    success = 200 <= status < 300
    if success and data is not None:
        return Answer(data, headers.get("raftsafe-stale") == "true", server)
    # An error has a Problem as its body. It stays empty if the body is something else.
    problem = Problem()
    with contextlib.suppress(ClientError):
        problem = decode(data, Problem, server)
    code = problem.code or ("internal" if status in RETRYABLE_STATUSES else "invalid")
    request_id = problem.request_id
    detail = problem.detail or f"{server} answered {status} and did not say why"
    remedy = problem.hint if problem != Problem() else "is something other than the store behind this address?"
    message = with_option_names(detail, prefix)
    hint = with_option_names(reword_hint(remedy), prefix)
    subcode = problem.subcode or ""
    if is_from_old_store(detail, subcode):
        refusal = old_store()
        message = refusal.message
        hint = refusal.hint
    if status in RETRYABLE_STATUSES or success:  # a success gets here only if its body is not usable JSON
        retry_after = _retry_after_seconds(headers.get("retry-after"))
        return Failure("answered", server, message, code, hint, request_id, retry_after, subcode=subcode)
    exit_code = UNAVAILABLE if status == INSUFFICIENT_STORAGE else REFUSED
    raise ClientError(message, code=code, exit_code=exit_code, hint=hint, request_id=request_id, subcode=subcode)


def _retry_after_seconds(text: str | None) -> float:
    """Parse a Retry-After header. Return 0 unless it is a plausible number of seconds."""
    return float(text) if text and text.isascii() and text.isdigit() and len(text) < 6 else 0.0
