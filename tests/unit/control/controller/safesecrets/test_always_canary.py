"""A SafeSecret follows the canary that its secret requires, because of `verify` or an earlier spec."""

import time

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.control.controller.safesecrets import always_canary
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.node.kube.reviews import User

pytestmark = pytest.mark.slow

KEY = ("raftsafe.io", "safesecrets", "shop", "db")
CONTROL = "system:serviceaccount:raftsafe:safe-control"
UNDO = "/v1/secrets/shop/db/undo"


@pytest.fixture
def apply_spec(api, server, store, monkeypatch):
    """Replace the whole spec if a value is given, reconcile, and return the reason of the Ready condition."""

    async def authenticate(_token):
        return User(CONTROL)

    monkeypatch.setattr(server.node.authorizer, "authenticate", authenticate)
    server.node.authorizer.rights[CONTROL] = {("*", "*", "*", "*")}
    reconciler = SecretReconciler(Api(in_cluster(*api.found)), store)

    def deploy(value=None, **more):
        if value is not None:
            new = manifest("shop/db", seal(server.node.sealing.public, "shop/db", {"pw": value}), (), KEPT, "Delete")
            api.cluster.put(*KEY[:2], {**(api.cluster.read(*KEY) or new), "spec": new["spec"] | more})
        reconciler.reconcile("shop/db")
        return api.cluster.read(*KEY)["status"]["conditions"][0]["reason"]

    return deploy


@pytest.fixture
def deploy(apply_spec):
    """The secret has `alwaysCanary`."""
    assert apply_spec(b"one", alwaysCanary=True) == "Stored"
    return apply_spec


@pytest.fixture
def verified(apply_spec, leader):
    """The secret has no setting, and a workload verifies it."""
    assert apply_spec(b"one") == "Stored"
    leader.note_verified()
    assert apply_spec() == "Stored"
    return apply_spec


def test_value_of_a_verified_secret_is_ready_only_after_its_canary(verified, leader, store):
    assert verified(b"wrong") == "Canary"
    store.change("POST", UNDO)
    assert verified() == "CanaryUndone"
    assert verified(b"two") == "Canary"
    leader.settle()
    assert verified() == "Stored"


def test_false_is_the_way_out_until_the_spec_omits_it(verified, server):
    assert verified(b"two", alwaysCanary=False) == "Stored"
    assert server.node.store.get("shop/db").attributes.always_canary is False
    assert verified(b"two") == "Stored"
    assert server.node.store.get("shop/db").attributes.always_canary is None
    assert verified(b"three", alwaysCanary=False) == "Stored"
    assert verified(b"four") == "Canary"


def test_false_that_an_older_store_has_not_kept_is_written_once_it_matters(apply_spec, leader, server, store):
    apply_spec(b"one", alwaysCanary=False)
    store.change("PATCH", "/v1/secrets/shop/db", {"always_canary": None})
    index = server.node.store.get("shop/db").index
    assert apply_spec() == "Stored"
    assert server.node.store.get("shop/db").index == index
    leader.note_verified()
    assert apply_spec() == "Stored"
    assert server.node.store.get("shop/db").attributes.always_canary is False


def test_secret_that_becomes_verified_during_the_write_gets_its_canary(apply_spec, leader, store, monkeypatch):
    apply_spec(b"one")
    # This is called between reading the secret and writing it.
    monkeypatch.setattr(store, "check_patterns", lambda _body: leader.note_verified())
    assert apply_spec(b"two") == "Canary"


def test_value_that_has_expired_is_replaced_without_a_canary(verified, store):
    store.change("PATCH", "/v1/secrets/shop/db", {"expires_ms": int(time.time() * 1000) + 500})
    time.sleep(1.6)  # safe-control's clock has whole seconds
    assert verified(b"two") == "Stored"


def test_spec_that_forgets_it_is_tried_once(deploy, server, store):
    assert deploy(b"wrong") == "Canary"
    store.change("POST", UNDO)
    assert [deploy() for _ in range(3)] == ["CanaryUndone"] * 3
    assert server.node.value("shop/db") == {"pw": b"one"}
    assert server.node.store.get("shop/db").version == 3


def test_spec_without_a_new_value_stays_ready(deploy):
    assert deploy(b"one", grants=["web"]) == "Stored"


def test_false_turns_it_off_and_delivers_at_once(deploy, server):
    assert deploy(b"two", alwaysCanary=False) == "Stored"
    record = server.node.store.get("shop/db")
    assert record.trying is None
    assert not record.attributes.always_canary


def test_older_controller_is_refused(deploy, server, monkeypatch):
    monkeypatch.setattr(always_canary, "has_canary", lambda spec, *_: bool(spec.get("canary")))
    assert deploy(b"wrong") == "Conflict"
    assert server.node.store.get("shop/db").version == 1


@pytest.mark.parametrize("spec", [{}, {"alwaysCanary": False}, {"canary": True}], ids=str)
@pytest.mark.parametrize("is_hook", [False, True])
def test_revert_of_an_undone_spec_ends_the_report_of_the_undo(deploy, api, server, store, spec, is_hook):
    deploy(b"wrong", deletionPolicy="Retain")
    store.change("POST", UNDO)
    assert deploy() == "CanaryUndone"
    if is_hook:
        api.cluster.delete(KEY)
    assert deploy(b"one", **spec) == "Stored"
    assert server.node.store.get("shop/db").canary is None
    assert server.node.value("shop/db") == {"pw": b"one"}


def test_unchanged_spec_does_not_hide_the_undo_of_a_put(deploy, server, store):
    store.change("PUT", "/v1/secrets/shop/db", {"fields": {"pw": "b3du"}, "canary": True})
    store.change("POST", UNDO)
    assert deploy() == "Stored"
    assert server.node.store.get("shop/db").canary.undone
