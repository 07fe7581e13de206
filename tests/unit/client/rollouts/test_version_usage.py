"""An older value may be removed only when everyone has confirmed that it is unused."""

import pytest

from raftsafe.client import merge
from raftsafe.client.rollouts.version_usage import usage_of
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE

from ..answers import NODES, answer, pod, sidecar


def found(*pods, nodes=NODES):
    first, *others = nodes
    return merge.rollout([answer(first, *pods), *map(answer, others)])


def test_old_value_can_be_retired_when_all_pods_are_updated_and_notified():
    out = usage_of(found(pod("p", at_ms=5), pod("q", at_ms=7), pod("r", version=None)), [sidecar("p"), sidecar("q")])
    assert out.may_go and (out.pods, out.since_ms) == ({2: ["a/p", "a/q"]}, 7)


@pytest.mark.parametrize(
    ("pods", "receipts", "why"),
    [
        ([pod(version=1)], [sidecar()], "a/p has version 1"),
        ([pod()], [sidecar(told=8)], "a/p has not confirmed version 2 yet: its notification or health check"),
        ([pod()], [sidecar(unwell="the answer was 503")], "is unhealthy with version 2: the answer was 503"),
        ([pod()], [sidecar(notify=RESTART_DUE)], f"does not use version 2: {RESTART_DUE}"),
    ],
)
def test_pods_that_still_use_an_old_value_are_named(pods, receipts, why):
    out = usage_of(found(*pods), receipts)
    assert not out.may_go and why in out.needed[0] and not out.unknown


@pytest.mark.parametrize(
    ("pods", "receipts", "nodes", "why"),
    [
        ([pod()], None, NODES, "you may not list sidecars"),
        ([pod()], [sidecar(told=None, unwell=None)], NODES, "its sidecar does not report it"),
        ([pod()], [], NODES, "its sidecar does not report it"),
        ([pod(version=1, connected=False)], [], NODES, "a/p is not connected, and had version 1"),
        ([pod()], [sidecar()], NODES[:2], "safe-2 was not queried"),
    ],
)
def test_unknown_pod_states_are_reported(pods, receipts, nodes, why):
    out = usage_of(found(*pods, nodes=nodes), receipts)
    assert not out.may_go and [why in each for each in out.unknown] == [True] and not out.needed


@pytest.mark.parametrize("receipts", [None, [sidecar()]])
@pytest.mark.parametrize("version", [2, None])
def test_a_process_holds_the_version_that_it_started_with(version, receipts):
    out = usage_of(found(pod(version=version, pinned=True, in_use=1)), receipts)
    assert (out.pods, out.needed, out.unknown) == ({1: ["a/p"]}, ["a/p started with version 1"], [])
    assert out.perhaps == ({2: ["a/p"]} if version else {}), "its container may have restarted"
    assert usage_of(found(pod(pinned=True, in_use=2)), receipts).may_go


def test_pinned_pod_without_a_start_version_blocks_retirement():
    unsaid = found(pod(pinned=True, in_use=None))
    assert "started with" in usage_of(unsaid, [sidecar()]).unknown[0]
    assert RESTART_DUE in usage_of(unsaid, [sidecar(notify=RESTART_DUE)]).needed[0]


def test_of_two_sidecars_of_a_pod_the_pinned_one_counts():
    answers = [answer(NODES[0], pod(pinned=True, in_use=1, since_ms=1)), answer(NODES[1], pod(since_ms=2))]
    assert usage_of(merge.rollout(answers), [sidecar()]).pods == {1: ["a/p"]}


@pytest.mark.parametrize(("version", "may_go"), [(1, False), (2, True)])
def test_a_pod_in_mode_init_may_still_run(version, may_go):
    first = answer(NODES[0], init_pods=[pod(version=version, connected=False)])
    assert usage_of(merge.rollout([first, *map(answer, NODES[1:])]), []).may_go == may_go


def test_pod_with_the_value_of_a_former_store_is_named():
    rollout = found(pod(version=None))
    assert usage_of(rollout, [sidecar(former=(rollout.name,))]).needed == ["a/p has the value from a former store"]
    assert usage_of(rollout, [sidecar(former=("a/unrelated",))]).may_go
    assert not usage_of(rollout, None).may_go
