"""Builds the images on a locally made base image, and runs them as containers.

It needs root on Debian, and installs buildah and debootstrap if they are missing. RAFTSAFE_BASE selects another base
image. RAFTSAFE_LAYOUTS names a directory with a release's images, to test those instead. A container here is a mount
namespace with the image's file system read-only, tmpfs where the manifests have it, and a non-root user.
"""

import contextlib
import json
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from ...fakes.node_rights import Api
from ...lab.images import NAMES, build
from .host import install, sh

ROOT = Path(__file__).parents[3]
IMAGES = ROOT / "statefulset/raftsafe/install/images"
USER = 65532

ENTER = """
set -e
root=$1; shift
mount --bind "$root" "$root"
for place in dev proc; do mount --rbind "/$place" "$root/$place"; done
for place in $MEMORY; do mount -t tmpfs -o mode=0777,size=64m tmpfs "$root$place"; done
for pair in $BINDS; do mount --bind "${pair%%:*}" "$root${pair#*:}"; done
mount -o remount,bind,ro "$root"
unset MEMORY BINDS
exec chroot --userspec=65532:65532 --groups=65532 "$root" "$@"
"""


class Image:
    """One built image, mounted. `root`: its file system."""

    def __init__(self, name: str, reference: str) -> None:
        self.name, self.reference = name, reference
        self.container = sh("buildah", "from", reference)
        self.root = Path(sh("buildah", "mount", self.container))
        document = json.loads(sh("buildah", "inspect", "--type", "image", reference))["OCIv1"]
        self.config, self.layers = document["config"], document["rootfs"]["diff_ids"]

    def drop(self) -> None:
        sh("buildah", "rm", self.container)

    @property
    def size(self) -> int:
        """Bytes of all files, unpacked."""
        return sum(path.lstat().st_size for path in self.root.rglob("*") if path.is_file() and not path.is_symlink())

    def popen(
        self,
        *arguments: str,
        env: dict[str, str] | None = None,
        memory: tuple[str, ...] = (),
        binds: dict[str, str] | None = None,
        entrypoint: list[str] | None = None,
    ) -> subprocess.Popen[str]:
        """The image's entry point, or another program in it, as the kubelet would start it."""
        for place in (*memory, *(binds or {}).values()):
            (self.root / place.lstrip("/")).mkdir(parents=True, exist_ok=True)  # a runtime makes them too
        variables = dict(each.split("=", 1) for each in self.config["Env"])
        program = [*(entrypoint or self.config["Entrypoint"]), *arguments]
        # A link is not followed here, because an absolute one would lead to the host's files.
        candidates = (f"{folder}/{program[0]}" for folder in variables["PATH"].split(":"))
        path = next((each for each in candidates if os.path.lexists(f"{self.root}{each}")), None)
        assert path is not None, f"{program[0]} is not in the image"
        program[0] = path
        variables |= {
            "MEMORY": " ".join(memory),
            "BINDS": " ".join(f"{source}:{target}" for source, target in (binds or {}).items()),
        } | (env or {})
        command = ["unshare", "--mount", "--propagation", "private", "/bin/bash", "-c", ENTER, "enter", str(self.root)]
        return subprocess.Popen(
            [*command, *program],
            env=variables | {"PATH": variables["PATH"] + ":/usr/sbin:/sbin"},
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def run(self, *arguments: str, **options: Any) -> tuple[int, str, str]:
        with self.popen(*arguments, **options) as process:
            out, err = process.communicate(timeout=120)
        return process.returncode, out, err


def _references() -> list[str]:
    """Load or build the images, and return their names or IDs in the order of NAMES."""
    if layouts := os.environ.get("RAFTSAFE_LAYOUTS"):
        # buildah names an image after the path of its layout, so that must be a valid image name.
        return [sh("buildah", "pull", "--quiet", f"oci:{name}", cwd=layouts) for name in NAMES]
    return build(ROOT)


@pytest.fixture(scope="session")
def images() -> Iterator[dict[str, Image]]:
    """All images. Unchanged layers are not rebuilt."""
    install(buildah="buildah", debootstrap="debootstrap", runc="runc")
    with contextlib.ExitStack() as closing:
        built = {}
        for name, reference in zip(NAMES, _references(), strict=True):
            built[name] = Image(name, reference)
            closing.callback(built[name].drop)
        yield built


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Any]:
    """The in-memory API server of the unit tests."""
    tmp_path.chmod(0o755)
    running = Api(tmp_path)
    yield running
    running.stop()


@pytest.fixture
def started() -> Iterator[Callable[[subprocess.Popen[str]], subprocess.Popen[str]]]:
    """Processes that must not outlive their test."""
    running: list[subprocess.Popen[str]] = []

    def keep(process: subprocess.Popen[str]) -> subprocess.Popen[str]:
        running.append(process)
        return process

    yield keep
    for process in running:
        process.kill()
        process.communicate()
