"""CHANGELOG.md covers every release, and its links work.

A release's headings are Security, Action required, Added and Fixed. The areas under Fixed are, in this order: Canaries
and rollouts; Rotation and appliers; Pods; Doctor and warnings; Commands; SafeSecrets and safe-control; Store nodes;
Backups and recovery; Manual and Python interface.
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
