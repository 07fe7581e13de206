"""An older release runs its own code. If it ran this checkout's, every upgrade test would pass."""

from __future__ import annotations

import os
import subprocess

from ...process.upgrade import builds


def test_the_older_version_runs_its_own_code_whatever_pythonpath_says(tmp_path, monkeypatch):
    def unpacked(revision, folder):
        (folder / "statefulset").mkdir(parents=True)
        (folder / "statefulset" / "__init__.py").write_text(f"def main(): print({revision!r})")
        (folder / "pyproject.toml").write_text('[project.scripts]\nsafe = "statefulset:main"')
        return folder

    monkeypatch.setattr(builds, "unpacked", unpacked)
    safe = builds.of_revision("older", tmp_path).commands["safe"]
    assert subprocess.check_output(safe, env=os.environ | {"PYTHONPATH": str(builds.ROOT)}) == b"older\n"
