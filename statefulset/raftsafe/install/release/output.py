"""The output directory, through which the steps pass their results.

images/ARCH/NAME/            an image as an OCI image layout
images/ARCH/NAME.spdx.json   its SBOM
images/ARCH/commit           the commit that these were built from
indexes/NAME/                the images of all architectures under one index, as an OCI image layout
files/                       what users download
"""

import dataclasses
import shutil
from pathlib import Path
from typing import Final

from raftsafe.install.release.tools import ReleaseError

IMAGE_NAMES: Final = ("node", "sidecar", "control", "applier")
COMMIT_FILE: Final = "commit"
IMAGE_LIST: Final = "images.txt"
"""One REPOSITORY:TAG@DIGEST for each of IMAGE_NAMES, in `files`."""
CHECKSUMS: Final = "SHA256SUMS"


@dataclasses.dataclass(frozen=True)
class Output:
    root: Path

    @property
    def files(self) -> Path:
        return self.root / "files"

    def index(self, name: str) -> Path:
        return self.root / "indexes" / name

    def build(self, architecture: str) -> Path:
        return self.root / "images" / architecture

    def builds(self) -> list[Path]:
        """Return the directories of the architectures whose images are complete."""
        return sorted(path.parent for path in self.root.glob(f"images/*/{COMMIT_FILE}"))

    def built_commit(self) -> str:
        """Return the hash of the commit that the images were built from. Raise ReleaseError unless there is one."""
        hashes = {(build / COMMIT_FILE).read_text("ascii").strip() for build in self.builds()}
        if not hashes:
            raise ReleaseError(f"{self.root} contains no images; run the step `images` first")
        if len(hashes) > 1:
            raise ReleaseError(f"the images in {self.root} are from different commits; build them again")
        return hashes.pop()


def recreate(directory: Path) -> Path:
    """Create a directory, without the results of an earlier run, and return it."""
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    return directory
