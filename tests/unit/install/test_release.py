"""The parts of the release script that need no registry, and the commands of a released wheel."""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from raftsafe.cli.doctor import commands
from raftsafe.cli.run import run
from raftsafe.control.controller.run import is_custom_image
from raftsafe.install import manifests, released
from raftsafe.install.release import files, index, publish
from raftsafe.install.release.__main__ import main, parse_arguments
from raftsafe.install.release.output import IMAGE_NAMES, Output
from raftsafe.install.release.tools import ReleaseError, install_locked
from raftsafe.version import VERSION

from ...e2e.release.manual import block
from ...packaging.images.audit_base import pinned_base

ROOT = Path(__file__).parents[3]
RELEASED = {name: f"r.example/team/{name}:{VERSION}@sha256:{str(n) * 64}" for n, name in enumerate(IMAGE_NAMES)}
INSTALLED = {name: RELEASED[name] for name in ("node", "sidecar", "control")}


def write_files(directory: Path, contents: dict[str, str]) -> Path:
    for name, text in contents.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    return directory


@pytest.fixture
def released_wheel(tmp_path, monkeypatch):
    monkeypatch.setattr(released, "IMAGES_FILE", tmp_path / "released.json")
    released.IMAGES_FILE.write_text(json.dumps(RELEASED))
    commands.default_manifests.cache_clear()
    yield
    commands.default_manifests.cache_clear()


def images_in(text: str) -> set[str]:
    return set(re.findall(r"\S+/(?:node|sidecar|control|applier):\S+", text))


@pytest.mark.extended
@pytest.mark.usefixtures("released_wheel")
class TestReleasedWheel:
    def test_install_names_every_image_by_digest(self, capsys):
        assert run(["install", "--backup", "@daily"]) == 0
        assert images_in(capsys.readouterr().out) == set(INSTALLED.values())

    @pytest.mark.parametrize(
        ("name", "option"), [("node", "--image"), ("control", "--control-image"), ("sidecar", "--sidecar-image")]
    )
    def test_an_image_option_replaces_the_released_image_and_its_digest(self, name, option, capsys):
        chosen = f"mine.example/{name}:fix"
        assert run(["install", "--backup", "@daily", option, chosen]) == 0
        assert images_in(capsys.readouterr().out) == set((INSTALLED | {name: chosen}).values())

    def test_an_empty_image_option_is_refused(self):
        assert run(["install", "--image", ""]) == 2

    def test_doctor_expects_the_released_images(self):
        assert images_in(manifests.render(list(commands.default_manifests()))) == set(INSTALLED.values())


@pytest.mark.extended
def test_the_script_needs_only_the_standard_library_and_the_folder_that_the_workflow_names():
    workflow = (ROOT / ".github/workflows/release.yml").read_text()
    (folder,) = set(re.findall(r"PYTHONPATH=(\S+) \S+ -m raftsafe.install.release", workflow))
    command = [sys.executable, "-S", "-m", "raftsafe.install.release", "--help"]
    done = subprocess.run(command, cwd=ROOT, env={"PYTHONPATH": folder}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_a_module_in_the_working_directory_does_not_replace_a_tool(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    (tmp_path / "venv.py").write_text("raise SystemExit('imported from the working directory')")
    (tmp_path / "empty.lock").touch()
    assert (install_locked(tmp_path / "empty.lock", tmp_path / "tools") / "pip").exists()


def test_the_released_manual_names_the_released_applier(tmp_path):
    def appliers(directory):
        texts = (path.read_text() for pattern in ("*.md", "*.yaml") for path in directory.rglob(pattern))
        return {image for text in texts for image in re.findall(r"image: (\S+/applier:\S+)", text)}

    manual = shutil.copytree(ROOT / "docs", tmp_path / "docs")
    assert appliers(manual) == {f"localhost/raftsafe/applier:{VERSION}"}
    files.name_applier_image(manual, VERSION, RELEASED["applier"])
    assert appliers(manual) == {RELEASED["applier"]}


def test_the_webhook_recognizes_the_released_sidecar_with_its_digest():
    assert not is_custom_image(RELEASED["sidecar"])
    assert is_custom_image(RELEASED["sidecar"].replace(VERSION, "templates"))


def test_index_lists_each_architecture_in_a_fixed_order(tmp_path):
    layouts = {}
    for architecture, checksum in (("arm64", "b" * 64), ("amd64", "a" * 64)):
        listing = {"manifests": [{"mediaType": "m", "digest": f"sha256:{checksum}", "size": 1, "annotations": {}}]}
        contents = {"index.json": json.dumps(listing), f"blobs/sha256/{checksum}": architecture}
        layouts[architecture] = write_files(tmp_path / architecture, contents)

    digest = index.join(layouts, tmp_path / "joined")

    def blob(digest):
        return (tmp_path / "joined/blobs" / digest.replace(":", "/")).read_bytes()

    assert digest == f"sha256:{hashlib.sha256(blob(digest)).hexdigest()}"
    listed = [
        (each["platform"]["architecture"], blob(each["digest"])) for each in json.loads(blob(digest))["manifests"]
    ]
    assert listed == [("amd64", b"amd64"), ("arm64", b"arm64")]
    assert index.join(dict(reversed(layouts.items())), tmp_path / "again") == digest


def test_chart_archive_does_not_depend_on_times_modes_or_order(tmp_path):
    contents = {"Chart.yaml": "name: raftsafe", "templates/a.yaml": "a", "values.yaml": ""}
    first = write_files(tmp_path / "first/raftsafe", contents)
    second = write_files(tmp_path / "second/raftsafe", dict(reversed(contents.items())))
    (second / "Chart.yaml").chmod(0o600)
    os.utime(second / "Chart.yaml", (1, 1))

    packed = files.archive(first, 1_000_000)

    assert files.archive(second, 1_000_000) == packed
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        unpacked = {entry.name: tar.extractfile(entry).read().decode() for entry in tar}
    assert unpacked == {f"raftsafe/{name}": text for name, text in contents.items()}


@pytest.mark.parametrize(
    ("commits", "message"),
    [({}, "contains no images"), ({"images/amd64/commit": "a", "images/arm64/commit": "b"}, "different commits")],
)
def test_package_needs_images_of_exactly_one_commit(tmp_path, capsys, commits, message):
    assert main(["package", "--registry", "r.example/team", "--output", str(write_files(tmp_path, commits))]) == 1
    assert message in capsys.readouterr().err


def test_publish_refuses_files_that_name_another_registry(tmp_path):
    output = Output(write_files(tmp_path, {"files/SHA256SUMS": "", "files/images.txt": "\n".join(RELEASED.values())}))
    assert publish.packaged_images(output, "r.example/team") == list(RELEASED.values())
    with pytest.raises(ReleaseError, match=r"name images in r\.example/team"):
        publish.packaged_images(output, "r.example")


@pytest.mark.parametrize("registry", ["ghcr.io/a-b/c.d", "localhost", "registry:5000/a", "10.0.0.1:5000"])
def test_registry_can_be_any_host_with_a_path(registry):
    assert parse_arguments(["--registry", registry, "--keyless"]).registry == registry


@pytest.mark.parametrize(
    "arguments",
    [
        "--keyless",
        "--registry r.example/team",
        "--registry r.example/team --key k --keyless",
        "package --registry r.example/Team",
        "package --registry https://r.example",
        "package --registry r.example/",
        "package --registry team/raftsafe",
        "image",
    ],
)
def test_wrong_usage_is_refused_before_any_step(arguments):
    with pytest.raises(SystemExit, match="2"):
        parse_arguments(arguments.split())


@pytest.mark.parametrize("name", IMAGE_NAMES)
def test_each_dockerfile_pins_the_base_image_of_the_build_script(name):
    assert re.fullmatch(r"\S+:\S+@sha256:[0-9a-f]{64}", pinned_base())
    assert (
        f"\nARG BASE={pinned_base()}\n" in (ROOT / f"statefulset/raftsafe/install/images/{name}.Dockerfile").read_text()
    )


def test_the_manual_has_every_block_that_the_rehearsal_types():
    source = (ROOT / "tests/e2e/release/checks.py").read_text().replace("(RELEASES,", '("docs/install.md",')
    source = source.replace("(CHECKLIST,", '(".github/CONTRIBUTING.md",')
    blocks = re.findall(r'block\("(\S+)", "(\w+)"\)', source)
    assert blocks
    assert all(block(page, name).strip() for page, name in blocks)
