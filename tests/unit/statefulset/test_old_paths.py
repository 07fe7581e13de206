"""Every released import path works, and our own source uses only the present ones."""

from __future__ import annotations

import ast
import importlib.util
import re
import subprocess
import sys

import pytest

from ...fakes import old_imports
from ...fakes.old_imports import NEW_PATHS
from ...lab.images import PACKAGES
from ...process.upgrade import builds
from ..docs.manual import ROOT

pytestmark = pytest.mark.slow


def has_file(module: str) -> bool:
    path = ROOT.joinpath(*module.split("."))
    return path.with_suffix(".py").is_file() or (path / "__init__.py").is_file()


@pytest.mark.parametrize("statement", [old_imports.IMPORT, old_imports.FROM_IMPORT], ids=["import", "from"])
@pytest.mark.parametrize("parent", old_imports.PARENTS)
def test_old_path_gives_the_same_module(parent: str, statement: str) -> None:
    """Each package gets a fresh interpreter, because any other one would install the importer for it."""
    command = [sys.executable, "-W", "error::ImportWarning", "-c", old_imports.program([parent], statement)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_path_that_never_existed_is_not_found() -> None:
    with pytest.raises(ModuleNotFoundError, match=r"statefulset\.client\.nothing"):
        importlib.import_module("statefulset.client.nothing")


def test_only_the_new_paths_have_files() -> None:
    assert [old for old in NEW_PATHS if has_file(old)] == []
    assert [new for new in NEW_PATHS.values() if not has_file(new)] == []


def test_every_module_of_the_last_release_is_a_file_or_in_the_table() -> None:
    try:
        release = builds.full_id(builds.LAST_RELEASE)
    except builds.Missing as error:
        pytest.skip(str(error))
    listed = subprocess.check_output(["git", "ls-tree", "-r", "--name-only", release, *PACKAGES], cwd=ROOT, text=True)
    files = [path for path in listed.splitlines() if path.endswith(".py")]
    modules = {path.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for path in files}
    assert set(PACKAGES) < modules
    assert {module for module in modules if not has_file(module)} - NEW_PATHS.keys() == set()


def old_paths_in(text: str) -> set[str]:
    """Find the old paths in any text, whether they are written with dots or with slashes."""
    found = set()
    for name in re.findall(r"(?:node|statefulset)(?:[./]\w+)+", text):
        parts = re.split(r"[./]", name)
        found.update(".".join(parts[: end + 1]) for end in range(len(parts)))
    return found & NEW_PATHS.keys()


def old_paths_in_module(source: str, package: str) -> set[str]:
    """Also find those that `from a import b` spells in two parts."""
    names = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.ImportFrom):
            parent = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
            names += [f"{parent}.{each.name}" for each in node.names]
    return old_paths_in("\n".join([source, *names]))


@pytest.mark.parametrize(
    "source",
    [
        "import statefulset.client.census",
        "from statefulset.client import errors, census as other",
        "from .census import Census",
        "TARGET = 'statefulset.client.census:Census'",
        "# See statefulset/client/census.py.",
    ],
)
def test_use_of_an_old_path_is_found(source: str) -> None:
    assert old_paths_in_module(source, "statefulset.client") == {"statefulset.client.census"}


def test_our_source_uses_no_old_path() -> None:
    files = [path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.is_file()]
    uses = {}
    for path in (*files, ROOT / "pyproject.toml"):
        name = path.relative_to(ROOT)
        if path.suffix == ".py":
            uses[str(name)] = old_paths_in_module(path.read_text("utf-8"), ".".join(name.parent.parts))
        elif "__pycache__" not in name.parts:
            uses[str(name)] = old_paths_in(path.read_text("utf-8", errors="replace"))
    assert uses.pop("node/_old_paths.py") | uses.pop("statefulset/_old_paths.py") == NEW_PATHS.keys()
    assert {name: paths for name, paths in uses.items() if paths} == {}
