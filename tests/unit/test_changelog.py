"""CHANGELOG.md covers every release under the same headings, and its links work."""

from __future__ import annotations

import re

import pytest

from node.store.levels import RELEASES
from statefulset import VERSION

from .test_docs import ROOT, wrong_links

PAGE = ROOT / "CHANGELOG.md"
TEXT = PAGE.read_text("utf-8")
NOTES = dict(re.findall(r"^## ([\d.]+)(.*?)(?=^## |\Z)", TEXT, re.MULTILINE | re.DOTALL))
"""The text under each version's heading, newest first."""
HEADINGS = ("Security", "Action required", "Added", "Fixed")


def test_the_current_version_is_first_and_no_release_is_missing() -> None:
    assert next(iter(NOTES)) == VERSION
    assert set(RELEASES.values()) <= set(NOTES)


@pytest.mark.parametrize("version", NOTES)
def test_a_version_has_only_the_standard_headings_in_order(version: str) -> None:
    found = re.findall(r"^#+ (.+)", NOTES[version], re.MULTILINE)
    assert found
    assert found == [heading for heading in HEADINGS if heading in found]


def test_links_lead_to_existing_pages_and_headings() -> None:
    assert wrong_links(PAGE, TEXT) == []
