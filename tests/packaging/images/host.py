"""Runs and installs programs on the host that builds the images."""

import os
import shutil
import subprocess
from typing import Any


def sh(*command: str, **options: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}\n{done.stderr}"
    return done.stdout.strip()


def install(**packages: str) -> None:
    """Install missing programs. Each argument is `command=package`."""
    if os.getuid() != 0:
        raise AssertionError("this needs root: it makes a base image and mounts what it builds")
    if missing := [package for name, package in packages.items() if shutil.which(name) is None]:
        quiet = {"env": os.environ | {"DEBIAN_FRONTEND": "noninteractive"}}
        sh("apt-get", "update", "-qq", **quiet)
        sh("apt-get", "install", "-qy", "--no-install-recommends", *missing, **quiet)
