"""The names that the code uses are those of the manifests."""

from typing import Any

import pytest

from raftsafe.install import installation, manifests

OBJECTS = {(each["kind"], each["metadata"]["name"]): each for each in manifests.load()}


@pytest.mark.parametrize(
    "named",
    [
        ("Namespace", installation.NAMESPACE),
        ("StatefulSet", installation.STATEFULSET),
        ("Deployment", installation.CONTROL),
        ("Service", installation.CONTROL),
        (installation.MUTATING, installation.WEBHOOK),
        (installation.VALIDATING, installation.WEBHOOK),
    ],
)
def test_what_the_code_names_is_installed(named: tuple[str, str]) -> None:
    assert named in OBJECTS


def _labels(kind: str, name: str) -> str:
    found: dict[str, str] = OBJECTS[kind, name]["spec"]["template"]["metadata"]["labels"]
    return ",".join(f"{key}={found[key]}" for key in ("app.kubernetes.io/name", "app.kubernetes.io/component"))


def test_pods_have_the_labels_by_which_they_are_found() -> None:
    assert _labels("StatefulSet", installation.STATEFULSET) == installation.NODE_SELECTOR
    assert _labels("Deployment", installation.CONTROL) == installation.CONTROL_SELECTOR


def _port(service: str) -> Any:
    (port,) = OBJECTS["Service", service]["spec"]["ports"]
    return port["port"]


def test_addresses_are_those_of_services() -> None:
    assert installation.delivery_address("x") == f"safe-delivery.x.svc:{_port('safe-delivery')}"
    assert installation.admin_url("x") == f"https://safe-admin.x.svc:{_port('safe-admin')}"
    nodes = OBJECTS["StatefulSet", installation.STATEFULSET]["spec"]
    ports = {each["containerPort"] for each in nodes["template"]["spec"]["containers"][0]["ports"]}
    assert ports >= {installation.PEER_PORT, installation.DELIVERY_PORT, installation.ADMIN_PORT}
    pod, service = installation.pod_names(nodes["replicas"])[-1], nodes["serviceName"]
    assert installation.pod_admin_url(pod, "x") == f"https://safe-2.{service}.x.svc:{installation.ADMIN_PORT}"


def _open(policy: str, direction: str) -> set[tuple[int, str]]:
    rules = OBJECTS["NetworkPolicy", policy]["spec"][direction]
    return {(port["port"], port["protocol"]) for rule in rules for port in rule.get("ports", ())}


def test_the_webhook_is_where_private_clusters_reach_it_and_the_former_release_too() -> None:
    """A Service finds the named port of each pod by itself; a policy knows numbers alone."""
    (container,) = OBJECTS["Deployment", installation.CONTROL]["spec"]["template"]["spec"]["containers"]
    env = {each["name"]: each.get("value") for each in container["env"]}
    assert [each["containerPort"] for each in container["ports"]] == [10250] == [int(env["SAFE_WEBHOOK_PORT"])]
    assert _open("safe-control", "ingress") == {(10250, "TCP")}
    assert OBJECTS["Service", installation.CONTROL]["spec"]["ports"][0]["targetPort"] == container["ports"][0]["name"]


@pytest.mark.parametrize("policy", ["safe-node", "safe-control"])
def test_dns_is_reached_where_its_pods_listen(policy: str) -> None:
    """On 53, on OpenShift on 5353."""
    assert _open(policy, "egress") >= {(port, protocol) for port in (53, 5353) for protocol in ("UDP", "TCP")}
