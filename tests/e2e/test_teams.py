"""Two teams share a store, and each is an editor only in its own namespace. The team `lab` tries to harm the other, and
to see its pods. These tests use the installation of test_life.py, and clean up after themselves.
"""

import contextlib
import json
import os
import ssl
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftsafe.client import tunnel
from raftsafe.client.connection import TUNNEL_NAME, ClusterOptions, Connection
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Client
from raftsafe.install.installation import DELIVERY_AUDIENCE, DELIVERY_PORT
from raftsafe.kube.transport.stream import TunneledTls
from raftsafe.model.api import queries, requests, routes
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.protocol import VERSIONS, ClientProtocol

from .documents import APP, LAB, STORE, workload
from .driver import PATIENCE, REASON, Driver
from .steps import WAITS

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")
RBAC = "rbac.authorization.k8s.io"
THEM, US = f"{LAB}/editor", f"{APP}/editor"
TILL = f"{APP}/till"
"""A service account, and the secret that its pod uses. The pod names no secrets, so it gets all of its namespace that are granted."""
MIB = 1 << 20


def connection(driver: Driver, account: str) -> Connection:
    return tunnel.connect(os.environ["KUBECONFIG"], ClusterOptions(driver.login.context, STORE, account))


def put(client: Client, name: str, size: int = 1, *grants: str) -> None:
    client.send(routes.PUT_SECRET, f"{LAB}/{name}", requests.Put(fields={"value": b"x" * size}, grants=grants))


def rotates(driver: Driver, pod: str, value: str) -> None:
    driver.safe("put", TILL, "--for", TILL, "--timeout", "120", stdin=value.encode(), account=US)
    driver.arrives(pod, "till", value)


def audit_log(driver: Driver) -> str:
    return "".join(driver.log({**pod, "kind": "Pod"}) for pod in driver.pods().values())


@pytest.fixture(scope="module")
def pod(driver: Driver) -> Iterator[str]:
    """Sets up both teams, and returns the name of our pod."""
    made = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": LAB}}]
    for namespace, name in (each.split("/") for each in (THEM, US, TILL)):
        metadata = {"name": name, "namespace": namespace}
        made.append({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata})
        if name == "editor":
            role = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "raftsafe-editor"}
            binding = {"apiVersion": f"{RBAC}/v1", "kind": "RoleBinding", "metadata": metadata, "roleRef": role}
            made.append({**binding, "subjects": [{"kind": "ServiceAccount", **metadata}]})
    made.append(workload("Deployment", "till", WAITS))
    for each in made:
        driver.make(each)
    rotates(driver, name := driver.app_pod("till"), "first")
    yield name
    for each in made:
        driver.remove(each)
    driver.safe("purge", TILL, "--yes")
    driver.until(lambda: driver.find(made[0]) is None, "the team is gone")


@pytest.fixture
def lab(driver: Driver, pod: str) -> Iterator[Client]:
    """A client of the other team. Its secrets are purged afterwards."""
    with Client(connection(driver, THEM), PATIENCE) as client:
        yield client
    with Client(connection(driver, f"{APP}/admin"), PATIENCE) as admin:
        for each in admin.get(routes.LIST_SECRETS, query=queries.ListQuery(namespace=LAB)).data.secrets:
            admin.send(routes.PURGE, each.name)


@pytest.fixture
def trusting(driver: Driver, lab: Client) -> Iterator[str]:
    """The name of a pod of ours that asks for the other team's secret `ca`."""
    put(lab, "ca", 1, "*/*")
    deployment = workload("Deployment", "trusting", WAITS, **{"raftsafe.io/secrets": f"{LAB}/ca"})
    deployment["spec"]["template"]["spec"]["serviceAccountName"] = "till"
    driver.make(deployment)
    yield (name := driver.app_pod("trusting"))
    driver.remove(deployment)
    driver.until(lambda: driver.api.get(f"/api/v1/namespaces/{APP}/pods/{name}") is None, "that pod is gone")


def test_a_team_sees_only_counts_of_other_pods(driver: Driver, trusting: str) -> None:
    wait = ("rollout", "status", f"{LAB}/ca", "--wait", "--timeout", f"{min(PATIENCE, 600):g}", "--json")
    whole, counted = driver.safe(*wait), driver.safe(*wait, account=THEM)
    assert trusting in whole and json.loads(counted)["current"] == json.loads(whole)["current"] == 1
    history = driver.safe("history", f"{LAB}/ca", "--pods", account=THEM)
    assert "in other namespaces" in history
    assert not any(name in text for name in ("till", trusting, f'"{APP}"', f"{APP}/") for text in (counted, history))
    driver.safe("sidecars", account=THEM, code=1)
    driver.safe("get", TILL, account=THEM, code=1)


def test_grants_to_everybody_do_not_reach_a_pod_that_did_not_ask(driver: Driver, pod: str, lab: Client) -> None:
    for number in range(17):  # the volume has 16 MiB
        put(lab, f"bulk-{number}", MIB, "*/*")
    rotates(driver, pod, "own " * (MIB // 4))
    files = driver.execute(APP, pod, "app", "ls", "-AR", "/run/secrets/raftsafe")
    assert "till" in files and "bulk" not in files


def test_a_quota_stops_one_team_only_and_it_cannot_raise_it(driver: Driver, pod: str, lab: Client) -> None:
    driver.safe("quota", "set", LAB, "--bytes", "1Mi")
    try:
        put(lab, "fits", MIB // 2)
        with pytest.raises(ClientError) as refused:
            put(lab, "too-much", MIB // 2)
        assert refused.value.code == "too_large" and LAB in refused.value.message
        driver.safe("quota", "set", LAB, "--bytes", "unlimited", account=THEM, code=1)
        driver.safe("quota", "unset", LAB, account=THEM, code=1)
        driver.safe("quota", "list", account=THEM, code=1)
        rotates(driver, pod, "beside a full namespace")
        lab.send(routes.PURGE, f"{LAB}/fits")
        put(lab, "too-much", MIB // 2)
    finally:
        driver.safe("quota", "unset", LAB)


def test_a_flood_is_held_to_its_share(driver: Driver, pod: str, lab: Client) -> None:
    """tests/bench/teams.py measures the lag."""
    stop = threading.Event()

    def flood() -> None:
        with Client(lab.connection, 5.0) as client:
            while not stop.is_set():
                with contextlib.suppress(ClientError):
                    put(client, "flood", MIB // 2)

    def held_back() -> bool:
        rotates(driver, pod, os.urandom(8).hex())
        return f"namespace {LAB} is using more than its share" in audit_log(driver)

    with ThreadPoolExecutor(8) as pool:
        writers = [pool.submit(flood) for _ in range(8)]
        try:
            driver.until(held_back, "the flood is held back, and rotations arrive")
        finally:
            stop.set()
    assert not any(each.exception() for each in writers)
    assert f"namespace {APP} is using more than its share" not in audit_log(driver)


def answer_to(driver: Driver, token: str) -> m.Message:
    """The first message that a store node sends to the holder of a token, outside the cluster."""
    context = ssl.create_default_context(cadata=connection(driver, US).ca)
    protocol = ClientProtocol()
    with contextlib.closing(
        TunneledTls(driver.forward(STORE, "safe-0", DELIVERY_PORT), context, TUNNEL_NAME)
    ) as stream:
        stream.sendall(protocol.send(m.Hello(token=token, versions=VERSIONS, pod="laptop", instance="1", agent="e2e")))
        while data := stream.recv(1 << 16):
            for message in protocol.receive_data(data):
                return message
    raise AssertionError("the stream ended without a message")


def test_a_token_without_a_pod_gets_no_secret(driver: Driver, pod: str, tmp_path: Path) -> None:
    answer = answer_to(driver, driver.login.token_of(TILL, DELIVERY_AUDIENCE))
    assert isinstance(answer, m.Refused) and answer.code == "token_unbound"

    (log := tmp_path / "audit.log").write_text(audit_log(driver))
    report = json.loads(driver.safe("audit", "exposure", "--service-account", TILL, "--json", str(log)))
    exposures = [each for each in report["exposures"] if each["secret"] == TILL]
    assert {(each["pod_bound"], bool(each["machine"])) for each in exposures} == {(True, True)}
    assert TILL in report["rotate"]
