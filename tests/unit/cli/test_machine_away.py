"""`safe` as a process while the Kubernetes node m2 is unreachable, so that port-forwards to its pods hang.

safe-0 is on m2, so it is the first that a command tries. The pod api-0 is on m1, and api-1 on m2.
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.sidecar.wire.messages import Report

from ...fakes import machines
from ...fakes.apiserver import ApiServer
from ...fakes.installation import installation, placed
from ...fakes.safe_command import shell

pytestmark = pytest.mark.slow

PLACES = {"safe-0": "m2", "safe-1": "m1", "safe-2": "m3", "safe-control-a": "m2", "safe-control-b": "m1"}
MEMBERS = ("safe-0", "safe-1", "safe-2")
CURRENT = {"index": 9, "report": Report(told=9), "node": "safe-1", "at_ms": 1_700_000_000_000}


@pytest.fixture
def api(tmp_path: Path, tls: Any, make_server: Any) -> Iterator[ApiServer]:
    servers = {name: make_server() for name in MEMBERS[1:]}
    for name, server in servers.items():
        object.__setattr__(server.node.settings, "name", name)
        server.node.raft.voters, server.node.raft.connected = MEMBERS, tuple(servers.keys() - {name})
        for number in (1, 2):
            server.node.raft.index += 1
            command = commands.Put(
                rid=bytes([number]) * 16, t=1, actor="x", name="payments/db", fields=(("value", 1),), generation=1,
                write_id=b"w", sealed=b"s", grants=("payments/api",),
            )  # fmt: skip
            server.node.store.apply(server.node.raft.index, encode(command))
    ports = {"safe-0": 1} | {name: int(server.url.rpartition(":")[2]) for name, server in servers.items()}
    with installation(tmp_path, ports, tls.ca.cert_pem.bytes().decode()) as running:
        running.tokens["good-token"] = "ops/admin"
        running.nodes = [server.node for server in servers.values()]
        running.sidecars = servers["safe-1"].node.sidecars
        running.sidecars.add("api-0", {"payments/db": 2}, **CURRENT)
        for pod, machine in PLACES.items():
            running.cluster.patch(("", "pods", "raftsafe", pod), {"spec": {"nodeName": machine}})
            placed(running.cluster, machines.machine(machine))
        running.cluster.put("", "namespaces", {"metadata": {"name": "payments"}})
        placed(running.cluster, machines.workload("api-0", "m1"))
        placed(running.cluster, machines.workload("api-1", "m2"))
        running.silent = {"raftsafe/safe-0", "raftsafe/safe-control-a"}
        yield running


@pytest.fixture
def safe(api: ApiServer, make_safe: Any) -> Any:
    found = make_safe()
    path = api.kubeconfig("k", {"token": "good-token"})
    found.env = {"PATH": found.env["PATH"], "KUBECONFIG": str(path), **found.alone}
    return found


def not_ready(api: ApiServer) -> None:
    """What Kubernetes does after some 50 s. The API server then fails to dial the kubelet, which saves the wait."""
    placed(api.cluster, machines.machine("m2", lost=True))
    for pod in api.cluster.list("", "pods", "", fields="spec.nodeName=m2"):
        key = ("", "pods", pod["metadata"]["namespace"], pod["metadata"]["name"])
        api.cluster.patch(key, {"status": machines.pod_status(lost=True)}, "status")
    api.hang.set()


def only_the_roles_of_a_viewer(api: ApiServer) -> None:
    subjects = [{"kind": "ServiceAccount", "namespace": "ops", "name": "admin"}]
    connect = {"kind": "ClusterRole", "name": "raftsafe-connect"}
    binding = {"kind": "RoleBinding", "metadata": {"name": "c", "namespace": "raftsafe"}, "roleRef": connect}
    kept = [each for each in api.cluster.rights or () if each["metadata"]["name"] != "all"]
    api.cluster.rights = [*kept, {**binding, "subjects": subjects}]


def test_a_command_goes_on_to_the_next_pod_while_the_first_hangs(safe: Any) -> None:
    done = safe("list")
    assert done.code == 0 and "payments/db" in done.text, done.error


@pytest.mark.parametrize("command", ["list", "status", "rollout status payments/db"])
def test_a_command_that_only_reaches_the_store_does_not_import_kubernetes(safe: Any, api: ApiServer, command) -> None:
    """It takes half a second. `status` and `rollout status` list pods and Nodes here too."""
    not_ready(api)
    done = shell(safe, f"PYTHONPROFILEIMPORTTIME=1 safe {command}")
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.decode().splitlines()}
    assert done.returncode == 0 and "raftsafe.kube.session" in imported and "kubernetes" not in imported


@pytest.mark.slow
def test_doctor_names_the_kubernetes_node_before_it_is_not_ready(safe: Any, api: ApiServer) -> None:
    only_the_roles_of_a_viewer(api)
    done = safe("doctor", "--timeout", "120")
    assert done.code == 0, done.error + done.text
    summary, _, findings = done.text.partition("\n\n")
    problems = [entry for entry in re.split(r"\n(?=\S)", findings) if entry.startswith(("warn", "FAIL"))]
    first = " ".join(problems[0].split())
    assert summary.startswith("warn machines (Kubernetes node m2 does not respond)")
    assert "safe-0 is unreachable" in first and "after 15m" in first and first.endswith("`safe replace safe-0`")


def test_doctor_quotes_safe_control_and_blames_no_pod(safe: Any, api: ApiServer) -> None:
    not_ready(api)
    said = {"metadata": {"namespace": "raftsafe", "name": "safe-replacement"}, "data": {"safe-0": "m4 is cordoned"}}
    api.cluster.put("", "configmaps", said)
    for pod in ("api-1", "deleted"):
        api.sidecars.add(pod, {"payments/db": 1}, connected=False, stale=True)
    done = safe("doctor", "--json")
    first, *others = json.loads(done.text)["checks"]
    assert first["what"].startswith(f"Kubernetes node m2 is NotReady since {machines.LOST_AT}") and done.code == 0
    assert "1 of the pods with a sidecar" in first["what"] and first["what"].endswith(
        "safe-control reports: m4 is cordoned"
    )
    assert {each["check"] for each in others if each["level"] in ("FAIL", "warn")} == {"members", "backups"}


@pytest.mark.slow
def test_doctor_finds_voters_that_share_a_kubernetes_node(safe: Any, api: ApiServer) -> None:
    api.silent = set()
    api.cluster.patch(("", "pods", "raftsafe", "safe-2"), {"spec": {"nodeName": "m1"}})
    assert "safe-1 and safe-2 share Kubernetes node m1 while m3 is free" in safe("doctor", "--json").text
    placed(api.cluster, machines.machine("m3", unschedulable=True))
    assert "share Kubernetes node m1; no other is free" in safe("doctor", "--json").text


@pytest.mark.parametrize(
    ("provider", "others", "level"),
    [
        ("", False, "ok"),
        ("kind://docker/kind/m1", False, "ok"),
        ("aws:///eu-west-1a/i-1", False, "warn"),
        ("", True, "warn"),
    ],
)
def test_only_a_single_machine_outside_a_cloud_may_hold_all_voters(
    safe: Any, api: ApiServer, provider: str, others: bool, level: str
) -> None:
    api.silent = set()
    for pod in PLACES:
        api.cluster.patch(("", "pods", "raftsafe", pod), {"spec": {"nodeName": "m1"}})
    placed(api.cluster, machines.machine("m1", providerID=provider))
    for name in ("m2", "m3"):
        placed(api.cluster, machines.machine(name, unschedulable=True))
        if not others:
            api.cluster.delete(("", "nodes", "", name))
    (found,) = (each for each in json.loads(safe("doctor", "--json").text)["checks"] if each["check"] == "spread")
    assert found["level"] == level and "all data if the volumes are local" in found["what"]


def test_status_has_a_row_for_every_member(safe: Any, api: ApiServer) -> None:
    not_ready(api)
    done = safe("status")
    head, away, *_ = (line.split() for line in done.text.splitlines())
    assert away[:3] == ["safe-0", "unreachable", "-"] and len(away) == len(head) and done.code == 0
    assert "safe-0 is on Kubernetes node m2, which is NotReady" in done.error
    api.cluster.delete(("", "pods", "raftsafe", "safe-0"))
    data = json.loads(safe("status", "--json").text)
    assert [each["node"] for each in data["nodes"]] == ["safe-1", "safe-2"], "only those that answered, as released"
    assert data["members"][0] == {"node": "safe-0", "state": "unreachable", "voter": True, "answered": False}


def test_a_rollout_waits_for_a_pod_that_may_be_served_by_the_silent_member(safe: Any, api: ApiServer) -> None:
    api.hang.set()
    done = safe("rollout", "status", "payments/db")
    assert done.code == 3 and "1 of 2 pods" in done.text and "it may be served by safe-0" in done.text
    assert "SAFE_SERVER" not in done.error
    assert "not known: payments/api-1 is running" in safe("history", "payments/db", "--pods").text


def test_a_rollout_completes_and_names_the_pods_that_may_still_run(safe: Any, api: ApiServer) -> None:
    not_ready(api)
    done = safe("rollout", "status", "payments/db", "--wait")
    assert done.code == 0 and "1 of 1 pod has it; 1 more on NotReady Kubernetes node m2 may still run" in done.text
    older = json.loads(safe("history", "payments/db", "--pods", "--json").text)["older"]
    assert not older["may_go"] and older["stranded"] == {"m2": ["payments/api-1"]} and len(older["unknown"]) == 1


def without_safe_0(api: ApiServer) -> None:
    """Every member responds, so api-1 is cut off."""
    for node in api.nodes:
        node.raft.voters = MEMBERS[1:]
    api.cluster.delete(("", "pods", "raftsafe", "safe-0"))
    api.silent = set()


@pytest.mark.parametrize("is_remembered", [False, True])
def test_a_rollout_waits_for_a_running_pod_that_is_cut_off(
    safe: Any, api: ApiServer, monkeypatch, is_remembered
) -> None:
    without_safe_0(api)
    monkeypatch.setattr("raftsafe.node.delivery.rollout.RECONNECT_GRACE_MS", 0)
    if is_remembered:
        api.sidecars.add("api-1", {"payments/db": 1}, connected=False, since_ms=2**50)
    done = safe("rollout", "status", "payments/db")
    assert done.code == 3 and "1 of 2 pods have it" in done.text and "payments/api-1 " in done.text


def test_a_rollout_does_not_wait_for_a_job_that_is_cut_off(safe: Any, api: ApiServer) -> None:
    without_safe_0(api)
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "report", "controller": True}
    api.cluster.patch(("", "pods", "payments", "api-1"), {"metadata": {"ownerReferences": [owner]}})
    done = safe("rollout", "status", "payments/db")
    assert done.code == 0 and "1 of 1 pod has it; 1 more, disconnected, may still run" in done.text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("account_age", "sidecar_ready", "level", "words"),
    [
        (60, True, "FAIL", "its service account was recreated"),
        (None, True, "FAIL", "its service account was deleted"),
        (7200, False, "FAIL", "its sidecar is not running"),
        (7200, True, "warn", "its sidecar reaches no store node"),
    ],
)
def test_doctor_names_a_cut_off_pod_with_its_cause(safe, api, account_age, sidecar_ready, level, words) -> None:
    without_safe_0(api)
    pod = machines.workload("api-2", "m1")
    pod["metadata"] |= {"labels": {"raftsafe.io/injected": "true"}, "creationTimestamp": machines.ago(86_400)}
    pod["status"]["initContainerStatuses"] = [{"name": "raftsafe-sidecar", "ready": sidecar_ready}]
    placed(api.cluster, pod)
    if account_age:
        account = {"namespace": "payments", "name": "api", "creationTimestamp": machines.ago(account_age)}
        api.cluster.put("", "serviceaccounts", {"metadata": account})
    [finding] = [each for each in json.loads(safe("doctor", "--json").text)["checks"] if each["check"] == "sidecars"]
    assert finding["level"] == level and f"not connected: payments/api-2 ({words}" in finding["what"]


def test_pods_that_do_not_exist_are_not_counted(safe: Any, api: ApiServer) -> None:
    not_ready(api)
    api.sidecars.add("api-1", {"payments/db": 1}, connected=False, stale=True)
    assert "its Kubernetes node m2 is NotReady" in safe("sidecars").text
    api.cluster.delete(("", "pods", "payments", "api-1"))
    assert "api-1" not in safe("sidecars").text
    done = safe("rollout", "status", "payments/db")
    assert (done.code, done.text) == (0, "payments/db version 2: 1 of 1 pod has it\n")
    *_, verdict, caveat = safe("history", "payments/db", "--pods").text.splitlines()
    assert "you can revoke any other value" in verdict and "m2 is NotReady: a pod force-deleted there" in caveat


def test_without_the_list_of_pods_nothing_is_claimed(safe: Any, api: ApiServer) -> None:
    not_ready(api)
    api.cluster.delete(("", "pods", "payments", "api-1"))
    only_the_roles_of_a_viewer(api)
    done = safe("rollout", "status", "payments/db")
    assert done.code == 3 and "you may not list the pods of payments/api" in done.error
    assert "SAFE_SERVER" not in done.error
    assert "not known: safe-0 did not respond" in safe("history", "payments/db", "--pods").text
