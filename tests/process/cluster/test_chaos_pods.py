"""`safe chaos pods` with real nodes, sidecars, writer and readers. Pods are found and deleted through an in-memory API
server that enforces the command's documented permissions.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.cli.commands import chaos
from raftsafe.cli.run import run
from raftsafe.dev.chaos import assignments, namespace
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.install import installation

from ...fakes.apiserver import ApiServer
from ...fakes.chaos_run import OWN, install, refusals, rights, use_kubeconfig
from ...fakes.cluster import Cluster
from ...fakes.kubelet import Kubelet, admitted
from .machine import Machine

pytestmark = pytest.mark.nightly

WRITER = f"system:serviceaccount:{OWN}:writer"


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[ApiServer, DevCluster, Kubelet]]:
    from raftsafe.dev.chaos.permissions import PERMISSIONS

    with DevCluster(Options(workloads=0, port=0, private=True, restart=False)) as cluster:
        cluster.issuer.api.bind("raftsafe-editor", WRITER, OWN)
        objects = Cluster(rights(PERMISSIONS))
        api = ApiServer(tmp_path, objects)
        api.issued[f"{OWN}/writer"] = cluster.issuer.token(OWN, "writer", audience=installation.ADMIN_AUDIENCE)
        objects.admission = lambda plural, document: admitted("raftsafe", plural, document)
        install(objects, cluster.folders.ca_file.read_text())
        for name, ports in zip(cluster.names, cluster.ports.nodes, strict=True):
            api.ports[f"raftsafe/{name}", 8500] = ports.admin
        kubelet = Kubelet(api, Machine(cluster, tmp_path), tmp_path, cluster.names, "raftsafe", second=0.3)
        kubelet.start()
        use_kubeconfig(monkeypatch, api)
        monkeypatch.setattr(chaos, "new_run_id", lambda: "test")
        monkeypatch.setattr(namespace, "POLL_SECONDS", 0.1)
        monkeypatch.setattr(
            assignments, "WRITE_PERIODS_SECONDS", tuple(period / 3 for period in assignments.WRITE_PERIODS_SECONDS)
        )
        yield api, cluster, kubelet
        kubelet.stop()
        api.stop()


@pytest.mark.parametrize("how", [[], ["--force", "--percentage", "100"]], ids=["one told", "all forced"])
def test_real_nodes_and_sidecars_keep_their_promises(installed: Any, capsys: Any, how: list[str]) -> None:
    api, cluster, kubelet = installed
    asked = ["--namespace", "raftsafe", "--duration", "6s", "--interval", "2s", "--workloads", "2", "--seed", "5"]
    code = run(["chaos", "pods", *asked, "--yes", "--json", *how])
    told = capsys.readouterr()
    assert told.out, told.err
    found = json.loads(told.out)
    print({key: value for key, value in found.items() if key != "phases"})
    assert (code, found["wrong"]) == (0, []), told.err
    assert found["kills"] >= 1 and found["deliveries"] > found["writes_acknowledged"] > 20
    assert found["violations"] == 0 and found["reads"] > 1000
    assert kubelet.problems == [] and refusals(api) == []
    assert "the leader is unknown: you may not get" in told.err
    assert not [key for key in api.cluster._objects if OWN in (key[2], key[3])], "the namespace is gone"
    assert not json.loads(cluster.safe("list", "--json").out)["secrets"], "and the secrets"
