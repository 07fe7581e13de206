"""Runs the runbook in docs/audit.md verbatim, against real nodes and sidecars. Only kubectl is faked."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster, Options

from .patience import poll

pytestmark = pytest.mark.slow

RUNBOOK = (Path(__file__).parents[3] / "docs" / "audit.md").read_text().partition("\n## After a compromise\n")[2]
LOGS = "kubectl -n raftsafe logs -l app.kubernetes.io/component=node -c node --tail=-1 --prefix --ignore-errors >"


def logs(cluster):
    files = {name: (cluster.folders.logs / f"{name}.log").read_text() for name in cluster.names}
    return "".join(f"[pod/{name}/node] {line}\n" for name, text in files.items() for line in text.split("\n")[:-1])


def sent(cluster):
    lines = [json.loads(line.partition("] ")[2]) for line in logs(cluster).splitlines() if '"delivery.sent"' in line]
    return {(line["pod"] or line["claimed_pod"], line["secret"], line["version"]) for line in lines}


def test_the_runbook_from_exposure_to_the_last_rotated_value(tmp_path):
    settings = {"SAFE_REQUIRE_POD_TOKENS": "false"}  # the last step is about a token without a pod
    with DevCluster(Options(workloads=0, port=0, private=True, restart=False, settings=settings)) as cluster:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        env = programs.clean(os.environ) | cluster.client_env() | {"PATH": path}

        def type_(line, stdin=""):
            if line.startswith(LOGS):
                return (tmp_path / line.split()[-1]).write_text(logs(cluster))
            if line == "kubectl delete node worker-3":
                return cluster.end_workload("api-1")
            assert line.startswith("safe "), line
            done = subprocess.run(line, shell=True, cwd=tmp_path, env=env, input=stdin, capture_output=True, text=True)
            assert done.returncode == 0, (line, done)
            return done.stdout

        type_("safe put payments/db --from-json - --for payments/api", '{"host": "db", "password": "stolen-1"}')
        type_("safe put payments/api-key --for payments/api", "stolen-2")
        type_("safe put payments/elsewhere --for payments/job", "never there")
        cluster.wait_applied()  # job-1 takes what one node has, and never asks again
        cluster.add_workload("api-1", namespace="payments", serviceaccount="api", machine="worker-3")
        survivor = cluster.add_workload("api-2", namespace="payments", serviceaccount="api", machine="worker-4")
        job = cluster.issuer.token("payments", "job", audience="raftsafe", pod="job-1", machine="worker-4")
        assert cluster.init_sidecar("job-1", job, cluster.folders.mount("job-1")).code == 0
        first = {(pod, name, 1) for pod in ("api-1", "api-2") for name in ("payments/db", "payments/api-key")}
        assert poll(lambda: sent(cluster) == first | {("job-1", "payments/elsewhere", 1)})

        save, cut_off, (ask,), rotate, check = (
            block.splitlines() for block in re.findall(r"^```sh\n(.*?)^```", RUNBOOK, re.M | re.S)
        )
        for line in (*save, *cut_off):
            type_(line)
        said = type_(ask)
        assert "Secrets that must be rotated (2): payments/api-key, payments/db\n" in said, said
        assert "pod payments/api-1" in said and "api-2" not in said and "elsewhere" not in said
        assert "gap" not in said.lower() and "stolen" not in said + logs(cluster), said

        for number, line in enumerate(rotate):
            type_(line, f"fresh-{number}")
        assert (survivor.mount / "db" / "password").read_text() == "fresh-1"
        assert poll(lambda: ("api-2", "payments/db", 2) in sent(cluster))
        said = [type_(line) for line in check][-1]
        assert "Every version listed has been replaced" in said and "must be rotated" not in said, said

        without_the_newer_log = json.loads(type_("safe audit exposure --node worker-3 --json before.log"))
        assert "after" in {gap["kind"] for gap in without_the_newer_log["gaps"]}

        # The page's last warning, and a token that names neither a pod nor a machine.
        type_("safe rollback payments/api-key --to 1")
        assert poll(lambda: ("api-2", "payments/api-key", 3) in sent(cluster))  # a later line would be a gap
        token = cluster.issuer.token("payments", "api", audience="raftsafe")
        assert cluster.init_sidecar("api-2", token, cluster.folders.mount("laptop")).code == 0
        assert poll(lambda: '"claimed_pod": "api-2", "claimed_mode": "init", "secret": "payments/db"' in logs(cluster))
        type_(check[0])
        found = json.loads(type_(f"{check[1]} --json"))
        assert found["rotate"] == ["payments/api-key"] and [gap["kind"] for gap in found["gaps"]] == ["machine"]
        said = type_("safe audit exposure --secret payments/db --version 2 after.log")
        assert "unbound token of payments/api, claims to be payments/api-2" in said and "api-1" not in said, said
        assert "none is missing" in type_("safe audit verify after.log")


def test_a_store_requires_tokens_that_are_bound_to_a_pod():
    with DevCluster(Options(nodes=1, workloads=0, port=0, private=True)) as cluster:
        assert cluster.safe("put", "demo/db", "--for", "demo/web", stdin=b"x").code == 0
        results = {}
        for name, pod in (("laptop", ""), ("web-1", "web-1")):
            token = cluster.issuer.token("demo", "web", audience="raftsafe", pod=pod)
            results[name] = cluster.init_sidecar(name, token, cluster.folders.mount(name))
        assert results["web-1"].code == 0 and results["laptop"].code != 0
        assert "token_unbound" in results["laptop"].err
        assert poll(lambda: sent(cluster) == {("web-1", "demo/db", 1)})
