"""Row `images`: the size of a store's images on disk, if they have been built on this host."""

import json
import shutil
import subprocess
import tomllib
from collections.abc import Callable
from pathlib import Path

from ..plan import FootprintPlan
from ..runner import LeftOut
from ..table import Line, Sample

PROJECT = Path(__file__).parents[3] / "pyproject.toml"
IMAGES = ("node", "sidecar", "control")
UNITS = {"B": 1e-6, "KB": 1e-3, "kB": 1e-3, "MB": 1.0, "GB": 1e3}


def run(_: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    if shutil.which("buildah") is None:
        raise LeftOut("buildah is not here; statefulset/raftsafe/install/images/build makes the images with it")
    said("images: asking buildah")
    tag = tomllib.loads(PROJECT.read_text("utf-8"))["project"]["version"]
    found = {name: size(f"localhost/raftsafe/{name}:{tag}") for name in IMAGES}
    if missing := [name for name, has in found.items() if has is None]:
        raise LeftOut(f"{', '.join(missing)} {tag} not built here; statefulset/raftsafe/install/images/build does it")
    return [
        Line("images", f"image {name} {tag}, unpacked", "MB", Sample.of([has]))
        for name, has in found.items()
        if has is not None
    ]


def size(reference: str) -> float | None:
    """MB of all its layers, None if there is no such image."""
    asked = ["buildah", "images", "--json", reference]
    done = subprocess.run(asked, capture_output=True, text=True, check=False)
    return read_size(json.loads(done.stdout)[0]["size"]) if done.returncode == 0 else None


def read_size(text: str) -> float:
    """MB, of "141 MB" as buildah has it."""
    number, unit = text.split()
    return float(number) * UNITS[unit]
