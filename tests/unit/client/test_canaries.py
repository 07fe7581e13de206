"""How a canary and its plan are worded, and what another team learns from that."""

import pytest

from raftsafe.client.canaries import describe_canary
from raftsafe.client.rollouts import plan
from raftsafe.model.api.answers import HIDDEN, Canary, CanaryVerdict

from ...fakes.answers import made

WEB = {"workload": "shop/Deployment/web", "way": "hold", "evidence": "check"}
API = {"workload": "shop/Deployment/api", "way": "hold", "evidence": "check"}
WORKER = {"workload": "shop/Deployment/worker", "way": "restart", "evidence": "probe"}
CACHE = {"workload": "shop/StatefulSet/cache", "way": "reload", "evidence": "check"}
RIVAL = {"workload": "rival/Deployment/till", "way": "hold", "evidence": "check"}


def planned(*first_pods, **fields):
    known = {"version": 2, "before": 1, "wave": 1, "waves": 2, "state": "running", "is_planned": True}
    return made(Canary, **known | fields, first_pods=first_pods)


@pytest.mark.parametrize(
    ("first_pods", "first_step"),
    [
        ([WEB, WORKER | {"turn": 4}], "one new pod of Deployment shop/web must pass verify with it"),
        ([API, WEB], "one new pod of each of Deployment shop/api, Deployment shop/web must pass verify with it"),
        ([WEB | {"obstacle": "gone"}, WORKER | {"turn": 4}], "one new pod of Deployment shop/worker tries it"),
        ([CACHE], "one running pod of StatefulSet shop/cache tries it"),
        (
            [CACHE, WORKER],
            "one new pod of Deployment shop/worker tries it, and one running pod of StatefulSet shop/cache tries it",
        ),
        (
            [WEB | {"workload": f"{HIDDEN}/1f2e"}],
            "one new pod of a workload in another namespace must pass verify with it",
        ),
    ],
)
def test_the_plan_names_the_workloads_of_its_first_turn(first_pods, first_step):
    assert plan.describe(planned(*first_pods)) == f"{first_step} before any other pod gets it"


@pytest.mark.parametrize(
    ("state", "word"),
    [({"is_blocked": True}, "blocked"), ({"behind": "shop/key"}, "shop/key"), ({"pause": "paused"}, "paused")],
)
def test_no_held_pod_is_promised_while_the_canary_waits(state, word):
    canary = planned(WEB, **state)
    assert word in plan.describe(canary)
    assert "verify" not in plan.describe(canary)
    assert word in describe_canary(canary)


def test_the_obstacle_that_blocks_comes_first():
    canary = planned(WORKER | {"obstacle": "job"}, WEB | {"obstacle": "paused", "is_required": True})
    blocking, other = plan.obstacles(canary)
    assert blocking.problem.startswith("Deployment shop/web must try the value, but cannot: ")
    assert other.problem.startswith("Deployment shop/worker will not try the value: ")


def test_a_command_in_a_remedy_has_no_shell_syntax_from_a_name():
    (remark,) = plan.obstacles(planned(WEB | {"workload": "shop/Deployment/x;$(id)", "obstacle": "paused"}))
    assert "deployment/x;$(id)" not in remark.remedy


@pytest.mark.parametrize(
    "canary",
    [
        planned(RIVAL),
        planned(RIVAL | {"obstacle": "unready_pod", "blocking_pod": "rival/till-0"}, is_blocked=True),
        planned(WEB, behind="rival/till"),
    ],
)
def test_a_team_is_not_told_the_names_of_another(canary):
    assert "rival" in describe_canary(canary)
    said = describe_canary(canary, "shop") + "".join(map(str, plan.obstacles(canary, "shop")))
    assert "rival" not in said
    assert "till" not in said


@pytest.mark.parametrize(
    ("failed_pod", "foreign", "is_shown"),
    [
        ("shop/web-0", False, True),
        ("shop/web-0", True, True),
        ("rival/till-0", False, False),
        ("", False, True),
        ("", True, False),
        (None, False, False),
    ],
)
def test_the_verdict_decides_who_reads_the_reason_for_an_undo(failed_pod, foreign, is_shown):
    canary = planned(state="undone", why="shop/web-0: its own words")
    verdict = None if failed_pod is None else made(CanaryVerdict, outcome="undone", pod=failed_pod)
    assert ("its own words" in describe_canary(canary, "shop", foreign=foreign, verdict=verdict)) == is_shown
