"""`safe doctor` as a process: through an in-memory API server to a real store and webhook, with SAFE_SERVER, and with
nothing reachable.
"""

import base64
import contextlib
import json
import socket
import ssl
import struct
import threading
from typing import Any

import pytest
import trustme

from raftsafe.cli.doctor.gathering.webhook import handshake_problem
from raftsafe.sidecar.wire.messages import Report

from .....fakes.apiserver import ApiServer
from .....fakes.installation import Webhook, placed
from ..one_node import api

__all__ = ["api"]  # fixtures


@pytest.fixture
def doctor(api: ApiServer, make_safe: Any) -> Any:
    """`safe doctor --json` with a kubeconfig -> exit code, check -> its findings."""

    def run(*args: str, user: dict[str, Any] | None = None) -> tuple[int, dict[str, list[dict[str, str]]], str]:
        safe = make_safe()
        path = api.kubeconfig("k", user or {"token": "good-token"})
        safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(path), **safe.alone}
        done = safe(*args, "doctor", "--json")
        checks: dict[str, list[dict[str, str]]] = {}
        for each in json.loads(done.out)["checks"] if done.out else ():
            checks.setdefault(each["check"], []).append(each)
        return done.code, checks, done.error

    return run


def test_complete_installation_is_healthy(doctor: Any) -> None:
    code, checks, error = doctor()
    (backups,) = checks.pop("backups")
    assert backups["level"] == "warn", "a new store has none, which fails nothing"
    (network,) = checks.pop("network")
    assert network["level"] == "skipped", "there is one node"
    ill = [each for every in checks.values() for each in every if each["level"] != "ok"]
    assert not ill, ill
    assert (code, error) == (0, "")
    assert "2 replicas are ready, and caBundle matches" in checks["webhook"][0]["what"]
    assert "you may see the store" in checks["access"][0]["what"]


def test_each_problem_in_the_cluster_is_found(doctor: Any, api: ApiServer) -> None:
    other = base64.b64encode(trustme.CA().cert_pem.bytes()).decode()
    hook = ("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "", "raftsafe")
    whole = api.cluster.get(hook)
    whole["webhooks"][0]["clientConfig"]["caBundle"] = other
    api.cluster.replace(hook, whole)
    api.cluster.delete(("", "services", "raftsafe", "safe-delivery"))
    api.cluster.patch(("", "persistentvolumeclaims", "raftsafe", "data-safe-0"), {"status": {"phase": "Pending"}}, "s")
    condition = {"type": "Ready", "status": "False", "reason": "BadSeal"}
    declared = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret"}
    placed(
        api.cluster,
        {**declared, "metadata": {"namespace": "shop", "name": "db"}, "status": {"conditions": [condition]}},
    )
    api.store.node.sidecars.add("web-1", {}, error="no_space")
    api.store.node.clock.wall_ms = lambda: 4_000_000_000_000
    code, checks, _ = doctor()
    assert code == 1
    bad = {name: every[0] for name, every in checks.items() if every[0]["level"] in ("FAIL", "warn")}
    assert set(bad) == {"webhook", "install", "restart", "storage", "safesecrets", "sidecars", "clocks", "backups"}
    assert "certificate" in bad["webhook"]["what"] or "signature" in bad["webhook"]["what"]
    assert "safe-delivery" in bad["install"]["what"]


def test_a_failed_notification_check_is_compared_with_the_status_of_its_pod(doctor: Any, api: ApiServer) -> None:
    report = Report(notify_check="no process ngnix is running in the pod; to fix it, correct the name")
    for name, status in (("started", "True"), ("starting", "False")):
        metadata = {"namespace": "shop", "name": name, "labels": {"raftsafe.io/injected": "true"}}
        ready = {"type": "Ready", "status": status, "lastTransitionTime": "2020-01-01T00:00:00Z"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}, "status": {"conditions": [ready]}}
        placed(api.cluster, pod)
        api.store.node.sidecars.add(name, {"payments/db": 1}, namespace="shop", report=report)
    code, checks, _ = doctor()
    (finding,) = checks["sidecars"]
    assert (code, finding["level"], finding["remedy"]) == (0, "warn", "correct the name")
    assert finding["what"].startswith("1 cannot be notified of changes: shop/started (")


@pytest.mark.slow
def test_lost_quorum_and_missing_review_permission_are_reported(doctor: Any, api: ApiServer) -> None:
    api.store.node.raft.quorum = api.store.node.raft.ready = False
    code, checks, _ = doctor()
    assert code == 1 and checks["quorum"][0]["level"] == "FAIL"
    api.ports.clear()
    api.cluster.rights = [each for each in api.cluster.rights or () if each["metadata"]["name"] != "raftsafe-review"]
    code, checks, _ = doctor()
    assert code == 1 and checks["rights"][0]["level"] == "FAIL", checks["rights"]
    assert "does not accept the connection" in checks["quorum"][0]["what"]


def test_missing_installation_is_reported(doctor: Any, api: ApiServer) -> None:
    api.cluster._objects.clear()
    code, checks, _ = doctor()
    assert code == 1
    assert checks["install"][0]["level"] == "FAIL" and "safe install" in checks["install"][0]["remedy"]


def test_client_certificate_user_sees_the_installation_and_why_the_rest_is_skipped(doctor: Any, api: ApiServer) -> None:
    code, checks, _ = doctor(user=api.certificate("ops/admin"))
    assert code == 0
    assert checks["quorum"][0]["level"] == "skipped" and "--as-service-account" in checks["quorum"][0]["remedy"]
    assert checks["install"][0]["level"] == checks["webhook"][0]["level"] == "ok"


@pytest.mark.slow
def test_user_without_permissions_gets_skipped_checks_instead_of_ok(doctor: Any, api: ApiServer) -> None:
    api.cluster.rights = []
    code, checks, _ = doctor()
    assert "ok" not in {each["level"] for every in checks.values() for each in every} and code in (0, 1)
    assert checks["access"][0]["level"] == "warn"


def test_namespace_that_cannot_hold_an_installation_is_explained(doctor: Any) -> None:
    code, checks, error = doctor("--store-namespace", "kube-own")
    assert code in (1, 3) and "internal" not in error
    assert all("kube-own" in each["what"] for each in checks.get("install", ()))


def test_doctor_fails_when_nothing_is_reachable(doctor: Any, api: ApiServer) -> None:
    api.away = True
    code, checks, error = doctor()
    assert code == 3 and not checks and "503" in error


def test_store_is_examined_without_a_cluster(server: Any, make_safe: Any, nowhere: str) -> None:
    done = make_safe(server.url)("doctor")
    assert done.code == 0, done.error + done.text
    first, *lines = done.text.splitlines()
    assert first.startswith(("ok", "skipped", "warn")) and server.url in done.text
    assert any(line.startswith("ok ") and "quorum" in line for line in lines)
    assert any(line.startswith("skipped  machines, install,") for line in lines) and "kubeconfig" in done.text
    done = make_safe(nowhere)("doctor")
    assert done.code == 3 and "no node responds" in done.error


@pytest.mark.parametrize(("broken", "why"), [(1, ""), (2, "no TLS connection (ConnectionResetError)")])
def test_webhook_handshake_is_retried_after_one_broken_connection(broken, why):
    hook = Webhook()
    way = socket.create_server(("127.0.0.1", 0))

    def run() -> None:
        for _ in range(broken):
            raw, _ = way.accept()
            raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            raw.close()  # with a reset
        if not why:
            raw, _ = way.accept()
            with contextlib.suppress(OSError), hook.context.wrap_socket(raw, server_side=True) as secured:
                secured.recv(1)

    thread = threading.Thread(target=run)
    thread.start()
    context = ssl.create_default_context(cadata=hook.ca.cert_pem.bytes().decode())
    address = way.getsockname()
    assert handshake_problem(context, lambda: socket.create_connection(address, 30), "safe-control.raftsafe.svc") == (
        why or None
    )
    thread.join()
    way.close()
    hook.stop()


def test_priority_class_is_missed_only_while_a_workload_names_it(doctor: Any, api: ApiServer) -> None:
    api.cluster.delete(("scheduling.k8s.io", "priorityclasses", "", "raftsafe-store"))
    own = {"spec": {"template": {"spec": {"priorityClassName": "own"}}}}
    api.cluster.patch(("apps", "statefulsets", "raftsafe", "safe"), own)
    assert doctor()[1]["install"][0]["what"] == "missing: PriorityClass raftsafe-store"
    api.cluster.patch(("apps", "deployments", "raftsafe", "safe-control"), own)
    assert doctor()[1]["install"][0]["level"] == "ok"
