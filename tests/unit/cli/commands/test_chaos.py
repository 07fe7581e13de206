"""`safe chaos` on the command line: what is refused before anything starts, and a whole short run of processes."""

import json

import pytest

from raftsafe.cli.run import run

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["--duration", "soon"], "expected a duration"),
        (["--duration", "10s", "--interval", "10s"], "at least two intervals"),
        (["--wipe", "--percentage", "100"], "the disks of a majority"),
        (["--percentage", "101"], "at least 0 and at most 100"),
    ],
)
def test_invalid_options_are_refused_before_the_run_starts(capsys, arguments, said):
    assert run(["chaos", "local", *arguments]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.parametrize("how", [["--force"], ["--wipe", "--sequence", "serial"]])
def test_a_short_run_passes_and_says_how_to_repeat_it(capsys, how):
    code = run(
        ["chaos", "local", "--duration", "9s", "--interval", "3s", "--workloads", "2", "--seed", "3", "--json", *how]
    )
    found = json.loads(capsys.readouterr().out)
    assert (code, found["wrong"]) == (0, [])
    assert found["kills_planned"] == 2 and found["deliveries"] > found["writes_acknowledged"]
    assert found["kills"] in (1, 2), "a node that is slow to come back takes the time of the second"
    assert "--seed=3" in found["again"]
