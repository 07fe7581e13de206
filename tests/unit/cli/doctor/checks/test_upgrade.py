"""The notice that `safe doctor` gives before an upgrade."""

from types import SimpleNamespace

import pytest

from raftsafe.cli.doctor.checks.upgrade import upgrade
from raftsafe.cli.doctor.facts import Node
from raftsafe.cli.doctor.gathering.upgrade import next_pods, roles_losing_reveal
from raftsafe.kube.budget import Budget
from raftsafe.model.api.answers import Secret
from raftsafe.model.levels import Level

from ..healthy import facts, installed, made

SECRETS = [
    made(Secret, name=name, grants=[grant], deleted=False)
    for name, grant in {"shop/db": "shop/web", "shop/admin": "shop/*", "shop/b": "shop/b", "other/gift": "*/*"}.items()
]
PASSWORD = {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "value"}}}


def template(annotations):
    web = {"name": "web", "image": "web:1", "command": ["/web"], "env": [PASSWORD]}
    prefixed = {f"raftsafe.io/{key}": text for key, text in ({"inject": "true"} | annotations).items()}
    return {"metadata": {"annotations": prefixed}, "spec": {"serviceAccountName": "web", "containers": [web]}}


def warnings(plural, document, level=Level.ALWAYS_CANARY):
    listed = {**document, "metadata": {**document.get("metadata", {}), "name": "web", "namespace": "shop"}}
    api = SimpleNamespace(items=lambda path, **_: [listed] if path.endswith(f"/{plural}") else [])
    found = next_pods(api, [Node("safe-0", SimpleNamespace(newest_level=level))], Budget())
    findings = upgrade(facts(secrets=SECRETS, installed=installed(next_pods=found)))
    return [each.what for each in findings if each.level != "ok"]


@pytest.mark.parametrize(
    ("annotations", "lost"),
    [
        ({}, "other/gift"),
        ({"replace-secrets": "db"}, "other/gift, shop/admin"),
        ({"env": "db:value as DB, other/gift:key as KEY"}, "shop/admin"),
        ({"render": "db.json=json:db; all.json=json"}, "other/gift, shop/admin"),
        ({"secrets": "db"}, ""),
        ({"replace-secrets": "db", "secrets": "(referenced)"}, ""),
        ({"inject": "false"}, ""),
    ],
)
def test_each_secret_that_new_pods_would_lose_is_named(annotations, lost):
    expected = [f"new pods of Deployment shop/web will not get {lost}"] if lost else []
    assert warnings("deployments", {"spec": {"template": template(annotations)}}) == expected


def test_workloads_without_pods_and_pods_without_a_workload_count_until_the_store_is_upgraded():
    cron_job = {"spec": {"jobTemplate": {"spec": {"template": template({})}}}}
    assert "CronJob shop/web" in warnings("cronjobs", cron_job)[0]
    assert "Pod shop/web" in warnings("pods", template({}))[0]
    assert not warnings("cronjobs", cron_job, Level.PLANS)


@pytest.mark.parametrize(("spelling", "is_named"), [("True", True), ("1", True), ("true", False)])
def test_a_workload_that_loses_the_files_beside_those_of_vault_is_named(spelling, is_named):
    pod = template({})
    pod["metadata"]["annotations"] |= {
        "vault.hashicorp.com/agent-inject": spelling,
        "vault.hashicorp.com/agent-inject-secret-db": "secret/data/shop/db",
    }
    assert ("only the secrets that Vault's" in str(warnings("deployments", {"spec": {"template": pod}}))) is is_named


def test_a_workload_whose_pods_would_be_denied_is_named():
    deployment = {"spec": {"template": template({"env": "other/gift:*"})}}
    assert warnings("deployments", deployment) == ["new pods of Deployment shop/web will be denied"]


@pytest.mark.parametrize(
    ("resource", "verbs", "level", "is_named"),
    [
        ("safesecrets/value", ["get"], Level.ALWAYS_CANARY, True),
        ("safesecrets/value", ["get"], Level.PLANS, False),
        ("safesecrets/value", ["get", "create"], Level.ALWAYS_CANARY, False),
        ("*", ["get"], Level.ALWAYS_CANARY, False),
    ],
)
def test_a_role_that_is_meant_to_read_values_and_will_not_is_named(resource, verbs, level, is_named):
    role = {"metadata": {"namespace": "shop", "name": "ci"}, "rules": [{"resources": [resource], "verbs": verbs}]}
    api = SimpleNamespace(items=lambda path: [role] if path.endswith("/roles") else [])
    found = roles_losing_reveal(api, [Node("safe-0", SimpleNamespace(newest_level=level))])
    (finding,) = upgrade(facts(installed=installed(roles_losing_reveal=found)))
    assert ("Role shop/ci" in finding.what) == is_named


def test_a_template_that_cannot_be_checked_without_jinja_is_named(monkeypatch):
    def missing(_):
        raise ModuleNotFoundError("jinja2")

    monkeypatch.setattr("raftsafe.control.injector.templates.find_secrets", missing)
    rule = '[{"path": "a", "format": "template", "template": "{{ secret(\'db\') }}"}]'
    (warning,) = warnings("deployments", {"spec": {"template": template({"render": rule})}})
    assert "Deployment shop/web" in warning and "Jinja2" in warning
