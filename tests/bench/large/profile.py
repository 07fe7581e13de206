"""Samples running processes with `perf`, and says in which libraries they spend their CPU time."""

import contextlib
import signal
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from ..children import BenchError, disk

SAMPLES_PER_SECOND: Final = 997
"""A prime, so that the samples do not keep meeting the same part of a timer's period."""
PARTS: Final = {
    "kernel": ("[kernel",),
    "Python": ("python", "libpython"),
    "TLS and hashes": ("libssl", "libcrypto", "_ssl.", "_hashlib."),
    "event loop": ("loop.",),
    "C library": ("libc.",),
}
"""The beginnings of the file names of each part."""


@contextlib.contextmanager
def printed(title: str, pids: Iterable[int]) -> Iterator[None]:
    """Sample these processes during the block, and then print the share of each part. Raises BenchError."""
    with disk() as folder:
        file = str(folder / "perf.data")
        targets = ",".join(map(str, pids))
        record = ["perf", "record", "--quiet", "--no-buildid", "-F", str(SAMPLES_PER_SECOND), "-o", file, "-p", targets]
        with subprocess.Popen(record) as recorder:
            try:
                yield
            finally:
                recorder.send_signal(signal.SIGINT)
        script = subprocess.run(["perf", "script", "-i", file, "-F", "ip,dso"], capture_output=True, check=False)
    samples = Counter(map(_part_of, script.stdout.decode(errors="replace").splitlines()))
    if not samples:
        raise BenchError("perf recorded nothing; only root may sample a node")
    shares = ", ".join(f"{part} {100 * count / samples.total():.0f} %" for part, count in samples.most_common())
    print(f"{title}: {shares} ({samples.total()} samples)", flush=True)


def _part_of(sample: str) -> str:
    """Return the part for a line of `perf script`, which has the form `address (path)`."""
    name = Path(sample.partition("(")[2]).name
    return next((part for part, beginnings in PARTS.items() if name.startswith(beginnings)), "other")
