"""Follows docs/recovery.md verbatim on real nodes. Kubernetes is faked: a pod is a process, a PVC is its directory, and
the Secret is the identity's directory. The Kubernetes node of a deleted pod counts as dead, so a command that would
wait for its kubelet is an error.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster
from raftsafe.install import installation

from ...fakes import installation as fake
from ...fakes.statuses import statuses
from .pages import chapters
from .patience import poll

pytestmark = pytest.mark.slow

COPY = "raftsafe-key.yaml"


class Kubectl:
    """What Kubernetes does after each command that the page has. Any other one is an error."""

    def __init__(self, cluster: DevCluster, folder: Path) -> None:
        self.cluster, self.folder = cluster, folder
        self.lost: set[str] = set()

    def run(self, line: str) -> None:
        words = line.partition("#")[0].removeprefix("(umask 077; ").removesuffix(")").replace("~/", "").split()
        assert words[:3] == ["kubectl", "-n", "raftsafe"]
        names, identity = self.cluster.names, self.cluster.folders.identity
        match words[3:]:
            case ["delete", "pvc", *claims, "--wait=false"]:
                self.lost = {claim.removeprefix("data-") for claim in claims}
            case ["delete", "pod", *pods, "--force"]:
                self.renew(pods)
            case ["delete", "pvc,pod", "-l", installation.NODE_SELECTOR, "--force", "--wait=false"]:
                self.lost = set(names)
                self.renew(names)
            case ["rollout", "status", "statefulset/safe", "--timeout=5m"]:
                self.cluster.wait_ready(names, 120.0)
            case ["create", "-f", name]:
                shutil.copytree(self.folder / name, identity)
                self.cluster.restart(*names)  # the pods were waiting for it
            case ["delete", "configmap", "raftsafe-identity", "--ignore-not-found"]:
                assert not identity.exists()
            case ["get", "secret", "raftsafe-identity", "-o", "yaml", ">", _, "&&", "mv", _, name]:
                shutil.copytree(identity, self.folder / name, dirs_exist_ok=True)
            case other:
                raise AssertionError(f"nobody knows what becomes of {other}")

    def renew(self, pods: list[str] | tuple[str, ...]) -> None:
        for pod in pods:
            self.cluster.kill(pod)
            if pod in self.lost:
                for entry in self.cluster.folders.node_data(pod).iterdir():
                    entry.unlink()
        self.lost -= set(pods)
        self.cluster.folders.make_identity()  # unless there is one
        self.cluster._status_client = None  # which trusts the authority of the former one
        self.cluster.restart(*pods)

    def with_api_server(self, work: Callable[[dict[str, str]], None]) -> None:
        """For `safe replace`. `work` gets its settings and runs in a thread, since a node ends with the thread that has
        started it. A pod that it deletes is created again, with an empty disk if its claim is gone too."""
        cluster = self.cluster
        ports = {name: each.admin for name, each in zip(cluster.names, cluster.ports.nodes, strict=True)}
        authority = cluster.folders.ca_file.read_text()
        with fake.installation(self.folder, ports, authority) as api, ThreadPoolExecutor() as pool:

            def create(name: str) -> None:
                about = {"namespace": "raftsafe", "labels": fake.NODE}
                claim = {"kind": "PersistentVolumeClaim", "metadata": {**about, "name": f"data-{name}"}, "spec": {}}
                pod = {"kind": "Pod", "metadata": {**about, "name": name}, "spec": {"nodeName": f"m-{name}"}}
                for document in (claim, pod | {"status": fake.READY}):
                    fake.placed(api.cluster, {"apiVersion": "v1", **document})

            for name in ports:
                create(name)
            token = cluster.folders.admin_token.read_text().strip()
            api.tokens[token] = "ops/admin"
            kubeconfig = str(api.kubeconfig("k", {"token": token}))
            working = pool.submit(work, {"KUBECONFIG": kubeconfig, "SAFE_CONTEXT": "test", "SAFE_SERVER": ""})
            while wait([working], 0.05).not_done:
                for name in (name for name in ports if not api.cluster.read("", "pods", "raftsafe", name)):
                    if not api.cluster.read("", "persistentvolumeclaims", "raftsafe", f"data-{name}"):
                        self.lost.add(name)
                    self.renew([name])
                    cluster.wait_ready(cluster.names, 120.0)
                    create(name)
            working.result()


def test_the_page_at_night(cluster: DevCluster, tmp_path: Path) -> None:
    kubectl, file = Kubectl(cluster, tmp_path), cluster.workloads["web"].mount / "db"
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    env = programs.clean(os.environ) | cluster.client_env() | {"PATH": path}

    def shell(line: str, **more: str) -> str:
        done = subprocess.run(
            line, shell=True, cwd=tmp_path, env=env | more, capture_output=True, text=True, timeout=200
        )
        assert done.returncode == 0, (line, done)
        return done.stdout

    def follow(lines: list[str]) -> None:
        for line in lines:
            kubectl.run(line) if "kubectl " in line else shell(line)
        assert shell("safe get demo/db --reveal") == "kept" and file.read_text() == "kept"
        shell("printf moved | safe put demo/db")
        assert poll(lambda: file.read_text() == "moved"), "pods follow"
        shell("printf kept | safe put demo/db")
        assert poll(lambda: file.read_text() == "kept")
        cluster.wait_applied()

    shell("printf kept | safe put demo/db --for demo/web")
    shell("safe backup keygen recovery.key && safe backup save newest.backup")
    shutil.copytree(cluster.folders.identity, tmp_path / COPY)
    page = chapters()
    assert poll(file.exists)
    before = statuses(cluster)["safe-1"]["member"]
    cluster.kill("safe-1")
    ((replace,),) = page.pop("One node")

    def one_node(settings: dict[str, str]) -> None:
        assert "delete the pod safe-1 and the PersistentVolumeClaim" in shell(
            "safe replace safe-1 --dry-run", **settings
        )
        assert "only 1 of 3 voters" in shell("safe replace safe-0 --timeout 1 2>&1; test $? = 1", **settings)
        assert "members are: safe-0," in shell("safe replace safe-7 2>&1; test $? = 2", **settings)
        assert "needs a kubeconfig" in shell("safe replace safe-1 2>&1; test $? = 2")
        assert "safe-1 was replaced" in shell(replace, **settings)

    kubectl.with_api_server(one_node)
    assert poll(lambda: cluster.status().get("safe-1", {}).get("member") not in (None, before))
    follow([])
    cluster.kill("safe-0")
    cluster.kill("safe-1")
    follow(*page.pop("The majority"))
    cluster.kill_all()
    follow(*page.pop("All"))
    for lines in page.pop("The root key"):
        cluster.kill_all()
        shutil.rmtree(cluster.folders.identity)
        follow(lines)
    untried = [chapter for chapter, commands in page.items() if commands]
    elsewhere = ["The KMS key", "Restoring etcd", "Restored volumes"]
    assert untried == elsewhere, "test_kms.py, test_runbooks.py and test_volume_copies.py try only these"
