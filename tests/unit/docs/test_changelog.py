"""CHANGELOG.md covers every release, and its links work.

The newest entry begins with the steps of the upgrade, whose commands tests/e2e/test_upgrade.py types. The earlier entries
keep only the steps and security notices that an upgrade from before them still needs.
"""

import re

from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.version import VERSION

from .manual import ROOT, wrong_links

PAGE = ROOT / "CHANGELOG.md"
TEXT = PAGE.read_text("utf-8")
VERSIONS = re.findall(r"^## ([\d.]+)", TEXT, re.MULTILINE)


def test_the_current_version_is_first_and_no_release_is_missing() -> None:
    assert VERSIONS[0] == VERSION
    # The newest level may belong to the next release, whose entry has no number yet.
    released = {release for level, release in RELEASES.items() if level < NEWEST or "## Unreleased" not in TEXT}
    assert released <= set(VERSIONS)


def test_links_lead_to_existing_pages_and_headings() -> None:
    assert wrong_links(PAGE, TEXT) == []
