"""The step `images`: build the images and their SBOMs for this host's architecture."""

import json
import tempfile
from pathlib import Path

from raftsafe.install.release.commit import Commit, has_uncommitted_changes
from raftsafe.install.release.output import COMMIT_FILE, IMAGE_NAMES, Output, recreate
from raftsafe.install.release.tools import install_locked, report, require, run


def build(output: Output, base: str | None, ca: str | None) -> None:
    """Build from the current commit. `base` replaces the pinned base image, and `ca` is that of the package index."""
    require("buildah", "git")
    commit = Commit.read("HEAD")
    if has_uncommitted_changes():
        report("warning: uncommitted changes are not part of the release")
    with tempfile.TemporaryDirectory(prefix="raftsafe-release-") as temporary:
        scratch = Path(temporary)
        recipes = commit.export(scratch / "source") / "statefulset/raftsafe/install/images"
        env = {"CONTAINERS_STORAGE_CONF": str(_empty_storage(scratch)), "SOURCE_DATE_EPOCH": str(commit.timestamp)}
        architecture = json.loads(run("buildah", "info", env=env))["host"]["arch"]
        directory = recreate(output.build(architecture))
        report(f"building {commit.version} from {commit.hash} for {architecture}")
        options = [*(("-b", base) if base else ()), *(("-c", ca) if ca else ())]
        built = run(recipes / "build", "-e", "buildah", *options, *IMAGE_NAMES, env=env).split()
        syft = install_locked(recipes / "materials.lock", scratch / "tools") / "syft"
        for name, image in zip(IMAGE_NAMES, built, strict=True):
            run("buildah", "push", "--quiet", image, f"oci:{directory / name}", env=env)
            _write_sbom(syft, directory / name, commit.version)
    (directory / COMMIT_FILE).write_text(f"{commit.hash}\n", "ascii")


def _empty_storage(scratch: Path) -> Path:
    """Write a configuration that gives buildah an empty store, so that no cached layer brings outdated packages."""
    settings = {
        "driver": "overlay",
        "graphroot": str(scratch / "storage"),
        "runroot": str(scratch / "run"),
        # Otherwise the store stays mounted, and cannot be removed.
        "options.overlay.skip_mount_home": "true",
    }
    path = scratch / "storage.conf"
    path.write_text("[storage]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items()))
    return path


def _write_sbom(syft: Path, layout: Path, version: str) -> None:
    """List an image's packages with their versions and licenses, as SPDX, beside its layout."""
    naming = ["--source-name", f"raftsafe-{layout.name}", "--source-version", version]
    target = f"spdx-json={layout}.spdx.json"
    run(syft, "scan", "--quiet", f"oci-dir:{layout}", *naming, "-o", target, env={"SYFT_CHECK_FOR_APP_UPDATE": "false"})
