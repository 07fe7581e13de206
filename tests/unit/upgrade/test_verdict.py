"""The upgrade test reports each failure that a user could notice, and passes a normal upgrade."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest

from raftsafe.dev.chaos.history import Ack
from raftsafe.dev.chaos.logs import ReaderLog

from ...process.upgrade import builds
from ...process.upgrade.inheritance import contains
from ...process.upgrade.verdict import Phase, Run, gap, judge, slow, table

SECRET = "demo/set"
TIMES = [float(second) for second in range(10)]


def phases() -> list[Phase]:
    return [Phase("before", 0.0, end=5.0, nodes="old old"), Phase("up", 5.0, end=20.0, nodes="new old")]


def run(**changes: Any) -> Run:
    """Ten writes, one a second, each in place and read 0.1 s later."""
    acks = [Ack(SECRET, number + 1, number + 1, at, at) for number, at in enumerate(TIMES)]
    seen = {SECRET: [(ack.number, ack.at + 0.1) for ack in acks]}
    good = Run(acks, {SECRET: 10}, {SECRET: 10}, TIMES, [at + 0.1 for at in TIMES], {"web": ReaderLog(seen)})
    return dataclasses.replace(good, **changes)


def test_nobody_noticed() -> None:
    good = run()
    assert (judge(good, phases()), list(slow(good, phases()))) == ([], [])


def tally(**changes: Any) -> dict[str, ReaderLog]:
    return {"web": dataclasses.replace(run().reader_logs["web"], **changes)}


@pytest.mark.parametrize(
    ("changes", "wrong"),
    [
        ({"problems": ["safe-0 answers otherwise"]}, "safe-0 answers otherwise"),
        ({"failures": [(1.0, "PUT /x", False)]}, "refused: PUT /x"),
        ({"failures": [(1.0, "PUT /x", True)]}, "no answer: PUT /x"),
        ({"older": [(1.0, "version 1 after 2")]}, "version 1 after 2"),
        (
            {"reader_logs": tally(violations=[{"kind": "torn", "pod": "web", "what": SECRET, "at": 1.0}])},
            f"torn: web: {SECRET}",
        ),
        ({"final": {SECRET: 9}}, f"{SECRET}: version 10 was acknowledged, but the store has 9"),
        ({"final": {}}, f"{SECRET}: version 10 was acknowledged, but the store has nothing"),
        (
            {"reader_logs": tally(seen={SECRET: run().reader_logs["web"].seen[SECRET][:9]})},
            f"web never showed write 10 of {SECRET}, version 10",
        ),
        ({"reads": TIMES[:3]}, "up: nothing was written, or nothing read"),
        ({"writes": TIMES[:3]}, "up: nothing was written, or nothing read"),
        ({"reader_logs": {}}, "nobody looked at any file"),
    ],
)
def test_what_somebody_noticed_is_named(changes: dict[str, Any], wrong: str) -> None:
    assert judge(run(**changes), phases()) == [wrong]


def test_a_run_that_broke_off_is_not_asked_for_its_end() -> None:
    assert judge(run(final=None), phases()) == []


def test_a_pause_belongs_to_the_phase_in_which_it_ends() -> None:
    before, up = phases()
    writes = [1.0, 2.0, 17.0, 18.0]
    assert (gap(before, writes), gap(up, writes)) == (1.0, 15.0)
    assert list(slow(run(writes=writes), [before, up])) == ["up: no write for 15.0 s"]


def test_the_table_counts_by_phase() -> None:
    violations = [{"kind": kind, "pod": "web", "what": "", "at": 6.0} for kind in ("missing", "torn", "mixed", "older")]
    shown = run(
        reader_logs=tally(violations=violations), failures=[(6.0, "", True), (1.0, "", False)], older=[(6.0, "")]
    )
    rows = phases()
    judge(shown, rows)
    head, before, up = (line.split() for line in table(shown, rows).splitlines())
    assert head[:2] == ["phase", "nodes"]
    assert before == ["before", "old", "old", "5.0", "5", "1", "0", "1000", "0", "0", "0", "5", "0", "100"]
    assert up == ["up", "new", "old", "15.0", "5", "0", "1", "1000", "1", "2", "1", "5", "1", "100"]


def test_a_later_version_may_say_more_but_nothing_else() -> None:
    said = {"secrets": [{"name": "a/b", "version": 1}]}
    assert contains({"secrets": [{"name": "a/b", "version": 1, "owner": ""}], "next": None}, said)
    assert not contains({"secrets": [{"name": "a/b", "version": 2}]}, said)
    assert not contains({"secrets": []}, said)
    assert not contains(None, said)


def test_a_revision_that_is_not_here_is_said_in_one_line(tmp_path: Path) -> None:
    with pytest.raises(builds.Missing) as missing:
        builds.of_revision("no-such-revision", tmp_path)
    assert "\n" not in str(missing.value)
    assert list(tmp_path.iterdir()) == []


def test_hint_may_be_reworded_but_not_dropped():
    before = {"verdicts": [{"code": "expired", "hint": "renew it"}]}
    assert contains({"verdicts": [{"code": "expired", "hint": "put a new value"}]}, before)
    assert not contains({"verdicts": [{"code": "expired", "hint": ""}]}, before)
    assert not contains({"verdicts": [{"code": "deleted", "hint": "renew it"}]}, before)
