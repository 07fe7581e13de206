"""Starts the programs of any commit, with the packages of this interpreter."""

import sys
from pathlib import Path


def python(source: Path, *arguments: object) -> tuple[str, ...]:
    """Return a command that imports raftsafe from `source`, whatever is installed or in the current directory."""
    return "/usr/bin/env", f"PYTHONPATH={source}", sys.executable, "-P", *map(str, arguments)
