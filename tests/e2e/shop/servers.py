"""The shop's images, and the web servers that can take the place of its Django."""

from __future__ import annotations

import hashlib
import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ...lab import images
from ...lab.lab import Lab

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

    @property
    def image(self) -> str:
        return f"localhost/raftsafe-lab/shop-{self.name}:1"

    @property
    def values(self) -> dict[str, Any]:
        """What differs from the chart's `web`."""
        return {"image": self.image, "command": list(self.command), "probeHeaders": []}

    def load_image(self, lab: Lab) -> None:
        image_id = images.from_dockerfile(HERE / self.name, self.image, *_private_ca_options())
        if not lab.has_image(image_id):
            with tempfile.TemporaryDirectory(prefix="raftsafe-shop-") as folder:
                lab.load(images.saved(self.image, Path(folder, "server.tar")))


def _private_ca_options() -> list[str]:
    """If pip needs a private CA to reach its index, npm gets the same one."""
    ca = os.environ.get("PIP_CERT")
    if not ca:
        return []
    inside = "/etc/ssl/certs/package-index.pem"
    return ["--volume", f"{ca}:{inside}:ro", "--build-arg", f"NODE_EXTRA_CA_CERTS={inside}"]


NEXTJS: Final = Server("nextjs", ("node", "server.js"))
RAILS: Final = Server(
    "rails",
    ("puma", "--port=8080", "--threads=1:32", "/code/config.ru"),
    check_options="header=X-Forwarded-Proto:https",
)
SERVERS: Final = (NEXTJS, RAILS)
