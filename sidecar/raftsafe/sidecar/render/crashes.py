"""Remembers across restarts which templates were being rendered when the sidecar was killed.

With cgroup v2, a template that exhausts the pod's memory takes the sidecar with it, and would do so at each restart.
Each attempt therefore has a *marker* in the volume, which only a kill leaves behind. It is an empty file, so it also
fits into a full volume.

One kill can have any cause, so the template is tried again, in a process of its own. After the second, it is
*suspended*: it fails without an attempt. After the third, so is every template with a marker, because the pod may have
no memory for any. A suspension ends by itself, since the application may have caused the kills. Its time counts from
the newest marker, so it also ends for an init container that keeps exiting at its deadline.

The first suspension lasts about a minute, and each further kill lengthens it, up to six hours. A change to one of the
template's secrets ends it within about 15 minutes.
"""

import binascii
import contextlib
import os
import time
from collections.abc import Iterable, Iterator
from typing import Final

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.render.formats import Secrets

_PREFIX: Final = "..rendering-"
_SHORT_WAIT_SECONDS: Final = 60
_LONG_WAIT_SECONDS: Final = 15 * 60
"""The kubelet delays a restart by up to 5 minutes, and resets that delay once the container has run for 10."""
_MAX_DOUBLINGS: Final = 4
_MAX_SPREAD: Final = 0.5
"""A long wait grows by up to this share, so that the sidecars of a workload are not all killed together."""


class Crashes:
    """The markers in one volume. Hold volume.lock(). `path` is always that of a rendered file."""

    def __init__(self, root: str) -> None:
        self._root = root
        self._left_behind: set[str] = set()
        with contextlib.suppress(OSError):
            self._left_behind = {name for name in os.listdir(root) if name.startswith(_PREFIX)}
        self._first_inputs: dict[str, int] = {}
        """For each template with a marker, the hash of its text and secrets when this process first saw them."""
        self._spread = _MAX_SPREAD * os.urandom(1)[0] / 256

    def kills(self, path: str) -> int:
        """Return how often the sidecar was killed in this template's attempts, since the last that it survived."""
        return len(self._markers(path))

    def suspends(self, path: str, template: str, secrets: Secrets) -> bool:
        """Decide whether the template must fail without an attempt."""
        if not self.kills(path):
            return False
        values = frozenset((name, *field) for name, fields in secrets.items() for field in fields.items())
        inputs = hash((template, values))
        has_changed = inputs != self._first_inputs.setdefault(path, inputs)
        wait = _wait_seconds(self.kills(path), self._all_kills(), has_changed, self._spread)
        return self._seconds_since_kill() < wait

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
        """Clear the templates of an attempt that has ended."""
        for path in paths:
            self._remove(self._markers(path))
            self._first_inputs.pop(path, None)

    def _all_kills(self) -> int:
        """The first kill leaves a marker for each template of its process, and every further kill leaves one."""
        templates = {name.rpartition("-")[0] for name in self._left_behind}
        return 1 + len(self._left_behind) - len(templates)

    def _seconds_since_kill(self) -> float:
        newest = 0.0
        for name in self._left_behind:
            with contextlib.suppress(OSError):
                newest = max(newest, os.stat(f"{self._root}/{name}").st_mtime)
        return abs(time.time() - newest)  # the clock may have been set back

    def _markers(self, path: str) -> list[str]:
        return [name for name in self._left_behind if name.startswith(_prefix(path))]

    def _remove(self, markers: list[str]) -> None:
        self._left_behind.difference_update(markers)
        for name in markers:
            with contextlib.suppress(OSError):
                os.unlink(f"{self._root}/{name}")


def _wait_seconds(own_kills: int, all_kills: int, has_changed: bool, spread: float) -> float:
    """Return for how long after the last kill a template is suspended."""
    if has_changed:
        # A correction should apply at once, but a secret that changes often must not keep the sidecar down.
        return 0 if all_kills <= 3 else _LONG_WAIT_SECONDS
    if all_kills <= 2:
        return 0 if own_kills == 1 else _SHORT_WAIT_SECONDS
    doublings = min(max(own_kills - 3, 0), _MAX_DOUBLINGS)
    return _LONG_WAIT_SECONDS * 2.0**doublings * (1 + spread)


def _prefix(path: str) -> str:
    return f"{_PREFIX}{binascii.crc32(path.encode()):08x}-"
