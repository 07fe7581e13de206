"""Writes audit lines through a bounded queue and a thread, to standard output or a file.

The event loop never waits for the log's reader, and the store keeps working if nobody reads. Lines that do not fit into
the queue are dropped and counted, and the count becomes an overflow line. `Sink.problem` reports this for readiness,
and `Sink.stats` for metrics.

No owner (whoever caused a line) may take more of the queue than remains free. So a flood fills at most half of it, and
loses only its own lines.

Each line is linked to the previous one by a hash before it is written. This "chain" lets a reader detect missing lines.

A node stays ready while its output is blocked, because all nodes usually share one collector.
"""

import collections
import contextlib
import errno
import json
import logging
import os
import stat
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, Protocol

from raftsafe.model.api.audit import END, OVERFLOW
from raftsafe.model.errors import Fatal
from raftsafe.node.audit.chain import Chain, ChainPosition, last_position

Owner = tuple[str, str]
"""Who caused a line: namespace and service account, or a user and ""."""

MAX_QUEUED_CHARS: Final = 32 << 20
"""The size of the queue. Half of it holds about ten seconds of the fastest writer, or 40 000 lines."""
MAX_OWNERS_PER_OVERFLOW: Final = 64
"""How many owners one overflow line names."""
LINGER_SECONDS: Final = 0.02
"""How long the first line waits for others, so that one write takes them all."""
RETRY_SECONDS: Final = 1.0
"""The pause after a failed write."""
STUCK_AFTER_SECONDS: Final = 5.0
"""A write that takes longer counts as stuck. No working disk pauses for this long."""
TAIL_BYTES: Final = 1 << 20
"""How much of a file's end is searched for its last complete line: many times the longest line."""


MAX_FILE_BYTES: Final = 256 << 20
"""The size at which the file is rotated, replacing the previous one. That keeps half a million lines, and both files
take an eighth of the usual volume, which must always have space for the Raft log.
"""


class Stream(Protocol):
    """A destination for audit lines.

    `write` accepts all of the text, and buffers what it cannot write until a `flush` succeeds. Both raise OSError, or
    ValueError if the stream is closed permanently.
    """

    def write(self, text: str, /) -> int: ...
    def flush(self) -> None: ...


class Output:
    """A Stream that writes directly to a file descriptor, so that it knows exactly what was written.

    A full disk loses nothing: the unwritten rest waits for the next `flush`.
    """

    def __init__(self, handle: int) -> None:
        self._handle = handle
        self._rest = b""
        """The bytes that were accepted and are not written yet."""

    def write(self, text: str, /) -> int:
        self._rest += text.encode()
        return len(text)

    def flush(self) -> None:
        while self._rest:
            self._rest = self._rest[os.write(self._handle, self._rest) :]


class AppendFile(Output):
    """A Stream that appends to a file with mode 0600. The file is renamed to NAME.1 at MAX_FILE_BYTES, and recreated
    after any rotation.
    """

    def __init__(self, path: Path) -> None:
        """Open the file, or raise Fatal: a node must not run without an audit log that was configured.

        A symbolic link is refused, because others may be able to point it elsewhere.
        """
        self._path = path
        try:
            super().__init__(self._open())
            size = os.fstat(self._handle).st_size
            tail = os.pread(self._handle, TAIL_BYTES, max(0, size - TAIL_BYTES))
        except OSError as error:
            raise Fatal(
                f"SAFE_AUDIT_FILE {path} cannot be opened for appending: {error.strerror}",
                hint="specify a regular file, or a new one, in a directory that this process can write to",
            ) from None
        self.last: ChainPosition | None = last_position(tail)
        """The last audit line that the file had when this process opened it."""
        self._is_mid_write = False
        """Whether the last `flush` failed, so that the file may end in the middle of a line."""
        if tail and not tail.endswith(b"\n"):
            self._rest = b"\n"  # end a line that a crash cut short, so that the next one is intact

    def _open(self) -> int:
        """Open or create the file, and return its descriptor. Raise OSError unless it is a regular file."""
        # Open for reading too, to find the last line. This also keeps a FIFO from blocking until it has a reader.
        flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC
        handle = os.open(self._path, flags, 0o600)
        if not stat.S_ISREG(os.fstat(handle).st_mode):  # checked at every reopening: a full pipe would block
            os.close(handle)
            raise OSError(errno.EINVAL, "it is not a regular file")
        return handle

    def flush(self) -> None:
        """Write the buffered text. First rotate the file if it is full, and reopen it if it was moved."""
        moved = self._was_moved()
        if not (moved or self._is_mid_write) and os.fstat(self._handle).st_size >= MAX_FILE_BYTES:
            self._path.replace(f"{self._path}.1")
            moved = True
        if moved:
            handle = self._open()
            os.close(self._handle)
            self._handle = handle
        self._is_mid_write = True  # if this write fails midway, do not rotate in the middle of a line
        super().flush()
        self._is_mid_write = False

    def _was_moved(self) -> bool:
        """Return whether the path no longer refers to the open file."""
        try:
            at_path = os.lstat(self._path)
            opened = os.fstat(self._handle)
        except FileNotFoundError:
            return True
        return (at_path.st_dev, at_path.st_ino) != (opened.st_dev, opened.st_ino)


class Sink:
    """Queues audit lines, and writes them to one stream from its own thread.

    A line is queued before its request is answered, and reaches the stream LINGER_SECONDS later. A process that is
    killed loses its last lines, but the change itself remains in the Raft log with its actor and time.
    """

    def __init__(
        self,
        stream: Stream,
        chain: Chain,
        name: str = "standard output",
        wall_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        self._stream = stream
        self._chain = chain
        self.name = name
        self._wall_ms = wall_ms
        self._lines: collections.deque[str] = collections.deque()
        """The lines that the writer thread has not taken yet."""
        self._size = 0
        """The characters in `_lines` and in the write in progress."""
        self._waiting: dict[str | Owner, int] = {}  # queued characters, by namespace and by owner
        self._writing: dict[str | Owner, int] = {}  # likewise, for the write in progress
        self._unreported_drops: collections.Counter[Owner | None] = collections.Counter()
        """The lines dropped since the last overflow line, by owner. None stands for all unnamed owners."""
        self._first_drop_ms = 0
        """When the first of those was dropped."""
        self._dropped = 0
        """How many lines were dropped in total."""
        self._write_started_at = 0.0  # 0 if no write is in progress
        self._error = ""
        """Why the last write failed, or "" if it succeeded."""
        self._lock = threading.Lock()
        self._wakeup = threading.Event()
        """Set when the writer thread has something to do."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="audit", daemon=True)
        self._thread.start()

    def put(self, line: str, owner: Owner | None = None) -> None:
        """Queue one line (a JSON object without a newline), or drop and count it if it does not fit. Never block."""
        with self._lock:
            if self._size >= MAX_QUEUED_CHARS or (owner is not None and not self._charge(owner, len(line))):
                if not self._unreported_drops:
                    self._first_drop_ms = self._wall_ms()
                self._unreported_drops[
                    owner
                    if owner in self._unreported_drops or len(self._unreported_drops) < MAX_OWNERS_PER_OVERFLOW
                    else None
                ] += 1
                self._dropped += 1
            else:
                self._lines.append(line)
                self._size += len(line)
        if not self._wakeup.is_set():
            self._wakeup.set()

    def _charge(self, owner: Owner, size: int) -> bool:
        """Count a line toward its owner's share of the queue, and return False instead if that share is used up.

        The share is used up when the average of the owner's usage and its namespace's usage reaches the free space. The
        namespace counts because service accounts are easy to create. This way, any number of them together still leave
        a third of the queue free.
        """
        waiting = self._waiting
        writing = self._writing
        namespace = owner[0]
        own = waiting.get(owner, 0)
        shared = waiting.get(namespace, 0)
        if own + shared + writing.get(owner, 0) + writing.get(namespace, 0) >= 2 * (MAX_QUEUED_CHARS - self._size):
            return False
        waiting[owner] = own + size
        waiting[namespace] = shared + size
        return True

    def close(self, timeout: float) -> bool:
        """Write the queued lines and the end of the chain. Return False if that fails or takes over `timeout`
        seconds.
        """
        self._closing.set()
        self._wakeup.set()
        self._thread.join(timeout)
        return not self._thread.is_alive() and not self._error

    def problem(self) -> str:
        """Return one line that says why audit lines are not being written, or "" if they are."""
        since = self._write_started_at
        if self._error:
            why = self._error
        elif since and time.monotonic() - since > STUCK_AFTER_SECONDS:
            why = f"no line has been read for {time.monotonic() - since:.0f} s"
        else:
            return ""
        dropped = (f", {self._dropped} lines were dropped") if self._dropped else ""
        return f"audit lines are not reaching {self.name}: {why}{dropped}"

    def stats(self) -> dict[str, int]:
        """Return the number of chained `lines`, `queued` characters and `dropped` lines, and `stuck` as 0 or 1."""
        stuck = int(bool(self.problem()))
        return {"lines": self._chain.length, "queued": self._size, "dropped": self._dropped, "stuck": stuck}

    def _run(self) -> None:
        """Write queued lines in batches until the sink is closed. This is the writer thread."""
        while True:
            self._wakeup.wait()
            self._closing.wait(LINGER_SECONDS)
            # Clear the event first, so that a line or a close that arrives after this sets it again.
            self._wakeup.clear()
            ending = self._closing.is_set()
            self._write_queued(ending)
            if ending:
                return

    def _write_queued(self, ending: bool) -> None:
        """Chain and write all queued lines, then an overflow line if any were dropped, and a final line if `ending`."""
        with self._lock:
            lines = self._lines
            self._lines = collections.deque()
            self._writing = self._waiting
            self._waiting = {}
            if self._unreported_drops:
                lines.append(self._overflow_line())
        if ending:
            lines.append(json.dumps({"event": END, "at_ms": self._wall_ms()}))
        if lines:
            self._write_started_at = time.monotonic()
            self._write("\n".join(map(self._chain.add, lines)) + "\n")
            self._write_started_at = 0.0
        # Free the space only now: what the stream has not taken still counts as queued.
        with self._lock:
            self._size = sum(map(len, self._lines))
            self._writing = {}

    def _overflow_line(self) -> str:
        """Return the line that says whose lines were dropped and since when, and reset those counts."""
        left_out = self._unreported_drops
        self._unreported_drops = collections.Counter()
        owners = {"/".join(filter(None, owner)): count for owner, count in left_out.items() if owner is not None}
        times = {"at_ms": self._wall_ms(), "since_ms": self._first_drop_ms}
        return json.dumps({"event": OVERFLOW, **times, "lines_left_out": left_out.total(), "left_out_of": owners})

    def _write(self, text: str) -> None:
        """Write the text, and retry until that succeeds, the stream is closed permanently, or the sink is closing."""
        is_buffered = False
        while True:
            try:
                if not is_buffered:
                    is_buffered = True
                    self._stream.write(text)
                self._stream.flush()
                self._error = ""
                return
            except (OSError, ValueError) as error:
                if not self._error:
                    logging.getLogger("node").error("audit lines could not be written to %s: %s", self.name, error)
                self._error = getattr(error, "strerror", None) or "it is closed"
                if isinstance(error, ValueError):  # closed for good, by the contract of Stream
                    self._dropped += text.count("\n")
                    return
            if self._closing.wait(RETRY_SECONDS):
                with contextlib.suppress(OSError, ValueError):
                    self._stream.flush()
                    self._error = ""
                return
