"""Required topology spread, pod affinity and pod anti-affinity, by the rules in Kubernetes' documentation."""

from typing import Any

import pytest

from raftsafe.kube.scheduling import Machine
from raftsafe.kube.topology import Topology

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
RULE = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "store"}}}
TAINT = {"key": "node.kubernetes.io/unreachable", "effect": "NoSchedule"}
NODES = [
    {"metadata": {"name": "a", "labels": {"zone": "a", "pool": "main"}}},
    {"metadata": {"name": "b", "labels": {"zone": "b", "pool": "main"}}},
    {"metadata": {"name": "c", "labels": {"zone": "c"}}, "spec": {"taints": [TAINT]}},
    {"metadata": {"name": "x"}},
]
MACHINES = {each.name: each for each in map(Machine.of, NODES)}


def pod(on: str, namespace: str = "own", revision: str = "1", phase: str = "Running", **metadata: str) -> Any:
    about = {"name": on, "namespace": namespace, "labels": {"app": "store", "revision": revision}, **metadata}
    return {"metadata": about, "spec": {"nodeName": on}, "status": {"phase": phase}}


def allowed(spec: Any, *pods: Any) -> str:
    def list_pods(namespace: str, selector: str) -> list[Any]:
        return [each for each in pods if namespace in ("", each["metadata"]["namespace"])]

    topology = Topology(pod("") | {"spec": spec}, MACHINES, list_pods, lambda: {"other": {"team": "db"}})
    return "".join(name for name, machine in MACHINES.items() if not topology.why_not(machine))


def spread(**more: Any) -> dict[str, Any]:
    return {"topologySpreadConstraints": [{**RULE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **more}]}


def affinity(kind: str, **more: Any) -> dict[str, Any]:
    return {"affinity": {kind: {REQUIRED: [RULE | more]}}}


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        (spread(), "c"),
        (spread(maxSkew=2), "abc"),
        (spread(whenUnsatisfiable="ScheduleAnyway"), "abcx"),
        (spread(nodeTaintsPolicy="Honor"), "ab"),
        (spread(nodeTaintsPolicy="Honor", minDomains=3), ""),
        (spread() | {"nodeSelector": {"pool": "main"}}, "ab"),
        (spread(nodeAffinityPolicy="Ignore") | {"nodeSelector": {"pool": "main"}}, "c"),
        (spread(matchLabelKeys=["revision"]), "bc"),
        (spread(labelSelector=None), "abc"),
        (affinity("podAntiAffinity"), "cx"),
        (affinity("podAntiAffinity", mismatchLabelKeys=["revision"]), "acx"),
        (affinity("podAffinity"), "ab"),
    ],
)
def test_a_rule_allows_these_nodes_beside_pods_in_two_zones(spec: Any, expected: str) -> None:
    assert allowed(spec, pod("a"), pod("b", revision="2")) == expected


def test_a_terminating_pod_counts_for_anti_affinity_but_not_for_spread() -> None:
    pods = pod("a", deletionTimestamp="2027-01-01T00:00:00Z"), pod("b", phase="Failed"), pod("deleted-node")
    assert (allowed(affinity("podAntiAffinity"), *pods), allowed(spread(), *pods)) == ("bcx", "abc")


@pytest.mark.parametrize(
    ("scope", "expected"),
    [
        ({}, "bcx"),
        ({"namespaces": ["other"]}, "acx"),
        ({"namespaceSelector": {}}, "cx"),
        ({"namespaceSelector": {"matchLabels": {"team": "db"}}}, "acx"),
    ],
)
def test_a_term_selects_pods_only_in_its_namespaces(scope: Any, expected: str) -> None:
    assert allowed(affinity("podAntiAffinity", **scope), pod("a"), pod("b", "other")) == expected


def test_the_first_pod_satisfies_only_an_affinity_to_itself() -> None:
    assert allowed(affinity("podAffinity")) == "abc"
    assert allowed(affinity("podAffinity", labelSelector={"matchLabels": {"app": "cache"}})) == ""
