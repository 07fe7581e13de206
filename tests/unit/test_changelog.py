"""CHANGELOG.md covers every release under the same headings, and its links work."""

from __future__ import annotations

import re

import pytest

from node.store.levels import RELEASES
from statefulset import VERSION

from .manual import ROOT, wrong_links

PAGE = ROOT / "CHANGELOG.md"
TEXT = PAGE.read_text("utf-8")
NOTES = dict(re.findall(r"^## ([\d.]+)(.*?)(?=^## |\Z)", TEXT, re.MULTILINE | re.DOTALL))
"""The text under each version's heading, newest first."""
HEADINGS = ("Security", "Action required", "Added", "Fixed")
AREAS = (
    "Canaries and rollouts",
    "Rotation and appliers",
    "Pods",
    "Doctor and warnings",
    "Commands",
    "SafeSecrets and safe-control",
    "Store nodes",
    "Backups and recovery",
    "Manual and Python interface",
)
"""The headings under "Fixed"."""
MAX_UNGROUPED_FIXES = 20


def test_the_current_version_is_first_and_no_release_is_missing() -> None:
    assert next(iter(NOTES)) == VERSION
    assert set(RELEASES.values()) <= set(NOTES)


@pytest.mark.parametrize("version", NOTES)
def test_a_version_has_only_the_standard_headings_in_order(version: str) -> None:
    found = re.findall(r"^### (.+)", NOTES[version], re.MULTILINE)
    assert found
    assert found == [heading for heading in HEADINGS if heading in found]


@pytest.mark.parametrize("version", NOTES)
def test_a_long_list_of_fixes_is_grouped_by_area(version: str) -> None:
    fixes = NOTES[version].partition("\n### Fixed\n")[2]
    found = re.findall(r"^#### (.+)", NOTES[version], re.MULTILINE)
    assert found == [area for area in AREAS if f"\n#### {area}\n" in fixes]
    assert fixes.partition("\n#### ")[0].count("\n- ") <= (0 if found else MAX_UNGROUPED_FIXES)


def test_a_released_version_has_no_empty_heading() -> None:
    released = "".join(f"## {version}{text}" for version, text in NOTES.items() if not text.startswith(", unreleased"))
    assert re.findall(r"^(#{3,4}) (.+)\n+(?:(?!\1#)(?=#)|\Z)", released, re.MULTILINE) == []


def test_links_lead_to_existing_pages_and_headings() -> None:
    assert wrong_links(PAGE, TEXT) == []
