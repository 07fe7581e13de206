"""What `safe` and a SafeSecret say before a takeover, a rotation or a revocation ends a login."""

import json
import os
import pty
import subprocess
import sys
import time

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.client.connection import Connection
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT

from ....fakes.cluster import Refusal
from ....fakes.installation import placed
from ..in_cluster import api, moved, safe

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME, APPLIER = "shop/first", "shop/applier"
SCHEDULE = ("--rotate-every", "30d", "--overlap", "1h")
INVENTED = f"warning: {NAME} has no field user, only password, username; "
LONE = f"warning: only the applier {APPLIER} is granted {NAME}, but "


def settings(user_key="username"):
    return (
        "--applier",
        APPLIER,
        *SCHEDULE,
        "--generate",
        f"{user_key}=[a-z]{{20}}",
        "--generate",
        "password=[a-z]{20}",
    )


def declared(user_key="username", **more):
    fields = {key: {"generate": "[a-z]{20}"} for key in (user_key, "password")}
    secret = {"fields": fields, "rotate-every": "30d", "overlap": "1h", "applier": APPLIER, **more}
    return json.dumps({"secrets": {NAME: secret}}).encode()


@pytest.fixture
def run(safe):
    """Import a login, and return a function that runs a command and returns its warnings."""

    def said(*words, stdin=b""):
        done = safe(*words, stdin=stdin)
        assert done.code == 0, done.error
        return done.error

    said("put", NAME, "--from-env-file", "-", "--for", "shop/web", "--for", APPLIER, stdin=b"username=a\npassword=b\n")
    return said


WRITES = {
    "patch": lambda run, key: run("patch", NAME, *settings(key)),
    "put": lambda run, key: run("put", NAME, *settings(key)),
    "apply": lambda run, key: run("apply", "-f", "-", stdin=declared(key)),
}
PREVIEWS = {
    option: lambda run, key, option=option: run("apply", "-f", "-", option, stdin=declared(key))
    for option in ("--dry-run", "--dry-run=client")
}


@pytest.mark.parametrize("write", (WRITES | PREVIEWS).values(), ids=WRITES | PREVIEWS)
def test_invented_field_is_the_first_thing_that_a_command_says(run, write):
    said = write(run, "user")
    assert said.startswith(INVENTED) and f"safe patch {NAME} --field user\n" in said


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_existing_fields_and_new_secrets_cause_no_such_warning(run, write):
    assert "has no field" not in write(run, "username") + run("put", "shop/new", *settings("user"))


def test_invented_field_is_named_if_the_applier_is_set_separately(run):
    assert "note: pin is a new field" in run("patch", NAME, *SCHEDULE, "--generate", "pin=[a-z]{20}")
    run("patch", NAME, "--remove", "pin", "--applier", APPLIER)
    assert INVENTED in run("patch", NAME, "--generate", "user=[a-z]{20}", *SCHEDULE)


def test_suggested_command_undoes_two_wrong_keys_without_advice_to_delete_the_secret(run):
    said = run("patch", NAME, *settings("user"), "--generate", "pin=[a-z]{20}")
    _, _, suggested = said.partition("note: user, pin are new fields; if they are mistyped: safe ")
    assert suggested
    said = run(*suggested.splitlines()[0].split())
    assert "pods keep" not in said and "safe delete" not in said


REMOVALS = {
    "patch": ("patch", NAME, "--remove", "user", "--remove", "username"),
    "put": ("put", NAME, "--field", "password"),
}


@pytest.mark.parametrize("removal", REMOVALS.values(), ids=REMOVALS)
def test_pods_are_said_to_keep_only_fields_that_were_released(run, removal):
    run("patch", NAME, *settings("user"))
    assert "note: pods keep username until" in run(*removal, stdin=b"c")


def test_script_with_a_terminal_is_warned_and_not_asked(run, safe, server):
    keyboard, terminal = pty.openpty()
    command = [sys.executable, "-m", "raftsafe.cli", "patch", NAME, *settings("user")]
    env = safe.env | {"PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run(command, env=env, stdin=terminal, stdout=terminal, stderr=terminal, timeout=60, check=False)
    shown = os.read(keyboard, 1 << 16).decode()
    os.close(keyboard)
    os.close(terminal)
    assert INVENTED in shown
    assert (done.returncode, server.node.store.get(NAME).version) == (0, 2)


def test_safesecret_gets_an_event_for_each(run, api, server, tls, tmp_path):
    resource = manifest(NAME, {}, (APPLIER,), KEPT, "Delete")
    resource["spec"] |= {
        "generate": {"user": "[a-z]{20}", "password": "[a-z]{20}"},
        "overlap": "1h",
        "applier": APPLIER,
    }
    api.cluster.put("raftsafe.io", "safesecrets", resource)
    (tmp_path / "token").write_text("good-token")
    with Store(Connection((server.url,), tmp_path / "ca.pem", tmp_path / "token"), server.url, 30) as store:
        SecretReconciler(Api(in_cluster(*api.account("raftsafe/safe-control"))), store).reconcile(NAME)
    said = {event["reason"]: f"warning: {event['message']}" for event in api.cluster.list("", "events", "shop")}
    assert said["InventedField"].startswith(INVENTED) and said["OnlyApplierGranted"].startswith(LONE)


def test_command_that_leaves_only_the_applier_warns(run):
    run("patch", NAME, *settings())
    run("rotate", NAME, "--force")
    run("grant", NAME, "shop/worker")
    assert LONE not in run("revoke", NAME, "shop/worker")
    lone = declared(**{"for": [APPLIER]})
    assert LONE in run("apply", "-f", "-", "--dry-run", stdin=lone)
    assert LONE in run("apply", "-f", "-", stdin=lone) and LONE not in run("apply", "-f", "-", stdin=lone)
    run("grant", NAME, "shop/web")
    assert LONE + "its schedule still runs" in run("revoke", NAME, "shop/web")
    run("patch", NAME, "--rotate-every", "never")
    run("grant", NAME, "shop/web")
    assert LONE + "the applier still resets the login" in run("revoke", NAME, "shop/web")
    run("rotate", NAME)
    run("grant", NAME, "shop/web")
    assert LONE + "a change is in progress" in run("revoke", NAME, "shop/web")


def cron_job(name, secret):
    pod = {"spec": {"containers": [{"name": "job", "image": "job:1", "envFrom": [{"secretRef": {"name": secret}}]}]}}
    spec = {"jobTemplate": {"spec": {"template": pod}}}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"namespace": "shop", "name": name}, "spec": spec}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_schedule_and_rotation_name_the_users_of_the_kubernetes_secret(run, api, write):
    for document in (moved("web"), cron_job("report", "first"), cron_job("other", "second")):
        placed(api.cluster, document)
    warning = f"the Kubernetes Secret {NAME} is still used by CronJob shop/report, and a rotation ends that login"
    assert warning in write(run, "username") and warning in run("rotate", NAME, "--now")
    api.cluster.delete(("batch", "cronjobs", "shop", "report"))
    assert "Kubernetes Secret" not in run("rotate", NAME, "--now")


@pytest.mark.parametrize("status", [403, 500])
def test_failed_lookup_of_those_users_is_reported(run, api, monkeypatch, status):
    def refusing(group, plural, *rest, listed=api.cluster.list, **more):
        if plural == "cronjobs":
            raise Refusal(status, "no")
        return listed(group, plural, *rest, **more)

    monkeypatch.setattr(api.cluster, "list", refusing)
    assert f"unknown whether a workload still uses the Kubernetes Secret {NAME}" in run("patch", NAME, *settings())


@pytest.mark.slow
def test_lookup_of_those_users_outlasts_a_slow_cluster(run, api, monkeypatch):
    def slow(group, plural, *rest, listed=api.cluster.list, **more):
        time.sleep(6 if plural == "cronjobs" else 0)
        return listed(group, plural, *rest, **more)

    placed(api.cluster, cron_job("report", "first"))
    monkeypatch.setattr(api.cluster, "list", slow)
    assert "is still used by CronJob shop/report" in run("patch", NAME, *settings())


def test_lookup_without_a_kubeconfig_is_reported(run, server, make_safe):
    run("patch", NAME, *settings())
    assert "not reached through a kubeconfig" in make_safe(server.url)("rotate", NAME, "--now").error
