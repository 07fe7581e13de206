"""The fields of an audit line, and the rate limit on lines for rejected requests."""

import io
import json
from collections import Counter
from typing import Any

import pytest

from raftsafe.node.api import audit
from raftsafe.node.api.context import RequestContext
from raftsafe.node.audit import audit_log as shared
from raftsafe.node.audit.quota import MAX_LINES_PER_WINDOW, WINDOW_SECONDS
from raftsafe.node.kube.reviews import User

from ....fakes.manual_clock import ManualClock

LINKS = ("chain", "seq", "prev", "mac")


class Written:
    """A stream, and what has come to it once the queue is empty."""

    def __init__(self) -> None:
        self.stream = io.StringIO()
        self.install()

    def install(self) -> None:
        shared.install("safe-0", bytes(32), {"here": self.stream}, ManualClock(100.0, 1_700_000_000_000))

    def lines(self) -> list[dict[str, Any]]:
        assert shared.uninstall(10)
        lines = [json.loads(line) for line in self.stream.getvalue().splitlines()]
        self.install()
        return lines

    def getvalue(self) -> str:
        """Without the lines of the log about itself, and without the links of the chain."""
        admin = [line for line in self.lines() if not line["event"].startswith("audit.")]
        return "\n".join(json.dumps({key: line[key] for key in line if key not in LINKS}) for line in admin)


@pytest.fixture
def stream():
    yield Written()
    shared.uninstall(10)


def context(clock: ManualClock, subject: str | None) -> RequestContext:
    user = None if subject is None else User(subject, groups=("devs",))
    more = {"subject": subject, "user": user, "name": "a/b", "version": 2, "index": 7}
    return RequestContext("r1", "secret.put", "10.0.0.1", 0.0, clock, **more)


def test_audit_line_has_the_expected_fields(stream):
    clock = ManualClock(100.0, 1_700_000_000_000)
    audit.AdminAudit("safe-0", clock).write(context(clock, "me"), 3, 200, "ok")
    assert json.loads(stream.getvalue()) == {
        "event": "admin.secret.put",
        "at_ms": 1_700_000_000_000,
        "node": "safe-0",
        "peer": "10.0.0.1",
        "subject": "me",
        "groups": ["devs"],
        "secret": "a/b",
        "version": 2,
        "index": 7,
        "status": 200,
        "result": "ok",
        "reason": None,
        "took_ms": 3,
        "request_id": "r1",
    }


def test_pod_token_adds_its_kubernetes_node_to_the_line(stream):
    at = context(clock := ManualClock(100.0, 1_700_000_000_000), "me")
    extra = (("authentication.kubernetes.io/node-name", ("worker-3",)), ("scopes", ("private",)))
    at.user = at.user._replace(extra=extra)
    audit.AdminAudit("safe-0", clock).write(at, 3, 200, "ok")
    assert json.loads(stream.getvalue())["machine"] == "worker-3" and "private" not in stream.getvalue()


def test_audit_lines_do_not_reach_the_ordinary_log(stream, logged):
    clock = ManualClock(100.0, 1_700_000_000_000)
    audit.AdminAudit("safe-0", clock).write(context(clock, "me"), 3, 200, "ok")
    assert stream.getvalue() and logged.lines == []


async def test_repeated_rejections_are_summarized_but_successes_are_all_logged(stream):
    clock, refused = ManualClock(100.0, 1_700_000_000_000), MAX_LINES_PER_WINDOW + 50
    log = audit.AdminAudit("safe-0", clock)
    for subject in (None, "me"):
        for _ in range(refused):
            log.write(context(clock, subject), 0, 403, "forbidden")
        for _ in range(300):
            log.write(context(clock, subject), 0, 200, "ok")
    log.write(context(clock, "you"), 0, 403, "forbidden")
    clock.seconds += WINDOW_SECONDS
    log.write(context(clock, "me"), 0, 403, "forbidden")  # any refusal brings the counts that are due
    written = stream.lines()
    admin = [line for line in written if line["event"] == "admin.secret.put"]
    results = Counter((line["subject"], line["result"]) for line in admin)
    assert results == {
        (None, "forbidden"): MAX_LINES_PER_WINDOW,
        ("me", "forbidden"): MAX_LINES_PER_WINDOW + 1,
        ("you", "forbidden"): 1,
        (None, "ok"): 300,
        ("me", "ok"): 300,
    }
    counts = [line for line in written if line["event"] == "audit.refusals"]
    counted = {"seconds": WINDOW_SECONDS, "counted": {"admin.secret.put forbidden": 50}}
    assert [{key: line[key] for key in line if key not in LINKS} for line in counts] == [
        {"event": "audit.refusals", "at_ms": clock.wall_ms(), "node": "safe-0", "subject": "me", **counted},
        {"event": "audit.refusals", "at_ms": clock.wall_ms(), "node": "safe-0", "peer": "10.0.0.1", **counted},
    ]
    assert log.refusals["admin.secret.put forbidden"] == 2 * refused + 2


async def test_proposed_command_is_audited_even_if_rejected(stream):
    clock = ManualClock(100.0, 1_700_000_000_000)
    log = audit.AdminAudit("safe-0", clock)
    for _ in range(MAX_LINES_PER_WINDOW + 50):
        at = context(clock, "me")
        at.proposed = True
        log.write(at, 0, 503, "unavailable")
    assert len(stream.getvalue().splitlines()) == MAX_LINES_PER_WINDOW + 50


def test_only_rejections_are_counted(stream):
    clock = ManualClock(100.0, 1_700_000_000_000)
    log = audit.AdminAudit("safe-0", clock)
    for result in ("ok", "forbidden", "forbidden", "conflict"):
        log.write(context(clock, "me"), 1, 200, result)
    assert log.refusals == {"admin.secret.put forbidden": 2, "admin.secret.put conflict": 1}
