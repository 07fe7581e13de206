"""Runs the commands of the operator's guides as they are written, as the user of the kubeconfig.

Building and loading the images is left out, because they are already there. Each test installs into an empty cluster and
removes everything, so the other tests come first. charts/canary_pages.py types the guide to canaries.
"""

import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ..lab.host import LabError, until
from ..lab.lab import Lab
from .documents import SAFE
from .driver import PATIENCE, REASON, said
from .healing.store import NODES, Store

pytestmark = [
    pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there"),
    pytest.mark.skipif("RAFTSAFE_NODE_IMAGE" in os.environ, reason="the way is for images as they are built"),
]
ROOT = Path(__file__).parents[2]
INSTALL = (ROOT / "docs" / "install.md").read_text("utf-8").partition("\n## Install a release\n")[0]
ELSEWHERE = ("python3 -m venv", "safe images", "kind load")
OPERATOR = "monitoring.coreos.com"
DEFAULT = re.compile(r"\(default\)")
SHELL_BLOCK = re.compile(r"^```sh\n(.*?)^```", re.MULTILINE | re.DOTALL)


class Shell:
    """Each line in a shell of its own, with `safe` in its PATH. `home`: where keys are kept."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("SAFE_")}
        self._env |= {"HOME": str(home), "SAFE_DEV_MEMORY": str(home), "PATH": f"{home}:{os.environ['PATH']}"}
        context = shlex.quote(os.environ.get("RAFTSAFE_CONTEXT", ""))
        (home / "config").write_text(self(f"kubectl config view --minify --flatten --context={context}"))
        self._env["KUBECONFIG"] = str(home / "config")
        script = f"""#!/bin/sh
            [ "$1" = put ] && set -- "$@" --timeout {min(PATIENCE, 600):g}  # for a machine that is busy
            exec {shlex.join(SAFE)} "$@"
            """
        (home / "safe").write_text(script)
        (home / "safe").chmod(0o755)

    def __call__(self, line: str, typed: str = "") -> str:
        """What it prints. `typed`: at its prompt."""
        began = time.monotonic()
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", line], env=self._env, cwd=ROOT, input=typed, text=True,
            capture_output=True, timeout=2 * PATIENCE, check=False,
        )  # fmt: skip
        said(f"$ {line}  [{time.monotonic() - began:.1f} s]")
        assert done.returncode == 0, f"{line}: code {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout


def lines(page: str) -> list[str]:
    """The commands of a page's shell blocks, without their comments."""
    blocks = SHELL_BLOCK.findall(page.replace("\\\n", ""))
    return [line for line in (re.sub(r" +# .*", "", each) for each in "".join(blocks).splitlines()) if line]


def block_with(text: str, page: str) -> str:
    """The one shell block of a page that contains `text`."""
    blocks = SHELL_BLOCK.findall((ROOT / "docs" / page).read_text("utf-8"))
    (found,) = (each for each in blocks if text in each)
    return found


def operator_definitions() -> str:
    """The Prometheus operator's CRDs, without their schemas. The integration tests run Prometheus itself."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    items = [
        {
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": f"{kind.lower()}s.{OPERATOR}"},
            "spec": {
                "group": OPERATOR,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": f"{kind.lower()}s"},
                "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
            },
        }
        for kind in ("ServiceMonitor", "PrometheusRule")
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    typed = Shell(tmp_path)
    there = typed("kubectl get namespace raftsafe demo --ignore-not-found")
    assert not there, f"this is installed from nothing, and these are there:\n{there}"
    if not DEFAULT.search(typed("kubectl get storageclass")):
        pytest.skip("the guide needs a default StorageClass")
    has_operator = bool(typed(f"kubectl get crd servicemonitors.{OPERATOR} --ignore-not-found"))
    if not has_operator:
        typed("kubectl create -f -", operator_definitions())
    yield typed
    typed("kubectl delete --ignore-not-found -f docs/demo.yaml")
    *_, last = (line for line in lines(INSTALL) if line.startswith("safe install"))
    typed(last.replace("kubectl apply", "kubectl delete --ignore-not-found"))
    if not has_operator:
        typed("kubectl delete -f -", operator_definitions())


def test_the_guides_to_installation_access_and_metrics(shell: Shell) -> None:
    install(shell)
    give_a_team_access(shell)
    scrape_without_the_operator(shell)


def give_a_team_access(shell: Shell) -> None:
    """Bind the roles of docs/access.md. Each check must then print the answer in its comment."""
    checks = block_with("can-i", "access.md")
    expected = re.findall(r"# (yes|no)\b", checks)
    assert set(expected) == {"yes", "no"}
    shell("kubectl create namespace payments")
    try:
        shell("set -e\n" + block_with("--clusterrole raftsafe-editor --group", "access.md"))
        assert shell(checks + "true").split() == expected  # can-i exits with 1 for "no"
    finally:
        shell("kubectl delete --ignore-not-found namespace/payments clusterrolebinding/payments-team")


def scrape_without_the_operator(shell: Shell) -> None:
    """The scrape of docs/operating.md gets metrics, but only once the role is bound."""
    scrape = f"cd; {block_with('/metrics', 'operating.md')}wait"
    shell("kubectl create namespace monitoring && kubectl -n monitoring create serviceaccount prometheus")
    try:
        assert "raftsafe_ready" not in shell(scrape)
        shell(
            "kubectl create clusterrolebinding scrape --clusterrole raftsafe-viewer --serviceaccount monitoring:prometheus"
        )
        until(lambda: "\nraftsafe_ready 1" in shell(scrape), "a scrape gets metrics", pause=2)
    finally:
        shell("kubectl delete --ignore-not-found namespace/monitoring clusterrolebinding/scrape")


def install(shell: Shell) -> None:
    """Follow the guide, and check that the store delivers, has a verified backup, and is offered to Prometheus."""
    found = [line for line in lines(INSTALL) if not line.startswith(ELSEWHERE)]
    values, shown = ["first", "second"], []
    for line in found:
        out = shell(line, values[len(shown)] if line.startswith("safe put") else "")
        if " exec " in line:
            shown.append(out)
            late = time.monotonic() + PATIENCE
            while shown[-1] != values[len(shown) - 1] and time.monotonic() < late:
                shown[-1] = shell(line)  # a person types more slowly than a busy machine delivers
    assert shown == values
    key = shell.home / "raftsafe-key.yaml"
    assert "root" in key.read_text() and key.stat().st_mode & 0o077 == 0
    shell("safe get raftsafe/proven-backup")
    shell("kubectl -n raftsafe get cronjob safe-backup")  # the step after the backups has kept them
    assert len(shell("kubectl -n raftsafe get servicemonitors,prometheusrules -o name").split()) == 2
    audited_by_name(shell)


def audited_by_name(shell: Shell) -> None:
    """The audit log names whom the API server knows, also by a certificate."""
    user = json.loads(shell("kubectl auth whoami -o json"))["status"]["userInfo"]["username"]
    log = shell("kubectl -n raftsafe logs -l app.kubernetes.io/component=node -c node --tail=-1")
    puts = [json.loads(line) for line in log.splitlines() if line.startswith('{"event": "admin.secret.put"')]
    assert [each["subject"] for each in puts if each.get("secret") == "demo/db"] == [user, user]


def in_the_lab() -> bool:
    return os.environ.get("KUBECONFIG") == Lab().env["KUBECONFIG"]


@pytest.mark.skipif(not in_the_lab(), reason="only the lab's machines can be turned off")
def test_the_installation_guide_and_a_power_cut(shell: Shell) -> None:
    """The leader's machine is turned off and on again. Nothing here fails for being slow."""
    lab = Lab()
    store = Store(lab)
    try:
        install(shell)
        victim = lab[store.machine(store.member("leader"))]
        assert len({store.machine(each) for each in NODES}) == len(NODES), "nodes share a machine"
        said(f"{victim.name} loses power")
        victim.off()
        try:
            shell("safe put demo/db", "third")
            until(lambda: "NotReady" in lab.kubectl("get", "node", victim.name), "Kubernetes notices", pause=5)
            until(lambda: victim.name in store.diagnosis(), "doctor names the machine", pause=2)
            # It needs the webhook, and its sidecar has to find the nodes that are left.
            old = [each["metadata"]["name"] for each in lab.get("-n", "demo", "pods")["items"]]
            shell("kubectl -n demo delete pods --all --wait=false")
            until(lambda: shown(lab, old) == "third", "a new pod has the value", pause=2)
        finally:
            victim.on()
        said(f"{victim.name} is on again")
        until(store.healthy, "three healthy voters", pause=3)
        shell("safe put demo/db", "fourth")
        until(lambda: shown(lab, old) == "fourth", "the pod has the value", pause=2)
        for name in NODES:
            until(lambda name=name: store.copy(name, "demo/db")["version"] == 4, f"{name} has all writes", pause=2)
    except AssertionError, LabError:
        said(store.report())
        raise


def shown(lab: Lab, without: list[str]) -> str:
    """The file of a pod of the sample application that is none of these."""
    names = [each["metadata"]["name"] for each in lab.get("-n", "demo", "pods")["items"]]
    new = [each for each in names if each not in without]
    return lab.kubectl("-n", "demo", "exec", new[0], "--", "cat", "/run/secrets/raftsafe/db") if new else ""
