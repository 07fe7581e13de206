"""The short form of `verify` is honored, refused or reported while a part is of 0.10.0.

Two tests also cover a marked secret's hold. The CRD has no part in a pod's check.
"""

import contextlib

import pytest

from raftsafe.control.controller.restarting.restarts import Restarts
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

from ..upgrade import builds
from ..upgrade.cluster import NEW
from .clusters import account, control_client, repeating
from .mixed import NAME, RESTARTS, MixedStore, admit, deployed, mixed_plane, old_control, template, wait_for
from .programs import until

pytestmark = pytest.mark.slow

WITHOUT_SHORT_FORM = "75136d8d"
HOST = "shop.example"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_SHORT_FORM, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="module")
def plane(tmp_path_factory, old):
    with mixed_plane(tmp_path_factory.mktemp("plane"), old) as started:
        until(lambda: "SAFE_HOLD" in admit(started, template("old")).text, "the old webhook is called")
        until(lambda: "SAFE_HOLD" in admit(started, template("new")).text, "the new webhook is called")
        yield started


def short_form(side="new"):
    pod = template(side)
    pod["metadata"]["annotations"]["raftsafe.io/verify"] = f":8080/ within=1 delay=0 timeout=10 header=Host:{HOST}"
    pod["spec"]["containers"][0]["ports"] = [{"containerPort": 8080}]
    return pod


@contextlib.contextmanager
def new_restarts(store):
    """Run the part of this checkout's safe-control that restarts workloads."""
    api = Api(in_cluster(*account(store.plane, "safe-control")))
    with control_client(store) as nodes, repeating(Restarts(api, nodes, {"shop"}).reconcile, 0.5):
        yield


def assert_held_and_undone(store, safe, pods, replicas):
    status = store.attempt(safe, "rollout", "status", NAME, "--wait")
    assert status.code == 1
    assert "the answer was 500" in status.out
    assert "never became Ready" in status.out
    wait_for(pods, [("right", True)] * replicas)
    assert pods.served == {"right"}


def test_old_webhook_denies_it(plane):
    denial = admit(plane, short_form("old"))
    assert denial.status_code == 400
    assert "annotation raftsafe.io/verify" in denial.json()["message"]


def test_old_node_holds_a_pod_with_it(plane, old, tmp_path):
    with (
        MixedStore(plane, old, tmp_path) as store,
        deployed(store, NEW, 2, short_form(), HOST) as pods,
        new_restarts(store),
    ):
        written = store.typed(NEW, "put", NAME, "--canary", stdin=b"wrong")
        assert "one new pod of Deployment shop/web must pass verify" in written.err
        assert_held_and_undone(store, NEW, pods, 2)


def test_old_safe_and_safe_control_follow_its_hold_of_a_marked_secret(plane, old, tmp_path):
    with (
        MixedStore(plane, NEW, tmp_path) as store,
        deployed(store, NEW, 2, short_form(), HOST) as pods,
        old_control(old, store, RESTARTS),
    ):
        store.typed(NEW, "patch", NAME, "--always-canary")
        store.typed(old, "put", NAME, stdin=b"wrong")
        assert_held_and_undone(store, old, pods, 2)


def test_old_sidecar_holds_a_marked_secret(plane, old, tmp_path):
    with MixedStore(plane, NEW, tmp_path) as store, deployed(store, old, 1, short_form()) as pods, new_restarts(store):
        store.typed(NEW, "patch", NAME, "--always-canary")
        store.typed(NEW, "put", NAME, stdin=b"wrong")
        assert_held_and_undone(store, NEW, pods, 1)


def test_old_sidecar_omits_the_header_and_its_check_is_called_broken(plane, old, tmp_path):
    with MixedStore(plane, NEW, tmp_path) as store, deployed(store, old, 1, short_form(), HOST):
        until(lambda: "the check is broken" in store.attempt(NEW, "doctor").out, "doctor reports the check")
        written = store.typed(NEW, "put", NAME, "--canary", stdin=b"next")
        assert "its check already fails with the present value" in written.err
        assert "the answer was 400" in written.err
