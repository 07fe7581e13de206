"""Base images for the Dockerfiles that start from the official image of Python or Node.js.

The lab pulls from no image registry, and Debian has neither version. So it adds conda-forge's build to its own Debian.
"""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from ...lab import images
from ...lab.host import UnavailableError

CA_IN_BUILD: Final = "/mnt/package-index.pem"


@dataclass(frozen=True)
class Runtime:
    package: str
    version: str
    programs: tuple[str, ...]
    """What the official image has in /usr/local/bin, as far as the Dockerfiles use it."""

    def build_on(self, folder: Path, image: str) -> str:
        """Build the Dockerfile in `folder` with this runtime as its BASE, and return the image's ID."""
        return images.from_dockerfile(folder, image, "--build-arg", f"BASE={self._base()}", *_private_ca_options())

    def _base(self) -> str:
        micromamba = shutil.which("micromamba")
        if micromamba is None:
            raise UnavailableError(f"micromamba must be on PATH, to install {self.package} from conda-forge")
        image = f"localhost/raftsafe-lab/{self.package}:{self.version}"
        images.from_dockerfile(
            Path(__file__).with_name("runtime"),
            image,
            *("--volume", f"{micromamba}:/mnt/micromamba:ro"),
            *("--build-arg", f"PACKAGE={self.package}={self.version}"),
            *("--build-arg", f"PROGRAMS={' '.join(self.programs)}"),
            *_private_ca_options(),
        )
        return image


def _private_ca_options() -> list[str]:
    """If the host's pip needs a private CA to reach its index, the installers in a build get the same one."""
    ca = os.environ.get("PIP_CERT")
    if not ca:
        return []
    return [
        *("--volume", f"{ca}:{CA_IN_BUILD}:ro"),
        *("--build-arg", f"PIP_CERT={CA_IN_BUILD}"),
        *("--build-arg", f"NODE_EXTRA_CA_CERTS={CA_IN_BUILD}"),
    ]


PYTHON: Final = Runtime("python", "3.15", ("python3",))
NODEJS: Final = Runtime("nodejs", "26", ("node", "npm"))
