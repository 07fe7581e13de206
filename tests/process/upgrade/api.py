"""A client of the admin API that retries on one node after another, with the same Idempotency-Key.

It retries after a 429, a 5xx or no response. Only the final response counts.
"""

import dataclasses
import json
import secrets
import ssl
import time
from pathlib import Path
from typing import Any, Final

import httpx

PATIENCE: Final = 300.0
"""Seconds for one request in all. Long, so that writers outlast a lost majority, and a busy machine fails nothing."""
ATTEMPT: Final = httpx.Timeout(6.0, connect=1.0)
PAUSE: Final = 0.05
AGAIN: Final = frozenset({429, 500, 502, 503, 504})


class Refused(Exception):
    """A node has decided against it. `problem`: its answer, without the id of the request."""

    def __init__(self, what: str, answer: httpx.Response) -> None:
        self.problem = {**_json(answer), "status": answer.status_code}
        self.problem.pop("request_id", None)
        super().__init__(f"{what}: {answer.status_code} {self.problem.get('code')}: {self.problem.get('detail')}")


class Unanswered(Exception):
    """Whether it was done is not known."""


@dataclasses.dataclass(frozen=True)
class Access:
    """What every client needs. `servers`: URLs of the nodes in their order."""

    servers: tuple[str, ...]
    ca_file: Path
    token_file: Path


class Client:
    """Use from one thread. It stays with the node that answered last, and begins with number `first`."""

    def __init__(self, access: Access, first: int = 0) -> None:
        self._trust = ssl.create_default_context(cafile=str(access.ca_file))
        self._http = httpx.Client(verify=self._trust, trust_env=False, timeout=ATTEMPT)
        self._access, self.node = access, first % len(access.servers)

    def call(self, method: str, path: str, body: object = None, *, key: str = "") -> Any:
        """The decoded answer. Raises Refused, Unanswered."""
        content = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"} if content else {}
        if method != "GET":
            headers["Idempotency-Key"] = key or secrets.token_hex(16)
        deadline, last = time.monotonic() + PATIENCE, ""
        while time.monotonic() < deadline:
            try:
                answer = self.once(method, path, content, headers)
            except httpx.TransportError as error:
                last = type(error).__name__
                self._trust.load_verify_locations(str(self._access.ca_file))  # the store may have another authority
            else:
                if answer.is_success:
                    return answer.json()
                last = f"{answer.status_code} {answer.text[:300]}"
                if answer.status_code not in AGAIN:
                    raise Refused(f"{method} {path}", answer)
            self.node = (self.node + 1) % len(self._access.servers)
            time.sleep(PAUSE)
        raise Unanswered(f"{method} {path}: {last}")

    def once(self, method: str, path: str, content: bytes | None = None, headers: Any = None) -> httpx.Response:
        """One attempt at the node that is next. Raises httpx.TransportError."""
        token = {"Authorization": f"Bearer {self._access.token_file.read_text('ascii')}"}
        url = self._access.servers[self.node] + path
        return self._http.request(method, url, content=content, headers={**token, **(headers or {})})

    def close(self) -> None:
        self._http.close()


def _json(answer: httpx.Response) -> dict[str, Any]:
    try:
        found = answer.json()
    except ValueError:
        found = None
    return found if isinstance(found, dict) else {"detail": answer.text[:300]}
