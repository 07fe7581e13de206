"""What a node reports about its pods, and how it uses the reports of other nodes."""

from typing import Any

import msgpack
import pytest

from raftsafe.model.api.answers import Standing
from raftsafe.node.canaries.report import (
    MAX_MESSAGE_CHARACTERS,
    MAX_REPORTED_PODS,
    CanaryReport,
    DepartureKind,
    WaitingPod,
    build_report,
    encode_report,
    parse_report,
    quarter_bound,
)
from raftsafe.node.store.canary import POD_NUMBERS, pod_number


def pod(name: str, **changes: Any) -> Standing:
    usual = {"namespace": "shop", "serviceaccount": "web", "node": "safe-0", "connected": True, "since_ms": 1}
    usual |= {"at_ms": 1, "version": 1, "reason": "", "detail": "", "counts": True, "well": True}
    return Standing(pod=name, **{**usual, **changes})


def test_report_counts_admitted_and_waiting_pods(make_record: Any) -> None:
    pods = [pod("a", in_canary=True), pod("b", in_canary=True, well=None, reason="behind"), pod("c"), pod("d")]
    pods += [pod("stranger", counts=False)]
    found = build_report(make_record(), pods)
    assert (found.index, found.pod_count, found.admitted_count, found.waiting_count) == (10, 4, 2, 1)
    assert (found.oldest_waiting.description, found.failure_message) == ("shop/b (behind)", "")
    assert list(found.numbers) == sorted(found.numbers) and len(found.numbers) == 4


def test_report_names_the_failure_of_an_admitted_pod_only(make_record: Any) -> None:
    found = build_report(make_record(), [pod("a", in_canary=True, well=False, unwell="x" * 5000), pod("b", well=False)])
    assert found.failure_message.startswith("shop/a: xxx") and len(found.failure_message) == MAX_MESSAGE_CHARACTERS
    assert build_report(make_record(), [pod("b", well=False, unwell="as before")]).failure_message == "", (
        "it has the version before"
    )


def test_next_pod_is_the_healthy_pod_with_the_lowest_number(make_record: Any) -> None:
    record = make_record()
    pods = [pod(f"web-{each}", verifies=True) for each in range(9)]
    lowest = min(pod_number("shop/db", record.canary, f"shop/web-{each}") for each in range(9))
    state, first, name = build_report(record, pods).next_pod
    assert (state, first) == (0, lowest) and pod_number("shop/db", record.canary, name) == lowest
    worse = [pod(one.pod, well=False if f"shop/{one.pod}" == name else None) for one in pods]
    assert build_report(record, worse).next_pod[2] != name
    assert build_report(record, [pod("late", reason="behind")]).next_pod.has_problem
    assert build_report(record, [pod("in", in_canary=True), pod("no pod's name")]).next_pod is None


def test_encoded_report_parses_to_an_equal_report(make_record: Any) -> None:
    said = build_report(make_record(), [pod("a"), pod("b", in_canary=True)])
    for use_list in (True, False):
        assert parse_report(msgpack.unpackb(msgpack.packb(encode_report(said)), use_list=use_list)) == said
        assert parse_report(msgpack.unpackb(msgpack.packb((*encode_report(said), "more")), use_list=use_list)) == said


@pytest.mark.parametrize("said", [None, 5, {}, (), (1, 2), ("x",) * 8, (1, 1, 5, 1, 1, "", "", ())])
def test_malformed_announcement_parses_to_none(said: object) -> None:
    assert parse_report(said) is None


def of(*numbers: int, pods: int = 0) -> CanaryReport:
    return CanaryReport(1, pods or len(numbers), tuple(sorted(numbers)), 0, 0, None, "", None)


@pytest.mark.parametrize(
    ("reports", "bound"),
    [
        ([of(9, 3, 7, 1), of(2, 8, 4, 6)], 3),  # two of eight
        ([of(9, 3, 7, 1), of(2)], 3),  # two of five
        ([of(9, 3)], 10),
        ([of(9)], POD_NUMBERS),
        ([], POD_NUMBERS),
        ([of(*range(MAX_REPORTED_PODS), pods=MAX_REPORTED_PODS + 1), of(5)], POD_NUMBERS // 4),
    ],
)
def test_quarter_bound_admits_a_quarter_of_the_pods(reports: list[CanaryReport], bound: int) -> None:
    assert quarter_bound(reports) == bound


def test_report_of_release_0_2_parses_with_empty_later_fields(make_record: Any) -> None:
    said = build_report(make_record(pods=(("shop/b", 10),)), [pod("a"), pod("b", pinned=True)])
    assert (said.pod_count, len(said.pinned), [one.kind for one in said.departures]) == (1, 1, ["unable"])
    assert parse_report(msgpack.unpackb(msgpack.packb(encode_report(said)))) == said
    assert parse_report(encode_report(said)[:8]) == said._replace(pinned=(), departures=())


def test_encoded_report_keeps_the_bytes_of_release_0_3(make_record: Any) -> None:
    record = make_record(pods=(("shop/b", 10),))
    report = build_report(record, [pod("a", in_canary=True, well=None, reason="behind"), pod("b", pinned=True)])
    a, b = (pod_number("shop/db", record.canary, name) for name in ("shop/a", "shop/b"))
    released = [10, 1, [a], 1, 1, "shop/a (behind)", "", None, [b], [["shop/b", 1, "unable", ""]]]
    assert msgpack.packb(encode_report(report)[: len(released)]) == msgpack.packb(released)
    assert parse_report(released) == report._replace(waiting_pods=())
    assert report.oldest_waiting == WaitingPod("shop/a", "behind")


def test_departure_of_an_unknown_kind_does_not_invalidate_the_report() -> None:
    report = parse_report([10, 0, [], 0, 0, "", "", None, [], [["shop/a", 1, "a later kind", ""]]])
    assert [departure.kind for departure in report.departures] == [DepartureKind.UNKNOWN]
