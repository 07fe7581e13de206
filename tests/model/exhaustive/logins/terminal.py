"""Runs the real `safe` in this process. Its requests go straight to a member's handlers."""

import asyncio
import contextlib
import io
import re
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from yarl import URL

from raftsafe.cli import options
from raftsafe.cli.run import run
from raftsafe.client.connection import Connection
from raftsafe.client.errors import USAGE
from raftsafe.client.http import Client, answer_of
from raftsafe.kube.transport import http
from raftsafe.model.api.routes import ROUTES
from raftsafe.model.errors import SafeError
from raftsafe.node.api import problems
from raftsafe.node.api.handlers import HANDLERS

from ..world import Upload
from .member import NODE, Member

PATHS = [(route, re.compile(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", route.path))) for route in ROUTES]


class Printed(NamedTuple):
    code: int
    text: str
    """Standard output and standard error."""


class Request(Upload):
    content_type = "application/json"

    def __init__(self, method: str, path: str, query: dict[str, str], body: bytes) -> None:
        super().__init__(body)
        self.method, self.rel_url, self.query = method, URL.build(path=path, query=query), query
        self.content_length, self.can_read_body = len(body), bool(body)

    def is_eof(self) -> bool:
        return False

    async def readany(self) -> bytes:
        return await self.read(len(self.unread))


class DirectClient(Client):
    def __init__(self, loop: asyncio.AbstractEventLoop, member: Member) -> None:
        connection = Connection((f"https://{NODE}",), None, None, socket=Path("unused"))
        super().__init__(connection, timeout=10, now=member.clock.now, sleep=self._pause)
        self._loop, self._member = loop, member

    def _pause(self, seconds: float) -> None:
        self._member.clock.seconds += 1
        self._loop.run_until_complete(self._member.lead())

    def _attempt(self, attempt, method, path, params, content, headers, take=None):
        body = b"".join(content.pieces()) if isinstance(content, http.Upload) else content or b""
        response = self._loop.run_until_complete(self._serve(Request(method, path, params, body)))
        return answer_of(response.status, {}, response.body, attempt.server)

    async def _serve(self, request: Request):
        route, match = next(
            (route, match)
            for route, path in PATHS
            if route.method == request.method and (match := path.fullmatch(request.rel_url.path))
        )
        self._member.begin_request(route.action, match.groupdict())
        try:
            return await HANDLERS[route.action](self._member.api, request)
        except SafeError as error:
            return problems.to_response(error, "request")


class InlineThread:
    """Runs its target when it is started, because only one thread at a time can run the member's event loop."""

    def __init__(self, target, args, daemon) -> None:
        self.start = lambda: target(*args)

    def join(self, timeout: float | None = None) -> None:
        """It has ended already."""

    def is_alive(self) -> bool:
        return False


def safe(loop: asyncio.AbstractEventLoop, member: Member, line: str, stdin: bytes = b"") -> Printed:
    text = io.StringIO()
    with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(text), contextlib.redirect_stderr(text):
        patch.setattr(options, "client", lambda timeout: DirectClient(loop, member))
        patch.setattr("raftsafe.client.together.threading", SimpleNamespace(Thread=InlineThread))
        patch.setattr("raftsafe.cli.advice.canary_notes.PLAN_SECONDS", 0)  # the leader plans only after the command
        patch.setattr("raftsafe.cli.rollouts.written.follow", lambda client, versions: 0)  # so the user does not wait
        patch.setattr("sys.stdin", io.TextIOWrapper(io.BufferedReader(io.BytesIO(stdin))))
        code = run(line.split())
    assert code != USAGE and "this is a bug" not in text.getvalue(), f"safe {line}: {text.getvalue()}"
    return Printed(code, text.getvalue())
