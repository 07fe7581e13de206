"""A SafeSecret whose deletion the store rejects, and one without grants, with a real admin API and the manifests'
permissions. controller/test_run.py tests the whole lifecycle.
"""

from typing import Any

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.control.controller.safesecrets.secrets import POLL_SECONDS, RESYNC_SECONDS, SecretReconciler
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.attributes import KEPT
from raftsafe.model.levels import Level

from .....fakes import machines
from .....fakes.cluster import Refusal
from .....fakes.installation import placed

pytestmark = pytest.mark.slow

KEY = ("raftsafe.io", "safesecrets", "shop", "db")


@pytest.fixture
def reconciler(api: Any, store: Store) -> SecretReconciler:
    return SecretReconciler(Api(in_cluster(*api.found)), store)


@pytest.fixture
def stuck(api: Any, server: Any, reconciler: SecretReconciler) -> Any:
    """In the store, deleted in the cluster, and the store lets the controller do nothing any more."""
    sealed = seal(server.node.sealing.public, "shop/db", {"pw": b"canary-value"})
    api.cluster.put(*KEY[:2], manifest("shop/db", sealed, (), KEPT, "Delete"))
    reconciler.reconcile("shop/db")
    api.cluster.delete(KEY)
    server.node.authorizer.rights.clear()
    return api.cluster.read(*KEY)


def test_refused_deletion_causes_an_event_on_the_resource(api: Any, reconciler: SecretReconciler, stuck: Any) -> None:
    for _ in range(2):
        assert reconciler.reconcile("shop/db") is not None, "it is reconciled again"
    (event,) = api.cluster.list("", "events", "")
    about = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "namespace": "shop", "name": "db"}
    assert event["involvedObject"] == {**about, "uid": stuck["metadata"]["uid"]}
    assert (event["reason"], event["type"], event["metadata"]["namespace"]) == ("DeletionRefused", "Warning", "shop")
    assert "may not" in event["message"] and "kubectl patch safesecret -n shop db" in event["message"]
    (condition,) = api.cluster.read(*KEY)["status"]["conditions"]
    assert (condition["status"], condition["reason"]) == ("False", "Forbidden")
    assert "canary" not in str(event) and api.cluster.denied == []


def test_condition_is_set_even_if_the_namespace_rejects_events(
    api: Any, reconciler: SecretReconciler, stuck: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = api.cluster.create

    def ending(group: str, plural: str, namespace: str, document: Any) -> Any:
        if plural == "events":
            raise Refusal(403, "the namespace is being terminated")
        return create(group, plural, namespace, document)

    monkeypatch.setattr(api.cluster, "create", ending)
    assert reconciler.reconcile("shop/db")
    assert api.cluster.read(*KEY)["status"]["conditions"][0]["reason"] == "Forbidden"


def test_retain_policy_releases_a_resource_while_the_store_refuses(
    api: Any, server: Any, reconciler: SecretReconciler, stuck: Any
) -> None:
    reconciler.reconcile("shop/db")
    found = api.cluster.read(*KEY)
    api.cluster.put(*KEY[:2], {**found, "spec": {**found["spec"], "deletionPolicy": "Retain"}})
    assert reconciler.reconcile("shop/db") is None
    assert api.cluster.read(*KEY) is None
    assert not server.node.store.get("shop/db").deleted


@pytest.mark.parametrize(("field", "spec"), [("pw", {"canary": True}), (".env", {})])
@pytest.mark.level(Level.FIRST)
def test_a_store_whose_level_is_too_low_is_reported_in_the_condition(
    api: Any, server: Any, store: Store, reconciler: SecretReconciler, field: str, spec: Any
) -> None:
    store._timeout = 0.5  # the client retries until then
    resource = manifest("shop/db", seal(server.node.sealing.public, "shop/db", {field: b"x"}), (), KEPT, "Delete")
    api.cluster.put(*KEY[:2], {**resource, "spec": resource["spec"] | spec})
    assert reconciler.reconcile("shop/db") > POLL_SECONDS
    (condition,) = api.cluster.read(*KEY)["status"]["conditions"]
    assert (condition["status"], condition["reason"]) == ("False", "Unavailable") and "level" in condition["message"]


def test_a_refused_token_keeps_the_status_and_is_retried_soon(
    api: Any, server: Any, reconciler: SecretReconciler, tmp_path: Any, caplog: Any
) -> None:
    sealed = seal(server.node.sealing.public, "shop/db", {"pw": b"one"})
    api.cluster.put(*KEY[:2], manifest("shop/db", sealed, (), KEPT, "Delete"))
    reconciler.reconcile("shop/db")
    before = api.cluster.read(*KEY)["status"]
    (tmp_path / "store.token").write_text("signed-with-another-key")
    delay = reconciler.reconcile("shop/db")
    assert api.cluster.read(*KEY)["status"] == before
    assert delay <= 30
    assert "does not accept safe-control's token" in caplog.text


def test_spec_without_grants_keeps_those_in_the_store(
    api: Any, server: Any, store: Store, reconciler: SecretReconciler
) -> None:
    """A secret of `safe put`, its SafeSecret without the field, `safe grant` beside it, and then an empty list."""

    def grants() -> set[str]:
        return set(server.node.store.get("shop/db").grants)

    body = {"name": "shop/db", "fields": {"pw": "b25l"}, "grants": ["shop/web"]}
    store.change("POST", "/v1/apply", {"secrets": [body]})
    sealed = seal(server.node.sealing.public, "shop/db", {"pw": b"two"})
    api.cluster.put(*KEY[:2], manifest("shop/db", sealed, (), KEPT, "Delete"))
    reconciler.reconcile("shop/db")
    assert server.node.value("shop/db") == {"pw": b"two"} and grants() == {"shop/web"}
    store.change("POST", "/v1/secrets/shop/db/grants", {"add": ["shop/job"]})
    reconciler.reconcile("shop/db")
    assert grants() == {"shop/web", "shop/job"}
    found = api.cluster.read(*KEY)
    api.cluster.put(*KEY[:2], {**found, "spec": {**found["spec"], "grants": []}})
    reconciler.reconcile("shop/db")
    assert grants() == set() and api.cluster.read(*KEY)["status"]["conditions"][0]["status"] == "True"


def test_delivered_counts_the_live_pods_while_a_member_is_down(
    api: Any, server: Any, reconciler: SecretReconciler
) -> None:
    """api-0 has the secret, api-1 was deleted with its machine, api-2 is known to no node that answers."""
    server.node.raft.voters = ("safe-0", "safe-1")
    sealed = seal(server.node.sealing.public, "shop/db", {"pw": b"one"})
    api.cluster.put(*KEY[:2], manifest("shop/db", sealed, ("payments/api",), KEPT, "Delete"))
    server.node.sidecars.add("api-0", {"shop/db": 1})
    server.node.sidecars.add("api-1", {}, connected=False)
    for lost, expected in ((False, (POLL_SECONDS, "1/2")), (True, (RESYNC_SECONDS, "1/1"))):
        placed(api.cluster, machines.workload("api-2", "m2", lost, SAFE_SECRETS="shop/db"))
        assert (reconciler.reconcile("shop/db"), api.cluster.read(*KEY)["status"]["delivered"]) == expected
