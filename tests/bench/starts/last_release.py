"""The sidecar's image of the last release, for pods that start beside those of this one."""

import tempfile
from pathlib import Path

from ...lab import images
from ...lab.lab import Lab
from ...process.upgrade import builds
from ..runner import LeftOut


def load_sidecar(lab: Lab) -> str:
    """Load the image into the lab, and return its name. It is built like the current one, so only the code differs."""
    with tempfile.TemporaryDirectory(prefix="raftsafe-startup-") as temporary:
        folder = Path(temporary)
        try:
            source = builds.unpacked(builds.LAST_RELEASE, folder / "source")
        except builds.Missing as error:
            raise LeftOut(str(error)) from None
        lab.load(*images.patched(folder / "images", source, names=["sidecar"]))
    return images.tag_of("sidecar", source)
