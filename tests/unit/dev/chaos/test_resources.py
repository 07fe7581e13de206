"""A run's manifests meet the restricted Pod Security Standard, and work with the real injector and programs."""

import json
from typing import Any

import pytest

from raftsafe.dev.chaos import assignments, resources, target
from raftsafe.install import manifests
from raftsafe.install.installation import ADMIN_PORT

from ....fakes.kubelet import admitted, command
from ....fakes.pod_security import violations
from .installation import installed

RUN = resources.new_workspace("0a1b", 3, 7, 120)
STORE = target.read_target("raftsafe", *installed())


def injected(name: str) -> dict[str, Any]:
    pod = resources.reader(RUN, STORE, name)
    pod["metadata"]["namespace"] = RUN.namespace
    return admitted("raftsafe", "pods", pod)


def test_all_pods_meet_the_restricted_standard() -> None:
    for pod in (resources.writer(RUN, STORE), *(injected(name) for name in RUN.readers)):
        assert violations(pod["spec"]) == []
        assert "runAsUser" not in str(pod), "OpenShift refuses a fixed user"
        assert pod["spec"]["activeDeadlineSeconds"] > RUN.seconds, "it ends, whoever forgets it"


def test_readers_are_injected_and_wait_for_exactly_what_they_read() -> None:
    pod = injected("reader-1")
    assert pod["metadata"]["labels"]["raftsafe.io/injected"] == "true"
    sidecar = pod["spec"]["initContainers"][0]
    env = {each["name"]: each.get("value") for each in sidecar["env"]}
    module, asked = command(pod)
    (only,) = asked["pods"].values()
    assert module == "raftsafe.dev.chaos.reader" and list(asked["pods"]) == ["reader-1"]
    assert set(env["SAFE_SECRETS"].split(",")) == set(only["secrets"])
    mounts = {each["name"]: each["mountPath"] for each in pod["spec"]["containers"][0]["volumeMounts"]}
    assert mounts["raftsafe"] == only["mount"]


def test_every_secret_is_written_by_one_writer_and_granted_inside_the_namespace() -> None:
    module, asked = command(resources.writer(RUN, STORE))
    assert module == "raftsafe.dev.chaos.writer"
    written = [secret for share in asked["shares"] for secret in share["secrets"]]
    assert sorted(secret["name"] for secret in written) == sorted(RUN.secrets) == sorted(set(RUN.secrets))
    granted = {name: {each.name for each in assignments.secrets_of_pod(RUN.namespace, name)} for name in RUN.readers}
    for secret in written:
        assert all(grant.startswith(f"{RUN.namespace}/") for grant in secret["grants"])
        for name in RUN.readers:
            entitled = {f"{RUN.namespace}/*", f"{RUN.namespace}/{name}"} & set(secret["grants"])
            assert bool(entitled) == (secret["name"] in granted[name])


def test_clients_that_resolve_node_names_have_short_dns_timeouts() -> None:
    """resolv.conf(5): else it is asked of the world outside twice, 5 s each, whatever timeout the client has."""
    made = [each["spec"]["template"] for each in manifests.load() if each["kind"] in ("StatefulSet", "Deployment")]
    for pod in (resources.writer(RUN, STORE), *made):
        options = {each["name"]: int(each["value"]) for each in pod["spec"]["dnsConfig"]["options"]}
        assert options["timeout"] * options["attempts"] <= 2


def test_servers_are_names_in_the_nodes_certificates() -> None:
    (statefulset,) = (each for each in manifests.load() if each["kind"] == "StatefulSet")
    env = statefulset["spec"]["template"]["spec"]["containers"][0]["env"]
    (names,) = (each["value"] for each in env if each["name"] == "SAFE_SERVER_NAMES")
    for node, server in zip(STORE.nodes, resources.servers(STORE), strict=True):
        shown = names.replace("$(SAFE_NAME)", node).replace("$(SAFE_NAMESPACE)", "raftsafe").split(",")
        assert server.removeprefix("https://").removesuffix(":8500") in shown


def test_writer_permissions_are_a_subset_of_the_editor_role() -> None:
    (editor,) = (each for each in manifests.load() if each["metadata"]["name"] == "raftsafe-editor")
    allowed = {(res, verb) for rule in editor["rules"] for res in rule["resources"] for verb in rule["verbs"]}
    asked = {(res, verb) for rule in resources.RULES for res in rule["resources"] for verb in rule["verbs"]}
    assert asked < allowed and ("safesecrets/value", "get") not in asked


def test_everything_made_carries_the_mark_and_no_two_runs_share_a_name() -> None:
    documents = [document for _, document in resources.other_objects(RUN, "PEM")]
    documents += [resources.namespace(RUN), resources.writer(RUN, STORE), resources.reader(RUN, STORE, "reader-0")]
    assert {each["metadata"]["labels"][resources.LABEL] for each in documents} == {"0a1b"}
    assert all(each["apiVersion"] and each["kind"] for each in documents)
    assert RUN.namespace != resources.new_workspace("0a1c", 3, 7, 120).namespace
    assert json.dumps(documents)


@pytest.mark.parametrize("label", ["raftsafe.io/admin"])
def test_the_network_policy_lets_the_writer_in(label: str) -> None:
    policies = [each for each in manifests.load() if each["kind"] == "NetworkPolicy"]
    rules = [rule for policy in policies for rule in policy["spec"].get("ingress") or ()]
    (admin,) = (rule for rule in rules if any(port["port"] == ADMIN_PORT for port in rule["ports"]))
    selectors = [each["namespaceSelector"]["matchLabels"] for each in admin["from"] if "namespaceSelector" in each]
    assert selectors == [{label: resources.namespace(RUN)["metadata"]["labels"][label]}]
