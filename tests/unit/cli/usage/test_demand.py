"""Every way in which a pod or a template asks for a secret counts as a use."""

import json

import pytest

from raftsafe.cli.usage.demand import Demand

from ...control.injector.webhook import injected, pod
from ..doctor.documents import secret

SECRETS = [secret(name, grants=["shop/web"]) for name in ("shop/db", "shop/url", "other/db")]
ALL = {each.name for each in SECRETS}
WEB = {"name": "web", "image": "web:1", "command": ["/web"], "envFrom": [{"secretRef": {"name": "db"}}]}
LIMITED = {"raftsafe.io/secrets": "(referenced)"}
TEMPLATE = json.dumps([{"path": "a", "format": "template", "template": '{{ secret("db") }}'}])
VAULT = {
    "vault.hashicorp.com/agent-inject": "true",
    "vault.hashicorp.com/agent-inject-secret-a": "secret/data/other/db",
}
WAYS = {
    "nothing named": ({}, ALL),
    "listed": ({"raftsafe.io/secrets": "db other/db"}, {"shop/db", "other/db"}),
    "variable": (LIMITED | {"raftsafe.io/env": "db:url"}, {"shop/db"}),
    "file": (LIMITED | {"raftsafe.io/render": "a.env=env:other/db"}, {"other/db"}),
    "template": (LIMITED | {"raftsafe.io/render": TEMPLATE}, {"shop/db"}),
    "replaced": (LIMITED | {"raftsafe.io/replace-secrets": "db"}, {"shop/db"}),
    "Vault": (VAULT, {"other/db"}),
}


def used(spec):
    demand = Demand("raftsafe")
    demand.add({"metadata": {"namespace": "shop"}, "spec": spec})
    return {each.name for each in SECRETS if demand.includes(each)}


@pytest.mark.parametrize(("annotations", "expected"), WAYS.values(), ids=WAYS)
def test_a_template_uses_what_its_injected_pod_does(annotations, expected):
    template = pod(annotations, containers=[WEB], serviceAccountName="web")
    assert used({"template": template}) == expected
    assert used({"jobTemplate": {"spec": {"template": template}}}) == expected
    assert used(injected(template)["spec"]) == expected


def test_another_account_uses_only_what_it_names():
    assert used({"template": pod({}, serviceAccountName="api")}) == set()
    assert used({"template": pod({"raftsafe.io/env": "db"}, serviceAccountName="api")}) == {"shop/db"}


def test_a_template_with_a_mistake_keeps_its_secrets():
    assert used({"template": pod({"raftsafe.io/secrts": "db"}, serviceAccountName="api")}) == {"shop/db"}


INJECTED = {"raftsafe.io/inject": "true"}
ONLY_DB = INJECTED | {"raftsafe.io/secrets": "db"}
CUSTOM = {
    "only metadata": ({"spec": {"workflowSpec": {"podMetadata": {"annotations": INJECTED}}}}, ALL),
    "podAnnotations": ({"spec": {"podAnnotations": ONLY_DB}}, {"shop/db"}),
    "podLabels": ({"spec": {"podLabels": INJECTED}}, ALL),
    "beside containers": ({"spec": {"containers": [], "podMetadata": {"annotations": ONLY_DB}}}, {"shop/db"}),
    "inherited": ({"metadata": {"annotations": ONLY_DB}}, {"shop/db"}),
    "replaced": ({"spec": {"podAnnotations": LIMITED | {"raftsafe.io/replace-secrets": "db"}}}, {"shop/db"}),
    "the operator's account": ({"objects": [{"metadata": {"labels": INJECTED}, "spec": {"containers": [WEB]}}]}, ALL),
    "a placeholder": ({"spec": {"template": pod({}, serviceAccountName="{{account}}")}}, ALL),
    "another account": ({"spec": {"template": pod({}, serviceAccountName="api")}}, set()),
    "a selector": ({"spec": {"selector": {"matchLabels": INJECTED}}}, set()),
    "other types": (
        {"metadata": {"annotations": {"raftsafe.io/secrets": "db"}}, "spec": {"containers": 3, "labels": [1]}},
        {"shop/db"},
    ),
    "a number": ({"spec": {"podAnnotations": ONLY_DB | {"port": 80}}}, {"shop/db"}),
}


@pytest.mark.parametrize(("resource", "expected"), CUSTOM.values(), ids=CUSTOM)
def test_a_custom_resource_can_describe_its_pods_in_any_shape(resource, expected):
    demand = Demand("raftsafe")
    demand.add_custom(resource, ["shop"])
    assert {each.name for each in SECRETS if demand.includes(each)} == expected
