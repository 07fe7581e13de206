"""Compiles and evaluates the installation's CEL expressions for each kind of object, with cel-python. Only a real API
server checks types and cost limits.
"""

import functools
import re
from typing import Any

import celpy
import pytest
from celpy import celtypes

from raftsafe.client import timestamps
from raftsafe.control.injector.patch import INJECTED
from raftsafe.control.injector.pods import IDENTITY
from raftsafe.install import manifests

from .cel import evaluate


def the(kind: str, name: str = "") -> dict[str, Any]:
    (found,) = (each for each in manifests.load() if each["kind"] == kind and name in ("", each["metadata"]["name"]))
    return found


# -- which pods are sent to the webhook ------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("metadata", "sent"),
    [
        ({}, False),
        ({"labels": {"app": "web"}, "annotations": {"a": "b"}}, False),
        ({"labels": {"raftsafe.io/inject": "true"}}, True),
        ({"annotations": {"raftsafe.io/inject": "true"}}, True),
        ({"annotations": {"raftsafe.io/inject": "yes"}}, True),  # to be denied, with a word about it
        ({"labels": {"app": "web"}, "annotations": {"raftsafe.io/inject": "false"}}, False),
        ({"labels": {"raftsafe.io/inject": "false"}, "annotations": {"a": "b"}}, False),
        ({"labels": {"raftsafe.io/inject": "true"}, "annotations": {"raftsafe.io/inject": "false"}}, False),
        ({"labels": {"raftsafe.io/inject": "false"}, "annotations": {"raftsafe.io/inject": "true"}}, True),
        ({"labels": {"raftsafe.io/injected": "true"}}, False),
    ],
)
def test_only_pods_that_may_want_injection_are_sent(metadata, sent):
    assert called({"metadata": metadata, "spec": {}}) == [sent, sent]


@pytest.mark.parametrize(
    ("metadata", "sent"),
    [
        ({}, False),
        ({"labels": {"app": "web", "raftsafe.io/injected": "true"}, "annotations": {"a": "b"}}, False),
        ({"labels": {"raftsafe.io/inject": "true"}}, True),
        ({"annotations": {"raftsafe.io/inject": "true"}}, True),
        ({"annotations": {"a": "b", "raftsafe.io/env": "db"}}, True),
    ],
)
def test_only_workloads_that_mention_raftsafe_are_sent(metadata, sent):
    hook = the("ValidatingWebhookConfiguration")["webhooks"][0]
    (condition,) = hook["matchConditions"]
    spec, plain = {"template": {"metadata": metadata}}, {"template": {}}
    for workload in (
        {"spec": spec},
        {"spec": {"jobTemplate": {"spec": spec}}},
        {"metadata": metadata, "spec": plain},
        {"spec": {"jobTemplate": {"metadata": metadata, "spec": plain}}},
    ):
        assert evaluate(condition["expression"], object=workload, oldObject=None) == sent
        assert evaluate(condition["expression"], object={"spec": plain}, oldObject=workload) == sent


@pytest.mark.parametrize("place", ["annotations", "labels"])
@pytest.mark.parametrize(
    ("old", "new", "reviewer"),
    [
        (("true", "db"), ("true", "db"), None),
        (("true", "db"), ("false", "db"), "switch-off"),
        (("true", "db"), ("false", "-db@1"), "omissions"),
        (("true", "db"), ("true", "api"), "omissions"),
        (("true", "db"), (None, "db"), "omissions"),
        (("true", ""), ("false", ""), None),
        (("false", "db"), ("false", "db"), None),
        (("false", "db"), (None, ""), None),
    ],
)
def test_an_update_that_may_go_back_to_a_secret_has_one_reviewer(place, old, new, reviewer):
    def workload(inject, replaced):
        metadata = {"labels": {}, "annotations": {"raftsafe.io/replace-secrets": replaced}}
        if inject:
            metadata[place]["raftsafe.io/inject"] = inject
        return {"spec": {"template": {"metadata": metadata}}}

    values = {"oldObject": workload(*old), "object": workload(*new)}
    hooks = the("ValidatingWebhookConfiguration")["webhooks"][1:]
    matched = [
        hook["name"]
        for hook in hooks
        if all(evaluate(each["expression"], **values) for each in hook["matchConditions"])
    ]
    assert matched == ([f"{reviewer}.raftsafe.io"] if reviewer else [])


def called(pod: dict[str, Any]) -> list[bool]:
    hooks = the("MutatingWebhookConfiguration")["webhooks"][:2]
    return [all(evaluate(each["expression"], object=pod) for each in hook["matchConditions"]) for hook in hooks]


@pytest.mark.parametrize(
    ("labels", "volume", "again"),
    [({INJECTED: "true"}, IDENTITY, False), ({INJECTED: "true"}, "data", True), ({"app": "web"}, IDENTITY, True)],
)
def test_only_a_pod_that_was_injected_is_spared_the_second_attempt(labels, volume, again):
    metadata = {"annotations": {"raftsafe.io/inject": "true"}, "labels": labels}
    assert called({"metadata": metadata, "spec": {"volumes": [{"name": volume}]}}) == [True, again]


CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"
RUNNING = {"phase": "Running", "containerStatuses": [{"name": "node", "ready": False, "state": {"running": {}}}]}
CRASHING = [{"name": "node", "state": {"waiting": {}}}, {"name": "kms", "state": {"running": {}}}]


def is_sent_to(name: str, **values: Any) -> bool:
    (hook,) = (hook for hook in the("MutatingWebhookConfiguration")["webhooks"] if hook["name"] == name)
    return all(evaluate(condition["expression"], **values) for condition in hook["matchConditions"])


@pytest.mark.parametrize(("name", "sent"), [("safe-0", True), ("safe-4", True), ("safe-control-abc", False)])
def test_only_evictions_of_members_are_reviewed(name, sent):
    assert is_sent_to("quorum.raftsafe.io", request={"name": name}) is sent


@pytest.mark.parametrize(
    ("user", "status", "sent"),
    [
        (CONTROLLER, RUNNING, True),
        (CONTROLLER, {"phase": "Pending"}, False),
        (CONTROLLER, RUNNING | {"containerStatuses": CRASHING}, False),
        (CONTROLLER, RUNNING | {"phase": "Failed"}, False),
        ("alice", RUNNING, False),
        ("system:node:m1", RUNNING, False),
        ("system:serviceaccount:raftsafe:safe-control", RUNNING, False),
        ("system:serviceaccount:kube-system:generic-garbage-collector", RUNNING, False),
        ("system:serviceaccount:kube-system:namespace-controller", RUNNING, False),
    ],
)
def test_only_the_statefulset_controller_needs_proof_and_only_for_a_running_member(user, status, sent):
    values = {"request": {"userInfo": {"username": user}}, "oldObject": {"status": status}}
    assert is_sent_to("updates.raftsafe.io", **values) is sent


@pytest.mark.parametrize(
    ("user", "program", "sent"),
    [
        ("system:serviceaccount:velero:velero", "/dump", True),
        ("system:serviceaccount:backups:nightly-velero-server", "/dump", True),
        ("system:serviceaccount:velero:velero", "/.raftsafe/variables/..safe-env", False),
        ("system:serviceaccount:velero:runner", "/dump", False),
        ("velero", "/dump", False),
    ],
)
def test_only_the_commands_of_velero_that_lack_a_prefix_are_reviewed(user, program, sent):
    values = {"request": {"userInfo": {"username": user}}, "object": {"command": [program]}}
    assert is_sent_to("velero-hooks.raftsafe.io", **values) is sent


# -- who may write a SafeSecret, and who may hand it out by one ------------------------------------------------------
UPDATE = "update safesecrets in shop named db"
GRANT = "update safesecrets/grant in shop named db"
OTHER = {"sealed": {"pw": "safe1.BBBB"}}


def spec(grants: list[str] | None = None) -> dict[str, Any]:
    return {"sealed": {"pw": "safe1.AAAA"}} | ({} if grants is None else {"grants": grants})


def refused(new: dict[str, Any], old: dict[str, Any] | None, *rights: str) -> list[str]:
    """What each refusal says, for somebody with these rights; `new`, `old`: the spec, None for a creation."""
    asked: dict[str, str] = {}

    def step(name: str, target: Any, word: Any = "") -> Any:
        asked[name] = str(word)
        if name != "allowed":
            return target
        what = asked["resource"] + (f"/{asked['subresource']}" if "subresource" in asked else "")
        right = f"{asked['check']} {what} in {asked.get('namespace')} named {asked.get('name')}"
        return celtypes.BoolType(asked["group"] == "raftsafe.io" and right in rights)

    words = ("group", "resource", "subresource", "namespace", "name", "check", "allowed")
    functions = {name: functools.partial(step, name) for name in words}
    about = {"metadata": {"namespace": "shop", "name": "db"}}
    before = None if old is None else about | {"spec": old}
    out = []
    for rule in the("ValidatingAdmissionPolicy", "raftsafe-grants")["spec"]["validations"]:
        asked.clear()
        values = {"object": about | {"spec": new}, "oldObject": before, "authorizer": "a"}
        if not evaluate(rule["expression"], functions, **values):
            assert rule["reason"] == "Forbidden" and "raftsafe-editor" in rule["message"]
            out.append(rule["message"])
    return out


@pytest.mark.parametrize(
    ("new", "old", "free"),
    [
        ("shop/a", None, False),
        ("shop/a", "shop/b", False),
        ("", "shop/a", False),
        (None, "shop/a", False),
        ("shop/a", "shop/a", True),
    ],
)
def test_another_applier_needs_the_right_to_grant(new, old, free):
    new, old = (spec() | ({} if applier is None else {"applier": applier}) for applier in (new, old))
    assert (refused(new, old, UPDATE) == []) == free and refused(new, old, UPDATE, GRANT) == []


@pytest.mark.parametrize("grants", [None, [], ["shop/web"]])
def test_a_creation_needs_the_right_to_update_since_the_store_may_have_one(grants):
    """With create alone: what somebody put there was replaced, and with no grants taken from all who had it."""
    assert any("update safesecrets.raftsafe.io" in each for each in refused(spec(grants), None, GRANT))
    assert refused(spec(grants), None, UPDATE, GRANT) == []


@pytest.mark.parametrize(
    ("new", "old", "free"),
    [
        (spec(), spec(), True),  # as the controller's finalizers
        (spec(["shop/web"]), spec(["shop/web"]), True),
        (OTHER, spec(), False),  # by patch, which is another verb
    ],
)
def test_another_spec_needs_the_right_to_update(new, old, free):
    assert (refused(new, old, GRANT) == []) is free
    assert refused(new, old, UPDATE) == []


@pytest.mark.parametrize(
    ("new", "old", "free"),
    [
        (None, spec(), True),
        (["shop/web"], OTHER | {"grants": ["shop/web"]}, True),
        ([], OTHER | {"grants": []}, True),
        (None, None, True),
        (["shop/web"], None, False),
        ([], None, False),  # the store may have one with grants
        (["shop/web", "x/y"], spec(["shop/web"]), False),
        (["shop/web"], spec(), False),
        (["shop/web"], spec([]), False),
        ([], spec(["shop/web"]), False),
        ([], spec(), False),
        (None, spec(["shop/web"]), False),
    ],
)
def test_other_grants_need_the_right_to_grant(new, old, free):
    told = refused(spec(new), old, UPDATE)
    assert told == [] if free else len(told) == 1 and "update safesecrets/grant.raftsafe.io" in told[0]
    assert refused(spec(new), old, UPDATE, GRANT) == []


@pytest.mark.parametrize("role", ["raftsafe-editor", "raftsafe-operator", "raftsafe-control"])
def test_the_roles_that_write_have_all_that_is_asked(role):
    """And patch, which `kubectl apply` uses on what is there."""
    found = [each for each in manifests.load() if each["kind"] == "ClusterRole" and each["metadata"]["name"] == role]
    rights = {(what, verb) for rule in found[0]["rules"] for what in rule["resources"] for verb in rule["verbs"]}
    needed = {("safesecrets", verb) for verb in ("get", "create", "update", "patch")}
    assert needed | {("safesecrets/grant", "update")} <= rights


# -- how many nodes may go at once -----------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("old", "new", "good"),
    [
        *((old, new, True) for old, new in ((3, 5), (5, 3), (3, 3), (3, 0), (0, 3), (3, 2))),
        *((old, new, False) for old, new in ((3, 1), (2, 1), (5, 2), (7, 3))),
    ],
)
def test_a_store_is_not_made_smaller_by_its_majority(old, new, good):
    """Whether by `kubectl scale` or by the StatefulSet itself: the number is at the same place in both."""
    (rule,) = the("ValidatingAdmissionPolicy", "raftsafe-size")["spec"]["validations"]
    spec = {count: {"spec": {"replicas": count} if count else {}} for count in (old, new)}
    assert evaluate(rule["expression"], object=spec[new], oldObject=spec[old]) is good


# -- who may delete the backups --------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("user", "claim", "namespace", "allowed"),
    [
        ("system:serviceaccount:flux-system:kustomize-controller", {"volumeName": "pv"}, {}, False),
        ("system:serviceaccount:flux-system:kustomize-controller", {}, {}, True),
        ("system:serviceaccount:ci:deploy", {"volumeName": "pv"}, {"deletionTimestamp": "2030-01-01T00:00:00Z"}, True),
        ("alice", {"volumeName": "pv"}, {}, True),
    ],
)
def test_controller_cannot_delete_bound_backup_volume_of_a_live_namespace(user, claim, namespace, allowed):
    (policy,) = (each for each in manifests.load(manifests.BACKUP) if each["kind"] == "ValidatingAdmissionPolicy")
    (rule,) = policy["spec"]["validations"]
    request = {"request": {"userInfo": {"username": user}}, "namespaceObject": {"metadata": namespace}}
    assert evaluate(rule["expression"], oldObject={"spec": claim}, **request) is allowed


# -- the window of a SafeSecret --------------------------------------------------------------------------------------
@pytest.mark.parametrize(
    ("window", "good"),
    [
        ({}, True),
        ({"notBefore": "2030-01-01T00:00:00Z"}, True),
        ({"notBefore": "2030-01-01T00:00:00Z", "expires": "2030-01-02T00:00:00Z"}, True),
        ({"notBefore": "2030-01-01T00:00:00+02:00", "expires": "2030-01-01T00:00:00Z"}, True),
        ({"notBefore": "2030-01-02T00:00:00Z", "expires": "2030-01-01T00:00:00Z"}, False),
        ({"notBefore": "2030-01-01T00:00:00Z", "expires": "2030-01-01T00:00:00Z"}, False),
        ({"notBefore": "2030-01-01", "expires": "2030-01-01"}, True),
        ({"notBefore": "2030-01-01T12:00:00Z", "expires": "2030-01-01"}, True),
        ({"notBefore": "2030-01-02", "expires": "2030-01-01"}, False),
        ({"notBefore": "2030-01-01", "expires": "2030-01-02 00:00:00+00:00"}, True),
    ],
)
def test_a_window_that_never_opens_is_refused(window, good):
    (version,) = the("CustomResourceDefinition")["spec"]["versions"]
    (rule,) = (
        each
        for each in version["schema"]["openAPIV3Schema"]["properties"]["spec"]["x-kubernetes-validations"]
        if "notBefore" in each["rule"]
    )
    environment = celpy.Environment()
    program = environment.program(environment.compile(rule["rule"]))
    moments = celtypes.MapType({celtypes.StringType(key): celtypes.StringType(text) for key, text in window.items()})
    assert bool(program.evaluate({"self": moments})) is good


@pytest.mark.parametrize("key", ["notBefore", "expires"])
@pytest.mark.parametrize(
    ("moment", "cause"),
    [
        ("2030-01-31T12:00:00", "has no time zone"),
        ("2030-01-31 12:00:00", "has no time zone"),
        ("2030-01-31 12:00:00 -0600", ""),
        ("2030-01-31 12:00:00Z", ""),
    ],
)
def test_a_wrong_time_zone_is_named_as_by_the_cli(key, moment, cause):
    (version,) = the("CustomResourceDefinition")["spec"]["versions"]
    schema = version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"][key]
    assert any(re.search(form["pattern"], moment) for form in schema["anyOf"] if "pattern" in form)
    broken = [each for each in schema["x-kubernetes-validations"] if not evaluate(each["rule"], self=moment)]
    assert "".join(each["message"].partition(";")[0] for each in broken) == cause
    assert timestamps.lacks_zone(moment) == bool(cause)
