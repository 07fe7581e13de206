"""Run the release script, and compare two builds of the current commit."""

import hashlib
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from raftsafe.install.release.output import IMAGE_LIST, Output

from ...checkout import SOURCE_PATH
from ...lab import images
from ...lab.host import ROOT, LabError, run

SCRIPT: Final = ("env", "-C", ROOT, f"PYTHONPATH={SOURCE_PATH}", sys.executable, "-m", "raftsafe.install.release")
"""The script releases the repository that it lies in, so an installed copy would not do."""
STAGGER_SECONDS: Final = 5
"""The builds overlap, so that they get the same Debian packages, but their clocks must differ."""


def build_twice(first: Output, second: Output) -> None:
    """Build and package the current commit twice. Raise LabError unless the results are the same.

    The script builds in an empty store and a new directory each time, so the builds share nothing but the base image.
    """
    base = _base_image(first.root.with_name("base.tar"))

    def build(output: Output, umask: str, time_zone: str) -> None:
        shutil.rmtree(output.root, ignore_errors=True)
        options = ["--registry", "registry.example/raftsafe", "--output", output.root, "--base", base]
        run("sh", "-c", f'umask {umask}; TZ={time_zone} exec "$@"', "sh", *SCRIPT, "images", "package", *options)

    with ThreadPoolExecutor() as pool:
        running = pool.submit(build, first, "022", "UTC")
        time.sleep(STAGGER_SECONDS)
        build(second, "077", "JST-9")
        running.result()

    expected, actual = digests(first), digests(second)
    print(f"commit {first.built_commit()}")
    for name, digest in expected.items():
        print(f"{name}\n  first   {digest}\n  second  {actual.get(name)}")
    if expected != actual:
        raise LabError(f"the builds in {first.root} and {second.root} differ")


def digests(output: Output) -> dict[str, str]:
    """Return the digests of the images, the wheel, the chart and install.yaml. An SBOM records when it was written."""
    result = dict(reference.split("@") for reference in (output.files / IMAGE_LIST).read_text().split())
    for pattern in ("*.whl", "*.tgz", "install.yaml"):
        (path,) = output.files.glob(pattern)
        result[path.name] = f"sha256:{hashlib.sha256(path.read_bytes()).hexdigest()}"
    return result


def _base_image(archive: Path) -> str:
    """Return the base image, or an archive of it if only this host has it."""
    base = images.base_image(ROOT)
    if not base.startswith("localhost/"):
        return base
    archive.unlink(missing_ok=True)
    return str(images.saved(base, archive))
