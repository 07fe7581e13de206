"""A runbook's block is pasted whole, and the shell runs on after a command fails. That must destroy nothing."""

import re
import subprocess
from pathlib import Path

import pytest

from .manual import PAGES, ROOT

DOCS = ROOT / "docs"
SAVED = ("raftsafe-key.yaml", "raftsafe-key-replaced.yaml", "audit.key", "newest.backup")


def blocks(page: str, text: str) -> list[str]:
    found = re.findall(r"^```sh\n(.*?)^```", (DOCS / page).read_text("utf-8"), re.MULTILINE | re.DOTALL)
    return [block for block in found if text in block]


def paste(script: str, home: Path) -> str:
    env = {"HOME": str(home), "PATH": "/usr/bin:/bin"}
    return subprocess.run(["bash", "-c", script], cwd=home, env=env, capture_output=True, text=True, timeout=60).stdout


@pytest.mark.parametrize("index", range(3))
@pytest.mark.parametrize("verified", [True, False])
def test_volumes_are_deleted_only_once_the_backup_is_verified(index: int, verified: bool, tmp_path: Path) -> None:
    (copy := tmp_path / "raftsafe-key.yaml").write_text("earlier keys")
    tools = f'safe() {{ [ "$2" != verify ] || {str(verified).lower()}; }}; kubectl() {{ echo "$@"; }}\n'
    calls = paste(tools + blocks("recovery.md", "delete pvc,pod")[index], tmp_path)
    if verified:
        assert "delete pvc,pod" in calls
    else:
        assert (calls, copy.read_text()) == ("", "earlier keys")


@pytest.mark.parametrize(("failing", "is_kept"), [("shop/a", True), ("shop/b", True), ("none", False)])
def test_the_paused_schedules_are_kept_until_all_are_resumed(failing: str, is_kept: bool, tmp_path: Path) -> None:
    (schedules := tmp_path / "schedules.txt").write_text("shop/a 30d\nshop/b 7d\n")
    (block,) = blocks("new-cluster.md", "rm schedules.txt")
    paste(f'safe() {{ [ "$4" != {failing} ]; }}\n{block}', tmp_path)
    assert schedules.exists() == is_kept


def saving_commands() -> list[str]:
    """Return each command of the manual, the help and the chart's notes that saves a key or a backup from kubectl."""
    sources = [path for path in (ROOT / "statefulset").rglob("*") if path.suffix in (".py", ".txt")]
    text = "\n".join(path.read_text("utf-8") for path in (*PAGES, *sources))
    text = re.sub(r"\\\n|(?<=\) &&)\n", "", text).replace("{{ $namespace }}", "raftsafe")
    return sorted(set(re.findall(r"^ *(.*(?:raftsafe-identity -o yaml|audit-key /|cat /backups/).* > .*)", text, re.M)))


@pytest.mark.parametrize("command", saving_commands())
def test_a_failed_kubectl_leaves_the_saved_keys_and_backups(command: str, tmp_path: Path) -> None:
    saved = [tmp_path / name for name in SAVED]
    for path in saved:
        path.write_text("earlier")
    paste(f"kubectl() {{ printf half; return 1; }}\n{command}", tmp_path)
    assert {path.read_text() for path in saved} == {"earlier"}

    paste(f"kubectl() {{ printf new; }}\n{command}", tmp_path)
    is_exclusive = "set -C" in command  # it refuses to replace a file
    assert [path.read_text() for path in saved].count("new") == (0 if is_exclusive else 1)
