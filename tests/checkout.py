"""The root of this checkout, which a child process needs in order to run `python -m tests.NAME`."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]
IMPORT_FROM_ROOT: Final = {"PYTHONPATH": str(ROOT)}
"""The environment for a child process whose working directory cannot be ROOT."""
