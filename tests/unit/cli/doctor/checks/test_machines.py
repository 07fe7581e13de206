"""Doctor's check of the Kubernetes nodes. cli/test_machine_away.py tests it through an API server."""

from typing import Any

import pytest

from raftsafe.cli.doctor.facts import Facts, Node, Unknown
from raftsafe.cli.doctor.findings import examine, summary
from raftsafe.client.rollouts.census import Census, Pod
from raftsafe.control.controller.replacement.facts import Member

from .....fakes.machines import machine, pod_status
from ....control.controller.replacement.world import World
from ..healthy import DAY_MS, NOW, facts, installed, node, sidecar

HUNG = Node("safe-2", failure="timed out", no_kubelet=True)
TWO = [node("safe-0", connected=["safe-1"]), node("safe-1", connected=["safe-0"])]


def pod(name: str, on: str, lost: bool = False, image: str = "node:1", **env: str) -> dict[str, Any]:
    container = {"image": image, "env": [{"name": key, "value": value} for key, value in env.items()]}
    return {"metadata": {"name": name}, "spec": {"nodeName": on, "containers": [container]}, "status": pod_status(lost)}


def cluster(nodes: Any = (*TWO, HUNG), lost: bool = False, last: Any = None, **more: Any) -> Facts:
    """safe-N is on mN, and Nodes may not be read."""
    pods = [pod("safe-0", "m0"), pod("safe-1", "m1"), last or pod("safe-2", "m2", lost)]
    return facts(
        nodes=nodes, installed=installed(**{"pods": pods, "control": [pod("c", "m0"), pod("d", "m1")], **more})
    )


def first(found: Facts) -> str:
    return "{0.level} {0.check} {0.what} -> {0.remedy}".format(examine(found)[0])


ALL_HUNG = [Node(f"safe-{number}", failure="timed out", no_kubelet=True) for number in range(3)]
SAID = "1 node(s) didn't match PersistentVolume's node affinity"
PENDING = {
    "metadata": {"name": "safe-2"},
    "spec": {"containers": [{"image": "node:1"}]},
    "status": {"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "message": SAID}]},
}
PINNED = {"name": "data-safe-2", "annotations": {"volume.kubernetes.io/selected-node": "m2"}}
WAITS = {"last": PENDING, "claims": [{"metadata": PINNED, "status": {"phase": "Bound"}}], "nodes": TWO}


@pytest.mark.parametrize(
    ("found", "state"),
    [
        (cluster(), "does not respond"),
        (cluster([node(connected=["safe-1", "safe-2"]), TWO[1], HUNG]), "does not respond"),
        (cluster(lost=True), "is NotReady"),
        (cluster(machines={"m2": machine("m2", lost=True)}), "is NotReady"),
        (cluster(**WAITS, machines={"m2": machine("m2", lost=True)}), "is NotReady"),
        (cluster(**WAITS, machines={"m2": None}), "no longer exists"),
        (cluster(ALL_HUNG, lost=True, handshakes={}), "is NotReady"),
        (cluster(ALL_HUNG, handshakes={}, leases={"m0": 30_000, "m1": 21_000, "m2": 9000}), "does not respond"),
    ],
)
def test_summary_names_the_failed_kubernetes_node(found: Facts, state: str) -> None:
    assert summary(examine(found)).partition(" ")[2].startswith(f"machines (Kubernetes node m2 {state}")
    assert examine(found)[0].remedy.endswith("`safe replace safe-2`")
    assert not [each for each in examine(found) if each.check == "pods" and each.level != "ok"], "it is said once"


@pytest.mark.parametrize(
    "found",
    [
        cluster([*TWO, Node("safe-2", failure="the pod does not accept the connection")]),
        cluster(last=PENDING | {"spec": {"nodeName": "m2"}}),
        cluster(**WAITS, machines={"m2": machine("m2", unschedulable=True)}),
        cluster(control=[pod("safe-control-a", "m2")]),
        cluster(TWO, leases={"m0": 30_000, "m2": 20_000}),
    ],
    ids=["crashed", "starting", "drained", "another pod there answers", "between two heartbeats"],
)
def test_failing_pod_does_not_mark_its_kubernetes_node_as_down(found: Facts) -> None:
    assert [each.level for each in examine(found) if each.check == "machines"] == ["ok"]


def test_member_of_a_drained_kubernetes_node_is_reported_with_its_plan_and_the_command() -> None:
    world = World()
    world.drain("m2")
    world.run(60)
    world.template["containers"][0]["image"] = "node:1"
    documents = {"StatefulSet safe": world.owner}
    said = first(cluster(**WAITS, documents=documents, replacement={"safe-2": world.note("safe-2")}))
    assert said.startswith("warn pods safe-2: is pending") and "m2 has been cordoned since" in said
    assert "to be uncordoned" in said and said.endswith("to replace the member now: `safe replace safe-2`")


def test_failure_of_all_port_forwards_is_reported() -> None:
    said = summary(examine(cluster(ALL_HUNG, lost=True, handshakes={})))
    assert "m2 is NotReady, no port-forward reaches Kubernetes node m0, m1)" in said
    assert first(cluster(ALL_HUNG, handshakes={})).startswith(
        "FAIL machines no port-forward reaches Kubernetes node m0,"
    )


def test_connected_member_with_a_silent_kubelet_needs_no_replacement() -> None:
    said = first(cluster([node("safe-0", connected=["safe-1", "safe-2"]), TWO[1], HUNG], lost=True))
    assert "the other members are still connected to safe-2" in said and "safe replace" not in said


@pytest.mark.parametrize(
    ("more", "plan"),
    [
        ({"control": [pod("c", "m0", SAFE_REPLACE_AFTER="2h")]}, "replaces safe-2 after 2h of NotReady, if"),
        ({"control": [pod("c", "m0", SAFE_REPLACE_AFTER="off")]}, "will not replace safe-2: --replace-after is off"),
        ({"replacement": {"safe-2": "No machine is free."}}, "safe-control reports: No machine is free ->"),
        ({"replacement": {"safe-2": "outdated"}, "control": [pod("c", "m2")]}, "No replica of safe-control is running"),
        ({"replacement": Unknown("no")}, "you may not read its ConfigMap safe-replacement"),
    ],
)
def test_finding_says_whether_safe_control_will_replace_the_member(more: dict[str, Any], plan: str) -> None:
    assert plan in "".join(
        f"{each.what} ->" for each in examine(cluster(lost=True, **more)) if each.check == "machines"
    )


def test_without_a_quorum_no_replacement_is_promised() -> None:
    said = first(cluster([node(connected=[], quorum=False), ALL_HUNG[1], HUNG]))
    assert said.startswith("FAIL machines Kubernetes node m1") and "safe replace" not in said


def test_the_command_is_for_the_store_that_was_examined() -> None:
    found = facts(nodes=[*TWO, HUNG], installed=cluster().installed, namespace="vault", context="my prod")
    assert first(found).endswith("`safe --context 'my prod' --store-namespace vault replace safe-2`")


@pytest.mark.parametrize(
    ("pods", "level", "words"),
    [
        ({("shop", "web"): None}, "ok", ""),
        ({("shop", "web"): Pod("shop", "web", "web", "m0", 0, False, False)}, "FAIL", "without the newest version"),
        ({("shop", "web"): Pod("shop", "web", "web", "m9", 0, True, True)}, "warn", "Kubernetes node m9 is NotReady"),
        ({}, "warn", "1 not connected"),
    ],
    ids=["deleted", "runs", "on a machine without a member", "not known"],
)
def test_disconnected_pod_is_reported_according_to_the_census(pods: dict[Any, Any], level: str, words: str) -> None:
    there = installed(census=Census(pods, frozenset({"m9"})))
    lost = sidecar(connected=False, stale=True, since_ms=NOW)
    said = first(facts(installed=there, sidecars=[lost], versions={"shop/db": (5, NOW - DAY_MS)}))
    assert said.startswith(level) and words in said and "quorum" not in said


def test_voters_on_one_kubernetes_node_are_reported() -> None:
    healthy = {"nodes": [node(f"safe-{number}", leader="safe-2") for number in range(3)], "last": pod("safe-2", "m1")}
    said = first(cluster(**healthy, free_nodes=["m2"]))
    assert "while m2 is free: losing that node would cost the quorum -> `safe replace safe-1`" in said, "not the leader"
    dead = cluster(**healthy, free_nodes=["m2"], control=[pod("c", "m0"), pod("d", "m3", lost=True)])
    assert "m3 is NotReady), spread (safe-1 and safe-2 share" in summary(examine(dead)), "as after a replacement"


@pytest.mark.parametrize(
    ("places", "free", "level", "ending"),
    [
        ("aaa", [], "warn", "would cost the quorum, and all data if the volumes are local"),
        ("aaa", ["b"], "warn", "would cost the quorum, and all data if the volumes are local"),
        ("aaa", None, "ok", "would cost the quorum, and all data if the volumes are local"),
        ("aab", [], "warn", "would cost the quorum"),
        (
            "aab",
            Unknown("you may not list nodes"),
            "skipped",
            "the quorum; whether another is free: you may not list nodes",
        ),
        ("aaabc", [], "warn", "would cost the quorum"),
        ("aabbc", [], "ok", "no other is free"),
        ("aabbc", ["d"], "warn", "would cost 2 voters"),
        ("aabbc", Unknown("you may not list nodes"), "skipped", "you may not list nodes"),
        ("abc", [], "ok", "no two voters share a Kubernetes node"),
    ],
)
def test_cost_of_losing_one_kubernetes_node_is_reported(places: str, free: Any, level: str, ending: str) -> None:
    pods = [pod(f"safe-{number}", place) for number, place in enumerate(places)]
    found = cluster([node(voters=[each["metadata"]["name"] for each in pods])], pods=pods, free_nodes=free)
    (finding,) = (each for each in examine(found) if each.check == "spread")
    assert finding.level == level and finding.what.endswith(ending) and bool(finding.remedy) == (level == "warn")


@pytest.mark.parametrize(
    ("places", "volume", "free", "level", "ending"),
    [
        ("abc", {"hostPath": {}}, [], "ok", "are local, so deleting all of their nodes at once deletes all data"),
        ("abc", {"nfs": {}}, [], "ok", "no two voters share a Kubernetes node"),
        ("aaa", {"hostPath": {}}, [], "warn", "the quorum, and all data, because the volumes are local"),
        ("aaa", {"nfs": {}}, [], "warn", "would cost the quorum"),
        ("a", {"hostPath": {}}, ["b"], "warn", "the quorum, and all data, because the volumes are local"),
        ("a", {"nfs": {}}, None, "ok", "would cost the quorum"),
    ],
)
def test_spread_says_whether_volumes_are_local(places: str, volume: Any, free: Any, level: str, ending: str) -> None:
    pods = {f"safe-{number}": pod(f"safe-{number}", place) for number, place in enumerate(places)}
    members = {name: Member(name, None, {"metadata": {}}, {"metadata": {}, "spec": volume}) for name in pods}
    found = cluster([node(voters=list(pods))], pods=list(pods.values()), free_nodes=free, members=members)
    (finding,) = (each for each in examine(found) if each.check == "spread")
    assert finding.level == level and finding.what.endswith(ending)


def test_without_a_kubeconfig_the_member_is_named() -> None:
    assert "no responding node is connected to safe-2" in first(facts(nodes=TWO[:1], installed=Unknown("no")))
