"""The source files of the package `raftsafe`, from all three of its folders."""

from pathlib import Path

from ...checkout import ROOT


def sources() -> dict[str, Path]:
    """Return each file by its path in the package, such as `node/app.py`."""
    packages = [ROOT / top / "raftsafe" for top in ("node", "sidecar", "statefulset")]
    return {path.relative_to(package).as_posix(): path for package in packages for path in package.rglob("*.py")}
