"""The status file, `..status.json`: what the pod has, what it lacks and why. Names, versions and codes, never
values."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from typing import Any, Final

from sidecar.files import tree
from sidecar.settings.environment import PLAIN_VIEW

STATUS: Final = "..status.json"
STATUS_TMP: Final = "..status.json_tmp"


def write(root: str, status: Mapping[str, Any]) -> None:
    """Replace it; on a full volume in the room of the old one, since none is better than one that is not true any more.
    Raises OSError."""
    path, temporary, data = f"{root}/{STATUS}", f"{root}/{STATUS_TMP}", json.dumps(status).encode("ascii") + b"\n"
    tree.discard(temporary)
    try:
        tree.write(temporary, data, 0o444)
    except OSError as error:
        if error.errno not in tree.FULL:
            raise
        tree.discard(temporary)
        tree.discard(path)
        tree.discard(f"{root}/{PLAIN_VIEW}/{STATUS}")
        tree.write(temporary, data, 0o444)
    os.rename(temporary, path)
    if os.path.isdir(view := f"{root}/{PLAIN_VIEW}"):
        os.link(path, temporary)
        os.rename(temporary, f"{view}/{STATUS}")
