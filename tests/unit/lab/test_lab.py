"""The lab does not touch what it did not create, and leaves nothing behind. These tests do not start Kubernetes."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ...fakes.namespaces import unshare
from ...lab import host
from ...lab.lab import MARKER, Lab
from ...lab.namespaces import Namespaces
from ...lab.volume import Volume

HUB_ONLY = """
import sys, time
from tests.lab import host, lab
host.check = lambda ipv6: None
lab.Lab._start_cluster = lambda self, *_: self.hub.start(self.folder / "log", "sleep", "1000")
with lab.Lab(sys.argv[1]).started() as running:
    print(running.hub.proc, flush=True)
    time.sleep(1000)
"""


def test_a_folder_of_somebody_else_is_left_alone(tmp_path):
    (tmp_path / "theirs").write_text("kept")
    with pytest.raises(host.LabError, match="not made by the lab"):
        Lab(tmp_path).down()
    assert (tmp_path / "theirs").read_text() == "kept"


def test_a_directory_of_the_host_is_never_frozen(tmp_path, monkeypatch):
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: pytest.fail("fsfreeze would have been started"))
    with pytest.raises(host.LabError, match="not a volume of the lab"), Volume("m1", tmp_path).frozen():
        pass


@pytest.mark.skipif(os.geteuid() != 0, reason="this needs root, to enter a network namespace")
def test_a_thread_returns_from_a_network_that_it_visits(tmp_path):
    own = Path("/proc/thread-self/ns/net")
    home = own.readlink()
    command = [*unshare("--net"), "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as machine:
        machine.stdout.readline()
        with Namespaces(Path(f"/proc/{machine.pid}"), tmp_path).visiting_network():
            assert own.readlink() != home
    assert own.readlink() == home


def test_a_process_that_has_the_id_of_a_crashed_lab_is_left_alone(tmp_path):
    folder = tmp_path / "lab"
    (folder / "m1").mkdir(parents=True)
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside" / "file").touch()
    (folder / "link").symlink_to(tmp_path / "outside")
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        (folder / MARKER).write_text(f"{other.pid} 1 earlier")
        Lab(folder).down()
        Lab(folder).down()
    assert other.returncode == 0
    assert not folder.exists() and (tmp_path / "outside" / "file").exists()


def test_a_second_start_is_refused_and_a_killed_test_leaves_no_process(tmp_path, monkeypatch):
    if lacking := host.missing_rights():
        pytest.skip(f"this needs {', '.join(lacking)}")
    monkeypatch.setattr(host, "check", lambda ipv6: None)
    lab = Lab(tmp_path / "lab")
    with subprocess.Popen([sys.executable, "-c", HUB_ONLY, lab.folder], cwd=host.ROOT, stdout=subprocess.PIPE) as test:
        try:
            first = test.stdout.readline().decode().strip()
            with pytest.raises(host.LabError, match="a lab is running"):
                lab.up()
            assert str(lab.hub.proc) == first
        finally:
            test.kill()
    host.until(lambda: not os.path.exists(first), "the hub ends", seconds=120, pause=0.05)
    lab.down()
    assert not lab.folder.exists()


def test_everything_that_is_missing_is_named(monkeypatch):
    monkeypatch.setattr(host, "PATH", "/nowhere")
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(
        host.UnavailableError, match=r"needs root; the packages .*etcd-server.*kubernetes-node.*install"
    ):
        host.check()
