"""`safe dev` as a user runs it: it starts, reports conflicts, restarts dead processes, and leaves nothing behind."""

import contextlib
import functools
import itertools
import os
import shlex
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.dev import claims, ports, programs
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.sidecar.settings import mounts

from ...fakes.statuses import statuses
from .dev_process import Dev
from .patience import poll

pytestmark = pytest.mark.slow

Start = Callable[..., Any]
Born = Callable[[int], str]


def run(memory: Path, *arguments: str, prefix: tuple[str, ...] = ()) -> subprocess.CompletedProcess[str]:
    env = programs.clean(os.environ) | {claims.MEMORY_VARIABLE: str(memory)}
    command = [*prefix, *programs.command("safe"), "dev", *arguments]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=90, check=False)


def one_line(done: subprocess.CompletedProcess[str]) -> str:
    """The one line of a refusal."""
    assert done.returncode != 0
    lines = done.stderr.splitlines()
    assert len(lines) == 1, done.stderr
    return lines[0]


def holds(file: Path, value: bytes) -> bool:
    return file.exists() and file.read_bytes() == value


def test_ctrl_c_leaves_nothing_behind_also_when_a_child_died_before(dev: Start, born: Born) -> None:
    running = dev("--port", "0").ready()
    put = running.safe("put", "demo/db", "--for", "demo/web", stdin=b"\x00value\n")
    assert put.returncode == 0, put.stderr
    file = running.folders / "mounts" / "web" / "db"
    assert poll(lambda: holds(file, b"\x00value\n"))
    data, children = running.data_folder(), running.children()
    assert len(children) == 4
    starts = {pid: born(pid) for pid in children}
    os.kill(next(pid for pid, line in children.items() if "safe-node" in line), signal.SIGKILL)
    assert running.signal(signal.SIGINT) == 0, running.text
    assert running.lines[-1] == "safe dev: stopped, nothing is left"
    assert not [pid for pid, start in starts.items() if born(pid) == start]
    assert not data.exists()
    assert list(running.memory.iterdir()) == []


def test_five_nodes_deliver_to_three_workloads(dev: Start) -> None:
    running = dev("--nodes", "5", "--workloads", "3", "--port", "0").ready()
    put = running.safe("put", "demo/db", "--for", "demo/*", stdin=b"for all of them")
    assert put.returncode == 0, put.stderr
    for workload in ("web", "web-2", "web-3"):
        file = running.folders / "mounts" / workload / "db"
        assert poll(functools.partial(holds, file, b"for all of them")), running.text
    assert sum("safe-node" in line for line in running.children().values()) == 5
    assert running.signal(signal.SIGHUP) == 0, running.text
    assert list(running.memory.iterdir()) == []


def test_a_second_one_is_refused_and_what_dies_is_started_again(dev: Start, memory: Path) -> None:
    running = dev("--port", "0").ready()
    refusal = one_line(run(memory, "--port", "0"))
    assert "this user already has a `safe dev` running" in refusal
    assert str(running.process.pid) in refusal
    before = running.children()
    victim = next(pid for pid, line in before.items() if "safe-node" in line)
    os.kill(victim, signal.SIGKILL)
    running.wait_for("was terminated by SIGKILL; restarting it in 1 s")
    running.wait_for("was restarted")
    assert poll(lambda: len(running.children()) == len(before) and victim not in running.children())
    put = running.safe("put", "demo/db", "--for", "demo/web", stdin=b"after")
    assert put.returncode == 0, put.stderr
    assert running.signal(signal.SIGTERM) == 0
    assert list(memory.iterdir()) == []


def test_kill_9_leaves_no_process_and_the_next_one_removes_the_files(dev: Start, born: Born) -> None:
    running = dev("--port", "0").ready()
    starts = {pid: born(pid) for pid in running.children()}
    assert len(starts) == 4
    data = running.data_folder()
    running.signal(signal.SIGKILL)
    assert poll(lambda: not [pid for pid, start in starts.items() if born(pid) == start])
    assert data.exists()
    following = dev("--port", "0").ready()
    assert not data.exists()
    assert following.signal(signal.SIGINT) == 0
    assert list(running.memory.iterdir()) == []


def test_a_demo_runs_beside_another_and_its_applications_end_with_it(dev: Start, memory: Path, born: Born) -> None:
    (elsewhere := memory / "another one").mkdir()
    running, other = dev("--demo", "--port", "0"), Dev(elsewhere, "--demo", "--port", "0", "--nodes", "1")
    try:
        children = running.ready().children()
        starts = {pid: born(pid) for pid in children | other.ready().children()}
        applications = [pid for pid, line in children.items() if "sample_app" in line]
        assert (len(applications), len(starts)) == (3, 9 + 7)
        os.kill(applications[0], signal.SIGKILL)
        log = running.folders / "logs" / "web.log"
        assert poll(lambda: log.read_text().count("accepted") == 4), "it must get its port again"
        starts |= {pid: born(pid) for pid in running.children()}
        assert running.signal(signal.SIGINT) == 0, running.text
        assert running.lines[-1] == "safe dev: stopped, nothing is left"
        assert list(memory.iterdir()) == [elsewhere]
    finally:
        data = other.data_folder()
        other.signal(signal.SIGKILL)
        shutil.rmtree(data, ignore_errors=True)
    assert poll(lambda: not [pid for pid, start in starts.items() if born(pid) == start])


def test_a_check_decides_a_paused_canary_in_the_demo(dev: Start) -> None:
    running = dev("--demo", "--port", "0").ready()
    log, key = running.folders / "logs" / "web.log", (running.folders / "new.key").read_bytes()
    check = f'until grep "$POD_NAME .*(32 bytes)" {shlex.quote(str(log))}; do sleep 0.1; done | grep accepted'
    assert running.safe("put", "demo/payments", "--canary", "--pause", stdin=key).returncode == 0
    assert running.safe("rollout", "status", "demo/payments", "--wait").returncode == 3
    assert poll(lambda: log.read_text().count("(32 bytes)") == 1)
    resumed = running.safe("rollout", "resume", "demo/payments", "--check", check)
    assert resumed.returncode == 0 and b"warning" not in resumed.stderr, resumed.stderr
    assert running.safe("rollout", "status", "demo/payments", "--wait").returncode == 0
    assert poll(lambda: log.read_text().count("(32 bytes): accepted") == 3)


def test_what_dir_keeps_is_there_the_next_time(dev: Start, memory: Path, tmp_path: Path) -> None:
    kept = tmp_path / "kept"
    first = dev("--port", "0", "--dir", str(kept)).ready()
    assert first.safe("put", "demo/db", "--for", "demo/web", stdin=b"kept value").returncode == 0
    assert first.signal(signal.SIGINT) == 0
    assert list(memory.iterdir()) == []
    assert "contains a cluster of 3 nodes" in one_line(run(memory, "--port", "0", "--nodes", "5", "--dir", str(kept)))
    second = dev("--port", "0", "--dir", str(kept)).ready()
    file = second.folders / "mounts" / "web" / "db"
    assert poll(lambda: holds(file, b"kept value")), second.text
    assert second.signal(signal.SIGINT) == 0


def test_each_ready_identity_may_what_its_role_says(dev: Start, tmp_path: Path) -> None:
    running = dev("--port", "0", "--set", f"SAFE_AUDIT_FILE={tmp_path}/{{name}}.audit").ready()

    def safe(who: str, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        done: subprocess.CompletedProcess[bytes] = running.safe("--context", f"safe-dev-{who}", *arguments, stdin=stdin)
        return done

    def refused(who: str, right: str, *arguments: str) -> None:
        done = safe(who, *arguments, stdin=b"other")
        said = f"safe: system:serviceaccount:raftsafe:{who} may not {right} (forbidden)\nhint: bind the ClusterRole "
        assert done.returncode == 1 and said in done.stderr.decode(), (who, arguments, done.stderr)

    refused("viewer", "create safesecrets.raftsafe.io in namespace demo", "put", "demo/db")
    put = safe("editor", "put", "demo/db", "--for", "demo/web", stdin=b"value")
    assert put.returncode == 0, put.stderr
    for who in ("viewer", "editor", "revealer", "operator"):
        assert b"demo/db" in safe(who, "list").stdout
    for who in ("viewer", "editor", "operator"):
        refused(who, "get safesecrets/value.raftsafe.io in namespace demo", "get", "demo/db", "--reveal")
    assert safe("revealer", "get", "demo/db", "--reveal").stdout == b"value"
    refused("revealer", "delete safesecrets.raftsafe.io in namespace demo", "delete", "demo/db")
    refused("editor", "get safeclusters.raftsafe.io", "status")
    assert safe("operator", "status").returncode == 0
    assert running.safe("get", "demo/db", "--reveal").stdout == b"value", "the admin, who may all"
    nobody = safe("root", "list")
    assert nobody.returncode == 2 and b"safe-dev-operator, safe-dev-revealer" in nobody.stderr
    written = "".join((tmp_path / f"safe-{number}.audit").read_text() for number in range(3))
    assert '"forbidden"' in written and "raftsafe:viewer may not create" in written


def test_a_port_in_use_is_one_line(memory: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen(1)
        port = taken.getsockname()[1]
        base = port - 11 if port > 11 + 1024 and port - 11 + 900 < 65536 else port - 900
        refusal = one_line(run(memory, "--port", str(base)))
    assert f"{port} on 127.0.0.1" in refusal or f"{port}, " in refusal
    assert "in use" in refusal
    assert list(memory.iterdir()) == []


def test_no_tmpfs_is_one_line(tmp_path: Path) -> None:
    if mounts.file_system(tmp_path) in mounts.MEMORY:
        tmp_path = Path("/proc")
    assert "there is no tmpfs to write secrets to" in one_line(run(tmp_path, "--port", "0"))


def test_a_wiped_volume_heals_itself() -> None:
    with DevCluster(Options(port=0, private=True)) as cluster:
        assert cluster.safe("put", "demo/db", "--for", "demo/web", stdin=b"before").code == 0
        cluster.wait_applied()
        leader = cluster.leader()
        victim = next(name for name in cluster.names if name != leader)
        member, pid = statuses(cluster)[victim]["member"], cluster.node(victim).pid
        shutil.rmtree(cluster.folders.node_data(victim))
        os.kill(pid, signal.SIGKILL)

        def healed() -> bool:
            found = cluster.status()
            mine, its = found.get(victim, {}), found.get(leader, {})
            joined = mine.get("member") != member and mine.get("state") == "follower" and mine.get("ready")
            return bool(joined and victim in its.get("voters", ()) and not its["learners"])

        assert poll(healed), cluster.error_with_logs([victim], "").details
        assert cluster.node(victim).pid != pid
        cluster.kill(next(name for name in cluster.names if name not in (leader, victim)))
        assert cluster.safe("put", "demo/db", stdin=b"after").code == 0, "its vote does not count"
        assert poll(lambda: holds(cluster.workloads["web"].mount / "db", b"after"))
        cluster.wait_applied()
        assert statuses(cluster)[victim]["secrets"] == 1


def test_too_few_descriptors_are_one_line(memory: Path) -> None:
    limited = ("sh", "-c", 'ulimit -n 64 && exec "$@"', "sh")
    assert "ulimit -n 256" in one_line(run(memory, "--port", "0", prefix=limited))
    assert list(memory.iterdir()) == []


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("--json",), "--json requires --check"),
        (("--check", "--nodes", "1"), "--nodes 3 or more"),
        (("--check", "--workloads", "0"), "needs a workload"),
        (("--check", "--dir", "x"), "omit --dir"),
        (("--demo", "--check"), "--demo starts with its own"),
        (("--demo", "--dir", "x"), "--demo starts with its own"),
        (("--demo", "--workloads", "1"), "--demo starts with its own"),
        (("--set", "SAFE_NAME=x"), "SAFE_ADMIN_RATE, SAFE_AUDIT_FILE"),
        (("--set", "SAFE_ADMIN_RATE"), "is not NAME=VALUE"),
        (("--set", "SAFE_AUDIT_FILE=/one/for/all"), "{name}.audit"),
    ],
)
def test_options_that_do_not_fit_are_refused(memory: Path, arguments: tuple[str, ...], words: str) -> None:
    done = run(memory, *arguments)
    assert done.returncode == 2
    assert words in done.stderr


def test_another_cluster_does_not_choose_the_ports_of_a_dead_node() -> None:
    with DevCluster(Options(1, 0, port=0, private=True, restart=False)) as cluster, contextlib.ExitStack() as held:
        cluster.kill_all()
        # The first attempt overlaps only with the dead node's admin port.
        bases = itertools.chain([cluster.ports.nodes[0].admin], itertools.count(ports.MIN_RANDOM_PORT))
        other = ports.choose(1, SimpleNamespace(randrange=lambda *_: next(bases)), reservations=held)
        with socket.create_server((ports.HOST, other.nodes[0].peer)):
            cluster.restart(*cluster.names)
            cluster.wait_ready(cluster.names)
