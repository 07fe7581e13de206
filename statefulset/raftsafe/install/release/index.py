"""Join the images of several architectures under one OCI image index.

This needs no registry, so the digests are known before anything is published.
"""

import hashlib
import json
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

INDEX_TYPE: Final = "application/vnd.oci.image.index.v1+json"


def join(layouts: Mapping[str, Path], target: Path) -> str:
    """Copy each architecture's OCI image layout into `target`, add an index of the images, and return its digest."""
    manifests = []
    for architecture, layout in sorted(layouts.items()):
        shutil.copytree(layout, target, dirs_exist_ok=True)
        (image,) = json.loads((layout / "index.json").read_bytes())["manifests"]
        descriptor = {key: image[key] for key in ("mediaType", "digest", "size")}
        manifests.append(descriptor | {"platform": {"architecture": architecture, "os": "linux"}})
    index = _encode_index(manifests)
    checksum = hashlib.sha256(index).hexdigest()
    (target / "blobs" / "sha256" / checksum).write_bytes(index)
    digest = f"sha256:{checksum}"
    (target / "index.json").write_bytes(
        _encode_index([{"mediaType": INDEX_TYPE, "digest": digest, "size": len(index)}])
    )
    return digest


def _encode_index(manifests: list[dict[str, Any]]) -> bytes:
    return json.dumps({"schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": manifests}).encode()
