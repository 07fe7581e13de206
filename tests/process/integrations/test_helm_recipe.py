"""Types the recipe for Helm of docs/git.md. The SafeSecret asks for no canary, and its pods have `verify`."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import yaml

from raftsafe.model.api import routes

from ...fakes import folders
from .clusters import repeating
from .deployments import HOOK, Team, running_site, start_sidecar
from .programs import HOST, blocks, until

pytestmark = pytest.mark.slow

COMMAND, TEMPLATE = blocks("git.md", "Helm")
MIGRATION = """
apiVersion: v1
kind: Pod
metadata: {name: migration, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {serviceAccountName: migration, containers: [{name: app, image: app}]}
"""
WRONG = "wrong"


class Application:
    """A pod that rereads its file. Its check fails for the wrong key. `seen` has each key that it has had."""

    def __init__(self, team, name):
        self.seen = set()
        application = self

        class Check(BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(500 if application.key() == WRONG else 200)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        server = team.cleanup.enter_context(ThreadingHTTPServer((HOST, 0), Check))
        verify = f"http GET http://{HOST}:{server.server_port}/ within=2 watch=1"
        store = team.site.store
        self.mount = start_sidecar(store, name, team.namespace, "api", SAFE_SECRETS=team.name, SAFE_VERIFY=verify)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        team.cleanup.callback(server.shutdown)
        team.cleanup.callback(store.end_workload, name)
        until(self.key, "the pod has the secret")
        team.cleanup.enter_context(repeating(self.key, 0.01))

    def key(self):
        key = folders.fields(self.mount / "db").get("key", b"").decode()
        self.seen |= {key} - {""}
        return key


class Release:
    """The chart has the recipe's template and a migration. `migrations` has the key that each of those could read."""

    def __init__(self, team):
        self.team, self.migrations, self.pods = team, [], []
        team.site.plane.token(team.namespace, "migration")
        self.templates = team.folder / "chart/templates"
        self.templates.mkdir(parents=True)
        (team.folder / "chart/Chart.yaml").write_text("{apiVersion: v2, name: api, version: 1.0.0}")
        (self.templates / "db.yaml").write_text(TEMPLATE)
        (self.templates / "migration.yaml").write_text(MIGRATION)
        team.cleanup.enter_context(repeating(self._run_migration, 0.2))

    def _run_migration(self):
        """Stand in for the kubelet: the migration waits until the store has the secret."""
        http = self.team.site.plane.http
        path = f"/api/v1/namespaces/{self.team.namespace}/pods/migration"
        pod = http.get(path).json()
        if pod["kind"] != "Pod" or pod["status"]["phase"] != "Pending":
            return
        read = self.team.site.store.safe("get", self.team.name, "--reveal", "--field", "key")
        if read.code == 0:
            self.migrations.append(read.out)
            http.put(f"{path}/status", json=pod | {"status": {"phase": "Succeeded"}}).raise_for_status()

    def commit(self, key, sealed_for="$NS/db"):
        seal = f"printf {key} | safe seal {sealed_for} --field key --sealing-key {self.team.site.sealing_key}"
        sealed = yaml.safe_load(self.team.run(seal).stdout)["spec"]["sealed"]
        (self.team.folder / "production.yaml").write_text(yaml.safe_dump({"sealed": sealed}))

    def deploy(self, options="", major=4):
        command = COMMAND.strip().replace("helm", f"$HELM{major}").replace("payments", "$NS")
        return self.team.run(f"{command} {options}", check=False)

    def install(self, major=4):
        self.commit("first")
        done = self.deploy(major=major)
        assert done.returncode == 0, done.stderr
        self.pods = [Application(self.team, f"{self.team.namespace}-{number}") for number in range(2)]
        until(lambda: self.stored().verified, "the store knows of the check")
        return done

    def stored(self):
        with self.team.site.store.client(20.0) as client:
            return client.get(routes.GET_SECRET, self.team.name).data

    def assert_passed(self, done, key):
        assert done.returncode == 0, done.stderr
        stored = self.stored()
        assert stored.canary is None and stored.verdict.outcome == "passed", "Helm has waited for the canary"
        assert [pod.key() for pod in self.pods] == [key, key]

    def assert_undone(self, done):
        assert done.returncode == 1 and "status: Failed" in done.stderr, done.stderr
        assert [WRONG in pod.seen for pod in self.pods].count(True) == 1
        until(lambda: all(pod.key() == "first" for pod in self.pods), "the pods have the previous key")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site")) as running:
        yield running


@pytest.fixture
def release(site, tmp_path):
    with contextlib.ExitStack() as cleanup:
        yield Release(Team(site, tmp_path, cleanup))


def test_upgrade_fails_for_a_wrong_key_and_succeeds_for_a_right_one(release):
    assert "SafeSecret" not in release.install().stderr, "the API server has no warning"
    release.commit(WRONG)
    release.assert_undone(release.deploy())
    release.assert_undone(release.deploy())  # a retry of the pipeline

    release.commit("second")
    release.assert_passed(release.deploy(), "second")
    assert release.migrations == ["first"] * 4

    release.assert_passed(release.team.run("$HELM4 rollback api 1 --wait", check=False), "first")


def test_failed_upgrade_is_rolled_back_to_the_first_revision(release):
    release.install()
    for key, sealed_for in ((WRONG, "$NS/db"), ("second", "$NS/other")):
        release.commit(key, sealed_for)
        done = release.deploy("--rollback-on-failure")
        assert "status: Failed" in done.stderr and "has been rolled back" in done.stderr, done.stderr
        assert release.team.resource()["status"]["conditions"][0]["status"] == "True"
        until(lambda: all(pod.key() == "first" for pod in release.pods), "the pods have the previous key")


def test_helm_does_not_take_the_status_of_the_previous_spec_for_success(release):
    release.install()
    release.commit(WRONG)
    (release.templates / "migration.yaml").unlink()
    with ThreadPoolExecutor() as pool:
        with release.team.site.control_stopped:
            upgrade = pool.submit(release.deploy)
            until(lambda: release.team.resource()["metadata"]["generation"] == 2, "Helm has applied the spec")
            with pytest.raises(TimeoutError):
                upgrade.result(timeout=3)
        release.assert_undone(upgrade.result())


def test_release_of_helm_3_is_upgraded_by_helm_4(release):
    release.install(major=3)
    release.commit("second")
    release.assert_passed(release.deploy(), "second")


def test_release_with_a_hook_at_each_upgrade_moves_to_the_recipe_as_the_changelog_says(release):
    ordinary = TEMPLATE.partition("---")[0]
    hook = ordinary.replace("  name: db\n", f"  name: db\n  annotations: {HOOK | {'helm.sh/hook-weight': '-1'}}\n")
    (release.templates / "db.yaml").write_text(hook.replace("  grants:", "  alwaysCanary: true\n  grants:"))
    release.install()

    (release.templates / "db.yaml").write_text(TEMPLATE)
    release.team.run("kubectl -n $NS delete safesecret db --cascade=orphan")
    release.commit(WRONG)
    release.assert_undone(release.deploy())
    release.commit("second")
    release.assert_passed(release.deploy(), "second")


def test_kustomize_can_be_a_post_renderer_as_it_is_in_flux(release):
    release.commit("first")
    (release.team.folder / "kustomization.yaml").write_text("resources: [all.yaml]")
    script = "$HELM4 template api ./chart -f production.yaml > all.yaml; kubectl kustomize"
    assert release.team.run(script).stdout.count("kind: SafeSecret") == 2
