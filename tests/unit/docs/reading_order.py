"""The files in the reading order of docs/internals/auditing.md."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/internals/auditing.md"
STEP = re.compile(r"^\d+\. \*\*.+?\*\*, in `(.+?/)`\.(.*\n(?: .*\n|\n)*)", re.MULTILINE)
FILE = re.compile(r"`([\w/-]+\.(?:py|yaml|c))`")
TOP_FOLDERS = ("node/", "sidecar/", "statefulset/")


def listed_files() -> set[str]:
    """Return the paths from the repository's root. Only a file's own name counts: a folder would hide a new file."""
    section = PAGE.read_text("utf-8").split("\n## Reading order\n")[1].split("\n## ")[0]
    return {
        name if name.startswith(TOP_FOLDERS) else folder + name
        for folder, text in STEP.findall(section)
        for name in FILE.findall(text)
    }
