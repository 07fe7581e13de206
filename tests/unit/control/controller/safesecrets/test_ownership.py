"""Deleting and recreating a SafeSecret, with a real admin API and the manifests' permissions."""

import contextlib

import pytest

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.sealing import seal
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller.safesecrets.reconcile import FINALIZER, ready_condition
from raftsafe.control.controller.safesecrets.secrets import SecretReconciler
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.endpoint import in_cluster
from raftsafe.model.api import routes
from raftsafe.model.api.answers_consumers import Consumer, Consumers
from raftsafe.model.attributes import KEPT

KEY = ("raftsafe.io", "safesecrets", "shop", "db")
GENERATE = {"key": "bytes:32"}


class Git:
    def __init__(self, api, server, store, monkeypatch):
        self.cluster, self.node, self.store, self.monkeypatch = api.cluster, server.node, store, monkeypatch
        self.now = utc_now()
        self.reconciler = SecretReconciler(Api(in_cluster(*api.found)), store, lambda: self.now)

    def declare(self, value=b"git", policy="Delete", sealed_for="shop/db", **spec):
        resource = manifest("shop/db", seal(self.node.sealing.public, sealed_for, {"pw": value}), (), KEPT, policy)
        self.cluster.put(*KEY[:2], (self.cluster.read(*KEY) or resource) | {"spec": resource["spec"] | spec})

    def apply(self, *arguments, **spec):
        self.declare(*arguments, **spec)
        return self.reconcile()

    def reconcile(self):
        self.reconciler.reconcile("shop/db")
        return "{reason}: {message}".format_map(ready_condition(self.cluster.read(*KEY)["status"]))

    def remove(self):
        """Return whether that has deleted the secret."""
        self.cluster.delete(KEY)
        assert self.reconciler.reconcile("shop/db") is None
        return self.node.store.get("shop/db").deleted

    def put_by_hand(self):
        """The value has the size of the declared one."""
        self.store.change("PUT", "/v1/secrets/shop/db", {"fields": {"pw": "b3du"}})

    @contextlib.contextmanager
    def around_write(self, before=lambda: None, after=lambda: None):
        send = self.store.send

        def surrounded(*request, **more):
            before()
            try:
                return send(*request, **more)
            finally:
                after()

        with self.monkeypatch.context() as patched:
            patched.setattr(self.store, "send", surrounded)
            yield

    def show_consumers(self, found):
        async def find(_record):
            return found

        object.__setattr__(self.node.services, "find_consumers", find)

    def events(self):
        return {each["reason"]: each["message"] for each in self.cluster.list("", "events", "")}


@pytest.fixture
def git(api, server, store, monkeypatch):
    return Git(api, server, store, monkeypatch)


# -- whose secret it is --
@pytest.mark.parametrize(
    ("exists", "policy", "is_deleted"), [(False, "Delete", True), (True, "Delete", False), (False, "", False)]
)
def test_only_delete_removes_a_secret_and_only_one_that_it_has_created(git, exists, policy, is_deleted):
    if exists:
        git.put_by_hand()
    git.apply(b"one", policy)
    git.apply(b"two", policy)
    assert git.remove() == is_deleted


@pytest.mark.parametrize("removal", [routes.DELETE_SECRET, routes.PURGE])
def test_secret_that_a_script_removes_after_its_safesecret_does_not_come_back(git, removal):
    git.apply(policy="")
    read = git.store.get

    def read_after_the_cleanup(*request, **more):
        if git.cluster.read(*KEY):
            git.cluster.delete(KEY)
            git.store.send(removal, "shop/db")
        return read(*request, **more)

    git.monkeypatch.setattr(git.store, "get", read_after_the_cleanup)
    git.reconciler.reconcile("shop/db")
    record = git.node.store.get("shop/db")
    assert record is None or record.deleted


@pytest.mark.slow
def test_object_that_0_11_0_has_stored_with_delete_keeps_its_secret(git):
    git.apply()
    git.cluster.patch(KEY, {"status": {"createdSecret": None}}, "status")
    git.apply(b"new")
    assert not git.cluster.read(*KEY)["metadata"]["finalizers"] and not git.remove()


@pytest.mark.slow
@pytest.mark.parametrize(
    "found",
    [
        Consumers(consumers=(Consumer(namespace="shop", kind="CronJob", workload="nightly"),)),
        Consumers(consumers=(Consumer(namespace="shop", pod="web-1", kind="Pod", workload="web-1", leaving=True),)),
        Consumers(error="the API server did not list them in time"),
    ],
    ids=["without pods", "terminating", "unknown"],
)
@pytest.mark.parametrize("goes_too", [False, True])
def test_secret_is_deleted_only_if_its_workloads_go_too(git, found, goes_too):
    git.apply()
    git.show_consumers(found)
    git.cluster.delete(KEY)
    git.now = git.cluster.read(*KEY)["metadata"]["deletionTimestamp"]
    git.reconcile()
    assert not git.node.store.get("shop/db").deleted
    if goes_too:
        git.show_consumers(Consumers())
    git.now = "2100-01-01T00:00:00Z"
    assert git.reconciler.reconcile("shop/db") is None
    assert git.node.store.get("shop/db").deleted == goes_too
    assert ("SecretKept" in git.events()) != goes_too


@pytest.mark.slow
def test_secret_with_an_applier_is_kept(git):
    git.apply(applier="applier", allowSuspicious=True, grants=["applier"])
    assert not git.remove()


@pytest.mark.slow
@pytest.mark.parametrize("mistake", [{"sealed_for": "staging/db"}, {"expires": "soon"}], ids=["refused", "invalid"])
def test_removing_a_refused_safesecret_keeps_the_secret(git, mistake):
    assert git.apply(**mistake).startswith("Invalid")
    git.put_by_hand()
    assert not git.remove()


@pytest.mark.slow
def test_removing_a_safesecret_whose_later_spec_was_refused_deletes_the_secret(git):
    git.apply()
    assert git.apply(sealed_for="staging/db").startswith("Invalid") and git.remove()


@pytest.mark.slow
def test_secret_that_somebody_creates_just_before_the_first_write_is_kept(git):
    with git.around_write(before=git.put_by_hand):
        git.apply()
    assert not git.remove()


@pytest.mark.slow
def test_orphaning_deletion_keeps_the_secret(git):
    git.apply()
    git.cluster.patch(KEY, {"metadata": {"finalizers": [FINALIZER, "orphan"]}})
    git.cluster.delete(KEY)
    git.reconcile()
    assert git.cluster.read(*KEY)["metadata"]["finalizers"] == ["orphan"] and git.node.value("shop/db")


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["spec", "full volume"])
@pytest.mark.parametrize("canary", [False, True])
def test_repeated_refusal_does_not_change_the_resource_and_so_cause_another(git, canary, cause):
    def refuse():
        if cause == "full volume":
            raise ClientError("the volume is full", code="volume_full", exit_code=UNAVAILABLE)

    git.put_by_hand()
    with git.around_write(before=refuse):
        git.apply(sealed_for="staging/db" if cause == "spec" else "shop/db", canary=canary)
        refused = git.cluster.read(*KEY)
        git.reconcile()
    assert git.cluster.read(*KEY) == refused


# -- Retain --
@pytest.mark.slow
def test_finalizer_follows_the_policy_even_if_the_store_refuses(git):
    git.apply()
    git.node.authorizer.rights.clear()
    for policy, finalizers in (("Retain", []), ("Delete", [FINALIZER])):
        git.apply(policy=policy)
        assert git.cluster.read(*KEY)["metadata"]["finalizers"] == finalizers


@pytest.mark.slow
def test_recreated_safesecret_follows_the_canary_that_its_predecessor_began(git):
    git.apply(b"one", "Retain", canary=True, generate=GENERATE)
    git.apply(b"two", "Retain", canary=True, generate=GENERATE)
    git.remove()
    assert git.apply(b"two", "Retain", canary=True, generate=GENERATE).startswith("Canary: version 2")
    git.store.change("POST", "/v1/secrets/shop/db/undo")
    assert git.reconcile().startswith("CanaryUndone") and git.node.value("shop/db")["pw"] == b"one"


@pytest.mark.slow
def test_recreated_safesecret_does_not_get_the_status_of_its_predecessor(git):
    recreations = [lambda: (git.cluster.delete(KEY), git.declare(b"three", "Retain", canary=True))]
    git.put_by_hand()
    with git.around_write(after=lambda: recreations and recreations.pop()()):
        git.apply(b"two", "Retain", canary=True)
    assert git.reconcile().startswith("Canary: version 3") and git.node.value("shop/db") == {"pw": b"three"}


@pytest.mark.slow
def test_write_is_recorded_although_the_resource_has_changed_meanwhile(git):
    git.apply(b"one")
    edits = [{"spec": {"expires": "soon"}}]
    with git.around_write(after=lambda: edits and git.cluster.patch(KEY, edits.pop())):
        git.apply(b"two")
    assert git.cluster.read(*KEY)["status"]["version"] == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("annotations", "remedy"),
    [
        ({"helm.sh/hook": "pre-install,pre-upgrade,pre-rollback"}, "ordinary resource"),
        ({"helm.sh/hook": "pre-install"}, "ordinary resource"),
        ({"helm.sh/hook": "pre-upgrade,pre-rollback", "helm.sh/hook-delete-policy": "hook-succeeded"}, "remove hook-"),
        ({"helm.sh/hook": "pre-install", "helm.sh/hook-delete-policy": "before-hook-creation,hook-succeeded"}, None),
        ({"helm.sh/hook": "test", "helm.sh/hook-delete-policy": "hook-succeeded"}, None),
    ],
)
def test_hook_that_helm_does_not_wait_for_or_removes_gets_an_event(git, annotations, remedy):
    git.declare(policy="Retain")
    git.cluster.patch(KEY, {"metadata": {"annotations": annotations}})
    git.reconcile()
    if remedy:
        assert remedy in git.events()["UnsafeHook"]
    else:
        assert "UnsafeHook" not in git.events()
