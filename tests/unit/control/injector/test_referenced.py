"""Which secrets a pod that names some requests, according to its sidecar and to the store."""

import json

import pytest

from raftsafe.control.controller import trouble
from raftsafe.model.kube import pods as pod_facts
from raftsafe.sidecar.settings.environment import load

from ....e2e.charts.manifests import from_key, mount, secret_volume
from .webhook import ask, container, denial, env, injected, pod

REPLACED = {"raftsafe.io/replace-secrets": "db, unused"}
ONLY = REPLACED | {"raftsafe.io/secrets": "(referenced)"}
PASSWORD = from_key("PASSWORD", "db", "password")
VAULT = {"vault.hashicorp.com/agent-inject": "true", "vault.hashicorp.com/agent-inject-secret-a": "shop/db"}
TEMPLATE = {"raftsafe.io/render": json.dumps([{"path": "a", "format": "template", "template": "{{ secret('db') }}"}])}


def web(name="web", **fields):
    return {"name": name, "image": "web:1", "command": ["/web"], **fields}


def settings(created):
    return load(env(container(created, "raftsafe-sidecar")) | {"SAFE_POD": "web"})


@pytest.mark.parametrize(
    ("annotations", "fields", "has_own_files"),
    [
        ({}, {"env": [PASSWORD]}, False),
        ({}, {"envFrom": [{"secretRef": {"name": "db", "optional": True}}]}, False),
        ({}, {"volumeMounts": [mount("db", "/db")]}, False),
        ({"raftsafe.io/env": "db"}, {}, False),
        ({"raftsafe.io/env": "db", "raftsafe.io/replace-secrets": ""}, {}, True),
        ({"raftsafe.io/render": "a=json:db"}, {}, False),
        (TEMPLATE, {}, True),
        ({"raftsafe.io/secrets": "db, (referenced)"}, {}, True),
        (VAULT, {}, False),
        (VAULT | {"raftsafe.io/render": "all=json"}, {}, False),
        (VAULT | {"vault.hashicorp.com/agent-inject": "True"}, {}, False),
    ],
)
@pytest.mark.parametrize("base", [REPLACED, ONLY])
def test_each_kind_of_reference_requests_its_secret_and_no_other(base, annotations, fields, has_own_files):
    volumes = [secret_volume("db", "db")] if "volumeMounts" in fields else []
    asked = pod(base | annotations, containers=[web(**fields)], volumes=volumes)
    created = injected(asked)
    assert settings(created).secrets == ("shop/db",)
    is_listed_by_vault = base is REPLACED and annotations.keys() & VAULT.keys()
    assert ("shop/db" not in settings(created).private_secrets) == bool(has_own_files or is_listed_by_vault)
    assert bool(settings(created).optional_secrets) == ("envFrom" in fields)
    assert injected(created) == created and "not applied" not in str(ask(created))
    for document in (asked, created):
        names = ("shop/db", "shop/unused", "shop/other", "shop/referenced")
        assert [name for name in names if pod_facts.template_requests(document, "shop", "", name)] == ["shop/db"]


@pytest.mark.parametrize("empty", ["", " ", ","])
def test_an_empty_list_never_requests_everything(empty):
    listed = {"raftsafe.io/secrets": empty}
    assert "raftsafe.io/secrets is empty" in denial(pod(listed))
    assert settings(injected(pod(listed | {"raftsafe.io/env": "db"}, containers=[web()]))).secrets == ("shop/db",)


def test_a_pod_without_references_gets_a_sidecar_only_when_another_webhook_adds_one():
    created = injected(pod(ONLY))
    assert created["spec"] == pod()["spec"] and injected(created) == created
    assert not list(trouble.not_injected([created["metadata"] | {"name": "web", "namespace": "shop"}], "raftsafe"))
    created["spec"]["containers"].append(web("added", env=[PASSWORD]))
    assert settings(injected(created)).secrets == ("shop/db",)


def test_a_second_review_follows_the_references_and_never_requests_everything():
    created = injected(pod(ONLY, containers=[web(env=[PASSWORD])]))
    created["spec"]["containers"].append(web("added", env=[from_key("A", "unused", "a")]))
    assert settings(injected(created)).secrets == ("shop/db", "shop/unused")
    created["spec"]["containers"] = [web("other")]
    assert settings(injected(created)).secrets == ("shop/db",)
    assert "shop/db" not in settings(injected(created)).excluded_secrets, "the pod would wait for it forever"


def test_a_sidecar_that_gets_everything_and_a_file_without_secrets_are_denied():
    created = injected(pod())
    created["metadata"]["annotations"]["raftsafe.io/secrets"] = "(referenced)"
    assert "every granted secret" in denial(created)
    assert "list the secrets" in denial(pod(ONLY | {"raftsafe.io/render": "all=json"}))


@pytest.mark.parametrize("rule", ["db=json:api", "a=json:db", "a=json:shop/db", "a=json:other/db"])
def test_the_store_and_the_sidecar_exclude_the_same_secrets(rule):
    created = injected(pod({"raftsafe.io/replace-secrets": "db, json", "raftsafe.io/render": rule}))
    assert pod_facts.requests(created, "")[0].excluded == set(settings(created).excluded_secrets)


@pytest.mark.parametrize(("user", "is_warned"), [(1000, True), (0, False), (None, False)])
def test_a_root_sidecar_in_a_pod_without_root_causes_a_warning_whose_advice_works(user, is_warned):
    asked = pod(
        {"raftsafe.io/replace-secrets": "db"},
        containers=[web(volumeMounts=[mount("db", "/db")])],
        volumes=[{"name": "db", "secret": {"secretName": "db", "defaultMode": 0o440}}],
        securityContext={"runAsUser": user, "fsGroup": 1000},
    )
    warnings = ask(asked).get("warnings", [])
    assert len(warnings) == is_warned
    for warning in warnings:
        asked["metadata"]["annotations"]["raftsafe.io/user"] = warning.split('raftsafe.io/user: "')[1].split('"')[0]
        assert container(injected(asked), "raftsafe-sidecar")["securityContext"]["runAsUser"] not in (0, user)
        assert "warnings" not in ask(asked)


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        ({}, ["shop/db", "shop/admin"]),
        ({"raftsafe.io/render": "all.json=json"}, ["shop/db", "shop/admin"]),
        ({"raftsafe.io/render": "db.json=json:db"}, ["shop/db"]),
        ({"raftsafe.io/env": "other/gift:key as KEY"}, ["other/gift"]),
        (TEMPLATE, ["shop/db"]),
    ],
)
def test_a_pod_gets_what_it_names_or_else_the_secrets_of_its_namespace(annotations, expected):
    asked = pod(annotations, containers=[web()])
    for document in (asked, injected(asked)):
        names = ("shop/db", "shop/admin", "other/gift")
        assert [name for name in names if pod_facts.template_requests(document, "shop", "", name)] == expected


def test_a_listed_secret_whose_path_a_rendered_file_takes_denies_the_pod():
    assert "shop/db has no file" in denial(pod({"raftsafe.io/secrets": "db", "raftsafe.io/render": "db=json:mail"}))
