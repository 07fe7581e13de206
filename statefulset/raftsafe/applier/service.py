"""The endpoint that the sidecar calls through `verify`. Each call checks every server, and corrects what differs."""

import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Final, assert_never

from raftsafe.applier.errors import Code, NoRoomError, NotAppliedError
from raftsafe.applier.kinds import Kind
from raftsafe.applier.plan import History
from raftsafe.applier.reconcile import Server, reconcile
from raftsafe.applier.secret import Secret, read
from raftsafe.applier.settings import Settings
lazy from raftsafe.applier import mysql, postgresql, redis

_RECHECK_SECONDS: Final = 60
"""The applier has no timer: only the sidecar knows whether the files are current, and can report a failure."""
_RECHECK_FORGETFUL_SECONDS: Final = 5

_Session = Callable[[str, Secret, Settings], AbstractContextManager[Server]]


def log(line: str) -> None:
    """A name from the server cannot start a line of its own."""
    sys.stderr.write("".join(character if character.isprintable() else "?" for character in line) + "\n")


def describe_unexpected(error: BaseException) -> str:
    """Return the type and the place of an exception. Its message may quote a value."""
    frames = traceback.extract_tb(error.__traceback__)[-3:]
    places = ", ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames)
    return f"internal: {type(error).__name__} at {places}; please report this"


def _session_for(settings: Settings) -> _Session:
    """Import only the driver that is needed."""
    match kind := settings.kind:
        case Kind.POSTGRESQL:
            return postgresql.session
        case Kind.MYSQL:
            return mysql.session
        case Kind.REDIS:
            return redis.session
        case _:
            assert_never(kind)


class _Applier:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._session = _session_for(settings)
        self._histories = {host: History() for host in settings.hosts}
        self._last_status: HTTPStatus | None = None

    @property
    def recheck_seconds(self) -> int:
        forgets = any(history.forgets for history in self._histories.values())
        return _RECHECK_FORGETFUL_SECONDS if forgets else _RECHECK_SECONDS

    def apply(self) -> HTTPStatus:
        """Change all servers at once, so that one that is down keeps no replaced password valid on the others."""
        try:
            secret = read(self._settings)
        except NotAppliedError as error:
            log(f"not applied: {error}")
            status = HTTPStatus.SERVICE_UNAVAILABLE
        else:
            with ThreadPoolExecutor(len(self._histories)) as pool:
                status = max(pool.map(lambda host: self._apply_to(host, secret), self._histories))
        if status == HTTPStatus.NO_CONTENT and status != self._last_status:
            log("the database accepts exactly the secret's logins")
        self._last_status = status
        return status

    def _apply_to(self, host: str, secret: Secret) -> HTTPStatus:
        where = f" ({host.rpartition('@')[2]})"
        try:
            with self._session(host, secret, self._settings) as server:
                for change in reconcile(server, secret, self._settings, self._histories[host]):
                    log(change + where)
        except NotAppliedError as error:
            log(f"not applied: {error.code}: {error.cause}{where}; {error.hint}")
            if isinstance(error, NoRoomError):
                return HTTPStatus.TOO_EARLY
            return HTTPStatus.CONFLICT if error.code == Code.CONFLICT else HTTPStatus.SERVICE_UNAVAILABLE
        except Exception as error:
            log(f"not applied: {describe_unexpected(error)}")
            return HTTPStatus.SERVICE_UNAVAILABLE
        return HTTPStatus.NO_CONTENT


class _Listener(HTTPServer):
    def handle_error(self, request: Any, client_address: Any) -> None:
        error = sys.exception()
        if error is not None and not isinstance(error, ConnectionError):  # the sidecar has stopped waiting
            log(describe_unexpected(error))


def serve(settings: Settings) -> None:
    """Answer one call at a time, for good."""
    applier = _Applier(settings)

    class Handler(BaseHTTPRequestHandler):
        timeout = 10

        def do_POST(self) -> None:
            self.send_response(applier.apply())
            self.send_header("Raftsafe-Recheck", str(applier.recheck_seconds))
            self.end_headers()

        def log_message(self, format: str, *args: Any) -> None:
            """A check that finds nothing wrong is not logged."""

    try:
        listener = _Listener(("127.0.0.1", settings.listen_port), Handler)
    except OSError as error:
        cause = f"cannot listen on port {settings.listen_port} ({error.strerror})"
        raise NotAppliedError(Code.SETTINGS, cause, "change LISTEN_PORT and raftsafe.io/verify") from None
    with listener:
        log(f"waiting for raftsafe.io/verify: http POST http://127.0.0.1:{settings.listen_port}/")
        listener.serve_forever()
