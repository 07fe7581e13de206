"""Creates Linux namespaces for a test: as root, or inside a user namespace if the kernel allows that."""

import os
import subprocess

import pytest

MOUNTS = ("mount", "-t", "tmpfs", "none", "/tmp")


def unshare(*kinds: str) -> list[str]:
    """Return the command prefix that creates these namespaces. Skips the test with the kernel's error if it cannot."""
    command = ["unshare", *kinds, *([] if os.geteuid() == 0 else ["--map-root-user"])]
    probe = MOUNTS if "--mount" in kinds else ("true",)
    try:
        done = subprocess.run([*command, *probe], capture_output=True, text=True, timeout=30, check=False)
    except FileNotFoundError:
        pytest.skip("this needs `unshare`, of util-linux")
    if done.returncode != 0:
        pytest.skip(f"this needs root, or a kernel that gives namespaces to everybody: {done.stderr.strip()}")
    return command
