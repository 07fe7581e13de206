"""The commonest outputs of `safe rollout status`, whole, with names of a realistic length."""

import dataclasses
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftsafe.cli import prose
from raftsafe.client.merge import Rollout

from ....checkout import ROOT
from . import polls
from .polls import EVERYWHERE, NAME, PASSED, WEB, first, new, old, pod, running, wait

__all__ = ["wait"]  # a fixture

POD = "web-55546bffb9-qkw54"
REFUSED = "GET :8080/checkout: connection refused"
REJECTED = "GET :8080/checkout: the answer was 500"
OLD_PODS = [old("web-a"), old("web-b"), old("web-c")]


def held(answer, name=POD):
    return replace(new(name), holds=True, held=answer, held_version=2)


def holding(pods, step, **canary):
    entry = first(step, "" if step == "wanted" else POD, way="hold", evidence="check", watched_until_ms=91_000)
    return running(pods, entry, **canary)


HOLD = [running(OLD_PODS), holding(OLD_PODS, "wanted"), holding([*OLD_PODS, held(REFUSED)], "starting")]


def undone(cause="check_failed", detail=REJECTED, **failed_pod):
    name = f"shop/{POD}"
    others = [replace(each, version=3, in_use=3) for each in OLD_PODS]
    failed = replace(held(REJECTED), version=3, started_on_trial=False, in_canary=False)
    poll = polls.undone([*others, replace(failed, **failed_pod)], cause=cause, pod=name, detail=detail, was_held=True)
    return dataclasses.replace(poll, restarting=[name])


def as_in_readme(lines):
    return [line.replace(NAME, "example/payments").replace("shop/", "example/") for line in lines]


@pytest.mark.parametrize("failed_pod", [{}, {"connected": False, "counts": False, "reason": "disconnected"}])
def test_the_readme_shows_a_whole_undo(wait, failed_pod):
    code, lines = wait([*HOLD, holding([*OLD_PODS, held(REJECTED)], "checking"), undone(**failed_pod)])
    readme = (ROOT / "README.md").read_text("utf-8")
    # After its first line, a put prints what this command does.
    (shown,) = re.findall(r"^\$ printf wrong \| safe put .*\n.*\n([^`]*)```", readme, re.MULTILINE)
    assert code == 1
    assert as_in_readme(lines) == shown.splitlines()
    assert max(map(len, shown.splitlines())) <= 100


def test_a_held_pod_that_has_crashed_is_not_said_to_fail_its_check(wait):
    _, lines = wait([undone("crashed", "container web exited with code 1")])
    assert lines[1] == "cause: it crashed: container web exited with code 1"


@pytest.mark.parametrize(("options", "answer"), [(["--timeout", "1"], REJECTED), (["--wait"], "")])
def test_pod_with_the_undone_version_is_listed_without_wait_or_if_it_is_not_held(wait, options, answer):
    _, lines = wait([undone(held=answer)], *options)
    (row,) = (line for line in lines if line.startswith(f"shop/{POD} "))
    assert re.search(r" 2 +runs with the undone version until it is replaced", row)


def test_a_pass_names_one_held_pod_and_ends_with_the_next_command(wait):
    verified = replace(new(POD), holds=True, verified=True)
    released = holding([*OLD_PODS, verified, held(REFUSED, "web-e")], "passed", wave=2)
    code, lines = wait([*HOLD, holding([*OLD_PODS, verified], "watched"), released, PASSED])
    assert code == 0
    assert lines[2:] == [
        f"first pod: shop/{POD} is held, and not Ready until its check passes",
        f"first pod: shop/{POD} is healthy, and must stay so for about 90 s",
        f"first pod: shop/{POD} has passed",
        "all pods: they get it now, and a failure before their rollout has ended still undoes it",
        "shop/db version 2: 3 of 3 pods have it",
        "passed: version 2 passed its probes. Before you revoke the old value: safe history shop/db --pods",
    ]
    assert max(map(len, as_in_readme(lines[:-1]))) <= 100, "the outcome is never wrapped"


def test_a_plain_restart_gets_one_line(wait):
    def poll(replaced):
        gone = [replace(each, connected=False, counts=False, reason="disconnected") for each in OLD_PODS[:replaced]]
        waiting = [f"shop/{each.pod}" for each in OLD_PODS[replaced:]]
        return dataclasses.replace(
            EVERYWHERE, pods=[*EVERYWHERE.pods, *gone], restarting=waiting, restarting_workloads=[WEB]
        )

    _, lines = wait([poll(0), poll(1), poll(2), EVERYWHERE])
    assert lines == [
        "shop/db version 2: waiting for the restart of Deployment shop/web",
        "shop/db version 2: 3 of 3 pods have it",
    ]


@pytest.mark.parametrize("version", [1, 2])
def test_rollback_is_named_last_if_a_check_fails_and_there_is_a_way_back(wait, version):
    failing = pod("web-0", version, verifies=True, well=False, unwell=REJECTED)
    code, lines = wait([Rollout(NAME, version, [failing, pod("worker-0", version)], [])])
    assert code == 1
    assert lines[-1].endswith("safe rollback shop/db") == (version > 1)


@pytest.mark.parametrize("is_terminal", [True, False])
def test_sentences_are_wrapped_only_at_a_terminal(monkeypatch, is_terminal):
    monkeypatch.setenv("COLUMNS", "100")
    text = " ".join(["word"] * 30) + "\nnext line"
    lines = prose.fitted(text, SimpleNamespace(isatty=lambda: is_terminal)).splitlines()
    assert len(lines) == (3 if is_terminal else 2)
    assert lines[-1] == "next line"
