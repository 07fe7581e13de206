"""Reads the commands of the pages that the tests follow verbatim."""

import re
from pathlib import Path

RECOVERY = Path(__file__).parents[3] / "docs" / "recovery.md"
TRANSCRIPT_MARKER = "<!-- tests/process/cluster/test_transcript.py runs this -->"


def chapters() -> dict[str, list[list[str]]]:
    """Return the blocks of commands under each heading of docs/recovery.md."""
    parts = re.split(r"^## (.+)\n", RECOVERY.read_text("utf-8"), flags=re.MULTILINE)
    blocks = {
        head: re.findall(r"^```sh\n(.*?)^```", text, re.M | re.S)
        for head, text in zip(parts[1::2], parts[2::2], strict=True)
    }
    return {head: [block.replace(" &&\n", "\n").splitlines() for block in found] for head, found in blocks.items()}


def steps(text: str, marker: str = TRANSCRIPT_MARKER) -> list[tuple[str, list[str]]]:
    """(command, lines expected) of the console block after each marker."""
    out: list[tuple[str, list[str]]] = []
    for rest in text.split(marker)[1:]:
        for line in rest.split("```console\n", 1)[1].split("```", 1)[0].splitlines():
            if line.startswith("$ "):
                out.append((line[2:], []))
            elif line:
                out[-1][1].append(line)
    return out
