"""Backups of real nodes are saved during writes and node failures, and verified with and without the store."""

import base64
import os
import subprocess
import threading
from pathlib import Path

import pytest

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster

from .patience import poll

pytestmark = pytest.mark.slow


def put(cluster: DevCluster, name: str, value: bytes) -> int:
    body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": ["demo/web"]}
    return int(cluster.client(20.0).change("PUT", f"/v1/secrets/{name}", body=body).data["version"])


def test_a_backup_is_whole_whatever_happens_meanwhile(cluster: DevCluster, tmp_path: Path) -> None:
    key, stop = tmp_path / "recovery.key", threading.Event()
    assert "no recovery key" in cluster.safe("backup", "save", str(tmp_path / "early")).err
    assert cluster.safe("backup", "keygen", str(key)).code == 0 and key.stat().st_mode & 0o777 == 0o600
    for number in range(40):
        put(cluster, f"demo/large{number}", b"canary %d" % number * 40_000)
    acknowledged = 0

    def write() -> None:
        nonlocal acknowledged
        while not stop.is_set():
            acknowledged = put(cluster, "demo/counter", b"%d" % acknowledged)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        assert poll(lambda: acknowledged > 3)
        before, file = acknowledged, tmp_path / "backup0"
        saving = threading.Thread(target=lambda: cluster.safe("backup", "save", str(file)))
        saving.start()
        poll(lambda: list(tmp_path.glob(".backup0.*.part")))
        cluster.kill("safe-0")  # the one that is asked first
        saving.join()
        found = cluster.safe("backup", "verify", str(file))
        assert found.code == 0 and "demo 41" in found.out, found
        assert int(found.out.split("besides:")[1].split()[0]) >= min(before, 11) - 1, "what was acknowledged"
    finally:
        stop.set()
        writer.join()
    assert not list(tmp_path.glob(".*.part"))
    data = (tmp_path / "backup0").read_bytes()
    assert b"canary" not in data
    (tmp_path / "flipped").write_bytes(data[:-9] + bytes([data[-9] ^ 1]) + data[-8:])
    assert cluster.safe("backup", "verify", str(tmp_path / "flipped")).code == 1
    cluster.kill_all()
    asked = cluster.safe("backup", "verify", str(tmp_path / "backup0"), "--timeout", "1")
    assert asked.code == 3 and "--recovery-key" in asked.err
    assert cluster.safe("backup", "verify", str(tmp_path / "backup0"), "--recovery-key", str(key)).code == 0
    assert cluster.safe("backup", "verify", str(tmp_path / "flipped"), "--recovery-key", str(key)).code == 1
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)


def test_a_pipe_takes_one_too(cluster: DevCluster, tmp_path: Path) -> None:
    cluster.safe("backup", "keygen", str(tmp_path / "key"), "--replace")
    safe = cluster.safe("backup", "save", "-")
    assert safe.code == 0 and safe.out.startswith("raftsafe backup 1\n")


def test_a_full_pipe_is_no_trouble_of_the_connection(cluster: DevCluster, tmp_path: Path) -> None:
    cluster.safe("backup", "keygen", str(tmp_path / "key"), "--replace")
    with open("/dev/full", "wb") as full:
        command, env = programs.command("safe"), {**os.environ, **cluster.client_env()}
        done = subprocess.run((*command, "backup", "save", "-"), stdout=full, stderr=subprocess.PIPE, env=env)
    assert done.returncode == 1 and done.stderr.startswith(b"safe: standard output cannot be written"), done.stderr
