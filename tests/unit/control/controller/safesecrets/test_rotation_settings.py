"""Durations, times and warnings of a SafeSecret with generated fields, against a real admin API."""

import pytest

from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

KEY = ("raftsafe.io", "safesecrets", "shop", "db")


@pytest.fixture
def reconcile(api, store, server):
    """Creates a SafeSecret with the given spec, reconciles it, and returns its Ready condition."""

    def create(**spec):
        resource = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret"}
        resource["metadata"] = {"namespace": "shop", "name": "db"}
        api.cluster.put(*KEY[:2], resource | {"spec": {"generate": {"key": "bytes:32"}} | spec})
        SecretReconciler(Api(in_cluster(*api.found)), store).reconcile("shop/db")
        return api.cluster.read(*KEY)["status"]["conditions"][0]

    return create


def test_go_duration_and_time_are_applied_once(reconcile, server, audited):
    ready = reconcile(rotateEvery="720h0m0s", notBefore="2020-01-31T13:00:00+01:00")
    attributes = server.node.store.get("shop/db").attributes
    assert (ready["status"], attributes.rotate_every, attributes.not_before_ms) == ("True", "30d", 1_580_472_000_000)
    assert len([line for line in audited if line["event"] == "admin.secret.apply"]) == 1


def test_duration_below_a_second_is_invalid(reconcile):
    ready = reconcile(overlap="0.5s")
    assert ready["reason"] == "Invalid" and ready["message"].startswith("spec.overlap: expected a duration")


def test_warnings_are_in_the_status_and_in_events(reconcile, api):
    ready = reconcile(generate={"key": "^[a-z]{32}"}, rotateEvery="30d")
    assert ready["status"] == "True" and "literally" in ready["message"]
    assert {event["reason"] for event in api.cluster.list("", "events", "")} == {"LiteralPattern"}
