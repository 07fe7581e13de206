"""safe-control hardens its process at startup, and reports each step that fails."""

import json
import os
import resource
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import trustme

from ...fakes.namespaces import unshare

WITH_SWAP = "from raftsafe.sidecar.settings import swap; swap.can_be_swapped = lambda: True\n"
SCRIPT = """
import ctypes, json, resource
from raftsafe.control.__main__ import protect_memory
missing = protect_memory()
status = dict(line.split(":", 1) for line in open("/proc/self/status"))
print(json.dumps({
    "missing": missing,
    "dumpable": ctypes.CDLL(None).prctl(3, 0, 0, 0, 0),
    "core": resource.getrlimit(resource.RLIMIT_CORE),
    "locked_kib": int(status["VmLck"].split()[0]),
}))
"""
UNLIMITED = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] == resource.RLIM_INFINITY


def test_it_hides_its_memory_and_says_what_could_not_be_had() -> None:
    done = subprocess.run(
        [sys.executable, "-c", WITH_SWAP + SCRIPT], capture_output=True, text=True, timeout=60, check=True
    )
    found = json.loads(done.stdout)
    assert found["dumpable"] == 0 and found["core"] == [0, 0]
    assert (found["locked_kib"] > 0) is (not found["missing"])
    expected = ([], ["mlockall"]) if UNLIMITED else (["mlockall"],)
    assert [what.split()[0] for what in found["missing"]] in expected


def test_the_log_says_so() -> None:
    command = [
        sys.executable, "-c",
        WITH_SWAP + "import resource, sys; hard = resource.getrlimit(resource.RLIMIT_MEMLOCK)[1];"
        " resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, hard)); sys.argv[1:] = ['identity'];"
        " from raftsafe.control.__main__ import main; main()",
    ]  # fmt: skip
    clean = {key: value for key, value in os.environ.items() if not key.startswith("SAFE_")}
    done = subprocess.run(command, env=clean, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode != 0
    assert done.stderr.startswith("safe-control: not available here: mlockall (RLIMIT_MEMLOCK)"), done.stderr


def test_an_init_container_that_waits_can_be_told_to_stop(tmp_path: Path) -> None:
    """It is process 1 there, from which the kernel keeps signals that have no handler (pid_namespaces(7)): a pod that was
    deleted while it waited for the API server stayed for its whole grace period."""
    trustme.CA().cert_pem.write_to_path(str(tmp_path / "ca.crt"))
    (tmp_path / "token").write_text("token")
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        env = {
            "SAFE_NAMESPACE": "raftsafe",
            "SAFE_DATA_DIR": str(tmp_path / "data"),
            "SAFE_IDENTITY_DIR": f"{memory}/identity",
            "SAFE_ACCOUNT_DIR": str(tmp_path),
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": "1",
        }
        command = [*unshare("--pid", "--fork", "--kill-child"), sys.executable, "-m", "raftsafe.control", "identity"]
        with subprocess.Popen(command, env=os.environ | env, stderr=subprocess.PIPE, text=True) as outer:
            assert outer.stderr is not None
            assert any("cannot be" in line for line in outer.stderr)
            (pid,) = Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text().split()
            os.kill(int(pid), signal.SIGTERM)
            try:
                assert outer.wait(10) == 128 + signal.SIGTERM
            finally:
                outer.kill()
