"""Data that uses every feature, written by the old release, and the responses that later releases must give for it.

History, windows, grants, deleted and purged secrets, batches, a sealed value, refusals. Each request is sent again with
its Idempotency-Key, and each read is compared with the first answer.
"""

import base64
import dataclasses
import json
from collections.abc import Iterator
from typing import Any, Final

from .api import Client, Refused

NAMESPACE: Final = "kept"
YEAR_MS: Final = 365 * 86_400_000
KNOWN: Final = 19_000
"""Log positions for which a request is asked again. The store remembers an answer for 20 000."""


def text(value: str) -> str:
    return base64.b64encode(value.encode()).decode()


def requests(now_ms: int) -> Iterator[tuple[str, str, object]]:
    """Method, path below the namespace, body. Some are refused."""
    for number in range(1, 14):  # more versions than are kept
        yield "PUT", "history", {"fields": {"value": text(f"value {number}")}, "grants": ["demo/*"]}
    yield "POST", "history/rollback", {"to": 5}
    yield "PUT", "later", {"fields": {"value": text("x")}, "grants": ["demo/*"], "not_before_ms": now_ms + YEAR_MS}
    yield "PUT", "window", {"fields": {"a": text("1"), "b": ""}, "grants": ["demo/*"], "expires_ms": now_ms + YEAR_MS}
    yield "PATCH", "window", {"fields": {"a": None, "c": text("\n'\"\\")}}
    yield "PUT", "grants", {"fields": {"value": text("x")}, "grants": ["a/b", "*/c", "d/*"]}
    yield "POST", "grants/grants", {"add": ["e/f"], "remove": ["a/b"]}
    for name in ("deleted", "revived", "purged", "again"):
        yield "PUT", name, {"fields": {"value": text(name)}, "grants": ["demo/*"]}
        yield "DELETE", name, None
    yield "POST", "revived/undelete", None
    yield "POST", "purged/purge", None
    yield "POST", "again/purge", None
    yield "PUT", "again", {"fields": {"value": text("second life")}}
    yield "PUT", "large", {"fields": {"value": text("raftsafe " * 60_000)}}
    yield "PUT", "history", {"fields": {"value": text("x")}, "if_version": 3}  # a conflict
    yield "POST", "deleted/grants", {"add": ["a/b"]}  # refused, as it is deleted


@dataclasses.dataclass(frozen=True)
class Sent:
    """`index`: log position of what it did."""

    method: str
    path: str
    body: object
    key: str
    answer: Any
    index: int


class Inheritance:
    """`client`: of nodes of the old version. `sealed`: a value that `safe seal` has made for kept/sealed."""

    def __init__(self, client: Client, now_ms: int, sealed: str) -> None:
        batch: list[dict[str, Any]] = [
            {"name": f"{NAMESPACE}/batch-{n}", "fields": {"value": text(str(n))}} for n in range(5)
        ]
        batch.append({"name": f"{NAMESPACE}/sealed", "sealed": {"value": sealed}})
        self._apply = {"secrets": batch}
        self._sent = [
            send(client, f"inheritance {number}", method, f"/v1/secrets/{NAMESPACE}/{path}", body)
            for number, (method, path, body) in enumerate(requests(now_ms))
        ]
        self._sent.append(send(client, "inheritance batch", "POST", "/v1/apply", self._apply))
        self._served = self._read(client)

    def _read(self, client: Client) -> dict[str, Any]:
        """Path -> what is served there: records, histories, every version of every value, and who gets what."""
        listed = f"/v1/secrets?namespace={NAMESPACE}&limit=1000"
        fixed = (listed, f"/v1/explain/demo/web?namespace={NAMESPACE}", "/v1/sealing-key")
        out = {path: ask(client, "GET", path) for path in fixed}
        for record in out[listed]["secrets"]:
            path = f"/v1/secrets/{record['name']}"
            history = out[f"{path}/history"] = ask(client, "GET", f"{path}/history")
            for one in history["versions"]:
                value = f"{path}/value?version={one['version']}"
                out[value] = ask(client, "GET", value)
        return out

    def changed(self, client: Client) -> list[str]:
        """What `client` is answered otherwise than by the old version, and what a repeated request has changed."""
        index = client.call("GET", "/v1/status")["applied"]
        again = [sent for sent in self._sent if index - sent.index < KNOWN]
        pairs = [
            (f"{each.method} {each.path} again", ask(client, each.method, each.path, each.body, each.key), each.answer)
            for each in again
        ]
        applied = client.call("POST", "/v1/apply", self._apply)["secrets"]
        pairs += [(f"{one['name']} applied anew", one["result"], "unchanged") for one in applied]
        found = self._read(client)
        pairs += [(path, found.get(path), before) for path, before in self._served.items()]
        return [
            f"{what}: {short(answer)} and not {short(wanted)}"
            for what, answer, wanted in pairs
            if not contains(answer, wanted)
        ]


def send(client: Client, key: str, method: str, path: str, body: object) -> Sent:
    answer = ask(client, method, path, body, key)
    return Sent(method, path, body, key, answer, client.call("GET", "/v1/status")["applied"])


def ask(client: Client, method: str, path: str, body: object = None, key: str = "") -> Any:
    """The answer, or the refusal."""
    try:
        return client.call(method, path, body, key=key)
    except Refused as refusal:
        return refusal.problem


def short(answer: object) -> str:
    return json.dumps(answer)[:200]


_REMOVED = {"pods", "left_out"}
"""The keys of an explanation that counted pods without room for another namespace's secret. See the changelog."""


def contains(found: Any, wanted: Any, field: str = "") -> bool:
    """A later version may say more, and reword a hint, which is meant for people. The rest stays as it was."""
    if field == "hint":
        return isinstance(found, str) and bool(found) == bool(wanted)
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(
            key in found and contains(found[key], wanted[key], key) for key in wanted.keys() - _REMOVED
        )
    if isinstance(wanted, list):
        return isinstance(found, list) and len(found) == len(wanted) and all(map(contains, found, wanted, strict=True))
    return bool(found == wanted)
