"""The wheel in its own environment, without the sources: commands run, images can be built, and another project's
package of the same name breaks nothing.
"""

import os
import subprocess
import sys
import venv
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
ENGINE = """#!/bin/sh
for top; do :; done
cd "$top" && ls pyproject.toml README.md LICENSE node/raftsafe/node/app.py sidecar/raftsafe/sidecar/client.py statefulset/raftsafe/install/images/system >&2 && echo "$*"
"""
"""Says what it would build from."""


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The environment's folder. What raftsafe depends on is seen in the one that the tests run in."""
    folder = tmp_path_factory.mktemp("wheel")
    pip = [sys.executable, "-m", "pip"]
    subprocess.run([*pip, "wheel", "-q", "--no-deps", "-w", str(folder), str(ROOT)], check=True, capture_output=True)
    (wheel,) = folder.glob("*.whl")
    home = folder / "env"
    venv.create(home, symlinks=True)
    subprocess.run([*pip, "--python", str(home / "bin/python"), "install", "-q", "--no-deps", str(wheel)], check=True)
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


@pytest.mark.slow
@pytest.mark.parametrize(("named", "built"), [((), ("node", "sidecar", "control")), (("applier",), ("applier",))])
def test_the_images_are_built_from_what_is_installed(installed: Path, named: tuple, built: tuple) -> None:
    tools = installed / "tools"
    tools.mkdir(exist_ok=True)
    (tools / "buildah").write_text(ENGINE)
    (tools / "buildah").chmod(0o755)
    done = run(installed, "safe", "images", *named, "--prefix", "r.example/x", PATH=f"{tools}:{os.environ['PATH']}")
    assert done.returncode == 0, done.stderr
    assert [line.rpartition(":")[0] for line in done.stdout.split()] == [f"r.example/x/{name}" for name in built]


def test_the_pages_that_hints_name_are_there(installed: Path) -> None:
    done = run(installed, "safe", "--help")
    (folder,) = (line.partition(": ")[2] for line in done.stdout.splitlines() if line.startswith("Manual: "))
    assert sorted(os.listdir(ROOT / "docs")) == sorted(os.listdir(folder))


def test_another_package_of_the_same_name_breaks_nothing(installed: Path) -> None:
    """As JupyterLab's `sidecar` does, when it is installed after us."""
    (packages,) = installed.glob("lib/python*/site-packages")
    for name in ("node", "sidecar"):
        (packages / name / "__init__.py").write_text("__version__ = '0.8.1'\n")
    assert run(installed, "safe", "install").returncode == 0
    for program in ("safe-node", "safe-sidecar"):
        done = run(installed, program)
        assert done.returncode != 0 and done.stderr.startswith(f"{program}: "), done.stderr  # it wants settings
