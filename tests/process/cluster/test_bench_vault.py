"""The Vault benchmark runs, or reports why it cannot. Its figures are not checked."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from ...checkout import ROOT
from ...lab.kms import vault as vaults

pytestmark = pytest.mark.nightly


def bench(folder: Path, *options: str, code: int = 0, **env: str):
    command = [sys.executable, "-m", "tests.bench.vault", "--quick", "--json", folder / "out.json", *options]
    done = subprocess.run(command, cwd=ROOT, env=os.environ | env, capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return json.loads((folder / "out.json").read_text())


def test_without_vault_every_row_is_skipped_with_the_reason(tmp_path: Path) -> None:
    found = bench(tmp_path, code=3, PATH=str(tmp_path), XDG_CACHE_HOME=str(tmp_path))
    assert found["lines"] == []
    assert found["notes"][:4] == [f"{row}: left out: {vaults.MISSING}" for row in ("put", "memory", "kill", "change")]


@pytest.mark.skipif(not vaults.PROGRAM, reason=vaults.MISSING)
def test_a_change_is_followed_to_the_file_on_both_sides(tmp_path: Path) -> None:
    found = bench(tmp_path, "--only", "change", VAULT_ADDR="https://127.0.0.1:1")  # the user's own is ignored
    (line,) = found["lines"]
    assert line["peer"]["name"] == "Vault Agent"
    assert len(line["ours"]["values"]) == len(line["peer"]["values"]) > 1
    assert "performance_multiplier 1" in " ".join(found["notes"])
