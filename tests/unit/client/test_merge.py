"""Merging the responses of several nodes."""

import itertools

import pytest

from raftsafe.client import merge
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.http import Answer
from raftsafe.client.retries import Failure
from raftsafe.model.api.answers import Applying, Canary, Sidecar

from ...fakes.answers import made
from .answers import NODES, answer, pod


def receipt(pod: str, node: str, since_ms: int, connected: bool):
    return made(Sidecar, namespace="a", serviceaccount="x", pod=pod, node=node, since_ms=since_ms, connected=connected)


def test_a_pod_that_moved_is_shown_where_it_is_connected():
    old, new, other = (
        receipt("p", "safe-0", 900, False),
        receipt("p", "safe-1", 100, True),
        receipt("o", "safe-0", 1, True),
    )
    for order in itertools.permutations((old, new, other)):
        assert merge.sidecars(order) == [other, new]


def test_newest_report_of_a_disconnected_pod_wins():
    early, late = receipt("p", "safe-0", 100, False), receipt("p", "safe-1", 200, False)
    assert merge.sidecars([late, early]) == merge.sidecars([early, late]) == [late]


def test_split_keeps_failures_and_raises_without_any_answer():
    failure = Failure("unreachable", "https://b:1", "connection refused")
    answers, failures = merge.split([Answer({}, False, "https://a:1"), failure])
    assert len(answers) == 1 and failures == [failure]
    with pytest.raises(ClientError) as caught:
        merge.split([failure])
    assert caught.value.exit_code == UNAVAILABLE


def test_rollout_is_complete_when_all_nodes_respond_and_all_pods_are_current():
    answers = [answer(node, pod(f"p-{node}", node)) for node in NODES]
    found = merge.rollout(answers)
    assert found.complete and (found.current, len(found.counted)) == (3, 3)
    assert not merge.rollout(answers[:2]).complete and list(merge.rollout(answers[:2]).absent) == ["safe-2"]


def test_a_pod_that_moved_counts_once_where_it_is_connected():
    there = pod(node="safe-1", since_ms=200)
    gone = pod(node="safe-0", version=1, connected=False, reason="disconnected", since_ms=900)
    for answers in itertools.permutations([answer("safe-0", gone), answer("safe-1", there), answer("safe-2")]):
        found = merge.rollout(answers)
        assert found.complete and list(found.pods) == [there]


def test_rollout_uses_the_newest_version_of_any_node():
    found = merge.rollout([answer("safe-0", pod(version=1), version=1), answer("safe-1", version=2), answer("safe-2")])
    assert found.version == 2 and not found.complete
    assert [one.reason for one in found.pods] == ["behind"]


def test_late_pod_is_marked_stale_or_disconnected():
    old = [answer("safe-1"), answer("safe-2")]
    [one] = merge.rollout([answer("safe-0", pod(version=1), version=1, stale=True), *old]).pods
    assert one.reason == "stale"
    [one] = merge.rollout([answer("safe-0", pod(version=1, connected=False), version=1), *old]).pods
    assert one.reason == "disconnected"


def test_uncounted_pod_does_not_block_completion():
    stranger = pod("s", version=None, reason="not_granted", counts=False)
    found = merge.rollout([answer("safe-0", stranger, pod()), answer("safe-1"), answer("safe-2")])
    assert found.complete and (found.current, len(found.counted)) == (1, 1)


def test_of_two_connected_sidecars_of_a_pod_the_one_that_is_late_counts():
    late = pod(node="safe-0", version=1, since_ms=100)
    for since in (50, 200):
        done = pod(node="safe-1", since_ms=since)
        found = merge.rollout([answer("safe-0", late), answer("safe-1", done), answer("safe-2")])
        assert not found.complete and [one.reason for one in found.pods] == ["behind"]


def test_pod_outside_the_canary_is_not_late():
    canary = {"version": 2, "before": 1, "state": "running"}
    there = [pod("p", in_canary=True), pod("q", version=1, in_canary=False)]
    answers = [answer("safe-0", *there, canary=canary), answer("safe-1", version=1), answer("safe-2", version=1)]
    found = merge.rollout(answers)
    assert [one.reason for one in found.pods] == ["", ""] and found.tried and not found.complete
    undone = {**canary, "state": "undone"}
    found = merge.rollout([answer(node, version=3, canary=undone) for node in NODES])
    assert found.undone and not found.tried and found.complete


def test_validity_window_is_not_blamed_for_a_node_that_has_yet_to_apply_a_promotion():
    canary, applying = made(Canary, state="running", version=2, before=1), made(Applying, released=2)
    late = answer("safe-0", pod(version=1, pinned=True, outside_canary=True), canary=canary, applying=applying, index=8)
    (merged,) = merge.rollout([late, answer("safe-1", applying=applying, index=9)]).pods
    assert merged.reason and not merged.detail
