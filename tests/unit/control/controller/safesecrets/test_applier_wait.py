"""The status and the Events of a SafeSecret that has an applier, against a real admin API."""

import os
import time

import pytest

from raftsafe.control.controller.safesecrets.secrets import POLL_SECONDS
from raftsafe.model.canaries import Way
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode

from ..applier_secret import KEY, NAME, conditions, declare, events, ready, reconciler
from ..leader import started

__all__ = ["reconciler"]  # fixtures


def leader_notes(server, outcome, cause=""):
    record = server.node.store.get(NAME)
    origin = {"rid": os.urandom(16), "t": int(time.time() * 1000), "actor": "node safe-0", "name": NAME}
    command = commands.NoteApplier(**origin, index=record.index, version=record.version, outcome=outcome, cause=cause)
    server.call(server.node.raft.propose(encode(command, server.node.store.level), 1.0))


@pytest.mark.parametrize("canary", [False, True])
def test_waiting_change_is_reported_with_its_cause(api, server, reconciler, canary):
    declare(api, canary=canary)
    assert reconciler.reconcile(NAME) == POLL_SECONDS
    assert conditions(api)["WaitingForApplier"]["status"] == "True"
    assert "WaitingForApplier" not in dict(events(api)), "a short wait is normal"

    leader_notes(server, "waiting", "absent")
    reconciler.reconcile(NAME)
    waiting = conditions(api)["WaitingForApplier"]
    assert (waiting["status"], waiting["reason"]) == ("True", "Absent")
    assert "version 1 waits for the applier shop/applier, which has no running pod" in waiting["message"]
    assert dict(events(api))["WaitingForApplier"] == waiting["message"]


def test_ready_does_not_wait_for_an_applier_that_is_deployed_later(api, reconciler):
    declare(api, grants=[])
    reconciler.reconcile(NAME)
    assert [(one["type"], one["status"], one["reason"]) for one in conditions(api).values()] == [
        ("Ready", "True", "Stored"),
        ("WaitingForApplier", "True", "NotGranted"),
    ]


def test_unchanged_wait_writes_nothing_again(api, reconciler):
    declare(api, grants=[])
    reconciler.reconcile(NAME)
    before = api.cluster.read(*KEY), api.cluster.list("", "events", "")
    reconciler._now = lambda: "2999-01-01T00:00:00Z"
    reconciler.reconcile(NAME)
    assert before[1] and (api.cluster.read(*KEY), api.cluster.list("", "events", "")) == before


def test_condition_ends_with_the_wait_and_is_removed_with_the_applier(api, server, reconciler):
    declare(api)
    reconciler.reconcile(NAME)
    leader_notes(server, "confirmed")
    assert reconciler.reconcile(NAME) > POLL_SECONDS
    assert conditions(api)["WaitingForApplier"]["status"] == "False"
    declare(api, applier="")
    reconciler.reconcile(NAME)
    assert list(conditions(api)) == ["Ready"]


def test_delivered_counts_only_the_pods_of_a_rotations_canary(api, server, store, reconciler, leader):
    declare(api, applier="", canary=True, grants=["payments/api"])
    reconciler.reconcile(NAME)
    reconciler.reconcile(NAME)
    store.change("POST", f"/v1/secrets/{NAME}/rotate", {})
    leader.plan(started("payments/api-0", "payments/Deployment/api", way=Way.RELOAD))
    server.node.sidecars.add("api-0", {NAME: 2})
    server.node.sidecars.add("api-1", {NAME: 1})
    reconciler.reconcile(NAME)
    assert api.cluster.read(*KEY)["status"]["delivered"] == "1/2"


@pytest.fixture
def confirmed(api, server, reconciler):
    declare(api)
    reconciler.reconcile(NAME)
    leader_notes(server, "confirmed")
    reconciler.reconcile(NAME)


def refuse_a_changed_spec(api, server, reconciler):
    declare(api, generate={"password": "bytes:32", "user": "[a-z]{16}"})
    reconciler.reconcile(NAME)
    assert ready(api) == ("True", "Stored")
    leader_notes(server, "waiting", "unhealthy")
    reconciler.reconcile(NAME)


def test_not_ready_from_the_refusal_of_a_spec_until_its_confirmation(api, server, reconciler, confirmed):
    refuse_a_changed_spec(api, server, reconciler)
    assert ready(api) == ("False", "ApplierRefused")
    assert "version 2 waits for the applier shop/applier" in conditions(api)["Ready"]["message"]

    before = api.cluster.read(*KEY)
    reconciler._now = lambda: "2999-01-01T00:00:00Z"
    reconciler.reconcile(NAME)
    assert api.cluster.read(*KEY) == before

    leader_notes(server, "waiting", "absent")
    reconciler.reconcile(NAME)
    assert ready(api) == ("False", "ApplierRefused"), "stopping the applier confirms nothing"

    leader_notes(server, "confirmed")
    reconciler.reconcile(NAME)
    assert ready(api) == ("True", "Stored") and conditions(api)["Ready"]["message"] == "version 2 is in the store"


def test_a_refused_first_version_is_not_ready_until_the_applier_is_removed(api, server, reconciler):
    declare(api)
    reconciler.reconcile(NAME)
    leader_notes(server, "waiting", "unhealthy")
    reconciler.reconcile(NAME)
    assert ready(api) == ("False", "ApplierRefused")
    declare(api, applier="")
    reconciler.reconcile(NAME)
    assert ready(api) == ("True", "Stored")


def test_a_refused_rotation_leaves_an_unchanged_spec_ready(api, server, store, reconciler, confirmed):
    store.change("POST", f"/v1/secrets/{NAME}/rotate", {})
    leader_notes(server, "waiting", "unhealthy")
    reconciler.reconcile(NAME)
    assert ready(api) == ("True", "Stored") and conditions(api)["WaitingForApplier"]["reason"] == "Unhealthy"


def test_a_revert_during_a_refusal_is_reported(api, server, store, reconciler, confirmed):
    refuse_a_changed_spec(api, server, reconciler)
    store.change("POST", f"/v1/secrets/{NAME}/grants", {"add": ["shop/other"]})
    reconciler.reconcile(NAME)
    assert "the grant to shop/other" in dict(events(api))["Reverted"] and ready(api) == ("False", "ApplierRefused")
