"""What `safe` says before a takeover or a rotation ends the login of a Kubernetes Secret."""

import json
import time

import pytest

from ....fakes.cluster import Refusal
from ....fakes.installation import placed
from ..in_cluster import api, moved, safe

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

NAME, APPLIER = "shop/first", "shop/applier"
SCHEDULE = ("--rotate-every", "30d", "--overlap", "1h")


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
