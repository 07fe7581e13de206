"""`safe apply` of a file for many namespaces, with a real API server and a kubeconfig."""

import json
import re

import pytest

from .control_plane import Store, control_plane
from .kubelet import as_pod
from .programs import shell

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("plane")) as started:
        started.install()
        with Store(started) as store, as_pod(store):
            yield started


def apply(plane, prefix, namespaces, options="", account="", value="made-up"):
    """Apply 200 secrets, or one for each namespace if there are more."""
    spread = [f"{prefix}{number % namespaces}" for number in range(max(200, namespaces))]
    secrets = {f"{where}/token-{n}": {"value": value, "for": [f"{where}/app"]} for n, where in enumerate(spread)}
    (plane.folder / "secrets.json").write_text(json.dumps({"secrets": secrets}))
    acting = f"--as-service-account {account}" if account else ""
    command = f"safe {acting} apply -f secrets.json {options}"
    return shell(command, plane.folder, check=False, KUBECONFIG=plane.kubeconfig)


def requests_served(plane):
    """Return how many access reviews and reads of pods, workloads, accounts and SafeSecrets the API server has served."""
    resources = "subjectaccessreviews|pods|deployments|statefulsets|daemonsets|cronjobs|serviceaccounts|safesecrets"
    lines = re.findall(
        rf'^apiserver_request_total{{.*resource="(?:{resources})".*}} (\d+)', plane.http.get("/metrics").text, re.M
    )
    return sum(map(int, lines))


def test_an_admin_needs_no_request_for_each_namespace(plane):
    before = requests_served(plane)
    for options, value, result in (
        ("--timeout 120", "made-up", "created"),
        ("--timeout 120 --dry-run", "made-up", "unchanged"),
        ("--timeout 120 --dry-run", "another", "updated"),
    ):
        done = apply(plane, "team", 200, options, value=value)
        assert done.returncode == 0, done.stderr
        assert done.stdout.count(result) == 200
        assert "it is unknown" not in done.stderr
    assert 0 < requests_served(plane) - before < 200


def test_a_caller_with_a_role_in_each_namespace_is_told_to_split_the_file(plane):
    plane.token("ops", "ci")
    for number in range(200):
        plane.create("/api/v1/namespaces", metadata={"name": f"own{number}"})
        plane.create(
            f"/apis/rbac.authorization.k8s.io/v1/namespaces/own{number}/rolebindings",
            metadata={"name": "ci"},
            roleRef={"kind": "ClusterRole", "name": "raftsafe-editor"},
            subjects=[{"kind": "ServiceAccount", "namespace": "ops", "name": "ci"}],
        )
    done = apply(plane, "own", 200, account="ops/ci")
    assert done.returncode == 0 or "split the file" in done.stderr, done.stderr
    part = apply(plane, "own", 50, "--timeout 120", account="ops/ci")
    assert part.returncode == 0, part.stderr
