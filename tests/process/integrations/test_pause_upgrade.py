"""A request to pause is honored or refused while a node, `safe`, safe-control or the CRD is of 0.8.0."""

import json
import shlex
import subprocess

import pytest
import yaml

from raftsafe.install import installation
from raftsafe.model.api.evidence import MIN_WAVE_SECONDS
from raftsafe.node.store.levels import NEWEST

from ...checkout import ROOT
from ...lab import host
from ...waiting import until
from ..upgrade import builds
from ..upgrade.cluster import NEW, PATIENCE, Cluster
from .clusters import RECONCILE_ONCE, account, reconciler
from .control_plane import Store, control_plane
from .programs import need, shell

pytestmark = pytest.mark.slow

WITHOUT_PAUSES = "e219d480"
NAME, PODS = "demo/db", ("web", "api")
FILE = b"secrets: {demo/db: {value: new, canary: true, pause: true}}"
REQUESTS = {
    ("put", NAME, "--canary", "--pause"): b"new",
    ("patch", NAME, "--canary", "--pause"): b"new",
    ("apply", "-f", "-"): FILE,
}
RESOURCES = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_PAUSES, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


class Upgrade(Cluster):
    rendered = ""

    def typed(self, build, *words, stdin=b""):
        return self._run((*build.commands["safe"], *words), self.client_env(), stdin, PATIENCE)

    def move(self, names, build, **settings):
        for name in names:
            self.replace(name, build, **settings)
            self.wait_readyz(name)

    def values(self):
        return sorted(self.files(pod)["db"] for pod in PODS)

    def assert_refused(self, build, servers, code, saying):
        for words, stdin in REQUESTS.items():
            argv = (*build.commands["safe"], *words, "--timeout", "3")
            done = self._run(argv, self.client_env() | {"SAFE_SERVER": ",".join(servers)}, stdin, PATIENCE)
            assert done.code == code and saying in done.err, done
        assert json.loads(self.typed(NEW, "get", NAME, "--json").out)["version"] == 1


def test_store_refuses_a_pause_until_it_can_keep_it(old, tmp_path):
    with Upgrade(old, tmp_path, lambda _: None) as store:
        assert store.typed(old, "put", NAME, "--for", "demo/*", stdin=b"old").code == 0
        store.add_pods(PODS)
        store.move(store.names[:1], NEW)
        store.assert_refused(NEW, store.servers()[:1], 3, "level 14")
        store.assert_refused(NEW, store.servers()[1:], 1, "a release before")
        store.move(store.names[1:], NEW)
        store.assert_refused(NEW, store.servers(), 3, "level 14")
        assert store.typed(NEW, "rollout", "resume", NAME, "--timeout", "3").code
        store.move(store.names, old)  # the refused requests have left nothing that it cannot read
        assert store.typed(old, "get", NAME, "--reveal").out == "old"

        store.move(store.names, NEW, SAFE_LEVEL_AFTER="1")
        store.wait_level(NEWEST)
        store.assert_refused(old, store.servers(), 2, "")
        for name in (NAME, "demo/unused"):
            store.typed(NEW, "put", name, stdin=b"old")
            assert store.typed(NEW, "put", name, "--canary", "--pause", stdin=b"new").code == 0
        assert store.typed(NEW, "rollout", "status", NAME, "--wait").code == 3
        until(lambda: store.values() == [b"new", b"old"], "one pod has the value", seconds=PATIENCE)
        for name in (NAME, "demo/unused"):
            for options in ((), ("--wait", "--timeout", f"{MIN_WAVE_SECONDS + 1:g}"), ("--json",)):
                assert store.typed(old, "rollout", "status", name, *options).code == 3, (name, options)
        assert store.values() == [b"new", b"old"]
        assert store.typed(old, "rollout", "promote", NAME).code == 0
        until(lambda: store.values() == [b"new", b"new"], "both pods have the value", seconds=PATIENCE)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        started.token("shop", "web")
        yield started


def declare(plane, store, value, **spec):
    """Write the file of a SafeSecret, which is also the only template of a chart."""
    document = yaml.safe_load(store.safe("seal", "shop/db", "--canary", stdin=value).out)
    document["spec"] |= spec
    (templates := plane.folder / "chart" / "templates").mkdir(parents=True, exist_ok=True)
    (templates.parent / "Chart.yaml").write_text("{apiVersion: v2, name: shop, version: 1.0.0}")
    (templates / "db.yaml").write_text(yaml.safe_dump(document))


def run(plane, command):
    return shell(command, plane.folder, check=False, KUBECONFIG=plane.kubeconfig)


def test_old_crd_refuses_a_pause_or_drops_it_with_a_warning(plane, old):
    need(*map(str, host.HELM.values()))
    plane.install(f"{shlex.join(old.commands['safe'])} install")
    commands = {
        "kubectl": "kubectl apply -f chart/templates",
        "kubectl on the server": "kubectl apply --server-side -f chart/templates",
        "kubectl without validation": "kubectl apply --validate=false -f chart/templates",
        **{f"Helm {major}": f"{helm} install -n shop shop-{major} ./chart" for major, helm in host.HELM.items()},
    }
    with Store(plane) as store:
        declare(plane, store, b"new", pause=True)
    results = {}
    for tool, command in commands.items():
        done = run(plane, command)
        is_stored = plane.http.delete(f"{RESOURCES}/db").is_success
        results[tool] = ("dropped" if is_stored else "refused", "pause" in done.stderr)
    assert results == {
        "kubectl": ("refused", True),
        "kubectl on the server": ("refused", True),
        "kubectl without validation": ("dropped", False),
        "Helm 3": ("dropped", True),
        "Helm 4": ("refused", True),
    }


def test_old_safe_control_cannot_write_a_value_without_its_pause(plane, old):
    plane.install(f"PYTHONPATH={shlex.quote(str(ROOT))} safe install")
    apply = "kubectl apply -f chart/templates"
    with Store(plane) as store, reconciler(store) as control:
        token = plane.folder / "old-control.token"
        token.write_text(plane.token("raftsafe", "safe-control", installation.ADMIN_AUDIENCE))
        folder, environment = account(plane, "safe-control")
        python, source, _ = old.commands["safe"]

        def reconcile_with_old():
            command = [python, "-c", RECONCILE_ONCE, store.servers()[0], store.folders.ca_file, token, folder]
            return subprocess.run(command, env=environment, cwd=source, capture_output=True, text=True, check=False)

        def stored():
            return json.loads(store.safe("get", "shop/db", "--json").out)

        declare(plane, store, b"old", pause=True, canary=False)
        until(lambda: "pause requires canary: true" in run(plane, apply).stderr, "the CRD's rule", seconds=PATIENCE)
        declare(plane, store, b"old", pause=True)
        plane.shell(apply)
        assert reconcile_with_old().returncode == 0 and stored()["version"] == 1, "a first version has no canary"

        declare(plane, store, b"new", pause=True)
        plane.shell(apply)
        assert "pause requires safe-control 0.9.0" in reconcile_with_old().stderr and stored()["version"] == 1
        control.reconcile("shop/db")
        assert (stored()["version"], stored()["canary"]["pause"]) == (2, "paused")
        assert reconcile_with_old().returncode == 0 and stored()["canary"]["pause"] == "paused"

        # A write that an older safe-control has left pending must not keep anybody from changing the resource.
        declare(plane, store, b"newer")
        plane.shell(apply)
        pending = json.dumps({"status": {"pendingCanary": {"generation": 3, "before": 2}}})
        plane.shell(f"kubectl -n shop patch safesecret db --subresource status --type merge -p '{pending}'")
        declare(plane, store, b"newer", pause=True)
        plane.shell(apply)
        control.reconcile("shop/db")
        assert (stored()["version"], stored()["canary"]["pause"]) == (3, "paused")
