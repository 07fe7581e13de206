"""The commonest outputs of `safe rollout status`, whole, with names of a realistic length."""

import dataclasses
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftsafe.cli import prose
from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import Canary
from raftsafe.node.canaries.holds import with_hold
from raftsafe.node.canaries.undo import Undo

from ....checkout import ROOT
from ....fakes.answers import made
from .polls import EVERYWHERE, NAME, WEB, first_pod, new, old, pod, restart, running, wait

__all__ = ["wait"]  # a fixture

POD = "web-55546bffb9-qkw54"
REFUSED = "GET :8080/checkout: connection refused"
REJECTED = "GET :8080/checkout: the answer was 500"
OLD_PODS = [old("web-a"), old("web-b"), old("web-c")]


def held(answer, name=POD):
    return replace(new(name), holds=True, held=answer, held_version=2)


HOLD = [
    running(OLD_PODS),
    running(OLD_PODS, "not_restarted", first_pods=[{"workload": WEB, "restart": "web-a"}]),
    first_pod([*OLD_PODS, held(REFUSED)], "starting"),
]


def undone(cause=REJECTED, **failed_pod):
    """Return the poll after the undo, with the reason in the leader's own words."""
    name = f"shop/{POD}"
    seen = SimpleNamespace(holds=SimpleNamespace(answers={name: REJECTED}))
    why = with_hold(Undo(f"{name}: {cause}", name), seen).why
    others = [replace(each, version=3, in_use=3) for each in OLD_PODS]
    failed = replace(held(REJECTED), version=3, started_on_trial=False, in_canary=False)
    canary = made(Canary, version=2, before=1, state="undone", why=why)
    return Rollout(NAME, 3, [*others, replace(failed, **failed_pod)], [], canary=canary, restarting=[name])


def as_in_readme(lines):
    return [line.replace(NAME, "example/payments").replace("shop/", "example/") for line in lines]


@pytest.mark.parametrize("failed_pod", [{}, {"connected": False, "counts": False, "reason": "disconnected"}])
def test_the_readme_shows_a_whole_undo(wait, failed_pod):
    code, lines = wait([*HOLD, first_pod([*OLD_PODS, held(REJECTED)], "starting"), undone(**failed_pod)])
    readme = (ROOT / "README.md").read_text("utf-8")
    (shown,) = re.findall(r"^\$ safe rollout status .* --wait\n([^`]*)```", readme, re.MULTILINE)
    assert code == 1
    assert as_in_readme(lines) == shown.splitlines()
    assert max(map(len, shown.splitlines())) <= 100


def test_an_undo_for_another_cause_keeps_the_answer_of_the_check(wait):
    _, lines = wait([undone("it crashed")])
    assert lines[1:3] == ["cause: it crashed", f"its last check: {REJECTED}"]


@pytest.mark.parametrize(("options", "answer"), [(["--timeout", "1"], REJECTED), (["--wait"], "")])
def test_pod_with_the_undone_version_is_listed_without_wait_or_if_it_is_not_held(wait, options, answer):
    _, lines = wait([undone(held=answer)], *options)
    (row,) = (line for line in lines if line.startswith(f"shop/{POD} "))
    assert re.search(r" 2 +runs with the undone version until it is replaced", row)


def test_a_pass_names_one_held_pod_and_ends_with_the_next_command(wait):
    verified = replace(new(POD), holds=True, verified=True)
    polls = [
        *HOLD,
        first_pod([*OLD_PODS, verified], "observed", 89),
        restart([*OLD_PODS, verified, held(REFUSED, "web-e")], "starting"),
        restart([verified, new("web-e"), new("web-f")], "observed", 89),
        dataclasses.replace(EVERYWHERE, passed_version=2),
    ]
    code, lines = wait(polls)
    assert code == 0
    assert lines[2:] == [
        f"first pod: shop/{POD} is held, and not Ready until its check passes",
        f"first pod: shop/{POD} is Ready, and must stay healthy for about 90 s",
        f"shop/{POD} has passed its check with version 2",
        "to skip the rest if the old value is revoked: safe rollout promote shop/db --if-version 2",
        f"first pod: shop/{POD} has passed",
        "all pods: restarting Deployment shop/web",
        "all pods: the new pods of Deployment shop/web must stay healthy for about 90 s",
        "shop/db version 2: 3 of 3 pods have it",
        "passed: pods stayed healthy. Before you revoke the old value: safe history shop/db --pods",
    ]
    assert max(map(len, as_in_readme(lines))) <= 100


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


@pytest.mark.parametrize(
    ("version", "second_is_well", "is_named"), [(2, False, True), (2, True, False), (2, None, False), (1, False, False)]
)
def test_rollback_is_named_last_if_all_checks_fail(wait, version, second_is_well, is_named):
    failing = pod("web-0", version, verifies=True, well=False, unwell=REJECTED)
    pods = [failing, replace(failing, pod="web-1", well=second_is_well), pod("worker-0", version)]
    code, lines = wait([Rollout(NAME, version, pods, [])])
    assert code == 0
    assert lines[-1].endswith("safe rollback shop/db") == is_named


@pytest.mark.parametrize("is_terminal", [True, False])
def test_sentences_are_wrapped_only_at_a_terminal(monkeypatch, is_terminal):
    monkeypatch.setenv("COLUMNS", "100")
    text = " ".join(["word"] * 30) + "\nnext line"
    lines = prose.fitted(text, SimpleNamespace(isatty=lambda: is_terminal)).splitlines()
    assert len(lines) == (3 if is_terminal else 2)
    assert lines[-1] == "next line"
