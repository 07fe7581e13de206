"""The wheel in its own environment, without the sources: it has one import name, commands run, and images can be built."""

import os
import re
import subprocess
import sys
import venv
import zipfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
ENGINE = """#!/bin/sh
for top; do :; done
rm -rf "$HOME/context" && cp -a "$top" "$HOME/context"
"""
"""Keeps a copy of what it would build from."""
PIP = (sys.executable, "-m", "pip")


def wheel_of(project: Path, folder: Path) -> Path:
    subprocess.run([*PIP, "wheel", "-q", "--no-deps", "-w", folder, project], check=True, capture_output=True)
    (built,) = folder.glob("*.whl")
    return built


def files_in(wheel: Path) -> set[str]:
    """Return the files that it installs in site-packages, without its metadata."""
    with zipfile.ZipFile(wheel) as archive:
        return {name for name in archive.namelist() if not name.partition("/")[0].endswith((".dist-info", ".data"))}


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return wheel_of(ROOT, tmp_path_factory.mktemp("wheel"))


@pytest.fixture(scope="module")
def installed(wheel: Path) -> Path:
    """The environment's folder. What raftsafe depends on is seen in the one that the tests run in."""
    home = wheel.with_name("env")
    venv.create(home, symlinks=True)
    subprocess.run([*PIP, "--python", str(home / "bin/python"), "install", "-q", "--no-deps", str(wheel)], check=True)
    (packages,) = home.glob("lib/python*/site-packages")
    others = [each for each in sys.path if each.endswith("site-packages")]
    (packages / "others.pth").write_text("\n".join(others))
    return home


def run(home: Path, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
    program, *arguments = command
    env = {"PATH": os.environ["PATH"], "HOME": str(home), **variables}
    return subprocess.run(
        [str(home / "bin" / program), *arguments], cwd=home, env=env, capture_output=True, text=True, check=False
    )


def build_images(home: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    tools = home / "tools"
    tools.mkdir(exist_ok=True)
    (tools / "buildah").write_text(ENGINE)
    (tools / "buildah").chmod(0o755)
    done = run(home, "safe", "images", *arguments, PATH=f"{tools}:{os.environ['PATH']}")
    assert done.returncode == 0, done.stderr
    return done


def test_it_installs_nothing_but_raftsafe(wheel: Path) -> None:
    assert {name.partition("/")[0] for name in files_in(wheel)} == {"raftsafe"}


@pytest.mark.parametrize(("named", "built"), [((), ("node", "sidecar", "control")), (("applier",), ("applier",))])
def test_the_named_images_are_built(installed: Path, named: tuple, built: tuple) -> None:
    done = build_images(installed, *named, "--prefix", "r.example/x")
    assert [line.rpartition(":")[0] for line in done.stdout.split()] == [f"r.example/x/{name}" for name in built]


def test_the_images_get_all_that_is_installed(installed: Path, wheel: Path, tmp_path: Path) -> None:
    build_images(installed, "node")
    context = installed / "context"
    recipe = (context / "statefulset/raftsafe/install/images/node.Dockerfile").read_text()
    copied = [path for paths in re.findall(r"^COPY (?!--from)(.*) \S+$", recipe, re.M) for path in paths.split()]
    assert copied and [path for path in copied if not (context / path).exists()] == []
    (context / "docs").mkdir()  # as the recipes do
    assert files_in(wheel_of(context, tmp_path)) == files_in(wheel)


def test_the_pages_that_hints_name_are_there(installed: Path) -> None:
    done = run(installed, "safe", "--help")
    (folder,) = (line.partition(": ")[2] for line in done.stdout.splitlines() if line.startswith("Manual: "))
    assert sorted(os.listdir(ROOT / "docs")) == sorted(os.listdir(folder))


def test_the_programs_run(installed: Path) -> None:
    printed = run(installed, "safe", "install", "--backup", "@daily")
    assert printed.returncode == 0 and "kind: CronJob" in printed.stdout, printed.stderr
    for program in ("safe-node", "safe-sidecar"):
        done = run(installed, program)
        assert done.returncode != 0 and done.stderr.startswith(f"{program}: "), done.stderr  # it wants settings
