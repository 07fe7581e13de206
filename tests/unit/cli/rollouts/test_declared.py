"""`safe rollout` does not report success for the previous version of a SafeSecret."""

import threading
import time
from datetime import UTC, datetime

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.model.attributes import KEPT

from ....fakes.cluster import Refusal
from ..in_cluster import api, safe

__all__ = ["api", "safe"]  # fixtures

pytestmark = pytest.mark.slow

KEY = ("raftsafe.io", "safesecrets", "shop", "db")
NOW = "2026-11-24T12:00:00Z"
each_command = pytest.mark.parametrize(
    "command", [("status", "--wait"), ("resume", "--check", "true")], ids=lambda c: c[0]
)


def at(seconds):
    return datetime.fromtimestamp(time.time() + seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def deploy(api, state, seconds=5, **status):
    """Apply a new spec to a SafeSecret that has stored version 1, this many seconds from now."""
    resource = manifest("shop/db", {"value": "safe1.AAAA"}, (), KEPT, "Delete")
    resource["metadata"]["managedFields"] = [
        {"time": at(seconds), "fieldsV1": {"f:spec": {}}},
        {"time": at(60), "fieldsV1": {"f:status": {}}},
    ]
    resource = api.cluster.put(*KEY[:2], resource)
    api.cluster.patch(KEY, {"status": reconcile.applied_status(resource, 1, NOW) | status}, "status")
    resource = api.cluster.patch(KEY, {"spec": {"sealed": {"value": "safe1.BBBB"}}})
    if state != "new":
        api.cluster.patch(KEY, {"status": reconcile.failed_status(resource, state, "no good", NOW)}, "status")


def rollout(safe, command, seconds="0.6"):
    return safe("rollout", command[0], "shop/db", *command[1:], "--timeout", seconds)


@each_command
@pytest.mark.parametrize(
    ("state", "code", "text"), [("new", 3, "not stored yet"), ("Invalid", 1, "no good"), ("CanaryUndone", 1, "no good")]
)
def test_spec_that_is_not_in_the_store_is_no_success(safe, api, command, state, code, text):
    safe("put", "shop/db", stdin=b"1")
    safe("put", "shop/db", stdin=b"2")
    deploy(api, state)
    done = rollout(safe, command)
    assert (done.code, done.text) == (code, "") and "SafeSecret shop/db" in done.error and text in done.error


@each_command
@pytest.mark.parametrize("before", ["nothing", "undone canary"])
def test_command_waits_for_the_spec_and_reports_on_its_version(safe, api, server, make_safe, command, before):
    def store():
        make_safe(server.url)("put", "shop/db", stdin=b"3")
        api.cluster.patch(KEY, {"status": reconcile.applied_status(api.cluster.read(*KEY), 1, NOW)}, "status")

    if before == "undone canary":
        safe("put", "shop/db", stdin=b"1")
        safe("put", "shop/db", "--canary", stdin=b"2")
        assert safe("rollout", "undo", "shop/db").code == 0
    deploy(api, "new", 60)
    (control := threading.Timer(1.5, store)).start()
    done = rollout(safe, command, "30")
    control.join()
    assert done.code == 0 and f"version {1 if before == 'nothing' else 4}" in done.text, done.error


@each_command
@pytest.mark.parametrize("state", ["new", "Invalid"])
def test_nothing_changes_for_a_caller_who_has_written_since(safe, api, command, state):
    safe("put", "shop/db", stdin=b"1")
    deploy(api, state, 0)
    assert rollout(safe, command).code != 0
    safe("put", "shop/db", stdin=b"2")
    assert rollout(safe, command).code == 0


@pytest.mark.parametrize(("step", "due", "code"), [("Idle", -5, 1), ("Previous", 600, 1), ("Idle", 600, 0)])
def test_version_that_a_rotation_may_have_written_is_not_the_callers(safe, api, step, due, code):
    safe("put", "shop/db", "--generate", "--rotate-every", "30d")
    deploy(api, "Invalid", -10, rotation={"step": step, "nextRotation": at(due)})
    assert safe("rotate", "shop/db").code == 0
    assert rollout(safe, ("status", "--wait")).code == code


@each_command
@pytest.mark.parametrize(("status", "code"), [(403, 0), (500, 3)])
def test_only_a_refused_lookup_skips_the_check(safe, api, monkeypatch, command, status, code):
    def get(key, get=api.cluster.get):
        if key == KEY:
            raise Refusal(status)
        return get(key)

    safe("put", "shop/db", stdin=b"1")
    deploy(api, "Invalid")
    monkeypatch.setattr(api.cluster, "get", get)
    assert rollout(safe, command).code == code


def test_status_without_wait_only_warns(safe, api):
    safe("put", "shop/db", stdin=b"1")
    deploy(api, "Invalid")
    done = safe("rollout", "status", "shop/db")
    assert done.code == 0 and "warning: the spec of the SafeSecret shop/db is not in effect" in done.error


@pytest.mark.parametrize(("applied_in", "version", "code"), [(0, 3, 0), (-60, 3, 1), (0, 2, 1)])
@each_command
def test_undo_fails_a_pipeline_until_the_safesecret_is_reverted(safe, api, command, applied_in, version, code):
    safe("put", "shop/db", stdin=b"1")
    safe("put", "shop/db", "--canary", stdin=b"2")
    safe("rollout", "undo", "shop/db")
    deploy(api, "new", applied_in)
    api.cluster.patch(KEY, {"status": reconcile.applied_status(api.cluster.read(*KEY), version, NOW)}, "status")
    done = rollout(safe, command)
    assert done.code == code
    assert "the canary of version 2 was undone" in done.text + done.error


@each_command
def test_undo_fails_a_pipeline_until_the_file_is_reverted(safe, api, command):
    def apply(value):
        file = f"secrets: {{shop/db: {{value: {value}, canary: true}}}}"
        return safe("apply", "-f", "-", stdin=file.encode())

    apply("right")
    apply("wrong")
    safe("rollout", "undo", "shop/db")
    assert rollout(safe, command).code == 1
    apply("right")
    assert rollout(safe, command).code == 0
    assert "unchanged" in apply("right").text


@pytest.mark.parametrize("annotations", [{}, {"helm.sh/hook": "pre-upgrade,pre-rollback"}])
def test_pipeline_is_told_of_a_hook(safe, api, annotations):
    safe("put", "shop/db", stdin=b"1")
    resource = api.cluster.put(*KEY[:2], manifest("shop/db", {"value": "safe1.AAAA"}, (), KEPT, ""))
    api.cluster.patch(KEY, {"metadata": {"annotations": annotations}})
    api.cluster.patch(KEY, {"status": reconcile.applied_status(resource, 1, NOW)}, "status")
    done = rollout(safe, ("status", "--wait"))
    assert done.code == 0
    assert ("ordinary resource" in done.error) == bool(annotations)


@each_command
def test_refused_credential_is_no_verdict(safe, api, command):
    safe("put", "shop/db", stdin=b"1")
    del api.tokens["good-token"]
    done = rollout(safe, command)
    assert done.code == 3
    assert "says nothing about the value" in done.error


def test_first_step_of_a_requested_rotation_is_no_success(safe):
    safe("put", "shop/db", "--generate", "--rotate-every", "30d", "--overlap", "1h")
    assert rollout(safe, ("status", "--wait")).code == 0
    safe("rotate", "shop/db")
    done = rollout(safe, ("status", "--wait"))
    assert done.code == 3
    assert "has not made its new value current" in done.error
    safe("rotate", "shop/db", "--force")
    assert rollout(safe, ("status", "--wait")).code == 0
