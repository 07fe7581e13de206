"""Prints what each image contains: raftsafe's own lines, the other Python packages, and the unpacked size.

python -m tests.packaging.images.figures IMAGE...      images in Buildah's store; needs root
"""

import sys
from pathlib import Path

from ...lab.host import run
from ...lab.images import PACKAGES


def describe(root: Path) -> str:
    (site,) = root.glob("opt/raftsafe/lib/python3*/site-packages")
    lines = sum(path.read_bytes().count(b"\n") for package in PACKAGES for path in (site / package).rglob("*.py"))
    packages = [path for path in site.glob("*.dist-info") if not path.name.startswith("raftsafe-")]
    size = sum(path.stat().st_size for path in root.rglob("*") if not path.is_symlink() and path.is_file())
    return f"{lines:,} lines, {len(packages)} packages, {size / (1 << 20):.0f} MiB"


def main() -> None:
    for image in sys.argv[1:]:
        container = run("buildah", "from", "--pull-never", image).strip()
        try:
            print(f"{image}: {describe(Path(run('buildah', 'mount', container).strip()))}")
        finally:
            run("buildah", "rm", container)


if __name__ == "__main__":
    main()
