"""`always_canary` is honored, refused or reported while a node, `safe`, safe-control or the CRD is of 0.10.0."""

import json
import shlex
import subprocess

import pytest

from raftsafe.install import installation
from raftsafe.model.levels import Level

from ...checkout import ROOT
from ...lab import host
from ..upgrade import builds
from ..upgrade.cluster import NEW
from .clusters import RECONCILE_ONCE, account, reconciler
from .control_plane import control_plane
from .mixed import NAME, MixedStore
from .programs import need, shell, until

pytestmark = pytest.mark.slow

WITHOUT_ALWAYS_CANARY = "75136d8d"
SAFESECRET = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets/db"
APPLY = "kubectl apply -f chart/templates"
NEEDS_NEW_CONTROL = "alwaysCanary requires safe-control 0.11.0"
MARKING = {
    ("put", NAME, "--always-canary"): b"new",
    ("patch", NAME, "--always-canary"): b"",
    ("apply", "-f", "-"): b"secrets: {shop/db: {value: new, always-canary: yes}}",
}


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_ALWAYS_CANARY, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="module")
def started_plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        started.token("shop", "web")
        yield started


@pytest.fixture
def plane(started_plane):
    """A control plane with this checkout's CRD, and no SafeSecret."""
    started_plane.install(f"PYTHONPATH={shlex.quote(str(ROOT))} safe install")
    headers = {"Content-Type": "application/merge-patch+json"}
    started_plane.http.patch(SAFESECRET, json={"metadata": {"finalizers": []}}, headers=headers)
    started_plane.http.delete(SAFESECRET)
    wait_for_crd(started_plane, has_key=True)
    return started_plane


def wait_for_crd(plane, *, has_key):
    """The API server uses a changed CRD a moment after it has stored it."""
    spec = {"generate": {"key": "bytes:8"}, "alwaysCanary": True}
    probe = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": "probe"}, "spec": spec}
    path = SAFESECRET.removesuffix("/db") + "?dryRun=All&fieldValidation=Strict"
    until(lambda: plane.http.post(path, json=probe).is_success == has_key, "the CRD is in use")


def run(plane, command):
    return shell(command, plane.folder, check=False, KUBECONFIG=plane.kubeconfig)


def write_chart(store, value, *options):
    """Write the file of a SafeSecret, which is also the only template of a chart."""
    templates = store.plane.folder / "chart" / "templates"
    templates.mkdir(parents=True, exist_ok=True)
    (templates.parent / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (templates / "db.yaml").write_text(store.typed(NEW, "seal", NAME, *options, stdin=value).out)


def declare(store, value, *options):
    write_chart(store, value, *options)
    store.plane.shell(APPLY)


def stored(store):
    return json.loads(store.typed(NEW, "get", NAME, "--json").out)


def ready(plane):
    """Return the Ready condition, or {} if it does not describe the current spec."""
    resource = plane.http.get(SAFESECRET).json()
    for condition in resource["status"].get("conditions", ()):
        if condition["type"] == "Ready" and condition["observedGeneration"] == resource["metadata"]["generation"]:
            return condition
    return {}


def reconcile_with(old, store):
    """Let the old safe-control reconcile the SafeSecret once, and return what it logs."""
    token = store.plane.folder / "old-control.token"
    token.write_text(store.plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
    folder, environment = account(store.plane, "safe-control")
    python, source, _ = old.commands["safe"]
    command = [python, "-c", RECONCILE_ONCE, store.servers()[0], store.folders.ca_file, token, folder]
    return subprocess.run(command, env=environment, cwd=source, capture_output=True, text=True, check=False).stderr


def assert_marking_is_refused(store, node, saying):
    before = stored(store)
    for words, stdin in MARKING.items():
        done = store.attempt(NEW, *words, "--timeout", "3", stdin=stdin, node=node)
        assert done.code, done
        assert saying in done.err
    assert stored(store) == before


def test_store_refuses_it_until_the_level_rises_and_can_roll_back_until_then(plane, old, tmp_path):
    with MixedStore(plane, old, tmp_path, nodes=3) as store:
        first, *others = store.names
        store.typed(old, "put", NAME, "--for", "shop/web", stdin=b"old")
        store.move([first], NEW)
        assert_marking_is_refused(store, first, "level 16")
        assert_marking_is_refused(store, others[0], "a release before")
        for node in (first, others[0]):  # an emergency does not wait for the upgrade
            store.typed(NEW, "put", NAME, "--no-canary", stdin=b"urgent", node=node)
            store.typed(NEW, "patch", NAME, "--no-canary", stdin=b"more urgent", node=node)

        declare(store, b"declared", "--always-canary")
        with reconciler(store) as control:
            control.reconcile(NAME)
        assert ready(plane)["status"] == "False"

        store.move(others, NEW)
        with reconciler(store) as control:
            control.reconcile(NAME)
        assert "level 16" in ready(plane)["message"]

        store.move(store.names, old)
        assert store.typed(old, "get", NAME, "--reveal").out == "more urgent"

        store.move(store.names, NEW, SAFE_LEVEL_AFTER="1")
        store.wait_level(Level.ALWAYS_CANARY)
        with reconciler(store) as control:
            control.reconcile(NAME)
        assert stored(store)["always_canary"]
        assert stored(store)["canary"]["before"] == 5


def test_old_safe_gets_a_canary_and_is_told_so(plane, old, tmp_path):
    backup = tmp_path / "backup"
    writes = {
        ("put", NAME): b"one",
        ("put", NAME, "--expires", "30d"): b"two",
        ("patch", NAME): b"three",
        ("apply", "-f", "-"): b"secrets: {shop/db: {value: four}}",
    }
    with MixedStore(plane, NEW, tmp_path) as store:
        store.typed(NEW, "put", NAME, "--always-canary", stdin=b"right")
        for words, stdin in writes.items():
            assert "is tried in a canary" in store.typed(old, *words, stdin=stdin).err
            store.typed(old, "rollout", "undo", NAME)  # it fails unless a canary is running
            assert store.typed(old, "get", NAME, "--reveal").out == "right"
        assert store.attempt(old, "apply", "-f", "-", stdin=MARKING["apply", "-f", "-"]).code == 2

        store.typed(NEW, "put", NAME, "--no-canary", stdin=b"urgent")
        assert "untried" in store.typed(old, "history", NAME).out
        store.typed(old, "backup", "keygen", tmp_path / "key")
        store.typed(old, "backup", "save", backup)
        store.typed(old, "purge", NAME, "--yes")
        store.typed(old, "backup", "restore", backup, "--yes")
        assert stored(store)["always_canary"]

    restore = ("backup", "restore", backup, "--recovery-key", tmp_path / "key", "--timeout", "5")
    with MixedStore(plane, old, tmp_path / "standby") as standby:
        assert "supports up to level 15" in standby.attempt(old, *restore).err
        standby.move(standby.names, NEW)
        refusal = standby.attempt(NEW, *restore)
        assert refusal.code, refusal
        assert "level 16" in refusal.out + refusal.err
        assert standby.attempt(NEW, "get", NAME).code == 1


def test_old_safe_control_cannot_write_a_marked_secret_untried(plane, old, tmp_path):
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        declare(store, b"right", "--always-canary")
        control.reconcile(NAME)
        reconcile_with(old, store)
        assert ready(plane)["status"] == "True"

        for options in (["--always-canary"], []):
            declare(store, b"wrong", *options)
            reconcile_with(old, store)
            assert "upgrade safe-control" in ready(plane)["message"]
            assert stored(store)["version"] == 1

        declare(store, b"wrong", "--canary")  # the other remedy that the message names
        reconcile_with(old, store)
        assert ready(plane)["reason"] == "Canary"
        assert stored(store)["always_canary"]

        declare(store, b"next", "--always-canary", "no")
        control.reconcile(NAME)
        assert ready(plane)["reason"] == "Stored"
        assert "always_canary" not in stored(store)
        assert not plane.http.get(SAFESECRET).json()["status"]["hasAlwaysCanary"]


def test_mark_is_refused_until_a_new_safe_control_has_seen_the_safesecret(plane, old, tmp_path):
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        declare(store, b"right")
        reconcile_with(old, store)

        write_chart(store, b"wrong", "--always-canary")
        refusal = run(plane, APPLY)
        reconcile_with(old, store)
        assert stored(store)["version"] == 1
        assert refusal.returncode == 1
        assert NEEDS_NEW_CONTROL in refusal.stderr

        control.reconcile(NAME)
        plane.shell(APPLY)
        control.reconcile(NAME)
        assert ready(plane)["reason"] == "Canary"
        assert stored(store)["always_canary"]


def test_old_safe_control_writes_nothing_for_a_new_safesecret_with_a_mark(plane, old, tmp_path):
    """Helm creates a hook anew for each upgrade, so its secret exists already."""
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        store.typed(NEW, "put", NAME, stdin=b"right")
        declare(store, b"wrong", "--always-canary")
        assert NEEDS_NEW_CONTROL in reconcile_with(old, store)
        assert stored(store)["version"] == 1
        assert not ready(plane)

        control.reconcile(NAME)
        assert ready(plane)["reason"] == "Canary"
        assert stored(store)["always_canary"]


@pytest.mark.parametrize("options", [[], ["--canary"]], ids=["plain", "canary"])
def test_safe_control_that_is_rolled_back_alone_cannot_report_a_mark_as_stored(plane, old, tmp_path, options):
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        declare(store, b"right")
        control.reconcile(NAME)

        declare(store, b"right", "--always-canary", *options)
        assert NEEDS_NEW_CONTROL in reconcile_with(old, store)
        assert not ready(plane)

        control.reconcile(NAME)
        assert ready(plane)["status"] == "True"
        assert stored(store)["always_canary"]


def test_old_crd_refuses_it_or_drops_it_with_a_warning(plane, old, tmp_path):
    need(*map(str, host.HELM.values()))
    plane.install(f"{shlex.join(old.commands['safe'])} install")
    wait_for_crd(plane, has_key=False)
    commands = {
        "kubectl": APPLY,
        "kubectl on the server": "kubectl apply --server-side -f chart/templates",
        **{f"Helm {major}": f"{helm} install -n shop shop-{major} ./chart" for major, helm in host.HELM.items()},
    }
    with MixedStore(plane, NEW, tmp_path) as store, reconciler(store) as control:
        write_chart(store, b"new", "--always-canary")
        results = {}
        for tool, command in commands.items():
            done = run(plane, command)
            is_stored = plane.http.delete(SAFESECRET).is_success
            results[tool] = ("dropped" if is_stored else "refused", "alwaysCanary" in done.stderr)
        assert results == {
            "kubectl": ("refused", True),
            "kubectl on the server": ("refused", True),
            "Helm 3": ("dropped", True),
            "Helm 4": ("refused", True),
        }

        declare(store, b"right")
        control.reconcile(NAME)
        settled = plane.http.get(SAFESECRET).json()
        control.reconcile(NAME)  # the CRD drops `hasAlwaysCanary`, and a change would start the next reconciliation
        assert plane.http.get(SAFESECRET).json() == settled

        store.typed(NEW, "patch", NAME, "--always-canary")
        declare(store, b"wrong")
        control.reconcile(NAME)
        assert ready(plane)["reason"] == "Canary"
