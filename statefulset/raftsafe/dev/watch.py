"""Record when a file in a sidecar's directory gets a new value.

Delivery takes fractions of a millisecond, so this uses inotify(7) to see the rename that activates a new set of files.
Without inotify, it polls every 2 ms, and `method` says so. Only digests of values are kept.
"""

import contextlib
import ctypes
import hashlib
import os
import select
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

IN_MOVED_TO: Final = 0x80
IN_CLOEXEC: Final = os.O_CLOEXEC
IN_NONBLOCK: Final = os.O_NONBLOCK
POLL_SECONDS: Final = 0.002


def digest(value: bytes) -> bytes:
    return hashlib.sha256(value).digest()


def _inotify(folder: Path) -> int:
    """Return a descriptor that becomes readable when a file is renamed into `folder`, or -1 without inotify."""
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor: int = libc.inotify_init1(IN_CLOEXEC | IN_NONBLOCK)
    if descriptor >= 0 and libc.inotify_add_watch(descriptor, os.fsencode(folder), IN_MOVED_TO) < 0:
        os.close(descriptor)
        return -1
    return descriptor


class Watcher:
    """A context manager that watches the files `names` below `mount` in a thread. Times are monotonic seconds."""

    def __init__(self, mount: Path, names: Iterable[str], *, inotify: bool = True) -> None:
        self._mount = mount
        self._names = tuple(names)
        self._first_seen_at: dict[tuple[str, bytes], float] = {}
        """For each file name and digest of a value: when the file first had that value."""
        self._changed = threading.Condition()
        """Protects `_first_seen_at`, and wakes wait() after the files were read."""
        # A byte on this pipe wakes the thread from select(), and ends it.
        self._stop_read, self._stop_write = os.pipe2(os.O_CLOEXEC)
        self._descriptor = _inotify(mount) if inotify else -1
        """The inotify descriptor, or -1 if the files are polled."""
        self.method = "inotify" if self._descriptor >= 0 else f"polled every {POLL_SECONDS * 1000:g} ms"
        self._thread = threading.Thread(target=self._run, name="watcher", daemon=True)

    def __enter__(self) -> Watcher:
        self._record_values()
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        os.write(self._stop_write, b"x")
        self._thread.join()
        for descriptor in (self._stop_read, self._stop_write, self._descriptor):
            if descriptor >= 0:
                os.close(descriptor)

    def wait(self, name: str, value: bytes, timeout: float) -> float | None:
        """Wait for the file `name` to contain `value`, and return when it first did, or None after `timeout`."""
        key = (name, digest(value))
        with self._changed:
            self._changed.wait_for(lambda: key in self._first_seen_at, timeout)
            return self._first_seen_at.get(key)

    def _run(self) -> None:
        """Read the files after each rename or polling interval, until the watcher is closed."""
        sources = [self._stop_read, *([self._descriptor] if self._descriptor >= 0 else [])]
        while True:
            ready = select.select(sources, [], [], None if self._descriptor >= 0 else POLL_SECONDS)[0]
            if self._stop_read in ready:
                return
            if self._descriptor in ready:
                with contextlib.suppress(BlockingIOError):
                    # Discard the events. It only matters that there was one.
                    os.read(self._descriptor, 65536)
            self._record_values()

    def _record_values(self) -> None:
        """Read the files, and record the time for each value that is new.

        The time is taken after the read, so that it is never earlier than the swap that brought the value.
        """
        with self._changed:
            for name in self._names:
                with contextlib.suppress(OSError):
                    value = (self._mount / name).read_bytes()
                    read_at = time.monotonic()
                    self._first_seen_at.setdefault((name, digest(value)), read_at)
            self._changed.notify_all()
