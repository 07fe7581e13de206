from decimal import Decimal
from typing import Any

import pytest

from raftsafe.kube.scheduling import Machine, admits, lacks, quantity, requests, why_not

TAINT = {"key": "pool", "value": "safe", "effect": "NoSchedule"}


def machine(*taints: Any) -> Machine:
    status = {"conditions": [{"type": "Ready", "status": "True"}], "allocatable": {"cpu": "1", "pods": "2"}}
    about = {"name": "m1", "labels": {"zone": "a", "cores": "8"}}
    return Machine.of({"metadata": about, "spec": {"taints": taints}, "status": status})


def asking(cpu: str, kind: str = "requests", **more: Any) -> dict[str, Any]:
    return {"resources": {kind: {"cpu": cpu}}, **more}


@pytest.mark.parametrize(
    ("text", "value"), [("100m", "0.1"), ("1.5Gi", 3 << 29), ("2k", 2000), ("1e3", 1000), ("1E", 10**18), (None, 0)]
)
def test_quantities(text: Any, value: Any) -> None:
    assert quantity(text) == Decimal(value)


@pytest.mark.parametrize(
    ("toleration", "enough"),
    [
        ({"operator": "Exists"}, True),
        ({"key": "pool", "operator": "Exists"}, True),
        ({"key": "pool", "value": "safe", "effect": "NoSchedule"}, True),
        ({"key": "pool", "value": "gpu"}, False),
        ({"key": "other", "operator": "Exists"}, False),
        ({"key": "pool", "operator": "Exists", "effect": "NoExecute"}, False),
    ],
)
def test_tolerations(toleration: Any, enough: bool) -> None:
    assert why_not({"tolerations": [toleration]}, machine(TAINT)) == ("" if enough else "has the taint pool")
    assert why_not({}, machine({**TAINT, "effect": "PreferNoSchedule"})) == ""


@pytest.mark.parametrize(
    ("key", "operator", "values", "holds"),
    [
        ("zone", "In", ["a", "b"], True),
        ("zone", "NotIn", ["a"], False),
        ("rack", "NotIn", ["a"], True),
        ("rack", "Exists", None, False),
        ("rack", "DoesNotExist", None, True),
        ("cores", "Gt", ["4"], True),
        ("cores", "Lt", ["4"], False),
        ("zone", "Gt", ["4"], False),
    ],
)
def test_node_affinity(key: str, operator: str, values: Any, holds: bool) -> None:
    required = {"nodeSelectorTerms": [{}, {"matchExpressions": [{"key": key, "operator": operator, "values": values}]}]}
    pod = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}
    assert (why_not(pod, machine()) == "") is holds


def test_a_machine_is_selected_by_its_name() -> None:
    for name in ("m1", "m2"):
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}
        assert admits({"nodeSelectorTerms": [term]}, machine()) is (name == "m1")


def test_init_containers_count_at_their_peak_and_sidecars_throughout() -> None:
    sidecar = asking("100m", restartPolicy="Always")
    assert requests({"initContainers": [sidecar, asking("1")], "containers": [asking("200m")]})["cpu"] == Decimal("1.1")
    pod = {"initContainers": [sidecar], "containers": [asking("1", "limits")], "overhead": {"cpu": "50m"}}
    assert requests(pod)["cpu"] == Decimal("1.15")


def test_pods_that_have_ended_take_no_room() -> None:
    pod, small = {"containers": [asking("600m")]}, {"spec": {"containers": []}}
    assert lacks(pod, machine(), [{"spec": pod}]) == "cpu"
    assert lacks(pod, machine(), [{"spec": pod, "status": {"phase": "Succeeded"}}]) == ""
    assert lacks(pod, machine(), [small, small]) == "pods"
