"""Detect what could harm an application in a pod's files: a file that is missing, torn, mixed with another write, or
older. Pure.

The writes of each secret are numbered, and every file contains its write's number. A file is torn if it is not one
complete write. A secret is mixed if its fields come from different writes, and older if its number went down.

A read that was so slow that the sidecar may have removed its directory meanwhile is discarded, and counted.
"""

import dataclasses
from collections.abc import Mapping
from typing import Final, Literal

from raftsafe.dev.chaos import payload

MAX_READ_SECONDS: Final = 0.1
"""After this time, a directory that was opened may have been removed. A replaced directory stays for a second, but only
the last four stay at ten updates a second.
"""
MAX_CACHED: Final = 4096

Kind = Literal["missing", "torn", "mixed", "older"]


@dataclasses.dataclass(frozen=True)
class Violation:
    """A wrong state of a pod's files."""

    kind: Kind
    pod: str
    what: str
    at: float
    """Seconds on the wall clock."""


class PodFiles:
    """Verifies successive reads of one pod's files."""

    def __init__(
        self, name: str, secrets: Mapping[str, tuple[str, ...]], known: dict[bytes, int] | None = None
    ) -> None:
        self.name = name
        self.secrets = secrets
        """The names of the fields of each secret."""
        self.seen: dict[str, list[tuple[int, float]]] = {secret: [] for secret in secrets}
        """For each secret: the write numbers that the pod had, with the time of each, in increasing order."""
        self.violations: list[Violation] = []
        self.discarded = 0
        """The number of reads that were too slow to be judged."""
        self._number_cache = known if known is not None else {}
        """The write number of file contents that were already verified. Pods can share it through `known`."""
        self._last: dict[str, list[bytes | None]] = {}
        """The last valid contents of each secret, so that an unchanged read needs no verification."""

    def record_read(self, secret: str, contents: list[bytes | None], took: float, placed: float, at: float) -> None:
        """Verify one read of all fields of a secret, and record a new write or a violation.

        `contents` has None for a missing file. `took` is the duration of the read, `placed` the time when the sidecar
        activated these files, and `at` the current time.
        """
        if contents == self._last.get(secret):
            return
        # The sidecar may have removed the directory during so slow a read, so a missing file proves nothing.
        if None in contents and took > MAX_READ_SECONDS:
            self.discarded += 1
            return
        # `seen` has (write number, time) for each write that was read, oldest first.
        previous_number = self.seen[secret][-1][0] if self.seen[secret] else 0
        if None in contents:
            # It is no violation if a secret that was never delivered has no files at all.
            if previous_number or any(data is not None for data in contents):
                self._add_violation("missing", f"{secret}: {sum(data is None for data in contents)} of its files", at)
            return
        numbers = set()
        for field, data in zip(self.secrets[secret], contents, strict=True):
            assert data is not None
            try:
                numbers.add(self._number(f"{secret}/{field}", data))
            except payload.NotWholeError as error:
                self._add_violation("torn", f"{secret}/{field}: {error}", at)
                return
        if len(numbers) > 1:
            self._add_violation("mixed", f"{secret}: writes {sorted(numbers)} in one directory", at)
            return
        (number,) = numbers
        if number < previous_number:
            self._add_violation("older", f"{secret}: write {number} after write {previous_number}", at)
            return
        self._last[secret] = contents
        if number > previous_number:
            self.seen[secret].append((number, placed))

    def gone(self, what: str, at: float) -> None:
        """Record that a path which existed before is missing."""
        self._add_violation("missing", what, at)

    def _add_violation(self, kind: Kind, what: str, at: float) -> None:
        self.violations.append(Violation(kind, self.name, what, at))

    def _number(self, file: str, data: bytes) -> int:
        """Return the write number of a file's contents. It is cached, because hundreds of pods have the same bytes."""
        number = self._number_cache.get(data)
        # Cached contents may be those of another file. They start with the file's name, so compare that too.
        if number is None or not data.startswith(file.encode() + b" "):
            number = payload.number_of(file, data)
            if len(self._number_cache) >= MAX_CACHED:
                self._number_cache.clear()
            self._number_cache[data] = number
        return number
