"""Doctor reports strict reveal as the nodes enforce it, and so does its account of the user's permissions."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.cli.doctor.facts import Node, Unknown

from ..healthy import facts, installed, levels, node, pod, said, status

REFUSED = Unknown("you may not get safeclusters", refused=True)


def strict_pod(name, image="node:0.11.0"):
    container = {"image": image, "env": [{"name": "SAFE_STRICT_REVEAL", "value": "true"}]}
    return pod(name, spec={"containers": [container]})


def requested(**more):
    statefulset = {"spec": {"replicas": 3, "template": strict_pod("template")}}
    return installed(documents={**installed().documents, "StatefulSet safe": statefulset}, **more)


def nodes(*strict):
    return [Node(f"safe-{n}", replace(status(f"safe-{n}"), strict_reveal=each)) for n, each in enumerate(strict)]


@pytest.mark.parametrize("setting", [False, UNSET], ids=["off", "older-nodes"])
def test_it_warns_while_strict_reveal_is_off(setting):
    found = facts(nodes=nodes(setting, setting, setting))
    assert levels(found, "reveal") == ["warn"]
    assert "--strict-reveal | kubectl apply" in said(found, "reveal")


def test_the_remedy_for_a_helm_release_sets_the_value():
    found = facts(nodes=nodes(False, False, False))
    found.installed.documents["StatefulSet safe"]["metadata"] = {"annotations": {"meta.helm.sh/release-name": "safe"}}
    assert "--reuse-values --set strictReveal=true" in said(found, "reveal")


@pytest.mark.parametrize("installation", [requested(), Unknown("no kubeconfig")], ids=["cluster", "only-nodes"])
def test_it_fails_while_an_older_node_ignores_the_option(installation):
    found = facts(nodes=nodes(True, UNSET, True), installed=installation)
    assert levels(found, "reveal") == ["FAIL"]
    assert "not enforced by safe-1," in said(found, "reveal")


def test_it_fails_if_all_nodes_ignore_the_option():
    assert levels(facts(nodes=nodes(UNSET, UNSET, UNSET), installed=requested()), "reveal") == ["FAIL"]


def test_a_node_that_does_not_respond_is_judged_by_its_pod():
    pods = [strict_pod("safe-0"), strict_pod("safe-1", "node:0.10.0")]
    found = facts(nodes=[node("safe-0"), Node("safe-1", failure="gone")], installed=requested(pods=pods))
    assert "not enforced by safe-1," in said(found, "reveal")


def test_pods_alone_are_no_proof():
    assert levels(facts(nodes=REFUSED, installed=requested(pods=[strict_pod("safe-0")])), "reveal") == ["skipped"]


@pytest.mark.parametrize(
    ("store_nodes", "pods", "may_create", "expected"),
    [
        (nodes(True, True), [], True, "you may list secrets, reveal ->"),
        (nodes(True, True), [], False, "you may list secrets; not reveal"),
        (nodes(True, UNSET), [], False, "you may list secrets, reveal ->"),
        (nodes(False, False), [], False, "you may list secrets, reveal ->"),
        (REFUSED, [strict_pod("safe-0")], False, "you may list secrets; not reveal"),
        (REFUSED, [pod("safe-0")], False, "you may list secrets, reveal ->"),
        (REFUSED, REFUSED, False, "reveal unless the store has --strict-reveal"),
    ],
)
def test_the_users_permissions_agree_with_the_store(store_nodes, pods, may_create, expected):
    permissions = {"list secrets": True, "reveal": True}
    installation = installed(pods=pods, permissions=permissions, may_create_values=may_create)
    assert expected in said(facts(nodes=store_nodes, installed=installation), "access")
