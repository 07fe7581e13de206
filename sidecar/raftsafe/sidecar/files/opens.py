"""Notices which of the sidecar's files another process has opened, with inotify(7).

Access times cannot tell that, because applications mount the files read-only. A watch belongs to an inode, so it
follows a file into later generations. It ends with its first event, so the events can wait until somebody asks.
"""

import contextlib
import ctypes
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final

IN_OPEN: Final = 0x20
IN_ONESHOT: Final = 0x80000000
EVENT_WORDS: Final = 4
"""An event of a file consists of four integers: the watch, the mask, a cookie, and 0 for the length of a name."""

_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(slots=True)
class WatchedFile:
    digest: int = 0
    """Tells one content from another, within this process."""
    watch: int = 0
    is_opened: bool = False


class Opens:
    """Watches files from before an application can see them. Set it as `tree.observer`."""

    def __init__(self) -> None:
        self._descriptor = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        self.is_blind = self._descriptor < 0
        """The kernel had no inotify instance or watch left, so an application may have opened files unseen."""
        self._files: dict[int, WatchedFile] = {}
        """By inode."""

    def watch(self, path: str, data: bytes) -> None:
        """Count a file with this content as not opened. If the kernel has no watch left, the file is unknown."""
        if os.path.basename(path).startswith(".."):
            return  # the sidecar's own files, such as the status, whose events would fill the queue
        inode = os.stat(path).st_ino
        watch = _libc.inotify_add_watch(self._descriptor, os.fsencode(path), ctypes.c_uint32(IN_OPEN | IN_ONESHOT))
        if watch < 0:
            self._files.pop(inode, None)
            self.is_blind = True
            return
        # Callers keep the record, so it stays the same object when the sidecar's own read has ended the watch.
        file = self._files.setdefault(inode, WatchedFile())
        file.digest = hash(data)
        file.watch = watch
        file.is_opened = False

    def is_opened(self, path: str) -> bool:
        return any(file.is_opened for file in self.look([path]).values())

    def update(self) -> None:
        """Set `is_opened` of the files that have been opened since the last call."""
        if opened := set(self._opened_watches()):
            for file in self._files.values():
                file.is_opened |= file.watch in opened

    def look(self, paths: Iterable[str]) -> dict[str, WatchedFile]:
        """Return those of the files that exist and are known, by path."""
        self.update()
        found = {}
        for path in paths:
            with contextlib.suppress(OSError, KeyError):
                found[path] = self._files[os.stat(path).st_ino]
        return found

    def keep_only(self, files: Iterable[WatchedFile]) -> None:
        watches = {file.watch for file in files}
        self._files = {inode: file for inode, file in self._files.items() if file.watch in watches}

    def _opened_watches(self) -> Iterator[int]:
        with contextlib.suppress(BlockingIOError):
            while self._descriptor >= 0:
                words = memoryview(os.read(self._descriptor, 4096)).cast("i")
                events = zip(words[::EVENT_WORDS], words[1::EVENT_WORDS], strict=True)
                yield from (watch for watch, mask in events if mask & IN_OPEN)
