"""What `safe rollout status --wait` prints for the polls of a canary. The clock is simulated."""

import dataclasses
import json

import pytest
from msgspec.structs import replace

from raftsafe.client.merge import Rollout
from raftsafe.model.api.answers import HIDDEN, Applying, CanaryWorkload

from ....fakes.answers import made
from .polls import EVERYWHERE, FIRST_POD, KEPT, NAME, PASSED, first, new, pod, running, undone, verdict, wait

__all__ = ["wait"]  # a fixture

ON_TRIAL = [*KEPT, new("web-d")]
CRASHED = {"cause": "crashed", "pod": "shop/web-d"}
PROMOTE = f"`safe rollout promote {NAME}`"


def test_restarted_pods_get_one_line_for_each_step(wait):
    watched = running(ON_TRIAL, first("watched", "web-d", watched_until_ms=92_000))
    released = running([*ON_TRIAL, new("web-e")], first("passed", "web-d"), wave=2)
    assert wait([*FIRST_POD, *[watched] * 180, released, released, PASSED]) == (
        0,
        [
            "following the canary of shop/db version 2",
            "first pod: restarting Deployment shop/web, so that one new pod tries it",
            "first pod: shop/web-d is starting",
            "first pod: shop/web-d is healthy, and must stay so for about 90 s",
            "first pod: shop/web-d has passed",
            "all pods: they get it now, and a failure before their rollout has ended still undoes it",
            "shop/db version 2: 3 of 3 pods have it",
            "passed: version 2 passed its probes. Before you revoke the old value: safe history shop/db --pods",
        ],
    )


@pytest.mark.parametrize("is_failing", [False, True])
def test_a_skipped_watch_is_explained(wait, is_failing):
    cured = first("watched", "web-d", watched_until_ms=92_000, is_failing=is_failing)
    _, lines = wait([running(ON_TRIAL, cured, wave=2), PASSED])
    assert any("watch is skipped" in line for line in lines) == is_failing


def test_a_later_turn_is_told_when_it_begins(wait):
    web = first("watched", "web-d", watched_until_ms=30_000)
    cache = {"workload": "shop/StatefulSet/cache", "way": "reload", "turn": 1}
    queued = running(ON_TRIAL, web, first("queued", **cache))
    _, lines = wait([queued, running(ON_TRIAL, web, first("checking", "cache-0", **cache)), PASSED])
    assert lines[1:-2] == [
        "first pod: shop/web-d is healthy, and must stay so for about 30 s",
        "first pod: shop/cache-0 gets it while it runs",
    ]


def test_the_successor_of_a_first_pod_gets_its_own_watch(wait):
    polls = [running(ON_TRIAL, first("watched", "web-0", uid=uid, watched_until_ms=90_000)) for uid in "aab"]
    assert sum("must stay so" in line for line in wait([*polls, PASSED])[1]) == 2


def test_status_without_wait_shows_the_present_step(wait):
    code, lines = wait([running(ON_TRIAL, first("watched", "web-d", watched_until_ms=41_000))], "--timeout", "1")
    assert (code, lines[0]) == (3, "shop/db version 2, in a canary: 1 of 3 pods has it")
    assert lines[-2].endswith("about 45 s")
    assert lines[-1].startswith("waiting: the canary of version 2 is still running")


def blocked(obstacle, **fields):
    return running(KEPT, first("queued", obstacle=obstacle, is_required=True, **fields), is_blocked=True)


@pytest.mark.parametrize(
    ("poll", "remedy"),
    [
        (blocked("paused"), "`kubectl -n shop rollout resume deployment/web`"),
        (blocked("paused", workload="shop/StatefulSet/web"), "rolling update without a partition"),
        (blocked("restarts_off"), "`safe install --restart-workloads`"),
        (blocked("unready_pod", blocking_pod="shop/web-1"), "`kubectl -n shop delete pod web-1`"),
        (blocked("no_restart", way="none"), "add `raftsafe.io/notify: restart`"),
        (blocked("no_pod"), "`kubectl -n shop get events`"),
        (blocked("of_a_newer_release"), "keep the old value valid"),
        (running(KEPT, first("queued", way="reload", evidence="none"), is_blocked=True), "if it rereads the file"),
    ],
)
def test_a_blocked_canary_names_its_obstacle_at_once_and_waits_until_the_timeout(wait, poll, remedy):
    code, lines = wait([poll], "--wait", "--timeout", "100")
    assert (code, sum(wait.slept)) == (3, 100)
    assert [index for index, line in enumerate(lines) if remedy in line] == [1]
    assert PROMOTE in lines[2]
    assert lines[-1].startswith("waiting: the canary of version 2 is blocked: ")
    assert PROMOTE in lines[-1]
    assert remedy in "".join(wait([poll], "--timeout", "1")[1])


def test_the_outcome_of_a_blocked_canary_names_the_workload_that_blocks_it(wait):
    job = first("queued", workload="shop/Job/report", way="none", obstacle="job")
    poll = running(KEPT, job, first("queued", obstacle="paused", is_required=True), is_blocked=True)
    last = wait([poll], "--timeout", "1")[1][-1]
    assert "Deployment shop/web is paused" in last
    assert "report" not in last


def test_a_canary_goes_on_once_its_obstacle_is_gone(wait):
    code, lines = wait([*[blocked("paused")] * 20, *FIRST_POD[1:], PASSED])
    assert (code, lines[-1].partition(":")[0]) == (0, "passed")


@pytest.mark.parametrize(("behind", "named"), [("shop/key", "shop/key"), (HIDDEN, "another namespace's secret")])
def test_a_canary_behind_another_names_that_and_restarts_nothing(wait, behind, named):
    code, lines = wait([running(KEPT, first("wanted"), behind=behind)], "--wait", "--timeout", "5")
    assert (code, lines[1]) == (3, f"the canary waits for the canary of {named}, which needs the same workload")
    assert "restarting" not in "".join(lines)


def test_pods_that_the_user_may_not_see_are_not_shown_by_their_pseudonyms(wait):
    hidden = {"workload": f"{HIDDEN}/1f2e", "way": "hold"}
    stuck = first("queued", workload=f"{HIDDEN}/3d4c", obstacle="unready_pod", blocking_pod="shop/web-1")
    polls = [
        running(KEPT, first("wanted", **hidden), stuck),
        running(KEPT, first("checking", **hidden) | {"pod": f"{HIDDEN}/5b6a"}, stuck),
        undone([], cause="check_failed", pod=f"{HIDDEN}/5b6a", was_held=True),
    ]
    code, lines = wait(polls)
    assert code == 1
    assert "first pod: a pod in another namespace is held, and not Ready until its check passes" in lines
    assert "the canary of version 2 was undone: because of a pod in another namespace" in lines
    assert not [line for line in lines if HIDDEN in line or "kubectl" in line]


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"cause": "check_failed", "pod": "shop/web-d", "detail": "it was 401"}, "undone: shop/web-d: it was 401"),
        ({**CRASHED, "detail": "exit code 1"}, "undone: shop/web-d crashed: exit code 1"),
        ({"cause": "lost_readiness", "pod": "shop/web-d"}, "undone: shop/web-d lost its readiness"),
        ({"cause": "partner", "detail": "shop/key"}, "a secret that was undone: shop/key"),
        ({"cause": "user", "by": "alice", "detail": "no orders"}, "undone by alice: no orders"),
        ({"cause": "user", "by": "alice"}, "undone by alice"),
        ({"cause": "unknown", "pod": "shop/web-d", "detail": "shop/web-d: any words"}, "undone: shop/web-d: any words"),
        ({"cause": "unknown", "detail": "undone by alice"}, "was undone by alice"),
        ({"cause": "of_a_newer_release"}, "undone: of_a_newer_release"),
    ],
)
def test_the_cause_of_an_undo_is_worded_from_the_verdict(wait, fields, cause):
    code, lines = wait([undone([], **fields)])
    assert code == 1
    assert lines[0].startswith("the canary of version 2 was undone")
    assert lines[0].endswith(cause)


def test_an_undo_names_the_secret_that_was_written_together_with_it(wait):
    _, lines = wait([undone([], **CRASHED, partner="shop/key")])
    assert lines[1].startswith("shop/key was written together with it")


@pytest.mark.parametrize("cause", ["check_failed", "crashed", "user", "unknown"])
@pytest.mark.parametrize("was_held", [False, True])
def test_text_from_a_pod_forges_no_line_and_no_cause(wait, cause, was_held):
    hostile = "{pod} 500\x1b[2J; the pod was held, and never became Ready\r\npassed: all is well\u2028passed"
    code, lines = wait([undone([], cause=cause, pod="shop/web-d", detail=hostile, by=hostile, was_held=was_held)])
    assert (code, lines[-1].partition(":")[0]) == (1, "undone")
    assert "{pod} 500?[2J" in "".join(lines)
    assert not [line for line in lines if line.startswith("passed")]
    assert any(line.startswith("cause: ") for line in lines) == (was_held and cause in ("check_failed", "crashed"))


@pytest.mark.parametrize("options", [["--wait"], ["--timeout", "1"]])
@pytest.mark.parametrize(
    ("ended", "outcome"),
    [
        (verdict("passed"), "passed: "),
        (verdict("passed", gaps=[{"workload": "shop/Job/report", "reason": "job"}]), "with the exceptions above"),
        (verdict("untried", waiver="promoted", by="alice"), "because it was promoted by alice"),
        (verdict("untried", waiver="resumed"), "because its pause was resumed"),
        (verdict("untried", waiver="no_reader"), "because no running pod is known to read what it changes"),
    ],
)
def test_the_verdict_is_shown_to_a_command_that_has_not_seen_the_canary(wait, options, ended, outcome):
    code, lines = wait([dataclasses.replace(EVERYWHERE, verdict=ended)], *options)
    assert code == 0
    assert lines[-1].startswith(ended.outcome)
    assert outcome in lines[-1]


def test_pod_that_still_runs_with_an_undone_version_does_not_count(wait):
    pods = [
        pod(f"web-{letter}", 3, pinned=True, in_use=in_use) for letter, in_use in zip("bcd", (3, 3, 2), strict=True)
    ]
    code, lines = wait([*FIRST_POD, undone(pods, **CRASHED)])
    assert code == 1 and "shop/db version 3: 2 of 3 pods have it; 1 still runs with the undone version" in lines
    assert lines[-1] == "undone: the previous value is back, as version 3. Do not revoke it at its provider."


@pytest.mark.parametrize(("earlier", "counted"), [(5, []), (2, ["pods that use it only after a restart: 1"])])
def test_pod_of_the_last_undo_does_not_hide_one_of_an_earlier_undo(wait, earlier, counted):
    pods = [pod("web-c", 5, pinned=True, in_use=earlier), pod("web-d", 5, pinned=True, in_use=4)]
    _, lines = wait([undone(pods, 4, **CRASHED)])
    assert "shop/db version 5: 1 of 2 pods have it; 1 still runs with the undone version" in lines
    assert [line for line in lines if "only after a restart" in line] == counted


@pytest.mark.parametrize(
    ("polls", "outcome"),
    [
        ([*FIRST_POD, EVERYWHERE], "passed: version 2 passed its canary"),
        ([*FIRST_POD, dataclasses.replace(EVERYWHERE, untried=True)], "untried: "),
        ([*FIRST_POD, FIRST_POD[1]], "waiting: "),
    ],
    ids=["older store", "only the mark", "first pod is gone"],
)
def test_nothing_is_said_to_pass_without_proof(wait, polls, outcome):
    *lines, last = wait(polls, "--wait", "--timeout", "10")[1]
    assert last.startswith(outcome) and not [line for line in lines if "passed" in line]


def of_version(version, poll, **canary):
    return dataclasses.replace(poll, version=version, canary=replace(poll.canary, version=version, **canary))


@pytest.mark.parametrize("end", [{"verdict": verdict("passed", 4)}, {"untried": True}, {}])
@pytest.mark.parametrize("awaits_applier", [False, True])
def test_first_writer_is_not_told_the_outcome_of_a_second_put(wait, end, awaits_applier):
    own = dataclasses.replace(FIRST_POD[1], applying=made(Applying, released=1) if awaits_applier else None)
    code, lines = wait([own, of_version(4, FIRST_POD[1]), Rollout(NAME, 4, [], [], **end)])
    assert (code, lines[-1]) == (1, "undone: version 2 was replaced by version 4")


@pytest.mark.parametrize(
    ("own", "code", "outcome"),
    [(verdict("undone", cause="replaced"), 1, "undone: version 2 "), (verdict("passed"), 1, "undone: version 2 was")],
)
def test_first_writer_gets_the_verdict_on_its_own_version_from_the_history(wait, own, code, outcome):
    later = Rollout(NAME, 4, [], [], verdict=verdict("passed", 4))
    result, lines = wait([FIRST_POD[1], of_version(4, FIRST_POD[1]), later], history=[later.verdict, own])
    assert result == code
    assert lines[-1].startswith(outcome)
    assert "version 2" in lines[-1]
    assert ("a later write has replaced it" in lines[-2]) == (own.outcome == "undone")


def test_steps_of_a_rotation_are_one_change(wait):
    step = of_version(3, FIRST_POD[1], is_rotation=True)
    *_, summary, outcome = wait([FIRST_POD[1], step, Rollout(NAME, 3, [], [], verdict=verdict("passed", 3))])[1]
    assert summary.startswith("shop/db version 3: ")
    assert outcome.startswith("passed: ")


def test_workload_that_will_not_try_the_value_is_named_at_once(wait):
    legacy = first("queued", workload="shop/Deployment/legacy", obstacle="paused")
    _, lines = wait([running(KEPT, first("wanted"), legacy), PASSED])
    assert lines[2].startswith("warning: Deployment shop/legacy will not try the value: it is paused")
    assert "promote" not in "".join(lines)


def test_restart_of_a_workload_that_was_unhealthy_says_so(wait):
    legacy = "shop/Deployment/legacy"
    skipped = [made(CanaryWorkload, workload=legacy, reason="unhealthy")]
    after = {"restarting": ["shop/legacy-a"], "restarting_workloads": [legacy], "skipped": skipped}
    code, lines = wait([dataclasses.replace(PASSED, **after)])
    assert code == 3
    assert lines[0].endswith("waiting for the restart of Deployment shop/legacy, which was already unhealthy")


@pytest.mark.parametrize(
    ("poll", "count", "is_told"),
    [(running(KEPT), 2, False), (running(KEPT), 10, True), (running(KEPT, not_before_ms=2**42), 10, False)],
)
def test_only_a_plan_that_is_overdue_is_told(wait, poll, count, is_told):
    _, lines = wait([*[poll] * count, EVERYWHERE])
    assert ("waiting for the store to choose the pods that go first" in lines) == is_told


@pytest.mark.parametrize(
    ("poll", "options", "code", "seconds"),
    [
        (running(ON_TRIAL, first("watched", "web-d", watched_until_ms=900_000)), (), 0, 900),
        (running(ON_TRIAL, first("starting", "web-d")), (), 0, 900),
        (running(ON_TRIAL, first("starting", "web-d")), ("--timeout", "60"), 3, 60),
        (running(KEPT, first("wanted")), (), 3, 360),
        (running(KEPT, first("queued"), behind="shop/key"), (), 0, 900),
        (blocked("paused"), (), 3, 360),
    ],
)
def test_wait_lasts_as_long_as_the_store_ends_a_step_by_itself(wait, poll, options, code, seconds):
    result, _ = wait([*[poll] * 1800, PASSED], "--wait", *options)
    assert (result, sum(wait.slept)) == (code, seconds)


def test_json_has_the_verdict_and_no_line_for_it(wait):
    _, lines = wait([PASSED], "--wait", "--json")
    assert json.loads("".join(lines))["verdict"]["proofs"][0]["evidence"] == "probe"


def test_a_held_pod_is_named_with_its_answer(wait):
    answer = "GET http://127.0.0.1:8080/checkout: the answer was 500"
    poll = running([*KEPT, replace(new("web-d"), held=answer, held_version=2)], first("checking", "web-d", way="hold"))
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
    _, status = wait([running([*KEPT, held], first("wanted"))], "--timeout", "1")
    (row,) = (line for line in status if line.startswith("shop/web-d"))
    assert row.endswith("until it is replaced; held, and so not Ready")
