"""Each image has every module that its programs can import. The images' own script prunes a copy of the sources."""

import ast
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.cli.group import COMMANDS
from raftsafe.control.__main__ import ACTIONS

from ...checkout import ROOT, source_roots
from ...lab import images

pytestmark = pytest.mark.slow

SCRIPTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
SIDECAR = ("raftsafe.sidecar.__main__", "raftsafe.sidecar.render.template")
APPLIER = SCRIPTS.pop("safe-applier").partition(":")[0]
STORE = (
    *SIDECAR,
    *(target.partition(":")[0] for target in (*SCRIPTS.values(), *COMMANDS.values(), *ACTIONS.values())),
    # `safe chaos pods` runs these in the node image.
    "raftsafe.dev.chaos.reader",
    "raftsafe.dev.chaos.writer",
)
PROGRAMS = {"node": STORE, "control": STORE, "sidecar": SIDECAR, "applier": (APPLIER,)}
AFTER_A_REFUSAL = {
    ("", "raftsafe.cli.commands.dev"),
    ("raftsafe.cli.group", "raftsafe.dev.errors"),
    ("raftsafe.cli.commands.chaos", "raftsafe.dev.errors"),
    ("raftsafe.cli.commands.chaos", "raftsafe.dev.chaos.local"),
    ("raftsafe.cli.commands.exposure", "raftsafe.cli.exposure.inquiry"),
}
"""(importer, module) for the imports that an image never reaches, because it refuses their command first."""


def modules(*roots: Path) -> dict[str, Path]:
    files = {path.relative_to(root): path for root in roots for path in (root / "raftsafe").rglob("*.py")}
    assert files
    return {".".join(name.with_suffix("").parts).removesuffix(".__init__"): path for name, path in files.items()}


def imports(name: str, path: Path) -> Iterator[str]:
    """Every name that a module imports, even in a function. Some are not modules."""
    package = name.split(".") if path.stem == "__init__" else name.split(".")[:-1]
    for item in ast.walk(ast.parse(path.read_text())):
        if isinstance(item, ast.Import):
            yield from (each.name for each in item.names)
        elif isinstance(item, ast.ImportFrom):
            parents = package[: len(package) + 1 - item.level] if item.level else []
            yield from (".".join(filter(None, (*parents, item.module, each.name))) for each in item.names)


@pytest.fixture(scope="module")
def graph() -> dict[str, set[str]]:
    return {name: set(imports(name, path)) for name, path in modules(*source_roots()).items()}


@pytest.fixture(scope="module")
def sites(tmp_path_factory) -> dict[str, Path]:
    folders = {name: tmp_path_factory.mktemp(name) for name in images.NAMES}
    for name, folder in folders.items():
        images.install(name, ROOT, folder)
    return folders


@pytest.mark.parametrize("image", images.NAMES)
def test_image_has_every_module_that_its_programs_import_and_no_unused_package(image, sites, graph):
    shipped, reached, missing = modules(sites[image]).keys(), set(), set()
    pending = [("", program) for program in PROGRAMS[image]]
    while pending:
        importer, target = pending.pop()
        parts = target.split(".")
        for name in graph.keys() & {".".join(parts[: end + 1]) for end in range(len(parts))} - reached:
            if name in shipped:
                reached.add(name)
                pending += [(name, each) for each in graph[name]]
            else:
                missing.add((importer, name))
    assert missing == (AFTER_A_REFUSAL if PROGRAMS[image] is STORE else set())
    # A single module may remain unused, but not a whole package.
    assert {name for name in shipped - reached if any(each.startswith(f"{name}.") for each in shipped)} == set()


@pytest.mark.parametrize("image", images.NAMES)
def test_recipe_prunes_its_own_image(image):
    assert (
        f" && statefulset/raftsafe/install/images/prune {image} "
        in (ROOT / f"statefulset/raftsafe/install/images/{image}.Dockerfile").read_text()
    )


@pytest.mark.parametrize("image", images.NAMES)
def test_no_file_keeps_the_mode_that_it_has_in_the_checkout(image):
    """That mode depends on the user's umask. The wheel and `install -m` set their own."""
    recipe = (ROOT / f"statefulset/raftsafe/install/images/{image}.Dockerfile").read_text()
    assert re.findall(r"\b(?:cp|mv) [^&\n]*(?:/build/|statefulset/).*", recipe) == []
    assert re.findall(r"^COPY (?!--from).*", recipe.rpartition("\nFROM ")[2], re.MULTILINE) == []


def python(site: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-E", *arguments], cwd=site, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("command", "arguments", "code", "extra"),
    [
        ("dev", "--nodes 1", 2, "dev"),
        ("chaos local", "", 1, "dev"),
        ("images", "", 2, "cli"),
        ("audit exposure", "--user alice /dev/null", 2, "cli"),
    ],
)
def test_command_that_is_left_out_says_where_to_run_it(sites, command, arguments, code, extra):
    done = python(sites["node"], "-m", "raftsafe.cli", *command.split(), *arguments.split())
    assert (done.returncode, done.stdout) == (code, "")
    assert done.stderr == (
        f"safe: raftsafe's images do not include `safe {command}` (usage)\n"
        f"hint: run it on your own computer, after `pip install 'raftsafe[{extra}]'`\n"
    )


def test_manifests_and_chart_need_no_file_that_is_left_out(sites, tmp_path):
    install = ("-m", "raftsafe.cli", "install")
    printed = python(sites["node"], *install, "--backup", "@daily")
    assert printed.returncode == 0 and "kind: CronJob" in printed.stdout, printed.stderr
    written = python(sites["node"], *install, "--chart", str(tmp_path / "chart"))
    assert written.returncode == 0 and (tmp_path / "chart" / "Chart.yaml").exists(), written.stderr


LOADED_LATER = """
import importlib, pkgutil, sys
for name in sys.argv[1].split():
    importlib.import_module(name)
kept = set(sys.modules)
for name in sys.argv[2].split():
    pkgutil.resolve_name(name)
print(*(name for name in sys.modules.keys() - kept if name.startswith(("kubernetes.client.api.", "kubernetes.client.models."))))
"""


def test_images_keep_every_kubernetes_api_and_model_that_raftsafe_imports(sites, graph):
    script = ast.parse((ROOT / "statefulset/raftsafe/install/images/bytecode").read_text())
    settings = {item.targets[0].id: item.value for item in script.body if isinstance(item, ast.Assign)}
    kept_by = ast.literal_eval(settings["USERS_OF_KUBERNETES"])
    wanted = {name for module in modules(sites["node"]) for name in graph[module] if name.startswith("kubernetes.")}
    assert "kubernetes.client.CoordinationV1Api" in wanted
    done = python(sites["node"], "-c", LOADED_LATER, " ".join(kept_by), " ".join(wanted))
    assert (done.returncode, done.stdout.split()) == (0, []), done.stderr
