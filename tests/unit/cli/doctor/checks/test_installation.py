"""What `safe doctor` says about the objects of an installation: pods that do not start, and what is missing or edited."""

import copy
import dataclasses
import json
from typing import Any

import pytest

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.commands import default_manifests
from raftsafe.cli.doctor.facts import Facts, Installed, Node, Unknown
from raftsafe.cli.doctor.findings import examine, relevant
from raftsafe.install import manifests
from raftsafe.install.installation import APPLIED

from ..healthy import READY, facts, installed, levels, node, pod, said


def changed(name: str, **more: Any) -> Facts:
    there = installed()
    documents = {**there.documents, name: {**there.documents[name], **more}}
    return facts(installed=dataclasses.replace(there, documents=documents))


def test_webhook_problems_are_reported() -> None:
    assert levels(changed("MutatingWebhookConfiguration raftsafe", webhooks=[{"clientConfig": {}}]), "webhook") == [
        "FAIL"
    ]
    assert levels(changed("Deployment safe-control", status={"readyReplicas": 1}), "webhook") == ["warn"]
    assert levels(changed("Deployment safe-control", status={}), "webhook") == ["FAIL"]


def test_a_validating_webhook_that_is_missing_or_lacks_the_ca_is_a_warning() -> None:
    name = "ValidatingWebhookConfiguration raftsafe"
    assert levels(facts(installed=installed(absent=[name])), "install") == ["warn"]
    for client in ({}, {"caBundle": "b2xk"}):
        assert levels(changed(name, webhooks=[{"clientConfig": client}]), "webhook") == ["warn"]


def test_missing_limits_of_safe_control_are_a_warning_unlike_its_role() -> None:
    limits = [f"ValidatingAdmissionPolicy{kind} raftsafe-control-pods" for kind in ("", "Binding")]
    assert levels(facts(installed=installed(absent=limits)), "install") == ["warn"]
    assert levels(facts(installed=installed(absent=["ClusterRole raftsafe-control"])), "install") == ["FAIL"]


def test_policies_that_a_store_of_0_8_0_lacks_are_a_warning() -> None:
    for name, level in (("retain", "warn"), ("orphan", "warn"), ("grants", "FAIL")):
        absent = [f"ValidatingAdmissionPolicy{kind} raftsafe-{name}" for kind in ("", "Binding")]
        assert levels(facts(installed=installed(absent=absent)), "install") == [level]


def test_a_policy_that_kept_its_parameters_is_a_warning() -> None:
    policy = {"metadata": {"name": "raftsafe-control-evictions"}, "spec": {"paramKind": {"kind": "Pod"}}}
    there = installed()
    documents = {**there.documents, "ValidatingAdmissionPolicy raftsafe-control-evictions": policy}
    found = facts(installed=dataclasses.replace(there, documents=documents))
    assert levels(found, "install") == ["warn"]
    assert "`kubectl delete validatingadmissionpolicies raftsafe-control-evictions`" in said(found, "install")


def test_missing_image_is_reported() -> None:
    waiting = {"containerStatuses": [{"state": {"waiting": {"reason": "ErrImageNeverPull"}}}]}
    found = facts(installed=installed(pods=[pod("safe-0", status=waiting)]))
    assert levels(found, "images") == ["FAIL"] and "ErrImageNeverPull" in said(found, "images")


def lame(name: str = "safe-2", made: str = "new", **state: Any) -> dict[str, Any]:
    """A pod that is not ready. `made`: by which revision of the StatefulSet."""
    meta = {"name": name, "uid": name, "labels": {"controller-revision-hash": made}}
    return {**pod(name), "metadata": meta, "status": {"phase": "Pending", **state}}


def with_pods(*pods: dict[str, Any], replicas: int = 3, **more: Any) -> dict[str, Any]:
    """Facts in which these are the nodes' pods, of a StatefulSet as it is installed."""
    there = installed()
    usual = {each["kind"]: each for each in default_manifests()}["StatefulSet"]
    spec = {**usual["spec"], "replicas": replicas}
    nodes = {**usual, "spec": spec, "status": {"updateRevision": "new"}}
    documents = {**there.documents, "StatefulSet safe": nodes}
    image = spec["template"]["spec"]["containers"][0]["image"]
    made = [{**each, "spec": {"containers": [{"image": image}]}} for each in pods]
    names = [(each["metadata"]["name"], each["status"] is READY) for each in pods]
    asked = [node(name) if ready else Node(name, failure="refused") for name, ready in names]
    return {"installed": dataclasses.replace(there, documents=documents, pods=made, **more), "nodes": asked}


def held(**state: Any) -> dict[str, Any]:
    meta = {"namespace": "shop", "name": "new", "creationTimestamp": "2026-01-01T00:00:00Z"}
    return {"metadata": meta, "spec": {}, "status": {"phase": "Pending", **state}}


def ended(message: str) -> dict[str, Any]:
    last = {"terminated": {"reason": "Error", "exitCode": 1, "message": message}}
    waiting = {"reason": "CrashLoopBackOff", "message": "back-off 10s"}
    return {
        "containerStatuses": [{"name": "node", "restartCount": 3, "state": {"waiting": waiting}, "lastState": last}]
    }


TWO = pod("safe-0"), pod("safe-1")
NOT_PULLED = {
    "containerStatuses": [{"name": "node", "image": "nod:0", "state": {"waiting": {"reason": "ImagePullBackOff"}}}]
}
NOWHERE = {
    "conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/1 nodes fit"}]
}
QUOTA = {
    "involvedObject": {"kind": "StatefulSet", "name": "safe"},
    "reason": "FailedCreate",
    "message": 'pods "safe-2" is forbidden: exceeded quota: q',
}
NO_SCC = QUOTA | {
    "message": 'create Pod safe-2 in StatefulSet safe failed error: pods "safe-2" is forbidden: unable to validate '
    "against any security context constraint: [provider restricted-v2: .spec.securityContext.fsGroup: Invalid value"
}
UNMOUNTED = {"involvedObject": {"name": "safe-2", "uid": "safe-2"}, "reason": "FailedMount", "message": "no such disk"}
CAUSES: list[tuple[str, str, dict[str, Any], str, str]] = [
    ("scaled to 0", "FAIL", with_pods(replicas=0), "is scaled to 0", "scale statefulset/safe --replicas 3`"),
    ("no machine", "warn", with_pods(*TWO, lame(**NOWHERE)), "0/1 nodes fit", "kubectl get nodes"),
    (
        "majority",
        "FAIL",
        with_pods(lame(**NOWHERE), lame("safe-1", **NOWHERE), pod("safe-0")),
        "safe-2, safe-1",
        "nodes",
    ),
    ("ends", "warn", with_pods(*TWO, lame(**ended("a\nbad key"))), "node: Error with code 1 bad key", "--previous`"),
    (
        "remedy of its own",
        "warn",
        with_pods(*TWO, lame(**ended("bad key\nhint: mend it"))),
        "code 1 bad key",
        "mend it",
    ),
    ("image", "FAIL", with_pods(*TWO, lame(**NOT_PULLED)), "safe-2: ImagePullBackOff nod:0", "undo statefulset/safe`"),
    ("corrected", "warn", with_pods(*TWO, lame(made="old", **NOT_PULLED)), "ImagePullBackOff", "delete pod safe-2`"),
    ("quota", "warn", with_pods(*TWO, warnings=[QUOTA]), "1 of 3 pods were not created", "describe quota`"),
    ("OpenShift", "warn", with_pods(*TWO, warnings=[NO_SCC]), "1 of 3 pods were not created", "--assigned-user"),
    ("event", "warn", with_pods(*TWO, lame(), warnings=[QUOTA, UNMOUNTED]), "no such disk", "kubectl -n raftsafe"),
    ("starts", "warn", with_pods(*TWO, lame()), "safe-2: is starting", "wait"),
    (
        "mount",
        "FAIL",
        {"installed": installed(pending_pods=[(held(), "FailedMount: no key")])},
        "no key",
        "a ConfigMap or its key",
    ),
    (
        "held",
        "FAIL",
        {"installed": installed(pending_pods=[(held(), "no way to a node")])},
        "no way to a node",
        "logs new -c",
    ),
    (
        "bare",
        "FAIL",
        {"installed": installed(not_injected=["shop/web"])},
        "without the sidecar",
        "-n shop delete pod web`",
    ),
]


@pytest.mark.parametrize(
    ("level", "change", "cause", "remedy"), [each[1:] for each in CAUSES], ids=[e[0] for e in CAUSES]
)
def test_first_finding_names_the_cause(level: str, change: dict[str, Any], cause: str, remedy: str) -> None:
    first = examine(facts(**change))[0]
    assert first.level == level and cause in first.what and remedy in first.remedy, first


def test_pods_with_an_outdated_template_share_one_delete_command() -> None:
    pods = [lame(f"safe-{number}", "old", **NOWHERE) for number in (1, 2)]
    first = examine(facts(**with_pods(pod("safe-0"), *pods)))[0]
    assert first.what.startswith("safe-1, safe-2: ") and "delete pod safe-1 safe-2`" in first.remedy


def test_changed_service_is_reported() -> None:
    service = installed().documents["Service safe-admin"]
    ports = [{**service["spec"]["ports"][0], "targetPort": "peers"}]
    found = changed("Service safe-admin", spec={**service["spec"], "ports": ports})
    assert levels(found, "services") == ["FAIL"] and "safe-admin" in said(found, "services")


def test_remedy_for_missing_objects_names_the_store_and_its_tool() -> None:
    documents = {f"{each['kind']} {each['metadata']['name']}": each for each in manifests.load()}
    found = facts(installed=Installed(documents=documents), namespace="store")
    assert commands.reapply(found) == "`safe --store-namespace store install | kubectl apply -f -`"
    assert commands.reapply(facts(installed=Unknown("no"))) == "`safe install | kubectl apply -f -`"
    documents["StatefulSet safe"]["metadata"]["annotations"] = {"meta.helm.sh/release-name": "vault"}
    assert commands.reapply(found) == "`helm -n store upgrade vault CHART --reset-then-reuse-values`"
    documents["StatefulSet safe"]["metadata"]["annotations"]["meta.helm.sh/release-namespace"] = "parent"
    assert commands.reapply(found) == "`helm -n parent upgrade vault CHART --reset-then-reuse-values`"


def test_manual_change_is_reported_with_the_command_that_reverts_it() -> None:
    documents = {}
    for each in copy.deepcopy(default_manifests()):
        each["metadata"]["annotations"] = {APPLIED: json.dumps(each)}
        documents[f"{each['kind']} {each['metadata']['name']}"] = each
    documents["StatefulSet safe"]["spec"]["replicas"] = 2  # kubectl scale
    assert levels(facts(installed=installed(documents=documents)), "install") == ["ok"]
    documents["Service safe-peers"]["spec"]["publishNotReadyAddresses"] = False
    found = facts(installed=installed(documents=documents))
    assert levels(found, "install") == ["warn"]
    assert "changed manually: Service safe-peers" in said(found, "install")
    assert "`safe install | kubectl apply -f -` restores it" in said(found, "install")


def test_missing_installation_does_not_report_a_lost_root_key() -> None:
    found = facts(installed=installed(absent=("Namespace raftsafe", "StatefulSet safe"), identity=()))
    assert levels(found, "install") == ["FAIL"]
    assert "no store" in said(found, "install") and "root key" not in said(found, "install")


def test_before_the_installation_the_report_stops_at_not_installed() -> None:
    found = facts(installed=installed(absent=("Namespace raftsafe",), review=False), nodes=Unknown("no store"))
    (only,) = relevant(found, examine(found))
    assert only.what.startswith("not installed") and "safe install" in only.remedy
    assert relevant(facts(), examine(facts())) == examine(facts())


def test_missing_root_key_is_reported() -> None:
    found = facts(installed=installed(identity=()))
    assert levels(found, "install") == ["FAIL"] and "a running node restores it" in said(found, "install")
    assert "a running node" not in said(facts(installed=installed(identity=()), nodes=[]), "install")


def test_missing_sidecar_image_is_reported() -> None:
    state = {"name": "raftsafe-sidecar", "state": {"waiting": {"reason": "ImagePullBackOff"}}}
    waits = {**held(initContainerStatuses=[state]), "spec": {"initContainers": [{"image": "wrong"}]}}
    control = {"containers": [{"env": [{"name": manifests.SIDECAR, "value": "wrong"}]}]}
    for image, remedy in (
        ("wrong", "rollout undo deployment/safe-control`"),
        ("wrong", " --sidecar-image IMAGE | kubectl apply -f -`"),
        ("right", "-n shop delete pod new`"),
    ):
        control["containers"][0]["env"][0]["value"] = image
        there = changed("Deployment safe-control", spec={"replicas": 2, "template": {"spec": control}}).installed
        assert isinstance(there, Installed)
        first = examine(facts(installed=dataclasses.replace(there, pending_pods=[(waits, "")])))[0]
        assert "raftsafe-sidecar: ImagePullBackOff" in first.what
        assert remedy in first.remedy.partition(";")[0], first


def test_unbound_pvc_ignores_events_of_an_earlier_pvc_with_its_name() -> None:
    claim = {"metadata": {"name": "data-safe-1", "uid": "new"}, "status": {"phase": "Pending"}}
    for uid, expected in (("new", True), ("old", False)):
        event = {"involvedObject": {"name": "data-safe-1", "uid": uid}, "reason": "ProvisioningFailed", "message": "no"}
        found = facts(installed=installed(claims=[claim], warnings=[event]))
        assert ("ProvisioningFailed" in said(found, "storage")) == expected


@pytest.mark.parametrize(
    ("container", "reason", "remedy"),
    [
        ("raftsafe-init", "Error", "logs new -c raftsafe-init`"),
        ("raftsafe-sidecar", "Error", "logs new -c raftsafe-sidecar`"),
        ("raftsafe-init", "ImagePullBackOff", "load the image"),
    ],
)
def test_the_remedy_names_the_container_that_blocks_the_pod(container: str, reason: str, remedy: str) -> None:
    state = {"name": container, "state": {"waiting": {"reason": reason}}}
    waits = {**held(initContainerStatuses=[state]), "spec": {"initContainers": [{"name": "raftsafe-init"}]}}
    assert remedy in said(facts(installed=installed(pending_pods=[(waits, "")])), "sidecars")
