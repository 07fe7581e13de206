"""Combining the store's receipts with the list of pods from Kubernetes."""

import pytest

from raftsafe.client import merge
from raftsafe.client.decoding import amended
from raftsafe.client.rollouts import census
from raftsafe.client.rollouts.census import Census, Consumers, Pod
from raftsafe.client.rollouts.version_usage import usage_of
from raftsafe.control.injector.annotations import read_options
from raftsafe.control.injector.patch import InjectorSettings, patch
from raftsafe.model.api.answers import HIDDEN

from ....fakes import machines
from ..answers import NODES, accounted, answer, pod, sidecar

LOST = {"connected": False, "version": 1, "reason": "disconnected"}


def live(name="p", machine="m1", created_ms=1, leaving=False):
    return Pod("a", name, "x", machine, created_ms, leaving, False)


@pytest.mark.parametrize(
    ("settings", "mode", "takes"),
    [
        ({}, "run", "run"),
        ({}, "init", "init"),
        ({"SAFE_SECRETS": "a/other, payments/db"}, "run", "run"),
        ({"SAFE_SECRETS": "payments/dbb"}, "run", ""),
        ({"SAFE_NODES": "safe-delivery.raftsafe-two.svc:8400"}, "run", ""),
        ({"SAFE_NODES": "store.example:8400"}, "run", "run"),
    ],
)
def test_requested_mode_follows_the_pod_spec(settings, mode, takes):
    assert (
        census.requested_mode(machines.workload("p", "m1", mode=mode, **settings), "payments/db", "raftsafe") == takes
    )


@pytest.mark.parametrize(("mode", "takes"), [("sidecar", "run"), ("classic", "run"), ("init", "init")])
def test_requested_mode_recognizes_injected_pods(mode, takes):
    bare = {"metadata": {}, "spec": {"containers": [{"name": "app"}]}}
    given = {"raftsafe.io/secrets": "b"} | ({} if mode == "sidecar" else {"raftsafe.io/mode": mode})
    spec = {"initContainers": [], "containers": []}
    for operation in patch(bare, read_options(given, "a"), InjectorSettings("image", machines.NODES)):
        if operation["path"] in ("/spec/initContainers", "/spec/containers/-"):
            added = operation["value"]
            spec[operation["path"].split("/")[2]] += added if isinstance(added, list) else [added]
    assert [census.requested_mode({"spec": spec}, name, "raftsafe") for name in ("a/b", "a/c")] == [takes, ""]
    assert census.requested_mode(bare, "a/b", "raftsafe") == ""


def test_a_later_pod_of_the_same_name_does_not_inherit_the_receipt():
    (only,) = accounted(pod(**LOST), following=[live(created_ms=101)]).pods
    assert only.version is None and only.counts


def test_existing_disconnected_pod_is_awaited_while_a_member_is_absent():
    forgiven = pod(**LOST, counts=False)
    assert not accounted(forgiven, following=[live()]).complete
    assert accounted(forgiven, following=[live()], nodes=NODES).complete


def test_unreported_pod_that_need_not_be_connected_is_listed_but_not_awaited():
    found = accounted(following=[live(), live("ending", leaving=True)], nodes=NODES)
    assert found.complete and [each.pod for each in found.pods] == ["p"]
    assert not usage_of(found, []).may_go


def test_a_stranded_pod_is_still_named_after_the_nodes_have_forgotten_it():
    found = accounted(following=[live(machine="m2", leaving=True)], nodes=NODES)
    assert found.complete and found.as_json()["stranded"] == ["a/p"]
    assert usage_of(found, []).stranded == {"m2": ["a/p"]}


@pytest.mark.parametrize(
    ("last", "told", "may_go"),
    [({}, 9, True), ({}, 8, False), ({"version": 1}, 9, False), ({"pinned": True, "in_use": 1}, 9, False)],
)
def test_stranded_pod_with_the_newest_version_does_not_block_retirement(last, told, may_go):
    found = accounted(pod(connected=False, **last), following=[live(machine="m2")])
    assert found.complete and usage_of(found, [sidecar(told=told)]).may_go == may_go


def test_init_only_pods_are_compared_with_the_running_pods():
    read = pod("job", version=1, connected=False)
    assert usage_of(accounted(inits=[read]), []).may_go, "none of its service account runs"
    assert not usage_of(accounted(inits=[read], grants=("a/y",)), []).may_go, "its service account was not listed"
    assert not usage_of(accounted(inits=[read], once=[live("other", created_ms=99)]), []).may_go
    assert "which version a/p read once" in usage_of(accounted(once=[live()]), []).unknown[0], "the silent member knows"
    assert usage_of(accounted(once=[live(created_ms=99)]), []).may_go, "it was created after the last change"


def with_lists(*lists, stale=False):
    """safe-2 is lost. `lists`: (since when, its pods that have not reconnected), as each other member has them."""
    orphan = {"node": "safe-2", "connected": False, "version": None, "reason": "disconnected", "init": False}
    return merge.rollout(
        [
            answer(
                node,
                stale=stale,
                lost=[{"node": "safe-2", "since_ms": since, "pods": [pod(**orphan | each) for each in pods]}],
            )
            for node, (since, pods) in zip(NODES, lists, strict=False)
        ]
    )


def test_most_recent_pod_list_of_an_absent_member_wins():
    assert with_lists((1, [{}]), (2, [])).complete and not with_lists((2, [{}]), (1, [])).complete
    assert not with_lists((1, []), (1, []), stale=True).complete


@pytest.mark.parametrize("left", [{"counts": False}, {"counts": False, "init": True}])
def test_a_pod_of_a_lost_member_that_is_not_waited_for_may_still_use_an_older_value(left):
    found = with_lists((1, [left]), (1, [left]))
    assert found.complete and not usage_of(found, []).may_go


def test_census_overrides_the_pod_list_of_an_absent_member():
    found = census.apply_census(with_lists((1, [{}]), (1, [{}])), Census(consumers=Consumers(["a/x"], 0, (), ())))
    assert found.complete and not found.pods


@pytest.mark.parametrize(("running", "unknown"), [(1, 0), (3, 2)])
def test_pods_whose_names_are_hidden_are_compared_by_number(running, unknown):
    others = [Pod("bank", f"vault-{number}", "x", "m1", 1, False, False) for number in range(running)]
    found = accounted(amended(pod(), namespace=HIDDEN), following=others, nodes=NODES, grants=("*/*",))
    assert found.complete and found.current == 1 and not found.accounted
    assert sum("is not connected" in each for each in usage_of(found, None).unknown) == unknown
