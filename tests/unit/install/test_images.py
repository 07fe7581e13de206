"""The lock files contain every package that the code imports, each with a hash."""

import ast
import os
import re
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
IMAGES = ROOT / "statefulset/raftsafe/install/images"
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = {
    "sidecar": ("template",),
    "node": ("node", "control", "cli"),
    "control": ("node", "control"),
    "applier": ("applier",),
}


def locked(name: str) -> dict[str, str]:
    """Package -> version."""
    lines = re.findall(r"^([A-Za-z0-9._-]+)==(\S+)", (IMAGES / f"{name}.lock").read_text(), re.M)
    return {canonicalize_name(package): version for package, version in lines}


def required(*extras: str) -> list[Requirement]:
    wanted = [Requirement(each) for each in PROJECT["dependencies"]]
    return wanted + [Requirement(each) for extra in extras for each in PROJECT["optional-dependencies"][extra]]


def imported(*folders: str) -> set[str]:
    """Distributions that the sources in `folders` import from outside, at the top of a file or anywhere else."""
    assert all((ROOT / folder).is_dir() for folder in folders)
    modules: set[str] = set()
    for path in (path for folder in folders for path in (ROOT / folder).rglob("*.py")):
        for item in ast.walk(ast.parse(path.read_text())):
            if isinstance(item, ast.Import):
                modules |= {each.name.partition(".")[0] for each in item.names}
            elif isinstance(item, ast.ImportFrom) and not item.level and item.module:
                modules.add(item.module.partition(".")[0])
    found = packages_distributions()
    foreign = modules - {"raftsafe"} - set(sys.stdlib_module_names)
    return {canonicalize_name(found[module][0]) for module in foreign}


@pytest.mark.parametrize("name", [*EXTRAS, "build", "fetch", "materials"])
def test_every_package_comes_by_version_and_hash(name):
    entries = re.split(r"\n(?=\S)", (IMAGES / f"{name}.lock").read_text().strip())
    assert len(entries) == len(locked(name)) > 0
    assert all("--hash=sha256:" in entry for entry in entries)


def test_both_architectures_pin_the_same_release_of_the_project_s_python():
    series = re.escape((ROOT / ".python-version").read_text().strip())
    pin = rf"^[0-9a-f]{{64}}  (\S+)/python-({series}\.\d+)-\w+_cp\d+\.conda$"
    versions = dict(re.findall(pin, (IMAGES / "python.sha256").read_text(), re.M))
    assert versions.keys() == {"linux-64", "linux-aarch64"}
    assert versions["linux-64"] == versions["linux-aarch64"]


@pytest.mark.parametrize("name", EXTRAS)
def test_a_lock_satisfies_what_the_project_asks_for(name):
    held = locked(name)
    for requirement in required(*EXTRAS[name]):
        version = held.get(canonicalize_name(requirement.name))
        assert version is not None and version in requirement.specifier, f"{requirement}: run tox -e locks"


def test_the_sidecar_carries_two_packages_and_the_engine_of_templates():
    assert set(locked("sidecar")) == {"msgpack", "uvloop", "jinja2", "markupsafe"}


def test_only_the_applier_s_lock_has_database_clients():
    drivers = {"psycopg", "pymysql", "redis"}
    assert {name for name in EXTRAS if drivers & locked(name).keys()} == {"applier"}
    assert "psycopg-binary" not in locked("applier"), "the image has Debian's libpq"


@pytest.mark.extended
@pytest.mark.parametrize(
    ("extras", "folders"),
    [
        (("node",), ("node",)),
        (
            ("control",),
            tuple(f"statefulset/raftsafe/{package}" for package in ("client", "control", "kube")),
        ),
        (("applier",), ("statefulset/raftsafe/applier",)),
        (("node", "cli", "control", "template", "dev", "applier"), ("statefulset", "sidecar")),
    ],
)
def test_an_extra_names_all_that_its_code_imports(extras, folders):
    named = {canonicalize_name(each.name) for each in required(*extras)}
    assert imported(*folders) <= named


ONLY = """
import importlib, sys
from importlib.machinery import PathFinder
from importlib.metadata import packages_distributions
held = set(sys.argv[2:])
foreign = {
    module for module, packages in packages_distributions().items()
    if not held & {each.lower().replace("_", "-").replace(".", "-") for each in packages}
}
class Held:
    def find_spec(self, name, path=None, target=None):
        top = name.partition(".")[0]
        return None if top in foreign and top != "raftsafe" else PathFinder.find_spec(name, path, target)
sys.meta_path[sys.meta_path.index(PathFinder)] = Held()
for name in sys.argv[1].split(","):
    importlib.import_module(name)
"""


@pytest.mark.parametrize(
    ("image", "modules"),
    [
        (
            "control",
            "raftsafe.control.__main__,raftsafe.control.controller.run,raftsafe.control.identity.start,raftsafe.cli.run,"
            "raftsafe.cli.commands.read",
        ),
        ("node", "raftsafe.node.app,raftsafe.control.identity.start,raftsafe.cli.run,raftsafe.cli.commands.read"),
        ("sidecar", "raftsafe.sidecar.__main__,raftsafe.sidecar.client,raftsafe.sidecar.render.renderer"),
    ],
)
def test_what_an_image_runs_can_be_imported_with_what_is_locked_for_it(image, modules):
    command = [sys.executable, "-c", ONLY, modules, *locked(image)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr[-600:]


@pytest.mark.extended
def test_failed_build_names_the_options_for_a_restricted_network(tmp_path):
    (tmp_path / "buildah").write_text("#!/bin/sh\necho 'no such host' >&2; exit 125\n")
    (tmp_path / "buildah").chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.defpath}"}
    done = subprocess.run([IMAGES / "build"], env=env, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (125, "")
    assert re.fullmatch(r"building node.*\nno such host\nhint: .*-b made.*-c FILE.*\n", done.stderr)
