"""For network and clock faults between real nodes, `safe doctor` names the cause first, and its remedy works. It
reaches the nodes through an in-memory API server (tests/fakes/installation.py).
"""

import itertools
import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftsafe.cli.doctor.gathering.gather import path_of
from raftsafe.dev import programs
from raftsafe.dev.chaos.links import LinkedCluster
from raftsafe.dev.harness import Options

from ...fakes import clock
from ...fakes.apiserver import ApiServer, parse_path
from ...fakes.installation import installation, placed
from .patience import poll

pytestmark = pytest.mark.slow

POLICIES = ("networking.k8s.io", "networkpolicies")
DAY = 86_400


class Machines(LinkedCluster):
    """Each node has a machine of its own: with its way to the others, and its clock."""

    def settings_of(self, name: str) -> dict[str, str]:
        self.set_clock(name, 0)
        own = {"PYTHONPATH": str(Path(*clock.__path__)), "MACHINE_CLOCK": str(self._clock(name))}
        return super().settings_of(name) | own

    def set_clock(self, name: str, seconds: int) -> None:
        """So much ahead of the real time, from now on."""
        self._clock(name).write_text(str(seconds))

    def _clock(self, name: str) -> Path:
        return self.folders.logs / f"{name}.clock"

    def reboot(self, name: str) -> None:
        self.kill(name)
        self.restart(name)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Machines]:
    with Machines(Options(port=0, private=True, restart=False, workloads=0)) as made:
        yield made


@pytest.fixture
def api(cluster: Machines, tmp_path: Path) -> Iterator[ApiServer]:
    ports = {name: each.admin for name, each in zip(cluster.names, cluster.ports.nodes, strict=True)}
    with installation(tmp_path, ports, cluster.folders.ca_file.read_text()) as running:
        yield running


@pytest.fixture
def trouble(cluster: Machines, api: ApiServer) -> Callable[[], str]:
    """The first thing that is wrong, as "CHECK: WHAT -> REMEDY"; "" if nothing is."""

    def ask() -> str:
        token = cluster.folders.admin_token.read_text().strip()
        api.tokens[token] = "ops/admin"
        env = programs.clean(os.environ) | {"KUBECONFIG": str(api.kubeconfig("k", {"token": token}))}
        command = [*programs.command("safe"), "--context", "test", "doctor", "--json"]
        done = subprocess.run(command, env=env, capture_output=True, timeout=120, check=False)
        assert done.stdout, done.stderr
        first = json.loads(done.stdout)["checks"][0]
        well = first["level"] not in ("FAIL", "warn") or first["check"] == "backups"
        return "" if well else "{check}: {what} -> {remedy}".format(**first)

    return ask


def applied(api: ApiServer, remedy: str) -> None:
    """`safe install ... | kubectl apply -f -`, as the remedy has it."""
    command = re.search(r"`safe --context test (install[^|]*)\| kubectl --context test apply -f -`", remedy)
    assert command is not None, remedy
    env = os.environ | {"KUBECONFIG": os.devnull}
    done = subprocess.run(
        [*programs.command("safe"), *shlex.split(command[1])], env=env, capture_output=True, check=True
    )
    for document in yaml.safe_load_all(done.stdout):
        group, namespace, plural, name, _ = parse_path(path_of(document))
        if api.cluster.read(group, plural, namespace, name) is None:
            placed(api.cluster, document)


def test_a_policy_that_is_gone_cuts_the_nodes_from_each_other(
    cluster: Machines, api: ApiServer, trouble: Callable[[], str]
) -> None:
    api.cluster.delete((*POLICIES, "raftsafe", "safe-node"))
    cluster.part(cluster.names, silent=True, deaf=True)
    assert poll(lambda: trouble().startswith("network: safe-0, safe-1, safe-2 are running, but"), seconds=60), trouble()
    said = trouble()
    applied(api, said)
    assert api.cluster.get((*POLICIES, "raftsafe", "safe-node"))
    cluster.mend()
    assert poll(lambda: not trouble(), seconds=60), trouble()


def test_one_node_is_cut_off(cluster: Machines, trouble: Callable[[], str]) -> None:
    """By something that the API server does not know."""
    cluster.part(["safe-2"], silent=True, deaf=True)
    assert poll(lambda: trouble().startswith("network: safe-2 and the other nodes are running"), seconds=30), trouble()
    assert "get networkpolicies,pods -o wide`" in trouble()
    cluster.mend()
    assert poll(lambda: not trouble(), seconds=60), trouble()


@pytest.mark.parametrize("seconds", [60, 1200], ids=["a minute", "longer than a token lasts"])
def test_a_clock_that_is_ahead(cluster: Machines, trouble: Callable[[], str], seconds: int) -> None:
    cluster.set_clock("safe-1", seconds)
    found = re.match(r"clocks: the clock of safe-1 is ([\d.]+) s ahead of the other nodes' -> ", said := trouble())
    assert found is not None and abs(float(found[1]) - seconds) < 5, said
    assert "`kubectl --context test -n raftsafe get pod safe-1 -o wide`" in said and "timedatectl" in said
    assert said.endswith("the node uses the others' time meanwhile")
    cluster.set_clock("safe-1", 0)
    assert poll(lambda: not trouble(), seconds=60), trouble()


def test_a_node_that_starts_two_days_behind_serves_with_the_time_of_the_others(
    cluster: Machines, trouble: Callable[[], str]
) -> None:
    """Its first certificates have expired before they are made."""
    cluster.set_clock("safe-2", -2 * DAY)
    cluster.reboot("safe-2")
    cluster.wait_ready(["safe-2"])
    client, began_ms = cluster.client(nodes=["safe-2"]), time.time() * 1000
    client.change("PUT", "/v1/secrets/demo/dated", body={"fields": {"value": "eA=="}})
    assert abs(client.read("/v1/secrets/demo/dated").data["created_ms"] - began_ms) < 60_000
    assert re.search(r"is 17280\d s behind|is 17279\d s behind", client.read("/v1/status").data["clock"]["trouble"])
    assert "ERROR node.clock the clock of this node's host" in (cluster.folders.logs / "safe-2.log").read_text()
    assert trouble().startswith("clocks: the clock of safe-2")
    cluster.set_clock("safe-2", 0)
    assert poll(lambda: not trouble(), seconds=60), trouble()


def test_no_pod_loses_a_secret_or_gets_one_early_because_of_one_clock(
    cluster: Machines, trouble: Callable[[], str]
) -> None:
    """Each node in turn, so the pod's own and the leader are among them. Each is off by another amount: the others may
    not have heard yet that the one before is right again."""
    client, now_ms, mount = cluster.client(), int(time.time() * 1000), cluster.add_workload("web").mount
    secret = {"fields": {"value": "eA=="}, "grants": ["demo/web"]}
    client.change("PUT", "/v1/secrets/demo/early", body={**secret, "not_before_ms": now_ms + 200_000})
    valid = {**secret, "not_before_ms": now_ms - 10_000, "expires_ms": now_ms + 200_000}
    for number, (name, seconds) in enumerate(itertools.product(cluster.names, (300, -300))):
        cluster.set_clock(name, seconds * (1 + number))
        cluster.client(nodes=[name]).change("PUT", f"/v1/secrets/demo/valid-{number}", body=valid)
        assert poll((mount / f"valid-{number}").exists, seconds=30) and not (mount / "early").exists()
        cluster.set_clock(name, 0)
    cluster.end_workload("web")
    assert poll(lambda: not trouble(), seconds=60), trouble()


def test_the_definition_of_safesecrets_is_deleted(api: ApiServer, trouble: Callable[[], str]) -> None:
    key = ("apiextensions.k8s.io", "customresourcedefinitions", "", "safesecrets.raftsafe.io")
    api.cluster.delete(key)
    said = trouble()
    assert said.startswith("install: missing: CustomResourceDefinition safesecrets.raftsafe.io")
    applied(api, said)
    assert api.cluster.get(key) and not trouble()


def test_a_policy_that_keeps_a_pod_from_the_nodes(api: ApiServer, trouble: Callable[[], str]) -> None:
    """The remedy is a page with another one."""
    meta: dict[str, Any] = {
        "namespace": "shop",
        "name": "web-1",
        "labels": {"app": "web", "raftsafe.io/injected": "true"},
    }
    meta["creationTimestamp"] = "2026-01-01T00:00:00Z"
    sidecar = {"name": "raftsafe-sidecar", "env": [{"name": "SAFE_NODES", "value": "safe-delivery.raftsafe.svc:8400"}]}
    spec = {"initContainers": [sidecar], "containers": [{"name": "web"}]}
    placed(
        api.cluster, {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec, "status": {"phase": "Pending"}}
    )
    policy = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"namespace": "shop", "name": "none"},
    }
    placed(api.cluster, {**policy, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}})
    said = trouble()
    assert said.startswith("sidecars: shop/web-1 does not start: the NetworkPolicy none in its namespace"), said
    assert "docs/using.md#network-policies" in said
    page = Path("docs/using.md").read_text().partition("## Network policies")[2]
    document = yaml.safe_load(page.partition("```yaml\n")[2].partition("```")[0])
    document["metadata"]["namespace"] = "shop"
    placed(api.cluster, document)
    assert "NetworkPolicy" not in trouble()
