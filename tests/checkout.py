"""Where this checkout is, and from which folders a child process imports its code."""

import os
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
FOLDERS: Final = ("node", "sidecar", "statefulset")
"""The top-level folders with the product's code."""


def source_roots(source: Path = ROOT) -> list[Path]:
    """Return the folders from which a commit's product is imported. In 0.11.0, FOLDERS are packages themselves."""
    roots = [source / folder for folder in FOLDERS]
    return roots if (source / "node" / "raftsafe").is_dir() else [source]


IMPORT_FROM_ROOT: Final = {"PYTHONPATH": str(ROOT)}
"""The environment for a child process that runs `python -m tests.NAME`, and whose working directory cannot be ROOT."""
SOURCE_PATH: Final = os.pathsep.join(map(str, source_roots()))
"""The PYTHONPATH for a child process that must run the checkout's own files, even if a wheel is installed."""
