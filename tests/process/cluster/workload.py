"""The secrets of the workload demo/web in `safe dev`, and the files in its pod."""

import base64
import contextlib
import json
from pathlib import Path
from typing import Any

from raftsafe.dev.harness import DevCluster


def put(cluster: DevCluster, name: str, value: bytes) -> int:
    body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": ["demo/web"]}
    return int(cluster.client(20.0).change("PUT", f"/v1/secrets/demo/{name}", body=body).data["version"])


def files(mount: Path) -> dict[str, bytes]:
    """All of one moment: the folder may be exchanged while it is read."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            return {path.name: path.read_bytes() for path in mount.iterdir() if not path.name.startswith("..")}


def status(mount: Path) -> dict[str, Any]:
    found = json.loads((mount / "..status.json").read_text())
    assert isinstance(found, dict)
    return found


def first_finding(cluster: DevCluster) -> str:
    """What `safe doctor` reports first, with its remedy."""
    first = json.loads(cluster.safe("doctor", "--json").out)["checks"][0]
    return f"{first['what']} -> {first['remedy']}"
