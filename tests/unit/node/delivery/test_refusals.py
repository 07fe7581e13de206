import dataclasses
import json
import logging

import pytest

from raftsafe.node.audit.quota import MAX_LINES_PER_WINDOW, WINDOW_SECONDS
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.refusals import DeliveryAudit, Refusals
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import FrameReader
from raftsafe.sidecar.wire.protocol import ServerProtocol

from ....fakes.manual_clock import ManualClock


@dataclasses.dataclass
class Stream:
    """What a refusal needs of a connection."""

    peer: str = "10.0.0.1"
    namespace: str = "shop"
    serviceaccount: str = "web"
    pod: str = "web-1"
    protocol: ServerProtocol = dataclasses.field(default_factory=ServerProtocol)
    said: bytes = b""

    @property
    def ended(self):
        return self.protocol.closed()

    def say_goodbye(self, last, now):
        assert now
        self.said += self.protocol.send(last)


WEB = Stream()
NOBODY = Stream(namespace="", serviceaccount="", pod="")


class Middle(SystemClock):
    """Chance that always takes the middle."""

    def uniform(self, low, high):
        return (low + high) / 2


@pytest.fixture
def ended():
    return []


@pytest.fixture
def refusals(ended):
    clock = SystemClock()
    return Refusals(DeliveryAudit("safe-0", clock), clock, Limits(), ended.append)


def said(stream):
    ((kind, body),) = FrameReader().feed(stream.said)
    assert kind == m.Refused.TYPE
    return m.Refused.from_body(body)


def test_refusal_is_sent_counted_audited_and_ends_the_stream(ended, audit_lines):
    clock, stream = Middle(), Stream()
    refusals = Refusals(DeliveryAudit("safe-0", clock), clock, Limits(), ended.append)
    refusals.refuse(stream, "token_expired", "it has expired", "get another", 700)
    assert said(stream) == m.Refused("token_expired", "it has expired", "get another", 700)
    assert ended == [stream] and refusals.count == 1 and stream.protocol.closed()
    (line,) = audit_lines()
    assert (line["event"], line["code"], line["pod"]) == ("delivery.refused", "token_expired", "web-1")


def test_ended_connection_is_not_refused(refusals, ended, audit_lines):
    stream = Stream()
    stream.protocol.close()
    refusals.refuse(stream, "invalid", "too late")
    assert (refusals.count, ended, audit_lines()) == (0, [], [])


def test_connection_is_refused_only_once(refusals, ended):
    stream = Stream()
    refusals.unavailable(stream, "stopping")
    refusals.refuse(stream, "invalid", "and another thing")
    assert said(stream).code == "unavailable" and len(ended) == 1


def test_retry_delays_have_jitter(refusals):
    times = set()
    for _ in range(50):
        refusals.unavailable(stream := Stream(), "busy", after_ms=1000)
        times.add(said(stream).retry_ms)
    assert len(times) > 10 and min(times) >= 500 and max(times) <= 1500


def test_long_refusal_is_truncated_to_the_wire_limits(refusals):
    stream = Stream()
    refusals.refuse(stream, "c" * 10_000, "m" * 100_000, "h" * 100_000, 10**9)
    found = said(stream)
    assert len(found.message) == m.MAX_TEXT and found.retry_ms == m.MAX_DELAY_MS


@pytest.fixture
def clock():
    return ManualClock(100.0, 1_700_000_000_000)


@pytest.fixture
def audit(clock):
    return DeliveryAudit("safe-0", clock)


@pytest.fixture
def lines(caplog):
    caplog.set_level(logging.INFO, logger="audit")
    return lambda: [json.loads(record.message) for record in caplog.records]


def test_refused_and_withheld_lines_have_the_expected_fields(audit, lines):
    audit.refused(NOBODY, "token_expired", "the token has expired")
    audit.withheld(WEB, "not_granted", "shop/db")
    common = {"at_ms": 1_700_000_000_000, "node": "safe-0", "peer": "10.0.0.1"}
    nobody = {"namespace": "", "serviceaccount": "", "pod": ""}
    somebody = {"namespace": "shop", "serviceaccount": "web", "pod": "web-1"}
    assert lines() == [
        {"event": "delivery.refused", **common, **nobody, "code": "token_expired", "reason": "the token has expired"},
        {"event": "delivery.withheld", **common, **somebody, "code": "not_granted", "secret": "shop/db"},
    ]


async def test_repeated_refusals_are_counted_beyond_the_quota(audit, clock, lines):
    for number in range(MAX_LINES_PER_WINDOW + 40):
        audit.refused(NOBODY, "token_malformed", "no")
        audit.withheld(Stream("10.0.0.2", "shop", "web", f"web-{number}"), "not_granted", "shop/db")
    assert len(lines()) == 2 * MAX_LINES_PER_WINDOW
    audit.refused(Stream("10.0.0.2", "shop", "api", "api-1"), "token_expired", "another workload")
    assert lines()[-1]["pod"] == "api-1"
    clock.seconds += WINDOW_SECONDS
    audit.refused(NOBODY, "token_malformed", "no")
    workload, stranger, _ = lines()[2 * MAX_LINES_PER_WINDOW + 1 :]
    assert (workload["serviceaccount"], workload["counted"]) == ("web", {"delivery.withheld not_granted": 40})
    assert (stranger["peer"], stranger["counted"]) == ("10.0.0.1", {"delivery.refused token_malformed": 40})


def test_field_content_cannot_forge_an_audit_line(audit, lines, caplog):
    audit.refused(Stream(namespace="", serviceaccount="", pod='x"}\n{"event":"fake'), "invalid", "no")
    (record,) = caplog.records
    assert "\n" not in record.message and lines()[0]["pod"] == 'x"}\n{"event":"fake'


async def test_every_refusal_is_counted_also_those_without_a_line(audit, lines):
    for _ in range(MAX_LINES_PER_WINDOW + 40):
        audit.refused(NOBODY, "token_malformed", "no")
    audit.withheld(WEB, "not_granted", "shop/db")
    assert len(lines()) == MAX_LINES_PER_WINDOW + 1
    assert audit.refusals == {
        "delivery.refused token_malformed": MAX_LINES_PER_WINDOW + 40,
        "delivery.withheld not_granted": 1,
    }
