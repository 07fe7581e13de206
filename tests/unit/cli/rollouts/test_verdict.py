"""A stored verdict reaches `safe rollout status` and `safe history`, and a pause reaches `resume --check`."""

import json

import pytest

from raftsafe.model.canaries import Cause, Evidence, Gap, Step
from raftsafe.node.store.verdict import Undone

from ..leader import WEB, entry, passed
from ..node_view import NAME, kubernetes

__all__ = ["kubernetes"]  # fixtures

pytestmark = pytest.mark.slow

WORKER = "payments/StatefulSet/worker"


def states(safe):
    return [row.rpartition("  ")[2] for row in safe("history", NAME).text.splitlines()[1:]]


def test_each_version_keeps_its_verdict_in_the_history(safe, kubernetes):
    safe("put", NAME, "--canary", stdin=b"two")
    kubernetes.leader.settle(passed({WEB: Evidence.CHECK}))
    assert states(safe) == ["current, passed", "kept"]
    assert safe("rollout", "status", NAME, "--wait").text.splitlines()[-1].startswith("passed: ")
    safe("put", NAME, "--canary", stdin=b"three")
    kubernetes.leader.undo(Undone(Cause.CRASHED, pod="payments/web-0"))
    assert safe("rollout", "status", NAME).text.startswith("the canary of version 3 was undone: payments/web-0 crashed")
    safe("put", NAME, "--canary", stdin=b"five")
    safe("rollout", "promote", NAME)
    assert states(safe) == ["current, untried (promoted)", "kept", "undone (crashed)", "passed", "kept"]


def test_a_promotion_names_its_user(safe, kubernetes):
    safe("put", NAME, "--canary", stdin=b"two")
    safe("rollout", "promote", NAME)
    done = safe("rollout", "status", NAME, "--wait")
    assert done.code == 0
    assert done.text.splitlines()[-1].startswith("untried: ")
    assert done.text.endswith("it was promoted by system:serviceaccount:ops:admin\n")


def test_slow_probes_make_a_pass_partial_and_qualify_the_advice_to_revoke(safe, kubernetes):
    safe("put", NAME, "--canary", stdin=b"two")
    kubernetes.leader.settle(passed({WEB: Evidence.PROBE}, gaps=((WEB, Gap.SLOW_PROBES),)))
    kubernetes.add(notify="restart", version=2)
    caveat = "not proved: StatefulSet payments/web has probes that can act later"
    *_, above, last = safe("rollout", "status", NAME).text.splitlines()
    assert above.startswith(caveat)
    assert last.startswith("passed: ") and "with the exceptions above" in last
    assert caveat in safe("history", NAME, "--pods").text
    assert json.loads(safe("history", NAME, "--pods", "--json").text)["older"]["unchecked"] == ["payments/web-0"]


@pytest.fixture
def paused(safe, kubernetes):
    """A pause at which web-0 and worker-1 have version 2."""
    safe("put", NAME, "--canary", "--pause", stdin=b"two")
    plan = []
    for number, workload in enumerate((WEB, WORKER)):
        name = workload.rpartition("/")[2]
        kubernetes.add(name, "restart", version=2)
        plan.append(entry(workload, step=Step.WATCHED, pod=f"payments/{name}-{number}", uid=f"{name}-{number}"))
    kubernetes.leader.advance(*plan)
    return kubernetes


def test_check_names_the_workload_that_was_left_out(safe, paused):
    checked = safe("rollout", "resume", NAME, "--check", 'test "$POD_NAME" = web-0', "--workload", "web")
    assert checked.code == 0, checked.error
    assert "not checked: StatefulSet payments/worker\n" in checked.text
    safe("rollout", "promote", NAME)
    assert "not checked: StatefulSet payments/worker\n" in safe("rollout", "status", NAME).text


def test_a_failed_check_undoes_the_value(safe, paused):
    assert safe("rollout", "resume", NAME, "--check", "exit 7").code == 1
    assert "payments/web-0: it failed the check" in safe("rollout", "status", NAME).text


@pytest.mark.parametrize("command", ["true", "false"])
@pytest.mark.parametrize("fate", ["terminating", "gone"])
def test_the_check_of_a_pod_that_only_the_plan_still_has_decides_nothing(safe, paused, command, fate):
    if fate == "gone":
        del paused.lists["pods"][0]
    else:
        paused.lists["pods"][0]["metadata"]["deletionTimestamp"] = "1970-01-01T00:00:01Z"
    checked = safe("rollout", "resume", NAME, "--check", command, "--workload", "web", "--timeout", "2")
    assert "checking payments/web-0" in checked.error
    assert checked.code == 3
    assert paused.node.store.get(NAME).trying.is_paused
