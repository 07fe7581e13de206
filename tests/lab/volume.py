"""Accesses a PVC's volume from the host, to read its files and inject faults."""

import contextlib
import dataclasses
import errno
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from .host import PATH, LabError

FILLER: Final = "filler"
BLOCK: Final = 4096
FREEZE: Final = 'fsfreeze --freeze "$0" || exit; trap "" PIPE; echo frozen; read -r _; fsfreeze --unfreeze "$0"'
"""Freezes a file system until standard input ends, which also happens when the caller is killed."""


@dataclasses.dataclass(frozen=True)
class Volume:
    """`path`: its root, valid until `machine` is turned off."""

    machine: str
    path: Path

    def free(self) -> int:
        found = os.statvfs(self.path)
        return found.f_bavail * found.f_frsize

    def fill(self, leave: int = 0) -> None:
        """Takes all free bytes but `leave`. This costs the host neither memory nor disk."""
        with (self.path / FILLER).open("ab") as file:
            step = self.free() - leave
            while (step := min(step, self.free() - leave)) >= BLOCK:
                try:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2
            os.fsync(file.fileno())

    def unfill(self) -> None:
        (self.path / FILLER).unlink(missing_ok=True)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Block every write for the time of the block, as a hung disk does. Do not turn its machine off meanwhile."""
        with contextlib.ExitStack() as closing:
            root = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)  # stays usable if the volume is unmounted
            closing.callback(os.close, root)
            if _backing_file(root) != f"{self.path.name}.disk":
                raise LabError(f"{self.path} is not a volume of the lab, and is not frozen")
            freezer = subprocess.Popen(
                ["sh", "-c", FREEZE, f"/proc/self/fd/{root}"], pass_fds=[root], env={"PATH": PATH},
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True,
            )  # fmt: skip
            closing.callback(freezer.communicate)
            if not freezer.stdout.readline():
                raise LabError(f"{self.path} could not be frozen")
            yield

    def flip(self, file: str | Path, offset: int | None = None) -> None:
        """Inverts one bit, by default in the middle of the file. Like real damage, this leaves the file's times."""
        path = self.path / file
        before = path.stat()
        offset = before.st_size // 2 if offset is None else offset
        with path.open("r+b", buffering=0) as opened:
            (byte,) = os.pread(opened.fileno(), 1, offset)
            os.pwrite(opened.fileno(), bytes([byte ^ 1]), offset)
            os.fsync(opened.fileno())
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def _backing_file(descriptor: int) -> str:
    """Return the name of the file behind the loop device that holds an open file, or "" for any other device."""
    device = os.fstat(descriptor).st_dev
    link = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
    return Path(link.read_text().strip()).name if link.exists() else ""
