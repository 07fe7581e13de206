"""What `safe rollout status --wait` prints for the polls of a canary. The clock is simulated."""

import dataclasses

import pytest
from msgspec.structs import replace

from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import HIDDEN, Applying, Canary, CanaryWorkload

from ....fakes.answers import made
from .polls import EVERYWHERE, FIRST_POD, KEPT, NAME, WAVES, WEB, first_pod, new, pod, restart, running, wait, wave

__all__ = ["wait"]  # a fixture


def test_restarted_pods_get_one_line_for_each_stage(wait):
    final = [new(f"web-{letter}") for letter in "efg"]
    polls = [
        *FIRST_POD,
        *(first_pod([*KEPT, new("web-d")], "observed", seconds) for seconds in range(89, 0, -1)),
        running([*KEPT, new("web-d")], passed=True),
        restart([*KEPT, new("web-d")], "not_restarted"),
        restart([*KEPT, new("web-d"), final[0]], "pending"),
        restart([*KEPT, final[0]], "observed", 90),
        restart([*KEPT, *final[:2]], "starting", 85),
        *(restart(final, "observed", seconds) for seconds in range(88, 0, -1)),
        dataclasses.replace(EVERYWHERE, passed_version=2),
    ]
    assert wait(polls) == (
        0,
        [
            "following the canary of shop/db version 2",
            "first pod: replacing shop/web-a with a pod that tries it",
            "first pod: shop/web-d is starting",
            "first pod: shop/web-d is Ready, and must stay healthy for about 90 s",
            "first pod: shop/web-d has passed",
            "all pods: restarting Deployment shop/web",
            "all pods: the new pods of Deployment shop/web must stay healthy for about 90 s",
            "shop/db version 2: 3 of 3 pods have it",
            "passed: pods stayed healthy. Before you revoke the old value: safe history shop/db --pods",
        ],
    )


def test_reloading_pods_get_one_line_for_each_wave(wait):
    polls = [wave(1, 1), wave(1, 1, "observed", 33), *WAVES, dataclasses.replace(EVERYWHERE, passed_version=2)]
    assert wait(polls)[1][1:-2] == [
        "wave 1 of 3: shop/web-0 gets it, and must stay healthy for at least 5 s",
        "wave 1 of 3: watching for failed probes and crashes for about 35 s",
        "wave 1 of 3: shop/web-0 has passed",
        "wave 2 of 3: shop/web-1 gets it, and must stay healthy for at least 5 s",
        "wave 2 of 3: shop/web-1 has passed",
        "wave 3 of 3: shop/web-2 gets it, and must stay healthy for at least 5 s",
    ]


def test_pod_that_still_runs_with_an_undone_version_does_not_count(wait):
    canary = made(Canary, version=2, before=1, state="undone", why="shop/web-d: it crashed")
    pods = [
        pod(f"web-{letter}", 3, pinned=True, in_use=in_use) for letter, in_use in zip("bcd", (3, 3, 2), strict=True)
    ]
    code, lines = wait([*FIRST_POD, Rollout(NAME, 3, pods, [], canary=canary)])
    assert code == 1 and "shop/db version 3: 2 of 3 pods have it; 1 still runs with the undone version" in lines
    assert lines[-1] == "undone: the previous value is back, as version 3. Do not revoke it at its provider."


@pytest.mark.parametrize(("earlier", "counted"), [(5, []), (2, ["pods that use it only after a restart: 1"])])
def test_pod_of_the_last_undo_does_not_hide_one_of_an_earlier_undo(wait, earlier, counted):
    canary = made(Canary, version=4, before=3, state="undone", why="shop/web-d: it crashed")
    pods = [pod("web-c", 5, pinned=True, in_use=earlier), pod("web-d", 5, pinned=True, in_use=4)]
    _, lines = wait([Rollout(NAME, 5, pods, [], canary=canary)])
    assert "shop/db version 5: 1 of 2 pods have it; 1 still runs with the undone version" in lines
    assert [line for line in lines if "only after a restart" in line] == counted


@pytest.mark.parametrize(
    ("polls", "outcome"),
    [
        ([*WAVES[:1], EVERYWHERE], "ended: the canary of version 2 is not known to have passed, as after `safe rollout"),
        ([*WAVES[:1], Rollout(NAME, 3, [], [], passed_version=1)], "ended: version 2 was replaced by version 3"),
        ([wave(1, 1, verifies=False), wave(2, 2, verifies=False), dataclasses.replace(EVERYWHERE, untried=True)], "untried: "),
        ([*FIRST_POD, running(KEPT, "updating", restarting="shop/web"), *FIRST_POD[:1]], "not finished: "),
    ],
    ids=["promoted", "replaced", "only the file", "first pod is gone"],
)  # fmt: skip
def test_nothing_is_said_to_pass_without_proof(wait, polls, outcome):
    *lines, last = wait(polls, "--wait", "--timeout", "10")[1]
    assert last.startswith(outcome) and not [line for line in lines if "passed" in line]


def of_version(version, poll, **canary):
    return dataclasses.replace(poll, version=version, canary=replace(poll.canary, version=version, **canary))


@pytest.mark.parametrize("end", [{"passed_version": 4}, {"untried": True}, {}])
@pytest.mark.parametrize("awaits_applier", [False, True])
def test_first_writer_is_not_told_the_outcome_of_a_second_put(wait, end, awaits_applier):
    own = dataclasses.replace(WAVES[0], applying=made(Applying, released=1) if awaits_applier else None)
    code, lines = wait([own, of_version(4, WAVES[0]), Rollout(NAME, 4, [], [], **end)])
    assert (code, lines[-1]) == (0, "ended: version 2 was replaced by version 4")


def test_steps_of_a_rotation_are_one_change(wait):
    polls = [WAVES[0], of_version(3, WAVES[0], is_rotation=True), Rollout(NAME, 3, [], [], passed_version=3)]
    *_, summary, outcome = wait(polls)[1]
    assert summary.startswith("shop/db version 3: ")
    assert outcome.startswith("passed: ")


def test_skipped_workload_is_named_at_once(wait):
    legacy = "shop/Deployment/legacy"
    skipped = [made(CanaryWorkload, workload=legacy, reason="unhealthy")]
    after = {"restarting": ["shop/legacy-a"], "restarting_workloads": [legacy], "passed_version": 2}
    polls = [FIRST_POD[1], dataclasses.replace(EVERYWHERE, **after)]
    code, lines = wait([dataclasses.replace(poll, skipped=skipped) for poll in polls])
    assert code == 3 and lines[2] == "skipped for now: Deployment shop/legacy was already unhealthy"
    assert lines[3].endswith("waiting for the restart of Deployment shop/legacy, which was already unhealthy")


def test_pods_that_hold_a_statefulset_up_get_their_command_at_once(wait):
    waiting = made(CanaryWorkload, workload="shop/StatefulSet/web", reason="stalled", blocking_pods=["web-0", "web-1"])
    code, lines = wait([dataclasses.replace(running(KEPT, restarting="shop/web"), waiting=[waiting])])
    assert code == 3 and lines[1].endswith(": kubectl -n shop delete pod web-0 web-1")
    assert lines[-2] == lines[1] and lines[-1].startswith("not finished: ")


def test_workload_without_new_pods_is_not_said_to_replace_any(wait):
    summary = wait([running(KEPT, "updating", restarting="shop/web")], "--timeout", "1")[1][0]
    assert summary.endswith("waiting: Deployment shop/web has yet to create its new pods")


def test_earlier_first_pod_is_not_taken_for_the_one_that_starts(wait):
    admitted = running([*KEPT, new("web-d")], "pending", first_pods=[{"workload": WEB}], since_ms=1)
    assert "is starting" not in "".join(wait([admitted], "--wait", "--timeout", "5")[1])


@pytest.mark.parametrize(
    "poll",
    [running(KEPT, passed=True), running(KEPT, pod="shop/web-a"), running(KEPT, not_before_ms=2**42), FIRST_POD[1]],
    ids=["one has passed", "one was chosen", "starts later", "one is replaced"],
)
def test_first_pod_is_awaited_only_while_it_is_being_chosen(wait, poll):
    assert "can go first" not in "".join(wait([poll], "--wait", "--timeout", "5")[1])


@pytest.mark.parametrize(("polls", "is_told"), [(2, False), (10, True)])
def test_only_a_slow_choice_of_the_first_pod_is_told(wait, polls, is_told):
    _, lines = wait([*FIRST_POD[:1] * polls, EVERYWHERE])
    assert ("waiting for a pod that can go first, which usually takes up to 20 s" in lines) == is_told


def test_only_a_long_wait_for_a_pod_is_explained(wait):
    assert "NotReady" not in "".join(wait(FIRST_POD[2:3], "--timeout", "1")[1])
    lines = wait(FIRST_POD[2:3], "--wait", "--timeout", "100")[1]
    assert "waiting: Deployment shop/web has a pod that has yet to start or stop" in lines[2]
    assert "are Pending, terminating or on a NotReady Kubernetes node" in lines[-2]


def test_json_has_no_outcome(wait):
    assert wait([dataclasses.replace(EVERYWHERE, passed_version=2)], "--wait", "--json")[1][-1] == "}"


def test_a_held_pod_is_named_with_its_answer(wait):
    answer = "GET http://127.0.0.1:8080/checkout: the answer was 500"
    poll = first_pod([*KEPT, replace(new("web-d"), held=answer, held_version=2)], "starting")
    _, story = wait([poll, poll, EVERYWHERE])
    assert story.count("first pod: shop/web-d is held, and not Ready until its check passes") == 1
    assert answer not in "".join(story)
    _, long_story = wait([*[poll] * 130, EVERYWHERE])
    assert long_story.count(f"shop/web-d is still held: {answer}") == 1
    _, status = wait([poll], "--timeout", "1")
    (row,) = (line for line in status if line.startswith("shop/web-d"))
    assert row.endswith(f"started in the canary; held, and so not Ready: {answer}")


def test_a_held_pod_with_an_earlier_version_does_not_repeat_its_answer(wait):
    held = replace(new("web-d"), started_on_trial=False, in_use=1, held="the answer was 500", held_version=1)
    _, status = wait([first_pod([*KEPT, held], "starting")], "--timeout", "1")
    (row,) = (line for line in status if line.startswith("shop/web-d"))
    assert row.endswith("until it is replaced; held, and so not Ready")


def test_a_wave_is_told_while_a_verified_pod_is_observed(wait):
    pods = [replace(new("web-d"), verified=True), pod("cache-0", 2, in_canary=True)]
    _, story = wait([first_pod(pods, "observed", 80), EVERYWHERE])
    assert "wave 1 of 1: shop/cache-0 gets it, and must stay healthy for at least 5 s" in story


SHORTCUT = f"safe rollout promote {NAME} --if-version 2"
VERIFIED = replace(new("web-d"), verified=True)


def test_promote_is_named_once_and_only_after_the_held_pod_has_passed(wait):
    held = replace(new("web-d"), held="verify has not answered yet", held_version=2)
    observed = [first_pod([*KEPT, VERIFIED], "observed", seconds) for seconds in (89, 88)]
    _, lines = wait([first_pod([*KEPT, held], "starting"), *observed, EVERYWHERE])
    (advice,) = (line for line in lines if SHORTCUT in line)
    assert advice.startswith("to skip the rest if the old value is revoked: ")
    assert lines[lines.index(advice) - 1] == "shop/web-d has passed its check with version 2"


@pytest.mark.parametrize(
    ("pods", "is_named"),
    [
        ([VERIFIED], True),
        ([new("web-d")], False),
        ([replace(VERIFIED, namespace=HIDDEN)], False),
        ([VERIFIED, replace(new("worker-a"), well=False)], False),
    ],
)
def test_promote_needs_a_passed_check_that_no_pod_contradicts(wait, pods, is_named):
    _, lines = wait([first_pod([*KEPT, *pods], "observed", 80)], "--timeout", "1")
    assert any(SHORTCUT in line for line in lines) == is_named
