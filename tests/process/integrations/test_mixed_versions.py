"""A hold, an author and a grant without a namespace are honored, refused or reported while a part is of 0.9.0.

test_bare_accounts_upgrade.py has the old CRD, and such a grant with the old safe-control.
"""

import json
import uuid

import pytest

from ..upgrade import builds
from ..upgrade.cluster import NEW
from .clusters import RECONCILE_ONCE, reconciler
from .mixed import NAME, RESTARTS, MixedStore, admit, deployed, mixed_plane, old_control, template, wait_for
from .programs import until

pytestmark = pytest.mark.slow

WITHOUT_HOLDS = "c263f047"
SAFESECRET = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets/db"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_HOLDS, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="module")
def plane(tmp_path_factory, old):
    with mixed_plane(tmp_path_factory.mktemp("plane"), old) as started:
        until(lambda: "SAFE_HOLD" in admit(started, template()).text, "the webhooks are called")
        yield started


def declare(store, value, *options):
    """Apply a SafeSecret."""
    (store.plane.folder / "db.yaml").write_text(store.typed(NEW, "seal", NAME, *options, stdin=value).out)
    store.plane.shell("kubectl apply -f db.yaml")


def grants(store, build):
    return json.loads(store.typed(build, "get", NAME, "--json").out)["grants"]


@pytest.fixture(autouse=True)
def no_earlier_safesecret(plane):
    headers = {"Content-Type": "application/merge-patch+json"}
    plane.http.patch(SAFESECRET, json={"metadata": {"finalizers": []}}, headers=headers)
    plane.http.delete(SAFESECRET)


def test_old_webhook_denies_a_hold(plane):
    denial = admit(plane, template("old"))
    assert denial.status_code == 400
    assert "'hold=yes' is not" in denial.json()["message"]
    assert admit(plane, template("old", option="")).is_success


@pytest.mark.parametrize("replicas", [1, pytest.param(2, marks=pytest.mark.nightly)], ids=["restart", "eviction"])
def test_old_safe_and_safe_control_follow_a_hold_and_replace_its_pod(plane, old, tmp_path, replicas):
    with (
        MixedStore(plane, NEW, tmp_path) as store,
        deployed(store, NEW, replicas) as pods,
        old_control(old, store, RESTARTS),
    ):
        pods.may_listen = False
        store.typed(old, "put", NAME, "--canary", stdin=b"wrong")
        wait_for(pods, [("right", True), ("wrong", False)])
        assert store.attempt(old, "rollout", "status", NAME).code == 3

        pods.may_listen = True
        status = store.attempt(old, "rollout", "status", NAME, "--wait")
        assert status.code == 1
        assert "the pod was held, and never became Ready" in status.out
        wait_for(pods, [("right", True)] * replicas)
        assert pods.served == {"right"}
        assert store.authors() == ["serviceaccount", "serviceaccount", "undo"]


def test_old_sidecar_is_reported_and_its_check_still_undoes_a_wrong_value(plane, old, tmp_path):
    with MixedStore(plane, NEW, tmp_path) as store, deployed(store, old) as pods, old_control(old, store, RESTARTS):
        written = store.typed(NEW, "put", NAME, "--canary", stdin=b"wrong")
        assert "despite the hold: its sidecar is older than 0.10.0" in written.err
        status = store.attempt(NEW, "rollout", "status", NAME, "--wait")
        assert status.code == 1
        assert "the answer was 500" in status.out
        assert "never became Ready" not in status.out
        wait_for(pods, [("right", True)])


def assert_features_are_reported(store, old):
    """Try all three at a level that has neither holds nor authors. The hold is tried on an old and a new node."""
    one_of_each = {store.builds[name].name: name for name in store.names}
    for node in one_of_each.values():
        written = store.typed(NEW, "put", NAME, "--canary", stdin=b"wrong", node=node)
        assert "Deployment shop/web can fail requests" in written.err
        store.typed(NEW, "rollout", "undo", NAME, node=node)

    account = f"api-{uuid.uuid4().hex}"
    declare(store, account.encode(), "--for", "web", "--for", account, "--canary")
    with reconciler(store) as control:
        control.reconcile(NAME)
    ready = store.plane.http.get(SAFESECRET).json()["status"]["conditions"][0]
    assert "Deployment shop/web can fail requests" in ready["message"]
    assert grants(store, old) == [f"shop/{account}", "shop/web"]
    assert set(store.authors()) == {None}


def test_old_nodes_are_reported_and_can_return_until_the_level_rises(plane, old, tmp_path):
    backup = tmp_path / "backup"
    with MixedStore(plane, old, tmp_path, nodes=3) as store, deployed(store, NEW) as pods:
        (pod,) = pods.running
        log = store.folders.logs / f"sidecar-{pod}.log"
        until(lambda: "hold=yes has no effect" in log.read_text(), "the sidecar's warning")

        first, second, third = store.names
        store.move([first], NEW)
        while store.leader() == first:  # an old node is to lead
            store.move([first], NEW)
        assert_features_are_reported(store, old)

        store.move([second], NEW)
        while store.leader() == third:  # and now to follow
            store.move([third], old)
        assert_features_are_reported(store, old)

        store.move([third], NEW)
        assert_features_are_reported(store, old)
        store.typed(NEW, "backup", "keygen", tmp_path / "key")
        store.typed(NEW, "backup", "save", backup)
        history = store.typed(old, "history", NAME).out

        store.move(store.names, old)  # during the SafeSecret's canary
        assert store.typed(old, "history", NAME).out == history
        store.typed(old, "backup", "verify", backup)
        store.typed(old, "put", NAME, stdin=b"back")
        until(lambda: store.files(pod)["db"] == b"back", "the pod gets a value from the old nodes")


def test_old_writers_keep_authors_and_grants(plane, old, tmp_path):
    backup = tmp_path / "backup"
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        declare(store, b"one")
        with old_control(old, store, RECONCILE_ONCE) as process:
            assert process.wait() == 0
        declare(store, b"two", "--for", "web")
        control.reconcile(NAME)

        exported = store.typed(old, "get", NAME, "--reveal", "-o", "secret").out
        store.typed(old, "apply", "-f", "-", stdin=exported.encode())
        for command in ("grant", "revoke"):
            assert store.attempt(old, command, NAME, "web").code == 2
            store.typed(old, command, NAME, "shop/api")
        assert grants(store, old) == ["shop/web"]
        assert store.authors(old) == ["safesecret", "safesecret"]

        store.typed(old, "backup", "keygen", tmp_path / "key")
        store.typed(old, "backup", "save", backup)
        store.typed(old, "put", NAME, stdin=b"three")
        restored = store.typed(old, "backup", "restore", backup, "--secret", NAME, "--replace", "--yes")
        assert "without its author" not in restored.err
        assert store.authors(old)[-2:] == ["serviceaccount", "safesecret"]
        assert grants(store, old) == ["shop/web"]


def test_older_standby_refuses_a_backup_or_says_that_it_omits_the_authors(plane, old, tmp_path):
    backup = tmp_path / "backup"
    key = tmp_path / "key"
    with MixedStore(plane, NEW, tmp_path / "main") as store:
        store.typed(NEW, "put", NAME, stdin=b"one")
        store.typed(NEW, "backup", "keygen", key)
        store.typed(NEW, "backup", "save", backup)

    restore = ("backup", "restore", backup, "--recovery-key", key)
    with MixedStore(plane, old, tmp_path / "standby") as standby:
        refusal = standby.attempt(old, *restore)
        assert refusal.code == 1
        assert "supports up to level 14" in refusal.err
        standby.move(standby.names, NEW)
        assert standby.typed(old, *restore).err.count("without its author") == 1
        assert standby.typed(old, "get", NAME, "--reveal").out == "one"
