"""The programs of this checkout, and those of an older revision, made from the history of this repository."""

import dataclasses
import subprocess
import sys
import tomllib
import venv
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[3]
FIRST: Final = "c4a5339"
"""The first release."""
FIRST_CHART: Final = "da1cc55"
"""0.2.0, the first release with a Helm chart."""
LAST_RELEASE: Final = "75136d8d"
"""0.10.0. CI upgrades from it, and compares names and behavior with it."""
PLACES: Final = frozenset({"site-packages", "dist-packages"})
MAIN: Final = """\
import importlib, os, sys
os.environ.update(PYTHONPATH=os.path.dirname(__file__), PYTHONSAFEPATH="1")
del sys.argv[0]
module, _, function = {scripts!r}[sys.argv[0]].partition(":")
sys.exit(getattr(importlib.import_module(module), function)())
"""
"""The `__main__.py` of an older revision: `python SOURCE PROGRAM [ARGUMENT]...` runs one of its programs.

Python imports from a directory that it runs before any other. The two variables make child processes do the same,
instead of importing from the caller's PYTHONPATH or the current directory."""


class Missing(Exception):
    """The revision cannot be had here. One line that says why."""


@dataclasses.dataclass(frozen=True)
class Build:
    """`name` stands in tables. `commands`: program -> how it is started."""

    name: str
    commands: dict[str, tuple[str, ...]] = dataclasses.field(repr=False, hash=False)


def unpacked(revision: str, folder: Path) -> Path:
    """`folder`, made with the files of `revision` in it. Raises Missing."""
    archive = _git("archive", "--format=tar", full_id(revision))
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", str(folder)], input=archive, check=True)
    return folder


def of_revision(revision: str, folder: Path) -> Build:
    """`revision`, unpacked into `folder`, with an interpreter of its own for it.

    The programs find that code first and then the packages of this interpreter, also in processes that they start
    themselves. So both versions run on the same dependencies. Raises Missing."""
    source, home = unpacked(revision, folder / "source"), folder / "venv"
    venv.create(home, with_pip=False, symlinks=True)
    python = home / "bin" / "python"
    packages = next((home / "lib").glob("python*/site-packages"))
    ours = [place for place in sys.path if Path(place).name in PLACES]
    (packages / "upgrade.pth").write_text("".join(f"{place}\n" for place in (source, *ours)), "utf-8")
    scripts = tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["project"]["scripts"]
    (source / "__main__.py").write_text(MAIN.format(scripts=scripts), "utf-8")
    subprocess.run([str(python), "-m", "compileall", "-q", "-j0", str(source)], check=True, stdout=subprocess.DEVNULL)
    return Build("old", {name: (str(python), str(source), name) for name in scripts})


def full_id(revision: str) -> str:
    """The ID of its commit. Raises Missing."""
    shallow = _git("rev-parse", "--is-shallow-repository").strip() == b"true"
    try:
        return _git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").decode().strip()
    except Missing:
        why = ": this clone is shallow, `git fetch --unshallow` brings the rest" if shallow else ""
        raise Missing(f"the history here has no revision {revision}{why}") from None


def _git(*arguments: str) -> bytes:
    """Raises Missing with git's own words."""
    try:
        done = subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, check=False)
    except FileNotFoundError:
        raise Missing("git is not installed") from None
    if done.returncode != 0:
        raise Missing(done.stderr.decode("utf-8", "replace").strip().replace("\n", " "))
    return done.stdout
