"""The step `package`: write the wheel, the chart and install.yaml, which name the images by digest."""

import gzip
import hashlib
import io
import json
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

from raftsafe.install import released
from raftsafe.install.release import index
from raftsafe.install.release.commit import Commit
from raftsafe.install.release.output import CHECKSUMS, IMAGE_LIST, IMAGE_NAMES, Output, recreate
from raftsafe.install.release.tools import install_locked, report, run


def package(output: Output, registry: str) -> None:
    """Write `output.files` for a release in this registry, from the commit that the images were built from."""
    commit = Commit.read(output.built_commit())
    report(f"packaging {commit.version} for {', '.join(build.name for build in output.builds())}")
    files = recreate(output.files)
    references = {}
    for name in IMAGE_NAMES:
        digest = index.join({build.name: build / name for build in output.builds()}, recreate(output.index(name)))
        references[name] = f"{registry}/{name}:{commit.version}@{digest}"
        for build in output.builds():
            shutil.copyfile(build / f"{name}.spdx.json", files / f"{name}-{build.name}.spdx.json")
    (files / IMAGE_LIST).write_text("".join(f"{reference}\n" for reference in references.values()), "ascii")

    with tempfile.TemporaryDirectory(prefix="raftsafe-release-") as temporary:
        scratch = Path(temporary)
        source = commit.export(scratch / "source")
        # From here on, these sources are the released ones: their `safe install` uses the digests.
        package = source / "statefulset/raftsafe/install"
        (package / released.IMAGES_FILE.name).write_text(json.dumps(references, indent=2), "ascii")
        name_applier_image(source / "docs", commit.version, references["applier"])
        hatchling = install_locked(package / "images/build.lock", scratch / "tools") / "hatchling"
        build_time = {"SOURCE_DATE_EPOCH": str(commit.timestamp)}
        run(hatchling, "build", "--target", "wheel", "--directory", files, cwd=source, env=build_time)
        (files / "install.yaml").write_text(_safe_install(source), "utf-8")
        _safe_install(source, "--chart", str(scratch / "raftsafe"))
        (files / chart_file_name(commit.version)).write_bytes(archive(scratch / "raftsafe", commit.timestamp))
    (files / CHECKSUMS).write_text(checksums(files), "ascii")


def chart_file_name(version: str) -> str:
    return f"raftsafe-{version}.tgz"


def name_applier_image(manual: Path, version: str, reference: str) -> None:
    """Make the manual's manifests, which the wheel includes, name the released image instead of a locally built one."""
    local = f"image: localhost/raftsafe/applier:{version}\n".encode()
    for path in (*manual.rglob("*.md"), *manual.rglob("*.yaml")):
        path.write_bytes(path.read_bytes().replace(local, f"image: {reference}\n".encode()))


def _safe_install(source: Path, *options: str) -> str:
    """Run `safe install` from these sources and without a cluster, and return its output."""
    command = [sys.executable, "-B", "-P", "-m", "raftsafe.cli", "install", *options]
    roots = [str(source / root) for root in ("node", "sidecar", "statefulset")]
    return run(*command, cwd=source, env={"PYTHONPATH": ":".join(roots), "KUBECONFIG": "/dev/null"})


def archive(directory: Path, timestamp: int) -> bytes:
    """Pack a chart so that the bytes depend only on names and contents. `helm package` records the current time."""
    tar_bytes = io.BytesIO()
    with tarfile.open(fileobj=tar_bytes, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for path in sorted(path for path in directory.rglob("*") if path.is_file()):
            contents = path.read_bytes()
            entry = tarfile.TarInfo(path.relative_to(directory.parent).as_posix())
            entry.size = len(contents)
            entry.mtime = timestamp
            tar.addfile(entry, io.BytesIO(contents))
    return gzip.compress(tar_bytes.getvalue(), mtime=timestamp)


def checksums(directory: Path) -> str:
    """List the SHA-256 of each file in a directory, as `sha256sum --check` reads it."""
    paths = sorted(directory.iterdir())
    return "".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in paths)
