"""The images that were published together with this copy of raftsafe.

The release script adds IMAGES_FILE to the wheel. A checkout has no such file, and uses the images that it builds.
"""

import json
from pathlib import Path
from typing import Final

IMAGES_FILE: Final = Path(__file__).with_name("released.json")
"""A JSON object that maps node, control, sidecar and applier to REPOSITORY:TAG@DIGEST."""


def image(name: str, chosen: str | None = None) -> str | None:
    """Return the image that the user chose, or else the released image with this name, or None in a checkout."""
    if chosen is not None or not IMAGES_FILE.exists():
        return chosen
    return str(json.loads(IMAGES_FILE.read_bytes())[name])
