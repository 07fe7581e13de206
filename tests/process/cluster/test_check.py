"""Runs `safe dev --check`, which tests all of the product's promises in one command."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from raftsafe.dev import claims, programs

pytestmark = pytest.mark.slow

BALLAST_KIB = 32 << 10


def test_the_check_holds_on_this_machine_even_with_a_large_python(memory: Path, tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(f"BALLAST = b'x' * {BALLAST_KIB << 10}")
    path = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    done = subprocess.run(
        [*programs.command("safe"), "dev", "--check", "--json"],
        env=programs.clean(os.environ) | {claims.MEMORY_VARIABLE: str(memory), "PYTHONPATH": path},
        capture_output=True,
        text=True,
        timeout=180,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    told = json.loads(done.stdout)
    assert told["ok"] is True
    assert [step["step"] for step in told["steps"]] == ["start", "a", "b", "c", "d", "e", "f", "g", "end"]
    assert all(step["ok"] for step in told["steps"])
    figures = {step["step"]: step for step in told["steps"]}
    assert figures["b"]["rounds"] == 20
    assert figures["c"]["kill_to_ack_ms"] > 0
    assert figures["g"]["sidecar_kib"] > BALLAST_KIB
    assert list(memory.iterdir()) == []
