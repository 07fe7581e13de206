"""A clean run passes, and each kind of failure is reported."""

from collections.abc import Callable

import pytest

from raftsafe.dev.chaos.history import Ack
from raftsafe.dev.chaos.logs import ReaderLog
from raftsafe.dev.chaos.report import lines
from raftsafe.dev.chaos.verdict import RunRecord, judge

from ...cli.doctor.healthy import status


def clean() -> RunRecord:
    """Twenty seconds, a write a second, each in place 0.1 s later in two pods, two kills."""
    run = RunRecord(7, 100.0, 120.0, planned=2, kills=[(105.0, ("safe-1",)), (110.0, ("safe-0", "safe-2"))])
    run.acks = [Ack("demo/set", number, number, 99.9 + number, 100.0 + number) for number in range(1, 20)]
    run.tried = run.final = {"demo/set": 19}
    seen = [(number, 100.1 + number) for number in range(1, 20)]
    run.readers = {pod: ReaderLog({"demo/set": list(seen)}, reads=4000, sweeps=1000) for pod in ("a", "b")}
    return run


def test_a_clean_run_passes_with_its_figures() -> None:
    report = judge(clean())
    assert report.wrong == ()
    assert [phase.writes for phase in report.phases] == [4, 5, 10]
    figures = report.as_json()
    assert figures["ok"] and figures["seed"] == 7 and figures["deliveries"] == 38
    assert figures["lag_worst_s"] == pytest.approx(0.1)
    assert "passed" in list(lines(report, "again"))[-1]


def test_the_report_says_which_kill_hit_the_leader() -> None:
    run = clean()
    kills = run.kills
    run.kills = []
    for at, pods in kills:
        run.note_leader([status(leader="safe-1", term=2), status(leader="safe-0", term=3), status(leader=None)], pods)
        run.kills.append((at, pods))
    report = judge(run)
    table = next(lines(report, "again"))
    assert "killed: safe-1 (followers only)" in table
    assert "killed: safe-0, safe-2 (hit the leader)" in table
    assert [phase["hit_leader"] for phase in report.as_json()["phases"]] == [None, False, True]


def violated(run: RunRecord) -> None:
    run.readers["b"].violations.append({"kind": "torn", "what": "demo/set/user: empty"})


def lost_in_a_pod(run: RunRecord) -> None:
    run.readers["b"].seen["demo/set"].pop()


def lost_in_the_store(run: RunRecord) -> None:
    run.final = {"demo/set": 18}


def doubled(run: RunRecord) -> None:
    run.final = {"demo/set": 20}


def counted_wrong(run: RunRecord) -> None:
    run.acks[3] = Ack("demo/set", 4, 5, 103.9, 104.0)


def failed(run: RunRecord) -> None:
    run.failed.append((106.0, "demo/set write 20: no quorum"))


def nobody_killed(run: RunRecord) -> None:
    run.kills.clear()


def not_enough_killed(run: RunRecord) -> None:
    run.planned = 5


def few_writes(run: RunRecord) -> None:
    run.ended = 400.0


def few_looks(run: RunRecord) -> None:
    run.readers["a"].sweeps = 5


def nobody_reads(run: RunRecord) -> None:
    run.readers.clear()


def died(run: RunRecord) -> None:
    run.problems.append("safe-1 exited with code 1 by itself")


def late_while_parted(run: RunRecord) -> None:
    run.promise = 4.0
    run.readers["a"].seen["demo/set"][7:12] = [(12, 113.0)]


@pytest.mark.parametrize(
    ("harm", "said"),
    [
        (violated, "torn: b"),
        (lost_in_a_pod, "b never showed write 19"),
        (lost_in_the_store, "version 19 was acknowledged, but the store has 18"),
        (doubled, "version 20 after 19 acknowledged"),
        (counted_wrong, "became version 5"),
        (failed, "a write failed"),
        (nobody_killed, "0 of 2 kills"),
        (not_enough_killed, "2 of 5 kills"),
        (few_writes, "19 acknowledged writes in 300 s"),
        (few_looks, "a: 19 writes seen in 5 scans"),
        (nobody_reads, "no pod read any file"),
        (died, "by itself"),
        (late_while_parted, "killed: safe-1: worst lag 5.00 s is over 4.20 s"),
    ],
)
def test_each_kind_of_violation_is_reported(harm: Callable[[RunRecord], None], said: str) -> None:
    run = clean()
    harm(run)
    report = judge(run)
    assert any(said in line for line in report.wrong), report.wrong
    assert not report.as_json()["ok"] and "FAILED" in list(lines(report, "again"))[-1]


def test_a_write_may_fail_while_a_plan_takes_the_quorum_away() -> None:
    run = clean()
    run.quorum = False
    failed(run)
    assert judge(run).wrong == ()


def test_setup_writes_have_no_lag_but_count_for_versions() -> None:
    run = clean()
    run.began = 104.5
    for tally in run.readers.values():
        tally.seen["demo/set"] = [(4, 103.9), *((number, 100.1 + number) for number in range(5, 20))]
    report = judge(run)
    assert report.wrong == ()
    assert report.figures["writes_acknowledged"] == 15 and report.figures["lag_worst_s"] == pytest.approx(0.1)
    run.acks[1] = Ack("demo/set", 2, 3, 101.9, 102.0)
    assert any("became version 3" in line for line in judge(run).wrong)
