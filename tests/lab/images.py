"""Image archives for the lab's machines: raftsafe's images, and images of one static program."""

import contextlib
import hashlib
import json
import os
import re
import shutil
import tempfile
import tomllib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

from .host import ROOT, LabError, UnavailableError, run

NAMES: Final = ("node", "sidecar", "control", "applier")
PACKAGES: Final = ("node", "sidecar", "statefulset")


def names_in(source: Path) -> list[str]:
    """Return the images that these sources have. Releases before 0.7.0 lack the applier."""
    return [name for name in NAMES if (source / "statefulset/raftsafe/install/images" / f"{name}.Dockerfile").exists()]


def tag_of(name: str, source: Path) -> str:
    """Return the tag that the image `name` has if it is built from these sources."""
    return f"localhost/raftsafe/{name}:{_project(source)['version']}"


def _project(source: Path) -> dict[str, Any]:
    return tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["project"]


def build(source: Path, *options: str, names: Sequence[str] = ()) -> list[str]:
    """Run the build script of these sources, which may be a release's, by default for all images. Return their tags."""
    ca = ["-c", os.environ["PIP_CERT"]] if os.environ.get("PIP_CERT") else []
    script = source / "statefulset/raftsafe/install/images/build"
    return _twice(script, "-b", base_image(source), *ca, *options, *(names or names_in(source))).split()


def from_dockerfile(folder: Path, image: str, *more: str) -> str:
    """Build a Dockerfile whose argument BASE names a Debian image, and return its ID. `more`: options of buildah."""
    options = ["-q", "--layers", "--isolation=chroot", "--format=docker", "--build-arg", f"BASE={base_image(ROOT)}"]
    return _twice("buildah", "bud", *options, *more, "-t", image, folder).split()[-1]


def saved(image: str, archive: Path) -> Path:
    """Write an image from buildah's store to an archive."""
    run("buildah", "push", "-q", image, f"docker-archive:{archive}:{image}")
    return archive


def base_image(source: Path) -> str:
    """Return the name of the Debian image for these sources, and make it if necessary."""
    folder = source / "statefulset/raftsafe/install/images"
    (suite,) = re.findall(r"^base=\S+/debian:(\w+)-slim", (folder / "build").read_text(), re.M)
    base = os.environ.get("RAFTSAFE_BASE") or f"localhost/raftsafe/base:{suite}"
    if not os.environ.get("RAFTSAFE_BASE"):
        try:
            _twice(folder / "base", base)
        except LabError as error:
            raise UnavailableError(f"Debian's packages for the base image are not available: {error}") from None
    return base


def _twice(*command: str | Path) -> str:
    """A download may fail once."""
    try:
        return run(*command)
    except LabError:
        return run(*command)


def built(folder: Path, source: Path = ROOT) -> list[Path]:
    """The images exactly as users build them."""
    build(source, "-o", str(folder))
    return [folder / f"{name}.tar" for name in names_in(source)]


def patched(folder: Path, source: Path = ROOT, names: Sequence[str] = ()) -> list[Path]:
    """Images that were built earlier with the same recipes and dependencies, plus a layer with the packages of
    `source`, whose version they get. Without `names`, these are all of its images."""
    project = _project(ROOT)
    bases = {name: _built_earlier(name, project) for name in names or names_in(source)}

    def one(name: str) -> Path:
        archive, image = folder / f"{name}.tar", tag_of(name, source)
        with _committed(bases[name], archive, image) as (_, root):
            (site,) = root.glob("opt/raftsafe/lib/python3*/site-packages")
            install(name, source, site)
            _adapt_launchers(source, root / "opt/raftsafe/bin")
            for package in (each for each in PACKAGES if (site / each).is_dir()):
                compiling = ["-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash"]
                run("chroot", root, "/opt/raftsafe/bin/python", *compiling, f"/{site.relative_to(root)}/{package}")
        return archive

    folder.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor() as pool:
        return list(pool.map(one, bases))


def _adapt_launchers(source: Path, folder: Path) -> None:
    """Make each program in `folder` call the function that `source` names for it, if that differs from today's."""
    todays_targets = _project(ROOT)["scripts"]
    for program, target in _project(source)["scripts"].items():
        launcher = folder / program
        if not launcher.exists() or target == todays_targets.get(program):
            continue
        interpreter_line = launcher.read_text("utf-8").splitlines()[0]
        module, _, function = target.partition(":")
        lines = [interpreter_line, "import sys", f"from {module} import {function}", f"sys.exit({function}())"]
        launcher.write_text("\n".join(lines) + "\n", "utf-8")


def _built_earlier(name: str, project: dict[str, Any]) -> str:
    """Return an image with today's recipe and dependencies, and build it if there is none."""
    others = set(NAMES) - {name}
    recipes = sorted(each for each in (ROOT / "statefulset/raftsafe/install/images").iterdir() if each.is_file())
    digest = hashlib.sha256(json.dumps(project).encode())
    digest.update(b"".join(each.read_bytes() for each in recipes if each.stem not in others))
    prefix = f"localhost/raftsafe-lab/{digest.hexdigest()[:12]}"
    image = f"{prefix}/{name}:{project['version']}"
    if image not in run("buildah", "images", "--format", "{{.Name}}:{{.Tag}}").split():
        build(ROOT, "-r", prefix, names=[name])
    return image


def install(name: str, source: Path, site: Path) -> None:
    """Put into `site` the parts of raftsafe that the image `name` has if it is built from `source`."""
    prune = source / "statefulset/raftsafe/install/images/prune"
    # Before 0.7.0, only the sidecar's image left anything out.
    for package in ("sidecar",) if name == "sidecar" and not prune.exists() else PACKAGES:
        shutil.rmtree(site / package, ignore_errors=True)
        shutil.copytree(source / package, site / package, ignore=shutil.ignore_patterns("__pycache__"))
    if prune.exists():
        run(prune, name, site)


def static(archive: Path, image: str, program: str, code: str, *config: str) -> Path:
    """An image with nothing but /bin/`program`, compiled from this C code. `config`: options of `buildah config`."""
    with _committed("scratch", archive, image) as (container, root), tempfile.TemporaryDirectory() as folder:
        run("gcc", "-static", "-Os", "-s", "-o", f"{folder}/{program}", "-x", "c", "-", stdin=code)
        (root / "bin").mkdir()
        shutil.copy(f"{folder}/{program}", root / "bin")
        for each in (root, root / "bin", root / "bin" / program):
            each.chmod(0o755)
        entrypoint = json.dumps([f"/bin/{program}"])
        run("buildah", "config", "--env", "PATH=/bin", "--entrypoint", entrypoint, *config, container)
    return archive


@contextlib.contextmanager
def _committed(base: str, archive: Path, image: str) -> Iterator[tuple[str, Path]]:
    """A container and its files, to change. The result goes to the archive alone, not into buildah's store."""
    container = run("buildah", "from", "--pull-never", base).strip()
    try:
        yield container, Path(run("buildah", "mount", container).strip())
        archive.unlink(missing_ok=True)
        run("buildah", "commit", "-q", "--format", "docker", container, f"docker-archive:{archive}:{image}")
    finally:
        run("buildah", "rm", container)
