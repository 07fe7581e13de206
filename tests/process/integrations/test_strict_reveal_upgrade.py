"""`--strict-reveal` is honored, refused or reported while a part is of 0.10.0."""

import json
import shlex

import pytest

from raftsafe.install import installation

from ..upgrade import builds
from ..upgrade.cluster import NEW
from .clusters import RECONCILE_ONCE
from .control_plane import control_plane
from .mixed import NAME, MixedStore, old_control
from .programs import shell, until

pytestmark = pytest.mark.slow

WITHOUT_STRICT_REVEAL = "75136d8d"
VALUE = "made-up-value"
ROLES = """
kubectl -n shop create rolebinding revealer --clusterrole raftsafe-revealer --serviceaccount shop:revealer
kubectl -n shop create rolebinding reader --role reader --serviceaccount shop:reader
"""


class StrictStore(MixedStore):
    """All its nodes have the variable that the option sets."""

    def settings_of(self, name):
        return super().settings_of(name) | {installation.STRICT_REVEAL: "true"}

    def reveal_as(self, account, build, node=""):
        token = self.plane.folder / f"{account}.token"
        token.write_text(self.plane.token("shop", account, installation.ADMIN_AUDIENCE))
        return self.attempt(build, "get", NAME, "--reveal", node=node, SAFE_TOKEN_FILE=str(token))

    def add_pod(self, build):
        """Start a sidecar with a token of the API server, and return its directory."""
        self.builds["sidecar-web"] = build
        workload = self.add_workload("web", namespace="shop")
        self.tokens.remove(workload.token_file)
        workload.token_file.write_text(self.plane.token("shop", "web", installation.DELIVERY_AUDIENCE))
        return workload.mount

    def finding(self):
        checks = json.loads(self.attempt(NEW, "doctor", "--json").out)["checks"]
        return next(each for each in checks if each["check"] == "reveal")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    try:
        return builds.of_revision(WITHOUT_STRICT_REVEAL, tmp_path_factory.mktemp("old"))
    except builds.Missing as missing:
        pytest.skip(str(missing))


@pytest.fixture(scope="module")
def plane(tmp_path_factory, old):
    """It has the CRD and the roles of 0.10.0, and a read-only role with a wildcard."""
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        started.token("shop", "web")
        started.install(f"{shlex.join(old.commands['safe'])} install")
        rules = [{"apiGroups": ["raftsafe.io"], "resources": ["*"], "verbs": ["get", "list", "watch"]}]
        roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/roles"
        started.create(roles, metadata={"name": "reader"}, rules=rules)
        started.shell(ROLES)
        yield started


def assert_refused(result):
    assert (result.code, result.out) == (1, "")
    assert "this store has --strict-reveal" in result.err


def test_old_safe_refuses_the_option(old, tmp_path):
    done = shell(f"{shlex.join(old.commands['safe'])} install --strict-reveal", tmp_path, check=False)
    assert (done.returncode, done.stdout) == (2, "")


def test_old_node_ignores_it_and_doctor_names_that_node(plane, old, tmp_path):
    with StrictStore(plane, old, tmp_path, nodes=3) as store:
        store.typed(old, "put", NAME, stdin=VALUE.encode())
        first, *others = store.names
        store.move([first], NEW)
        while store.leader() == first:  # the refusal must not depend on the leader
            store.move([first], NEW)
        assert_refused(store.reveal_as("reader", NEW, first))
        assert store.reveal_as("reader", NEW, others[0]).out == VALUE
        finding = store.finding()
        assert finding["level"] == "FAIL"
        assert f"not enforced by {', '.join(others)}" in finding["what"]

        store.move([first], old)  # a rollback that leaves the variable
        assert store.typed(old, "get", NAME, "--reveal").out == VALUE
        assert store.finding()["level"] == "warn"


def test_old_safe_safe_control_sidecar_and_roles_work_with_it(plane, old, tmp_path):
    with StrictStore(plane, NEW, tmp_path) as store:
        (plane.folder / "db.yaml").write_text(store.typed(old, "seal", NAME, "--for", "web", stdin=VALUE.encode()).out)
        plane.shell("kubectl apply -f db.yaml")
        with old_control(old, store, RECONCILE_ONCE) as process:
            assert process.wait() == 0
        plane.shell("kubectl wait --for=condition=Ready -f db.yaml --timeout=0")
        file = store.add_pod(old) / "db"
        until(lambda: file.exists() and file.read_text() == VALUE, "the pod gets the value")

        assert_refused(store.reveal_as("reader", old))
        assert_refused(store.reveal_as("revealer", old))  # its role of 0.10.0 lacks `create`
        plane.install()
        until(lambda: store.reveal_as("revealer", old).out == VALUE, "the upgraded role reveals")
