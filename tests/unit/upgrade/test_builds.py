"""Another commit runs its own code. If it ran this checkout's, every upgrade test would pass."""

import os
import subprocess

import pytest

from ...checkout import ROOT, SOURCE_PATH
from ...process.upgrade import builds

COMMAND = """
import subprocess, sys

def main():
    print("its command", *sys.argv[1:], flush=True)
    subprocess.run([sys.executable, "-m", "{node}", "--version"], check=True)

if __name__ == "__main__":
    main()
"""
LAYOUTS = {
    "0.11.0": ("statefulset", "statefulset", "node", "node"),
    "one package": ("raftsafe.cli", "statefulset/raftsafe/cli", "raftsafe.node", "node/raftsafe/node"),
}
"""The package of `safe` and its folder, and those of the node."""


@pytest.mark.parametrize("layout", LAYOUTS)
def test_another_commit_and_its_children_run_their_own_code_inside_this_checkout(layout, tmp_path, monkeypatch):
    cli, cli_folder, node, node_folder = LAYOUTS[layout]
    files = {
        "pyproject.toml": f'[project.scripts]\nsafe = "{cli}.__main__:main"',
        f"{cli_folder}/__init__.py": "",
        f"{cli_folder}/__main__.py": COMMAND.format(node=node),
        f"{node_folder}/__init__.py": "",
        f"{node_folder}/__main__.py": "print('its child')",
    }

    def unpacked(revision, folder):
        for name, text in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
        return folder

    monkeypatch.setattr(builds, "unpacked", unpacked)
    built = builds.of_revision("another", tmp_path).commands["safe"]
    env = os.environ | {"PYTHONPATH": SOURCE_PATH}
    for safe in (built, builds.command(tmp_path / "source", "safe")):
        assert subprocess.check_output([*safe, "list"], env=env, cwd=ROOT) == b"its command list\nits child\n"
