"""Reads the templates of a chart on this computer. Helm does not print them when it fails."""

import contextlib
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

# A small archive can unpack to any size. What is left unread only makes an error show less of Helm's message.
_MAX_TEMPLATE_BYTES: Final = 5 << 20
_MAX_CHART_BYTES: Final = 100 << 20


def templates(words: Sequence[str]) -> list[str]:
    """Return the readable templates of the chart that a Helm command names, with those of its subcharts."""
    found: list[str] = []
    size = 0
    for word in words:
        with contextlib.suppress(OSError, EOFError, tarfile.TarError, zlib.error):
            for source in _in_chart(Path(word)):
                size += len(source)
                if size > _MAX_CHART_BYTES:
                    return found
                found.append(source.decode(errors="replace"))
    return found


def _in_chart(path: Path) -> Iterator[bytes]:
    if path.suffix == ".tgz" and path.is_file():
        yield from _in_archive(path)
    elif (path / "Chart.yaml").is_file():
        for file in path.glob("templates/**/*"):
            if file.is_file():
                with file.open("rb") as opened:
                    yield opened.read(_MAX_TEMPLATE_BYTES)
        for subchart in path.glob("charts/*"):
            yield from _in_chart(subchart)


def _in_archive(path: Path) -> Iterator[bytes]:
    with tarfile.open(path) as archive:
        for member in archive:
            if member.isfile() and "/templates/" in member.name:
                file = archive.extractfile(member)
                assert file is not None  # it is a regular file
                yield file.read(_MAX_TEMPLATE_BYTES)
