"""The Helm recipe of docs/git.md, with the shop's names."""

import re
from typing import Final

from ...checkout import ROOT

_SECTION: Final = (ROOT / "docs/git.md").read_text("utf-8").split("\n## Helm\n")[1].partition("\n## ")[0]
_COMMAND, _TEMPLATE = re.findall(r"^```\w+\n(.*?)^```", _SECTION, re.MULTILINE | re.DOTALL)
(HELM_OPTIONS,) = re.findall(
    r"\Ahelm upgrade --install api \./chart -n payments -f production\.yaml (.*)\n\Z", _COMMAND
)


def template(name: str, *, has_migration: bool) -> str:
    """Return the template of a SafeSecret, whose sealed fields are in the value `sealed.NAME`."""
    text = _TEMPLATE if has_migration else _TEMPLATE.partition("---\n")[0]
    text = re.sub(r"\bdb\b", name, text)
    return text.replace("[api,", "[shop,").replace(".Values.sealed", f".Values.sealed.{name}")
