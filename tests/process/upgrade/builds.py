"""The programs of any commit, made from the history of this repository.

The last release has the packages `node`, `sidecar` and `statefulset`, and later commits have `raftsafe`. A command that
names a module of `raftsafe` would run this checkout in place of that release, so all names come from a commit's own files.
"""

import dataclasses
import os
import re
import subprocess
import sys
import tomllib
import venv
from pathlib import Path
from typing import Final

from ...checkout import ROOT, source_roots

LAST_RELEASE: Final = "aebad735"
"""0.11.0. CI upgrades from it, and compares behavior with it."""
PLACES: Final = frozenset({"site-packages", "dist-packages"})
MAIN: Final = """\
import importlib, os, sys
sys.path[:1] = {roots!r}
os.environ.update(PYTHONPATH=os.pathsep.join({roots!r}), PYTHONSAFEPATH="1")
del sys.argv[0]
module, _, function = {scripts!r}[sys.argv[0]].partition(":")
sys.exit(getattr(importlib.import_module(module), function)())
"""
"""The `__main__.py` of an older revision: `python SOURCE PROGRAM [ARGUMENT]...` runs one of its programs.

It imports from the revision's source roots before any other place. The two variables make child processes do the
same, instead of importing from the caller's PYTHONPATH or the current directory."""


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
    interpreter = str(home / "bin" / "python")
    packages = next((home / "lib").glob("python*/site-packages"))
    ours = [place for place in sys.path if Path(place).name in PLACES]
    (packages / "upgrade.pth").write_text("".join(f"{place}\n" for place in (*_import_path(source), *ours)), "utf-8")
    scripts, roots = _scripts(source), [str(root) for root in source_roots(source)]
    (source / "__main__.py").write_text(MAIN.format(scripts=scripts, roots=roots), "utf-8")
    compiling = [interpreter, "-P", "-m", "compileall", "-q", "-j0", "-x", f"^{re.escape(str(source))}/(tests|docs)/"]
    subprocess.run([*compiling, *roots], check=True, stdout=subprocess.DEVNULL)
    return Build("old", {name: (interpreter, str(source), name) for name in scripts})


def python(source: Path, *arguments: object) -> tuple[str, ...]:
    """Return a command of this interpreter that imports from `source`, whatever is installed or in the current directory."""
    path = os.pathsep.join(map(str, _import_path(source)))
    return "/usr/bin/env", f"PYTHONPATH={path}", sys.executable, "-P", *map(str, arguments)


def module_of(source: Path, program: str) -> str:
    """Return the module that `python -m` takes to run a program of these sources, such as safe-node."""
    return _scripts(source)[program].partition(":")[0]


def command(source: Path, program: str) -> tuple[str, ...]:
    """Return the command for a program of these sources. Unlike `of_revision`, it compiles nothing in advance."""
    return python(source, "-m", module_of(source, program))


def _import_path(source: Path) -> list[Path]:
    """Return the folders from which the product and the tests of these sources are imported."""
    return list(dict.fromkeys([*source_roots(source), source]))


def _scripts(source: Path) -> dict[str, str]:
    return tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["project"]["scripts"]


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
