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

from ..checkout import FOLDERS, source_roots
from .host import ROOT, LabError, UnavailableError, run

NAMES: Final = ("node", "sidecar", "control", "applier")
OLD_TAG: Final = "0.10.99"
"""The tag of another commit's images. Its version would not do, because that may be the checkout's too. The tag looks
like a release's, because an upgrade keeps an image with any other tag."""
PACKAGES: Final = ("raftsafe", *FOLDERS)
"""What an image of any commit may have in its site-packages: the one package, or the three of 0.11.0."""


def tag_of(name: str, source: Path) -> str:
    """Return the name and tag that the image `name` gets if it is built from these sources."""
    return f"localhost/raftsafe/{name}:{_tag(source)}"


def install_options(tag: str) -> list[str]:
    """Return the options with which `safe install` names the images with this tag."""
    options = {"--image": "node", "--control-image": "control", "--sidecar-image": "sidecar"}
    return [f"{option}=localhost/raftsafe/{name}:{tag}" for option, name in options.items()]


def _tag(source: Path) -> str:
    return _project(ROOT)["version"] if source == ROOT else OLD_TAG


def _recipes(source: Path) -> Path:
    """Return the folder with the Dockerfiles of these sources. The second is that of 0.11.0."""
    folder = source / "statefulset/raftsafe/install/images"
    return folder if folder.is_dir() else source / "statefulset/images"


def _project(source: Path) -> dict[str, Any]:
    return tomllib.loads((source / "pyproject.toml").read_text("utf-8"))["project"]


def build(source: Path, *options: str, names: Sequence[str] = NAMES) -> list[str]:
    """Run the build script of these sources, which may be a release's, by default for all images. Return their tags."""
    ca = ["-c", os.environ["PIP_CERT"]] if os.environ.get("PIP_CERT") else []
    script = _recipes(source) / "build"
    return _twice(script, "-b", base_image(source), "-t", _tag(source), *ca, *options, *names).split()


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
    folder = _recipes(source)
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
    return [folder / f"{name}.tar" for name in NAMES]


def patched(folder: Path, source: Path = ROOT, names: Sequence[str] = NAMES) -> list[Path]:
    """Images that were built earlier with the same recipes and dependencies, plus a layer with the packages of
    `source`."""
    project = _project(ROOT)
    bases = {name: _built_earlier(name, project) for name in names}

    def one(name: str) -> Path:
        archive, image = folder / f"{name}.tar", tag_of(name, source)
        with _committed(bases[name], archive, image) as (_, root):
            (site,) = root.glob("opt/raftsafe/lib/python3*/site-packages")
            install(name, source, site)
            _adapt_launchers(source, root / "opt/raftsafe")
            if name == "sidecar" and source != ROOT:
                _compile_safe_env(source, root / "opt/raftsafe/libexec/safe-env")
            for package in (each for each in PACKAGES if (site / each).is_dir()):
                compiling = ["-m", "compileall", "-q", "--invalidation-mode", "unchecked-hash"]
                run("chroot", root, "/opt/raftsafe/bin/python", *compiling, f"/{site.relative_to(root)}/{package}")
        return archive

    folder.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor() as pool:
        return list(pool.map(one, bases))


def _adapt_launchers(source: Path, prefix: Path) -> None:
    """Make each program below `prefix` call the function that `source` names for it, if that differs from today's."""
    todays_targets = _project(ROOT)["scripts"]
    for program, target in _project(source)["scripts"].items():
        # The sidecar's image has a shell script in bin/, which runs the launcher in libexec/.
        launcher = prefix / "libexec" / program
        if not launcher.exists():
            launcher = prefix / "bin" / program
        if not launcher.exists() or target == todays_targets.get(program):
            continue
        interpreter_line = launcher.read_text("utf-8").splitlines()[0]
        module, _, function = target.partition(":")
        lines = [interpreter_line, "import sys", f"from {module} import {function}", f"sys.exit({function}())"]
        launcher.write_text("\n".join(lines) + "\n", "utf-8")


def _compile_safe_env(source: Path, program: Path) -> None:
    """A sidecar writes the variables where the `safe-env` of its own commit looks for them."""
    run("musl-gcc", "-std=gnu11", "-Os", "-static", "-s", "-o", program, _recipes(source) / "safe-env.c")


def _built_earlier(name: str, project: dict[str, Any]) -> str:
    """Return an image with today's recipe and dependencies, and build it if there is none."""
    others = set(NAMES) - {name}
    recipes = sorted(each for each in _recipes(ROOT).iterdir() if each.is_file())
    digest = hashlib.sha256(json.dumps(project).encode())
    digest.update(b"".join(each.read_bytes() for each in recipes if each.stem not in others))
    prefix = f"localhost/raftsafe-lab/{digest.hexdigest()[:12]}"
    image = f"{prefix}/{name}:{project['version']}"
    if image not in run("buildah", "images", "--format", "{{.Name}}:{{.Tag}}").split():
        build(ROOT, "-r", prefix, names=[name])
    return image


def install(name: str, source: Path, site: Path) -> None:
    """Put into `site` the parts of raftsafe that the image `name` has if it is built from `source`."""
    for package in PACKAGES:
        shutil.rmtree(site / package, ignore_errors=True)
    for root in source_roots(source):
        for package in ("raftsafe",) if root != source else FOLDERS:
            without_bytecode = shutil.ignore_patterns("__pycache__")
            shutil.copytree(root / package, site / package, ignore=without_bytecode, dirs_exist_ok=True)
    run(_recipes(source) / "prune", name, site)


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
