"""`safe chaos pods` against an in-memory API server that enforces the documented permissions: refusals, cleanup after
every kind of exit, and the verdicts on good and bad runs.

The writer is a real process that uses a real admin API, and the readers' output is derived from its log. Plans run 4
times faster than real time, with a faster writer, and grace periods 20 times faster.
"""

import json
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.cli.commands import chaos
from raftsafe.cli.run import run
from raftsafe.dev.chaos import assignments, namespace, pods, resources
from raftsafe.dev.chaos.permissions import PERMISSIONS

from ....fakes.apiserver import ApiServer
from ....fakes.chaos_run import NODES, OWN, Harm, Machine, Reader, install, refusals, rights, use_kubeconfig
from ....fakes.cluster import Cluster, Document, Refusal
from ....fakes.kubelet import Kubelet, admitted, command, process
from ....waiting import until

pytestmark = pytest.mark.nightly


class World:
    def __init__(self, api: ApiServer, kubelet: Kubelet, machine: Machine, store: Any) -> None:
        self.api, self.kubelet, self.machine, self.store = api, kubelet, machine, store

    def nothing_left(self) -> bool:
        """No object of the run, no secret of it, no process, and nothing was tried that is not ours to try."""
        found = [each for each in self.api.cluster._objects if OWN in (each[2], each[3])]
        stored = [name for name in ("set", "common", "own-reader-0") if self.store.node.store.get(f"{OWN}/{name}")]
        assert (found, stored, self.kubelet.problems, refusals(self.api)) == ([], [], [], [])
        until(lambda: self.kubelet.alive() == [], "no process")
        for plural, name, _ in self.api.deleted:
            assert (plural, name) in {("pods", f"raftsafe/{node}") for node in NODES} or OWN in name, name
        return True


@pytest.fixture
def world(tmp_path: Path, server: Any, tls: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[World]:
    """An installation as its manifests have it, three ready nodes, and a kubeconfig of somebody with just the rights."""
    cluster = Cluster(rights(PERMISSIONS))
    api = ApiServer(tmp_path, cluster)
    api.issued[f"{OWN}/writer"] = "good-token"
    cluster.admission = lambda plural, document: admitted("raftsafe", plural, document)
    install(cluster, tls.ca.cert_pem.bytes().decode())
    for node in NODES:
        api.ports[f"raftsafe/{node}", 8500] = int(server.url.rpartition(":")[2])
    machine = Machine(tmp_path, server.url, tls)
    kubelet = Kubelet(api, machine, tmp_path, NODES, "raftsafe", second=0.05)
    kubelet.start()
    use_kubeconfig(monkeypatch, api)
    monkeypatch.setattr(chaos, "new_run_id", lambda: "test")
    convert = chaos.Seconds.convert
    monkeypatch.setattr(chaos.Seconds, "convert", lambda *arguments: convert(*arguments) / 4)  # four times as fast
    monkeypatch.setattr(
        assignments, "WRITE_PERIODS_SECONDS", tuple(period / 4 for period in assignments.WRITE_PERIODS_SECONDS)
    )
    monkeypatch.setattr(namespace, "POLL_SECONDS", 0.03)
    yield World(api, kubelet, machine, server)
    kubelet.stop()
    api.stop()


SHORT = ["chaos", "pods", "--namespace", "raftsafe", "--duration", "5s", "--interval", "2s", "--workloads", "2"]
YES = [*SHORT, "--seed", "3", "--yes", "--json"]


def lasting(duration: str) -> list[str]:
    return [duration if word == "5s" else word for word in YES]


def report(capsys: pytest.CaptureFixture[str], *more: str, duration: str = "5s") -> tuple[int, Document]:
    code = run([*lasting(duration), *more])
    told = capsys.readouterr()
    assert told.out, told.err
    return code, json.loads(told.out)


# -- refused before anything is made ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "env", "said"),
    [
        (["chaos", "pods", "--yes"], {}, "--namespace"),
        ([*SHORT, "--yes"], {"SAFE_SERVER": "https://x:8500"}, "SAFE_SERVER is set"),
        (["--context", "safe-dev-viewer", *SHORT, "--yes"], {}, "`safe dev` has no pods"),
        (["--store-namespace", "other", *SHORT, "--yes"], {}, "two namespaces are specified"),
        (SHORT, {}, "there is no terminal"),
        ([*SHORT[:4], "--yes", "--duration", "5s", "--interval", "9s"], {}, "at least two intervals"),
        ([*SHORT[:4], "--yes", "--duration", "9h"], {}, "at most 2h"),
        ([*SHORT, "--yes"], {"KUBECONFIG": "", "HOME": "/nonexistent"}, "there is no kubeconfig"),
    ],
)
def test_invalid_options_are_usage_errors(world: World, capsys, monkeypatch, arguments, env, said) -> None:
    for name, value in env.items():
        monkeypatch.setenv(name, value)
    assert run(arguments) == 2
    assert said in capsys.readouterr().err
    assert world.nothing_left() and world.api.deleted == []


def test_a_namespace_without_a_store_is_refused(world: World, capsys) -> None:
    world.api.cluster.rights = None
    for name in ("kube-system", "shop"):
        assert run(["chaos", "pods", "--namespace", name, "--yes"]) == 1
        assert f"namespace {name} has no raftsafe StatefulSet safe" in capsys.readouterr().err
    stranger = {"metadata": {"name": "safe", "namespace": "shop", "labels": {"app": "safe"}}, "spec": {}}
    world.api.cluster.put("apps", "statefulsets", stranger)
    assert run(["chaos", "pods", "--namespace", "shop", "--yes"]) == 1
    assert "no raftsafe StatefulSet safe" in capsys.readouterr().err
    assert world.api.deleted == []


def test_namespace_is_not_read_without_permissions(world: World, capsys) -> None:
    assert run(["chaos", "pods", "--namespace", "shop", "--yes"]) == 1
    assert "status 403" in capsys.readouterr().err


@pytest.mark.parametrize("number", range(len(PERMISSIONS)), ids=lambda number: PERMISSIONS[number].resource)
def test_each_missing_permission_is_named(world: World, capsys, number: int) -> None:
    world.api.cluster.rights = rights(PERMISSIONS[:number] + PERMISSIONS[number + 1 :])
    assert run(YES) == 1
    told = json.loads(capsys.readouterr().err.splitlines()[-1])["error"]
    assert told["code"] == "forbidden" and (PERMISSIONS[number].resource in told["message"] or "403" in told["message"])
    world.api.cluster.denied.clear()
    assert world.nothing_left() and world.api.deleted == []


def test_inactive_webhook_is_refused(world: World, capsys) -> None:
    key = ("admissionregistration.k8s.io", "mutatingwebhookconfigurations", "", "raftsafe")
    document = world.api.cluster.get(key)
    document["webhooks"][0]["clientConfig"]["service"]["namespace"] = "elsewhere"
    world.api.cluster.put(*key[:2], document)
    assert run(YES) == 1 and "not active for the store in raftsafe" in capsys.readouterr().err
    world.api.cluster.delete(key)
    assert run(YES) == 1 and "not active" in capsys.readouterr().err
    assert world.nothing_left()


def test_a_majority_without_volumes_is_refused(world: World, capsys) -> None:
    document = world.api.cluster.get(("apps", "statefulsets", "raftsafe", "safe"))
    del document["spec"]["volumeClaimTemplates"]
    world.api.cluster.put("apps", "statefulsets", document)
    assert run([*YES, "--percentage", "67"]) == 2
    assert "emptyDir" in capsys.readouterr().err and world.nothing_left()


def test_store_with_an_unready_node_is_refused(world: World, capsys, monkeypatch) -> None:
    monkeypatch.setattr(pods, "STORE_READY_TIMEOUT_SECONDS", 0.5)
    nodes = lambda: world.api.cluster.list("", "pods", "raftsafe")  # noqa: E731
    until(lambda: len(nodes()) == 3 and all("status" in node for node in nodes()), "nodes that said they are ready")
    world.api.cluster.patch(("", "pods", "raftsafe", "safe-1"), {"status": {"conditions": []}}, "status")
    assert run(YES) == 1
    assert "the store is not fully available after 0.5 s: safe-1 not ready" in capsys.readouterr().err
    assert world.nothing_left() and world.api.deleted == []


# -- it cannot be set up ---------------------------------------------------------------------------------------------


def test_foreign_namespace_with_the_same_name_is_not_changed(world: World, capsys) -> None:
    world.api.cluster.put("", "namespaces", {"metadata": {"name": OWN}})
    assert run(YES) == 1
    assert "already exists" in capsys.readouterr().err
    assert world.api.cluster.read("", "namespaces", "", OWN) is not None and world.api.deleted == []


def test_missing_image_fails_the_setup(world: World, capsys, monkeypatch) -> None:
    monkeypatch.setattr(pods, "POD_START_TIMEOUT_SECONDS", 0.5)
    waiting = {"reason": "ErrImageNeverPull", "message": "Container image is not present"}
    world.machine.status = {"phase": "Pending", "containerStatuses": [{"name": "app", "state": {"waiting": waiting}}]}
    assert run(YES) == 1
    told = capsys.readouterr().err
    assert "the writer cannot put the secrets after 0.5 s: app: ErrImageNeverPull" in told
    assert world.nothing_left()


def test_writer_that_the_store_refuses_fails_the_setup(world: World, capsys, monkeypatch) -> None:
    monkeypatch.setattr(pods, "POD_START_TIMEOUT_SECONDS", 10.0)
    (world.machine.folder / "store-token").write_text("nobodys-token")
    assert run(YES) == 1
    told = capsys.readouterr().err
    assert "the writer cannot put the secrets" in told and "this is not a token" in told
    assert world.nothing_left()


def test_reader_without_a_sidecar_fails_the_setup(world: World, capsys) -> None:
    world.api.cluster.admission = lambda plural, document: document
    assert run(YES) == 1
    assert "pod reader-0 was created without a sidecar" in capsys.readouterr().err
    assert world.nothing_left()


# -- runs ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("how", [[], ["--force", "--percentage", "100"]])
def test_a_good_run_passes_and_leaves_nothing(world: World, capsys, how: list[str]) -> None:
    code, found = report(capsys, *how)
    assert (code, found["wrong"]) == (0, [])
    assert found["kills"] == found["kills_planned"] == 1 and found["pods"] == 2 and found["writes_failed"] == 0
    assert 0.04 < found["lag_p50_s"] < 0.06, "as the readers are made to see it"
    assert "--seed=3" in found["again"] and "--namespace=raftsafe" in found["again"]
    assert [force for _, force in world.machine.ended] == ([True] * 3 if how else [False])
    struck = [grace for plural, name, grace in world.api.deleted if name.startswith("raftsafe/")]
    assert struck == ([1] * 3 if how else [None])
    assert world.nothing_left()


def torn(machine: Machine, line: Document) -> None:
    if line["pod"] == "reader-1":
        line["violations"] = [{"kind": "torn", "what": f"{OWN}/set/user: empty"}] if line["n"] == 9 else []
        line["violated"] = int(line["n"] >= 9)


def forgets(machine: Machine, line: Document) -> None:
    if line["pod"] == "reader-1" and line["n"] > 20:
        line["seen"].pop(f"{OWN}/set", None)


def drops_a_line(machine: Machine, line: Document) -> None:
    line["n"] += int(line["n"] > 9)


@pytest.mark.parametrize(
    ("harm", "said"),
    [
        (torn, f"torn: reader-1: {OWN}/set/user: empty"),
        (forgets, f"reader-1 never showed write [0-9]+ of {OWN}/set"),
        (drops_a_line, "lines of the log of reader-0 are missing"),
    ],
)
def test_violation_in_a_readers_log_fails_the_run(world: World, capsys, monkeypatch, harm: Harm, said: str) -> None:
    import re

    if harm is forgets:  # else it is over when all is there
        monkeypatch.setattr(pods, "DELIVERY_TIMEOUT_SECONDS", 0.5)
    world.machine.harm = harm
    code, found = report(capsys)
    assert code == 1 and any(re.search(said, line) for line in found["wrong"]), found["wrong"]
    assert world.nothing_left()


def test_a_store_that_applied_a_write_twice_fails_the_run(world: World, capsys) -> None:
    from raftsafe.node.store import commands
    from raftsafe.node.store.command_bytes import encode

    async def again() -> None:
        node = world.store.node
        node.raft.index += 1
        put = commands.Put(
            rid=b"again".ljust(16), t=1, actor="x", name=f"{OWN}/own-reader-0", fields=(("value", 1),), generation=1,
            write_id=b"w", sealed=b"s", grants=(),
        )  # fmt: skip
        node.store.apply(node.raft.index, encode(put))

    world.machine.struck = lambda _: world.store.call(again())  # on the node's loop, which also applies the writes
    code, found = report(capsys)
    assert code == 1 and any("became version" in line or "acknowledged of" in line for line in found["wrong"])
    assert world.nothing_left()


def test_unexpected_node_restart_fails_the_run(world: World, capsys) -> None:
    """The next node in the row restarts whenever one is struck."""

    def restarts(name: str) -> None:
        other = NODES[(NODES.index(name) + 1) % 3]
        status = {"containerStatuses": [{"name": "node", "restartCount": 1, "state": {"running": {}}}]}
        world.api.cluster.patch(("", "pods", "raftsafe", other), {"status": status}, "status")

    world.machine.struck = restarts
    code, found = report(capsys)
    assert code == 1 and [line for line in found["wrong"] if "restarted unexpectedly" in line], found["wrong"]
    assert world.nothing_left()


def test_a_node_that_does_not_come_back_ends_the_run(world: World, capsys, monkeypatch) -> None:
    monkeypatch.setattr(pods, "RECOVERY_TIMEOUT_SECONDS", 0.5)
    world.machine.struck = world.machine.stays_away.add
    code, found = report(capsys, duration="8s")
    assert code == 1 and any("not ready 0.5 s after" in line for line in found["wrong"]), found["wrong"]
    assert found["kills"] == 1, "no more are killed then"
    world.machine.stays_away.clear()
    assert world.nothing_left()


def test_an_image_without_the_programs_fails_at_once_with_the_step(world: World, capsys, monkeypatch) -> None:
    def start_without_raftsafe(pod: Document, log: Path) -> Any:
        return process([sys.executable, "-I", "-S", "-m", command(pod)[0]], log, {})

    monkeypatch.setattr(world.machine, "start", start_without_raftsafe)
    began = time.monotonic()
    assert run(YES) == 1
    assert time.monotonic() - began < pods.POD_START_TIMEOUT_SECONDS / 4
    assert "upgrade the store" in capsys.readouterr().err
    assert world.nothing_left()


def test_a_writer_that_dies_ends_the_run(world: World, capsys) -> None:
    def dies(_: str) -> None:
        for each in world.kubelet.alive():
            if not isinstance(each, Reader):
                each.kill()

    world.machine.struck = dies
    code, found = report(capsys)
    assert code == 1 and any("pod writer terminated (Failed)" in line for line in found["wrong"]), found["wrong"]
    assert world.nothing_left()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_in_the_middle_of_a_run_leaves_nothing(world: World, number: int) -> None:
    world.machine.struck = lambda _: os.kill(os.getpid(), number)
    began = time.monotonic()
    assert run(lasting("240s")) == 128 + number
    assert time.monotonic() - began < 50, "it did not go on"
    assert world.nothing_left()
    assert [name for plural, name, _ in world.api.deleted if plural == "namespaces"] == [f"/{OWN}"]


def test_brief_api_server_outage_is_retried(world: World, capsys) -> None:
    def away(_: str) -> None:
        world.api.away = True
        threading.Timer(0.4, setattr, (world.api, "away", False)).start()

    world.machine.struck = away
    code, found = report(capsys)
    assert (code, found["wrong"]) == (0, [])
    assert world.nothing_left()


def test_lost_response_does_not_repeat_a_create_or_delete(world: World, capsys, monkeypatch) -> None:
    """The namespace is made and the first pod deleted, and the API server says 503 both times: asked again, it must find
    our own namespace, and must not take the pod that came after."""
    answer, lost = world.api.answer, {"POST /api/v1/namespaces", "DELETE /api/v1/namespaces/raftsafe/pods/"}

    def wait_for_the_next(old: Document) -> None:
        pod = ("", "pods", "raftsafe", old["metadata"]["name"])
        until(lambda: (world.api.cluster.read(*pod) or old)["metadata"]["uid"] != old["metadata"]["uid"], "the next")

    def loses(method: str, target: str, *rest: Any) -> Any:
        found = answer(method, target, *rest)
        for each in [each for each in lost if f"{method} {target}".startswith(each)]:
            lost.discard(each)
            if method == "DELETE":
                wait_for_the_next(found)
            raise Refusal(503)
        return found

    monkeypatch.setattr(world.api, "answer", loses)
    code, found = report(capsys)
    assert (code, found["wrong"], lost) == (0, [], set())
    assert len(world.machine.ended) == found["kills"] == 1
    assert world.nothing_left()


def test_leftovers_are_reported_with_a_cleanup_command(world: World, capsys, monkeypatch) -> None:
    for module, name in (
        (pods, "API_TIMEOUT_SECONDS"),
        (pods, "RECOVERY_TIMEOUT_SECONDS"),
        (pods, "DELIVERY_TIMEOUT_SECONDS"),
        (resources, "WRITER_GRACE_PERIOD_SECONDS"),
        (namespace, "DELETE_TIMEOUT_SECONDS"),
    ):
        monkeypatch.setattr(module, name, 0.2)
    world.machine.struck = lambda _: setattr(world.api, "away", True)
    code, found = report(capsys)
    assert code == 1
    for said in (
        "final log lines did not arrive",
        "left behind: pods of",
        f"safe purge {OWN}/set",
        f"kubectl delete namespace {OWN}",
    ):
        assert any(said in line for line in found["wrong"]), (said, found["wrong"])
