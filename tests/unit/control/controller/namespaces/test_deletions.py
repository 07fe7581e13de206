"""The grants of a deleted namespace, with a real store and only the permissions in the manifests."""

from typing import Any

import pytest

from raftsafe.control.controller.bundle_creator import BundleCreator
from raftsafe.control.controller.namespaces import deletions
from raftsafe.control.controller.tasks import BundleTask, PeriodicTask, Tasks
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster
from raftsafe.kube.errors import UnavailableError
from raftsafe.model.api import requests, routes

from ..control_process import until

LEDGER = ("", "configmaps", "raftsafe", "safe-namespaces")
BUNDLE = ("", "configmaps", "preview", "raftsafe-ca")
PREVIEW = ("", "namespaces", "", "preview")
POD = {"metadata": {"name": "web", "namespace": "preview", "labels": {"raftsafe.io/injected": "true"}}}


class Scene:
    """A cluster in which safe-control has seen the namespace `preview`, which is granted its secret `db`."""

    def __init__(self, api: Any, store: Any) -> None:
        self.cluster = api.cluster
        self.client = Api(in_cluster(*api.found))
        self.store = store
        self.create()
        self.put("preview/db", "preview/web")
        self.run()

    def create(self) -> None:
        self.cluster.put("", "namespaces", {"metadata": {"name": "preview"}})

    def begin_deletion(self) -> None:
        self.cluster.patch(PREVIEW, {"metadata": {"finalizers": ["example.com/slow"]}})
        self.cluster.delete(PREVIEW)

    def end_deletion(self) -> None:
        self.cluster.patch(PREVIEW, {"metadata": {"finalizers": []}})

    def declare(self, name: str, *grants: str) -> None:
        namespace, _, short_name = name.partition("/")
        resource = {"metadata": {"namespace": namespace, "name": short_name}, "spec": {"grants": list(grants)}}
        self.cluster.put("raftsafe.io", "safesecrets", resource)

    def put(self, name: str, *grants: str, **attributes: Any) -> None:
        self.store.send(routes.PUT_SECRET, name, requests.Put(fields={"value": b"x"}, grants=grants, **attributes))

    def grants(self, name: str = "preview/db") -> tuple[str, ...]:
        return self.store.get(routes.GET_SECRET, name).grants

    def run(self, task: Any = PeriodicTask.NAMESPACES) -> None:
        """Run one task in a safe-control that has just started."""
        Tasks(self.client, None, None, self.store, None, {"preview"}, None, "raftsafe", lambda: "a CA").do(task)


@pytest.fixture
def scene(api, store):
    yield Scene(api, store)
    assert api.cluster.denied == []


def test_only_the_grants_to_a_deleted_namespace_are_revoked(scene, server):
    scene.put("preview/shared", "preview/*", "shop/web", "*/monitor")
    scene.put(
        "shop/db", "preview/applier", "preview-2/web", "shop/web", applier="preview/applier", allow_suspicious=True
    )
    scene.put("shop/old", "preview/web")
    scene.store.send(routes.DELETE_SECRET, "shop/old")
    scene.cluster.delete(PREVIEW)
    scene.run()
    assert scene.grants() == scene.grants("shop/old") == ()
    assert scene.grants("preview/shared") == ("*/monitor", "shop/web")
    assert scene.grants("shop/db") == ("preview-2/web", "shop/web")
    assert scene.store.get(routes.GET_SECRET, "shop/db").applier == "preview/applier"
    assert server.node.value("preview/db") == {"value": b"x"}


@pytest.mark.parametrize("is_slow", [False, True])
def test_grants_that_are_made_after_the_deletion_stay(scene, is_slow):
    if is_slow:
        scene.begin_deletion()
        scene.run()
        scene.end_deletion()
    else:
        scene.cluster.delete(PREVIEW)
        scene.run()
    assert scene.grants() == ()
    scene.put("preview/db", "preview/new")
    scene.create()
    scene.run()
    assert scene.grants() == ("preview/new",)
    scene.cluster.delete(PREVIEW)
    scene.run()
    assert scene.grants() == ()


def test_pods_keep_their_files_while_they_shut_down(scene):
    scene.begin_deletion()
    scene.cluster.put("", "pods", POD)
    scene.run()
    assert scene.grants() == ("preview/web",)
    scene.cluster.delete(("", "pods", "preview", "web"))
    scene.run()
    assert scene.grants() == ()


def test_safesecret_of_the_deleted_namespace_keeps_no_grant(scene):
    scene.begin_deletion()
    scene.declare("preview/db", "web")
    scene.run()
    scene.cluster.delete(("raftsafe.io", "safesecrets", "preview", "db"))
    scene.run()
    assert scene.grants() == ()


def test_declared_grants_stay(scene):
    scene.put("preview/db", "preview/web", "preview/old")
    scene.put("shop/db", "preview/web")
    scene.declare("shop/db", "preview/web")
    scene.cluster.delete(PREVIEW)
    scene.create()
    scene.declare("preview/db", "web")
    scene.run()
    assert scene.grants() == scene.grants("shop/db") == ("preview/web",)


@pytest.mark.parametrize("has_namespace", [False, True])
@pytest.mark.parametrize("has_ledger", [False, True])
def test_restored_cluster_keeps_its_grants(scene, has_namespace, has_ledger):
    saved = scene.cluster.delete(LEDGER)
    scene.cluster.delete(PREVIEW)
    if has_ledger:
        scene.cluster.put("", "configmaps", saved)
    if has_namespace:
        scene.create()
    scene.run()
    scene.run()
    assert scene.grants() == ("preview/web",)


def test_namespace_that_an_older_release_has_served_keeps_its_grants(scene):
    scene.cluster.delete(PREVIEW)
    scene.create()
    scene.cluster.put("", "configmaps", {"metadata": {"namespace": "preview", "name": "raftsafe-ca"}})
    scene.run()
    assert scene.grants() == ("preview/web",)


@pytest.mark.parametrize("outage", ["store", "safe-control"])
async def test_no_pod_starts_before_a_late_revocation(scene, server, outage):
    scene.cluster.delete(PREVIEW)
    if outage == "store":
        server.node.raft.quorum = False
        with pytest.raises(UnavailableError):
            scene.run()
        server.node.raft.quorum = True
    scene.create()
    await BundleCreator(scene.client, lambda: "a CA")("preview")
    with pytest.raises(UnavailableError):
        scene.run(BundleTask("preview"))
    assert scene.cluster.read(*BUNDLE) is None
    scene.run()
    scene.run(BundleTask("preview"))
    assert scene.grants() == () and scene.cluster.read(*BUNDLE)


def test_many_secrets_take_several_passes(scene, monkeypatch):
    monkeypatch.setattr(deletions, "_SECRETS_PER_PASS", 1)
    scene.put("shop/db", "preview/web")
    scene.cluster.delete(PREVIEW)
    scene.run()
    assert (scene.grants(), scene.grants("shop/db")) == ((), ("preview/web",))
    scene.run()
    assert scene.grants("shop/db") == ()


@pytest.mark.slow
def test_running_safe_control_revokes_at_once(scene, control):
    control()
    scene.cluster.put("", "pods", POD)
    until(lambda: scene.cluster.read(*BUNDLE), "safe-control works")
    scene.cluster.delete(PREVIEW)
    until(lambda: scene.grants() == (), "the grant is revoked before the next periodic check", seconds=30)
