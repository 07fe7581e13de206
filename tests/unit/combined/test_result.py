"""Each rule for the result of a pair can fail."""

import pytest

from raftsafe.dev.chaos.history import Ack

from ...e2e.combined.plan import Pair
from ...e2e.combined.result import Result, count_lost, table
from ...e2e.healing.record import Failure, Record


def acks(*versions):
    return [Ack("demo/db", number, version, number, number + 0.5) for number, version in enumerate(versions, 1)]


@pytest.fixture
def result():
    record = Record(acks=acks(1, 2), shown={"m1": [(1, 1.5), (2, 2.75)]})
    return Result(Pair("update", "api-down", (0, 1), 3, 40), record, final_version=2, healthy_after=61.2)


def test_good_result_has_no_violation(result):
    assert result.violations() == []
    assert table([result]).splitlines()[-1].replace(" ", "") == "|update+api-down|0,1|3|40|2|0|0|0|0.5|0.2|61|"


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ("final_version", 1, "writes were lost: 1"),
        ("final_version", None, "were not checked"),
        ("healthy_after", None, "did not become healthy"),
        ("failed_backups", [Failure("no quorum", 1, 2)], "backups failed outside an outage: 1; the first: no quorum"),
    ],
)
def test_violation_is_named(result, field, value, expected):
    setattr(result, field, value)
    (line,) = result.violations()
    assert expected in line


@pytest.mark.parametrize(("shown", "expected"), [([(1, 1.5)], "did not catch up"), ([(2, 41.5)], "waited 40 s")])
def test_late_delivery_is_a_violation(result, shown, expected):
    result.record.shown["m2"] = shown
    (line,) = result.violations()
    assert expected in line


@pytest.mark.parametrize(
    ("outage", "begin", "end", "violations"),
    [
        (None, 110, 111, 1),
        ((100, 140), 90, 99, 1),
        ((100, 140), 99, 101, 0),
        ((100, 140), 165, 175, 0),
        ((100, 140), 171, 172, 1),
    ],
)
def test_write_may_fail_only_during_an_outage_and_its_recovery(result, outage, begin, end, violations):
    result.outage = outage
    result.record.failures.append(Failure("no quorum", begin, end))
    assert len(result.violations()) == violations


@pytest.mark.parametrize(
    ("versions", "final_version", "lost"),
    [((1, 2, 4), 5, 0), ((1, 2, 3), 1, 2), ((1, 2, 3, 2, 3, 4), 4, 2), ((1, 1), 1, 1), ((), 0, 0)],
)
def test_write_is_lost_if_its_version_is_gone_or_reused(versions, final_version, lost):
    assert count_lost(acks(*versions), final_version) == lost
