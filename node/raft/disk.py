"""The disk of a pod: its log and its snapshots, in a thread each, so that the loop never waits for either.

What was done comes back to the core on the loop. One batch of the log is at the disk at a time. Files that are gone are
looked for, since syncing into deleted ones succeeds.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
from collections.abc import Callable
from typing import Any

from node.clock import Clock
from node.errors import Fatal
from node.histogram import Histogram
from node.raft import headers
from node.raft.core import Core
from node.raft.files import Folder, vacated
from node.raft.interfaces import DiskTrouble, FileKeys, SnapshotMeta, StateMachine
from node.raft.log import Log
from node.raft.membership import name_of
from node.raft.snapshot import BrokenSnapshot, SnapshotFolder
from node.raft.snapshot_pieces import Pieces
from node.raft.state import Ready
from node.raft.status import DiskStatus
from node.raft.wal import Wal
from node.raft.worker import Worker
from node.settings import Settings

log = logging.getLogger("raft")


# After a snapshot that could not be written (a full disk, most likely), seconds.
SNAPSHOT_PAUSE = 5.0
# Between two looks at the files of the disk, seconds: what is written into deleted ones until then is only in memory.
LOOK_PAUSE = 1.0


class Disk:
    """`crash(error)` ends the node, and `kick()` runs a step. `applied()`: a snapshot was loaded. `renewed()`: files
    were gone, and those of Raft are there again. `erased()`: a round of erasure.py has ended."""

    core: Core

    def __init__(
        self,
        settings: Settings,
        machine: StateMachine,
        keys: FileKeys,
        clock: Clock,
        *,
        crash: Callable[[BaseException], None],
        kick: Callable[[], None],
        applied: Callable[[], None],
        renewed: Callable[[], None],
        erased: Callable[[], None],
    ) -> None:
        self._settings, self._machine, self._keys, self._clock = settings, machine, keys, clock
        self._crash, self._kick, self._applied, self._renewed = crash, kick, applied, renewed
        self._erased = erased
        self._loop = asyncio.get_running_loop()
        self._wal_thread, self._snapshot_thread = Worker("wal"), Worker("snapshot")
        # From a batch of log entries to their being durable.
        self.sync_seconds = Histogram()
        self.free = True
        # When the files are looked at next; infinite while somebody does.
        self.look_at = 0.0
        # How often some were gone, and when the last time (wall clock, ms).
        self._losses = self._lost_ms = 0

    # -- life ----------------------------------------------------------------------------------------------------
    async def open(self) -> tuple[Log, Pieces]:
        """What the core goes on from. Raises Fatal when the disk's content may not be used."""
        await vacated(self._settings.data_dir, self._clock)
        found: Log = await self._wal_thread.call(self._recover)
        return found, Pieces(self.snapshots, functools.partial(self._in_thread, self._snapshot_thread))

    def _recover(self) -> Log:
        folder, name = self._settings.data_dir, self._settings.name
        self.wal = Wal(Folder(folder), self._keys)
        found = self.wal.load(f"{name}.{self._clock.token(6).hex()}")
        if name_of(self.wal.member) != name:
            raise Fatal(
                f"{folder} belongs to {name_of(self.wal.member)}, this node is {name}",
                hint="mount the volume that belongs to this pod",
            )
        self.snapshots = SnapshotFolder(folder, self._keys)
        self.snapshots.load(self._machine, found.base_index)
        found.align(self.snapshots.latest())
        return found

    def serve(self, core: Core) -> None:
        """Carry out what this core decides. It was made of what `open` returned."""
        self.core = core
        core.compaction.snapshot_bytes = self._settings.snapshot_bytes
        core.erasure.pause = self._settings.erase_every
        if (latest := self.snapshots.latest()) is not None:
            # The disk holds more, since segments go as a whole: enough for a new snapshot with the first write.
            core.snapshot_saved(latest)

    async def close(self, timeout: float) -> None:
        """A disk that does not answer keeps the folder locked until the process has ended: the next one must not read
        what is being written."""
        self.wal.give_up()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                await self._snapshot_thread.call(int)  # nothing, after what it is at
                await self._wal_thread.call(self.wal.close)
        self._wal_thread.close()
        self._snapshot_thread.close()

    def _in_thread(
        self,
        worker: Worker,
        work: Callable[..., Any],
        *args: Any,
        then: Callable[[Any], None],
        otherwise: Callable[[BaseException], None] | None = None,
    ) -> None:
        """Run blocking work; continue on the loop with its result. An error without a handler stops the node."""

        def done(result: Any, error: BaseException | None) -> None:
            try:
                if error is None:
                    then(result)
                else:
                    (otherwise or self._crash)(error)
            except Exception as broken:  # the loop would only log it
                self._crash(broken)
            self._kick()

        worker.submit(work, *args, done=done)

    # -- the log -------------------------------------------------------------------------------------------------
    def write(self, ready: Ready) -> None:
        work: tuple[Any, ...] = (self.wal.write_anew, ready.ops)
        if not ready.anew:
            work = (self.wal.write, self.wal.seal(ready.ops), ready.ops, ready.closes)
        began = self._clock.now()

        def written(_: None) -> None:
            self.sync_seconds.observe(self._clock.now() - began)
            self._durable(ready.lsn)

        self._in_thread(self._wal_thread, *work, then=written, otherwise=self._not_written)

    def _durable(self, lsn: int) -> None:
        gone, self.free = self.core.log.gone, True
        self.core.durable(lsn)
        if gone and not self.core.log.gone:
            log.warning("all is on the disk again, written anew from memory: log to %d", self.core.log.last_index)
            self._renewed()

    def _not_written(self, error: BaseException) -> None:
        if isinstance(error, DiskTrouble):
            self.free = True
            self._looked(error)
            self.look_at = self._clock.now() + SNAPSHOT_PAUSE
        else:
            self._crash(error)

    async def renew_headers(self) -> None:
        """Once this returns, each file holds its key as the root key of today wraps it. Raises OSError."""
        await self._wal_thread.call(headers.renew_log, self._settings.data_dir, self._keys)
        await self._snapshot_thread.call(self.snapshots.renew_headers)

    # -- files that are gone -------------------------------------------------------------------------------------
    def look(self) -> None:
        """Due at `look_at`."""
        self.look_at = math.inf
        self._in_thread(self._wal_thread, self.wal.look, self.snapshots.look, then=self._looked)

    def _looked(self, trouble: DiskTrouble | None) -> None:
        lost = trouble is not None and trouble.lost
        if lost and not self.core.log.gone:
            self._losses += 1
            self._lost_ms = self._clock.wall_ms()
        # After a loss at once: that makes sure of the folder, so that all can be written anew.
        self.look_at = 0.0 if lost else self._clock.now() + LOOK_PAUSE
        self.core.disk_looked_at(trouble)

    # -- snapshots -----------------------------------------------------------------------------------------------
    def capture(self, meta: SnapshotMeta) -> None:
        """Write the state machine as it is at this moment; then the log may forget what is in it."""
        chunks = self._machine.capture()

        def saved(written: SnapshotMeta) -> None:
            self.core.snapshot_saved(written)
            self._in_thread(self._snapshot_thread, self.snapshots.forget_older, written.index, then=lambda _: None)
            self.wal.covered = self.core.log.base_index
            self._in_thread(
                self._wal_thread,
                self.wal.drop_below,
                self.core.log.base_index,
                then=lambda _: None,
                otherwise=lambda error: log.error("old WAL segments could not be removed: %s", error),
            )
            log.info("snapshot to %d, %d bytes", written.index, written.size)

        def failed(error: BaseException) -> None:
            # The log keeps everything: nothing is lost, and it is tried again in a while.
            log.error("snapshot failed, next attempt in %g s: %s", SNAPSHOT_PAUSE, error)
            self._loop.call_later(SNAPSHOT_PAUSE, self.core.snapshot_failed)

        self._in_thread(self._snapshot_thread, self.snapshots.save, meta, chunks, then=saved, otherwise=failed)

    def erase(self) -> None:
        """Remove the older snapshots and the closed segments of the log."""
        erasure = self.core.erasure

        def removed(_: None) -> None:
            before = erasure.done
            erasure.removed(completely=True)
            if erasure.done > before:
                log.info("what was purged or retired up to index %d is erased from the volume", erasure.done)
                self._erased()

        def failed(error: BaseException) -> None:
            log.error("old snapshots or WAL segments could not be removed, and are tried again: %s", error)
            self._loop.call_later(SNAPSHOT_PAUSE, functools.partial(erasure.removed, completely=False))

        def segments(_: None) -> None:
            self._in_thread(self._wal_thread, self.wal.drop_closed, then=removed, otherwise=failed)

        self._in_thread(self._snapshot_thread, self.snapshots.keep_newest, then=segments, otherwise=failed)

    def install(self, meta: SnapshotMeta) -> None:
        """Verify a snapshot that was received, and load it."""

        def loaded(state: Any) -> None:
            self.core.snapshot_installed(meta, state)
            self._applied()
            log.info("installed a snapshot to %d", meta.index)

        def failed(error: BaseException) -> None:
            if not isinstance(error, BrokenSnapshot | OSError):
                self._crash(error)
                return
            log.error("a received snapshot was not taken: %s", error)
            self.core.install_failed()

        self._in_thread(
            self._snapshot_thread, self.snapshots.finish, meta, self._machine, then=loaded, otherwise=failed
        )

    async def save(self, meta: SnapshotMeta) -> None:
        """Write the state machine as it is now, and wait for it. Raises OSError."""
        await self._snapshot_thread.call(self.snapshots.save, meta, self._machine.capture())

    # -- status --------------------------------------------------------------------------------------------------
    def status(self) -> DiskStatus:
        trouble = self.wal.trouble
        what, remedy = (trouble.what, trouble.remedy) if trouble is not None else ("", "")
        return DiskStatus(what, remedy, self._losses, self._lost_ms, self.core.erasure.pending)
