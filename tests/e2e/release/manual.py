"""Find the manual's code blocks that the rehearsal runs."""

import re

from ...lab.host import ROOT, LabError


def block(page: str, name: str) -> str:
    """Return the shell block that follows the comment `<!-- typed by tests/e2e/release: NAME -->` on a page."""
    pattern = rf"^<!-- typed by tests/e2e/release: {name} -->\n```sh\n(.*?)^```"
    if not (match := re.search(pattern, (ROOT / page).read_text("utf-8"), re.MULTILINE | re.DOTALL)):
        raise LabError(f"{page} has no block named {name}")
    return match[1]
