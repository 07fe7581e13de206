"""The code avoids what differs between the supported builds of Python."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

THIS_FILE = Path(__file__).resolve()
REGEX_TOKEN = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\(\?>|\(|\)(?:\s*(?:[*+?]|\{[\d,]+\})\+)?", re.S)
"""An escape, a character class, or a group's parenthesis with its possessive quantifier, if any."""
NEEDS_NEW_LIBC = re.compile(r"\b(?:memfd_create|pidfd_open|pidfd_send_signal|copy_file_range|getrandom)\((?!2\))")


def sources() -> Iterator[tuple[Path, str]]:
    for package in ("node", "sidecar", "statefulset", "tests"):
        for path in (THIS_FILE.parents[3] / package).rglob("*.py"):
            if path != THIS_FILE:
                yield path, path.read_text("utf-8")


def repeats_plain_group_possessively(pattern: str) -> bool:
    opened = []
    for token in REGEX_TOKEN.findall(pattern):
        if token.startswith("("):
            opened.append(token)
        elif token.startswith(")"):
            opening = opened.pop() if opened else ""
            if token != ")" and opening != "(?>":
                return True
    return False


@pytest.mark.parametrize("pattern", ["(?:ab)*+", "(a)++", "(?:a[)])?+", "(?:(?>a)b){1,2}+", "(?>(?:ab) *+)*+"])
def test_a_plain_group_is_detected(pattern) -> None:
    assert repeats_plain_group_possessively(pattern)


def test_possessively_repeated_groups_are_atomic() -> None:
    """Before Python 3.11.5, `(?:...)*+` continues where its last, failed repetition stopped (cpython#106052).

    `(?>...)*+` restores the position. `(?>(?:...)*)` would too, but takes memory for each repetition.
    """
    found = [
        f"{path}:{node.lineno}"
        for path, text in sources()
        if "import re\n" in text and re.search(r"[*+?}]\+", text)
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Constant) and isinstance(node.value, str | bytes)
        if repeats_plain_group_possessively(node.value if isinstance(node.value, str) else node.value.decode("latin-1"))
        if "&'()*+," not in str(node.value)  # the delimiters of a URL
    ]
    assert found == [], "write (?>...)*+"


def test_no_call_is_missing_from_builds_for_old_systems() -> None:
    """Builds such as conda-forge's omit these functions, even on a kernel that has them."""
    assert [(path, call) for path, text in sources() for call in NEEDS_NEW_LIBC.findall(text)] == []
