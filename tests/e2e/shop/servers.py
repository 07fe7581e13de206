"""The shop's images, and the web servers that can take the place of its Django."""

import hashlib
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ...lab import images
from ...lab.lab import Lab
from ..applications.runtimes import NODEJS

HERE: Final = Path(__file__).parent
JOBS_CODE: Final = (HERE / "jobs.c").read_text()
JOBS_IMAGE: Final = f"localhost/raftsafe-lab/shop:{hashlib.sha256(JOBS_CODE.encode()).hexdigest()[:12]}"


def load_jobs_image(lab: Lab) -> None:
    if not lab.has_image(JOBS_IMAGE):
        with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
            lab.load(images.static(Path(folder, "shop.tar"), JOBS_IMAGE, "shop", JOBS_CODE))


@dataclass(frozen=True)
class Server:
    name: str
    """Also that of the folder with its Dockerfile."""
    command: tuple[str, ...]
    check_options: str = ""
    build: Callable[[Path, str], str] = images.from_dockerfile
    """Takes the folder and the image's name, and returns the image's ID."""

    @property
    def image(self) -> str:
        return f"localhost/raftsafe-lab/shop-{self.name}:1"

    @property
    def values(self) -> dict[str, Any]:
        """What differs from the chart's `web`."""
        return {"image": self.image, "command": list(self.command), "probeHeaders": []}

    def load_image(self, lab: Lab) -> None:
        image_id = self.build(HERE / self.name, self.image)
        if not lab.has_image(image_id):
            with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
                lab.load(images.saved(self.image, Path(folder, "server.tar")))


NEXTJS: Final = Server("nextjs", ("node", "server.js"), build=NODEJS.build_on)
RAILS: Final = Server(
    "rails",
    ("puma", "--port=8080", "--threads=1:32", "/code/config.ru"),
    check_options="header=X-Forwarded-Proto:https",
)
SERVERS: Final = (NEXTJS, RAILS)
