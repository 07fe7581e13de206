"""The exit code of `safe rollout status` for pods that fail their check, and for a value that was replaced."""

import pytest
from msgspec.structs import replace

from raftsafe.cli.rollouts.outcome import trace
from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import Version
from raftsafe.sidecar.wire.messages import Report

from ....fakes.answers import made
from .. import node_view
from ..node_view import kubernetes
from .polls import NAME, pod, verdict, wait

__all__ = ["kubernetes", "wait"]  # fixtures

HEALTHY = pod("web-a", 2, verifies=True, well=True)
FAILING = pod("web-b", 2, verifies=True, well=False, unwell="the answer was 500")
FOREIGN = replace(FAILING, namespace="other")


def having(*pods, **fields):
    return Rollout(NAME, 2, pods, [], **fields)


@pytest.mark.parametrize(
    ("pods", "code"),
    [
        ([pod("web-a", 2)], 0),
        ([pod("web-a", 2, well=False)], 0),
        ([HEALTHY], 0),
        ([FAILING], 1),
        ([HEALTHY, FAILING], 1),
        ([HEALTHY, FOREIGN], 0),
        ([FOREIGN], 1),
        ([replace(FAILING, pinned=True, in_use=1)], 0),
        ([replace(FAILING, pinned=True, in_use=2, outside_canary=True)], 0),
        ([HEALTHY, replace(FOREIGN, outside_canary=True)], 1),
        ([replace(HEALTHY, well=None)], 3),
    ],
)
@pytest.mark.parametrize("ended", [None, verdict("passed"), verdict("untried", waiver="no_canary")])
def test_only_a_check_of_the_newest_version_decides(wait, pods, code, ended):
    assert wait([having(*pods, verdict=ended)])[0] == code


@pytest.mark.parametrize(("before", "after", "code"), [(HEALTHY, FAILING, 1), (FAILING, HEALTHY, 0)])
def test_a_result_for_the_previous_files_is_waited_out(wait, before, after, code):
    result, lines = wait([having(replace(before, is_checking=True)), having(after)])
    assert result == code
    assert (lines[-1].startswith("untried: ") and f"safe rollback {NAME}" in lines[-1]) == bool(code)


def test_an_applier_gets_time_to_recover(wait):
    appliers = [replace(each, outside_canary=True) for each in (FAILING, FAILING, HEALTHY)]
    assert wait(map(having, appliers))[0] == 0


@pytest.mark.slow
@pytest.mark.parametrize(("told", "code"), [(4, 3), (5, 0)])
def test_a_node_says_that_a_check_is_older_than_the_files(safe, kubernetes, told, code):
    report = Report(told=told)
    kubernetes.node.sidecars.add("web-0", {node_view.NAME: 1}, at_ms=1, index=5, report=report, verifies=True)
    done = safe("rollout", "status", node_view.NAME)
    assert done.code == code, done.text


def version(number, field="key", kind="user", outcome="", **fields):
    ended = {"verdict": verdict(outcome, number)} if outcome else {}
    changes = {"base": number - 1, "changed": [field]}
    return made(Version, version=number, author={"kind": kind, "name": ""}, changes=changes, **ended, **fields)


@pytest.mark.parametrize(
    ("versions", "decisive", "replaced_by"),
    [
        ([version(2, outcome="passed"), version(3)], 2, 3),
        ([version(2, outcome="passed"), version(3, "user")], 2, 0),
        ([version(2), version(3, "user")], 2, 3),
        ([version(2, outcome="passed"), version(3, kind="rotation")], 2, 0),
        ([version(2, outcome="passed"), version(3, kind="rotation", outcome="undone")], 3, 0),
        ([version(2, continued_in=4), version(3), version(4, outcome="passed")], 4, 0),
        ([version(30)], 2, 30),
    ],
)
def test_only_a_write_over_its_fields_replaces_a_value(versions, decisive, replaced_by):
    fate = trace(2, versions[-1].version, versions[::-1])
    assert (fate.version, fate.replaced_by) == (decisive, replaced_by)
