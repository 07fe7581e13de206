"""The shop's images, and the web servers that can take the place of the one in shop.c."""

import hashlib
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ...lab import images
from ...lab.lab import Lab
from ..applications.runtimes import NODEJS
from ..applications.workloads import IMAGE as EXAMPLES_IMAGE
from .traffic import FROM_INGRESS

HERE: Final = Path(__file__).parent
SHOP_CODE: Final = (HERE / "shop.c").read_text()
SHOP_IMAGE: Final = f"localhost/raftsafe-lab/shop:{hashlib.sha256(SHOP_CODE.encode()).hexdigest()[:12]}"


def load_shop_image(lab: Lab) -> None:
    if not lab.has_image(SHOP_IMAGE):
        with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
            lab.load(images.static(Path(folder, "shop.tar"), SHOP_IMAGE, "shop", SHOP_CODE))


@dataclass(frozen=True)
class Server:
    name: str
    """Also that of the folder with its Dockerfile."""
    command: tuple[str, ...]
    build: Callable[[Path, str], str] = images.from_dockerfile
    """Takes the folder and the image's name, and returns the image's ID."""

    @property
    def image(self) -> str:
        return f"localhost/raftsafe-lab/shop-{self.name}:1"

    @property
    def values(self) -> dict[str, Any]:
        """What differs from the chart's `web`."""
        return {"image": self.image, "command": list(self.command)}

    def load_image(self, lab: Lab) -> None:
        image_id = self.build(HERE / self.name, self.image)
        if not lab.has_image(image_id):
            with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
                lab.load(images.saved(self.image, Path(folder, "server.tar")))


NEXTJS: Final = Server("nextjs", ("node", "server.js"), build=NODEJS.build_on)
RAILS: Final = Server("rails", ("puma", "--port=8080", "--threads=1:32", "/code/config.ru"))
SERVERS: Final = (NEXTJS, RAILS)

DJANGO: Final = {
    "image": EXAMPLES_IMAGE,
    # Each request that waits for the provider needs a thread.
    "command": [
        *("gunicorn", "--no-control-socket", "--bind=:8080", "--threads=64", "--timeout=120"),
        *("--chdir=/django", "shop:application"),
    ],
    "warmUpSeconds": 20,
    "probeHeaders": [{"name": name, "value": value} for name, value in FROM_INGRESS.items()],
}
"""The chart's `web` for chart/files/shop.py."""
