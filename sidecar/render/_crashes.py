"""Remembers across restarts which templates were being rendered when the sidecar was killed.

With cgroup v2, a template that exhausts the pod's memory takes the sidecar with it, and would do so at each restart.
Each attempt therefore has a *marker* in the volume, which only a kill leaves behind. It is an empty file, so it also
fits into a full volume.

One kill can have any cause, so the template is tried again, in a process of its own. After the second, it is
*suspended*: it fails without an attempt, until its text or one of its secrets changes, or the sidecar restarts.
"""

from __future__ import annotations

import binascii
import contextlib
import os
from collections.abc import Iterable, Iterator
from typing import Final

from sidecar.files import tree
from sidecar.render.formats import Secrets

_PREFIX: Final = "..rendering-"


class Crashes:
    """The markers in one volume. Hold volume.lock(). `path` is always that of a rendered file."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._left_behind: set[str] = set()
        with contextlib.suppress(OSError):
            self._left_behind = {name for name in os.listdir(root) if name.startswith(_PREFIX)}
        self._suspended: dict[str, int] = {}
        """For each suspended template, the hash of its text and secrets."""

    def is_suspect(self, path: str) -> bool:
        return bool(self._markers(path))

    def suspends(self, path: str, template: str, secrets: Secrets) -> bool:
        """Decide whether the template must fail without an attempt."""
        if not self.is_suspect(path):
            return False
        values = frozenset((name, *field) for name, fields in secrets.items() for field in fields.items())
        inputs = hash((template, values))
        if len(self._markers(path)) > 1:
            self._suspended[path] = inputs
        elif self._suspended.get(path) != inputs:
            self._suspended.pop(path, None)
        return path in self._suspended

    @contextlib.contextmanager
    def attempt(self, paths: Iterable[str]) -> Iterator[None]:
        """Mark these templates as being rendered. Names are unique, because a cancelled attempt may end late."""
        markers = [_prefix(path) + os.urandom(4).hex() for path in paths]
        for name in markers:
            with contextlib.suppress(OSError):  # the write of the files reports a broken volume
                tree.write(f"{self._root}/{name}", b"", 0o444)
        try:
            yield
        finally:
            self._remove(markers)

    def on_survived(self, paths: Iterable[str]) -> None:
        """Clear the templates of a finished plan. A suspended one keeps a marker, so one kill suspends it again."""
        for path in paths:
            kept = 1 if path in self._suspended else 0
            self._remove(self._markers(path)[kept:])

    def _markers(self, path: str) -> list[str]:
        return [name for name in self._left_behind if name.startswith(_prefix(path))]

    def _remove(self, markers: list[str]) -> None:
        self._left_behind.difference_update(markers)
        for name in markers:
            with contextlib.suppress(OSError):
                os.unlink(f"{self._root}/{name}")


def _prefix(path: str) -> str:
    return f"{_PREFIX}{binascii.crc32(path.encode()):08x}-"
