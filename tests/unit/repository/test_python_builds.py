"""The code avoids what differs between the supported builds of Python."""

import re
from collections.abc import Iterator
from pathlib import Path

THIS_FILE = Path(__file__).resolve()
NEEDS_NEW_LIBC = re.compile(r"\b(?:memfd_create|pidfd_open|pidfd_send_signal|copy_file_range|getrandom)\((?!2\))")


def sources() -> Iterator[tuple[Path, str]]:
    for package in ("node", "sidecar", "statefulset", "tests"):
        for path in (THIS_FILE.parents[3] / package).rglob("*.py"):
            # That test works around such a call in the first release.
            if path != THIS_FILE and path.name != "test_first_release.py":
                yield path, path.read_text("utf-8")


def test_no_call_is_missing_from_builds_for_old_systems() -> None:
    """Builds such as conda-forge's omit these functions, even on a kernel that has them."""
    assert [(path, call) for path, text in sources() for call in NEEDS_NEW_LIBC.findall(text)] == []
