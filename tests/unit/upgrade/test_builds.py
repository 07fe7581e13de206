"""An older release runs its own code. If it ran this checkout's, every upgrade test would pass."""

import os
import subprocess

from ...process.upgrade import builds

COMMAND = """
import subprocess, sys

def main():
    print("older command", *sys.argv[1:], flush=True)
    subprocess.run([sys.executable, "-m", "raftsafe.node", "--version"], check=True)
"""


def test_the_older_version_and_its_children_run_their_own_code_inside_this_checkout(tmp_path, monkeypatch):
    files = {
        "pyproject.toml": '[project.scripts]\nsafe = "statefulset:main"',
        "statefulset/raftsafe/version.py": COMMAND,
        "node/raftsafe/node/__init__.py": "",
        "node/raftsafe/node/__main__.py": "print('older child')",
    }

    def unpacked(revision, folder):
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return folder

    monkeypatch.setattr(builds, "unpacked", unpacked)
    safe = builds.of_revision("older", tmp_path).commands["safe"]
    for safe_path in ("", "1"):
        env = os.environ | {"PYTHONPATH": str(builds.ROOT), "PYTHONSAFEPATH": safe_path}
        assert (
            subprocess.check_output([*safe, "list"], env=env, cwd=builds.ROOT) == b"older command list\nolder child\n"
        )
