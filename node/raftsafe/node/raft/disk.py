"""Perform the Raft core's disk I/O in threads, so that the event loop never blocks on the log or the snapshots.

Results are reported to the core on the event loop. One batch of the log is written at a time. The files are checked
regularly, because writing and syncing a deleted file succeeds. upkeep.py handles free space and damage.

A rewrite restores lost files from memory.
"""

import asyncio
import contextlib
import functools
import logging
import math
from collections.abc import Awaitable, Callable
from typing import Any

from raftsafe.model.errors import Damage, Fatal
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.raft import origin, wal_reader
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.files import Folder, renew_log_headers, set_aside, wait_until_unlocked
from raftsafe.node.raft.interfaces import DiskTrouble, FileKeys, SnapshotFiles, SnapshotMeta, StateMachine
from raftsafe.node.raft.log import Log
from raftsafe.node.raft.membership import name_of, new_member
from raftsafe.node.raft.slow_disk import SlowDisk
from raftsafe.node.raft.snapshot import BrokenSnapshot, SnapshotFolder
from raftsafe.node.raft.state import Ready
from raftsafe.node.raft.upkeep import Hooks, Threads, Upkeep
from raftsafe.node.raft.wal import Wal
from raftsafe.node.raft.worker import Worker
from raftsafe.node.settings import Settings

log = logging.getLogger("raft")


RETRY_PAUSE_SECONDS = 5.0
"""The pause after a failed write or deletion. The most likely cause is a full disk."""
FILE_CHECK_SECONDS = 1.0
"""The interval between checks that the files still exist. Until a check, writes to deleted files are only in memory."""


class Disk:
    """The log and the snapshots of one store node."""

    core: Core

    def __init__(
        self,
        settings: Settings,
        machine: StateMachine,
        keys: FileKeys,
        clock: Clock,
        hooks: Hooks,
        *,
        crash: Callable[[BaseException], None],
        kick: Callable[[], None],
        applied: Callable[[], None],
        renewed: Callable[[], None],
        erased: Callable[[], None],
    ) -> None:
        """Start the threads. `open` reads the disk, and `serve` attaches the core.

        - `crash(error)` stops the node, and `kick()` schedules a step of the core.
        - `applied()` is called after a received snapshot was loaded.
        - `renewed()` is called when Raft has rewritten its files after a loss.
        - `erased()` is called when an erasure round has removed data (erasure.py).
        """
        self._settings = settings
        self._machine = machine
        self._keys = keys
        self._clock = clock
        self._crash = crash
        self._kick = kick
        self._applied = applied
        self._renewed = renewed
        self._erased = erased
        self._hooks = hooks
        self._loop = asyncio.get_running_loop()
        self._wal_thread = Worker("wal")
        self._snapshot_thread = Worker("snapshot")
        self._upkeep_thread = Worker("upkeep")
        self._workers = self._upkeep_thread, self._wal_thread, self._snapshot_thread
        threads = Threads(*(functools.partial(self._in_thread, worker) for worker in self._workers))
        self.upkeep = Upkeep(settings, keys, clock, hooks, threads, self._on_checked)
        self.sync_seconds = Histogram()
        """The time that it takes to make a batch of log entries durable."""
        self.slow = SlowDisk(settings.name, settings.disk_stall)
        self.free = True
        """Whether the disk can take the next batch of log operations."""
        self.check_at = 0.0
        """When the next check of the files is due; infinite while one is running."""
        self._snapshot_pause: asyncio.TimerHandle | None = None
        """The timer that ends the pause after a failed snapshot, or None."""

    # -- lifecycle -----------------------------------------------------------------------------------------------
    async def open(self, confirm: Callable[[Damage, str], Awaitable[None]]) -> tuple[Log, ThreadedSnapshotFiles]:
        """Read the disk, and return the log and the snapshots for the core. Raises Fatal if the data cannot be used.

        If files are damaged, `confirm(damage, member)` must return if they may be set aside, and raise otherwise.
        """
        await wait_until_unlocked(self._settings.data_dir, self._clock)
        files = await self._wal_thread.call(Folder, self._settings.data_dir)
        try:
            try:
                raft_log: Log = await self._wal_thread.call(self._recover, files)
            except Damage as damage:
                self._check_owner(damage.member)
                await confirm(damage.with_traceback(None), damage.member or self._new_member())
                await self._wal_thread.call(set_aside, files)
                self.upkeep.was_set_aside(damage.message.removesuffix("; nothing was changed"))
                raft_log = await self._wal_thread.call(self._recover, files)
        except Exception:
            files.release()
            raise
        return raft_log, ThreadedSnapshotFiles(
            self.snapshots, functools.partial(self._in_thread, self._snapshot_thread)
        )

    def _recover(self, files: Folder) -> Log:
        """Read the log, load the newest usable snapshot, and open the log for writing.

        No log or snapshot file is changed until all of them have been read.
        """
        stored = wal_reader.read(files, self._keys)
        self._check_owner(stored.member)
        self.wal = Wal(files, self._keys)
        self.snapshots = SnapshotFolder(self._settings.data_dir, self._keys)
        try:
            self.snapshots.load(self._machine, stored.log.base_index, root_key_fits=bool(stored.segments))
        except Damage as damage:
            damage.member = stored.member
            raise
        self.upkeep.attach(self.wal, self.snapshots)
        raft_log = self.wal.begin(stored, self._new_member())
        raft_log.align(self.snapshots.latest())
        return raft_log

    def _new_member(self) -> str:
        """Return a new member ID, which is used if the volume has none."""
        return new_member(self._settings.name, self._clock.token(6), self._clock.wall_ms())

    def _check_owner(self, member: str) -> None:
        """Raise Fatal if the member ID on the volume belongs to another pod."""
        if member and name_of(member) != self._settings.name:
            raise Fatal(
                f"{self._settings.data_dir} belongs to {name_of(member)}, but this node is {self._settings.name}",
                hint="mount the volume that belongs to this pod",
            )

    async def serve(self, core: Core) -> None:
        """Attach and configure the core that was built from the result of `open`."""
        self.core = self.upkeep.core = core
        self._origin = await self._wal_thread.call(
            origin.read, self._settings, core.member, core.membership.config.store
        )
        await self._wal_thread.call(origin.write, self._settings.data_dir, self._origin)
        core.restores.resume(
            is_copy=self._origin.is_copy, diverged=self._origin.diverged, term_starts=self._origin.term_starts
        )
        core.compaction.snapshot_bytes = self._settings.snapshot_bytes
        core.erasure.pause = self._settings.erase_every
        core.admission.essential = self._hooks.essential
        core.disk_checked(self.wal.trouble)
        if (latest := self.snapshots.latest()) is not None:
            # Segments are deleted whole, so the log may have many entries that the snapshot covers. Drop them, or the
            # first write could trigger another snapshot.
            core.snapshot_saved(latest)

    async def set_aside(self) -> None:
        """Set the files of a copy aside, so that the next start joins as a new member. Call this after `close`."""

        def work() -> None:
            files = Folder(self._settings.data_dir)
            try:
                set_aside(files)
            finally:
                files.release()

        await asyncio.to_thread(work)

    async def close(self, timeout: float) -> None:
        """Wait for the threads' current work, and close the log.

        If the disk hangs, the directory stays locked until the process exits, so that the next process does not read a
        file that is still being written.
        """
        # Make a write that is waiting for free space fail, so that the WAL thread can finish.
        self.wal.give_up()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):
                # Work runs in order, so a no-op returns once the thread has finished its earlier work.
                await self._upkeep_thread.call(lambda: None)
                await self._snapshot_thread.call(lambda: None)
                await self._wal_thread.call(self.wal.close)
        for worker in self._workers:
            worker.close()

    def _in_thread(
        self,
        worker: Worker,
        work: Callable[..., Any],
        *args: Any,
        then: Callable[[Any], None],
        otherwise: Callable[[BaseException], None] | None = None,
    ) -> None:
        """Run `work(*args)` on `worker`, and pass its result to `then` on the event loop, followed by a step.

        An error goes to `otherwise`, or stops the node if there is no such handler.
        """

        def done(result: Any, error: BaseException | None) -> None:
            try:
                if error is None:
                    then(result)
                else:
                    (otherwise or self._crash)(error)
            except Exception as callback_error:  # the loop would only log it
                self._crash(callback_error)
            self._kick()

        worker.submit(work, *args, done=done)

    # -- the log -------------------------------------------------------------------------------------------------
    def reserve(self) -> None:
        """Mark the disk as busy, so that no other batch is taken before the next `write` has finished."""
        self.free = False

    def write(self, ready: Ready) -> None:
        """Write a step's log operations in the WAL thread, and report to the core when they are durable."""
        # `work` is the function to run, followed by its arguments. `seal` encrypts the batch here, on the event loop.
        work: tuple[Any, ...] = (self.wal.rewrite, ready.ops)
        if not ready.rewrites_log:
            work = (self.wal.write, self.wal.seal(ready.ops), ready.ops, ready.closes_segment)
        began = self._clock.now()

        def written(_: None) -> None:
            now = self._clock.now()
            self.sync_seconds.observe(now - began)
            self.slow.record(now - began, now)
            self._on_durable(ready.lsn)

        self._in_thread(self._wal_thread, *work, then=written, otherwise=self._on_write_failed)

    def _on_durable(self, lsn: int) -> None:
        """Report a finished write to the core, and notify the node if it completed a rewrite."""
        was_rewriting = self.core.log.needs_rewrite
        self.free = True
        self.core.durable(lsn)
        if was_rewriting and not self.core.log.needs_rewrite:
            log.warning("restored the data on disk from memory: last log index %d", self.core.log.last_index)
            self.record_origin(is_lost=True)
            self._renewed()

    def _on_write_failed(self, error: BaseException) -> None:
        """Handle a failed log write: report DiskTrouble and check again after a pause, or else stop the node."""
        if isinstance(error, DiskTrouble):
            self.free = True
            self._on_checked(error)
            self.check_at = self._clock.now() + RETRY_PAUSE_SECONDS
        else:
            self._crash(error)

    async def renew_headers(self) -> None:
        """Rewrap the key of every log and snapshot file with the current root key. Raises OSError."""
        try:
            await self._wal_thread.call(renew_log_headers, self._settings.data_dir, self._keys)
            await self._snapshot_thread.call(self.snapshots.renew_headers)
        except OSError:
            self.upkeep.scrub_now()  # the scrub finds a damaged header, and has its file rewritten
            raise

    def record_origin(self, *, is_lost: bool = False) -> None:
        """Store what the core has learned about restored volumes, if that has changed or the file `is_lost`."""
        restores = self.core.restores
        known = self._origin._replace(
            is_copy=restores.is_copy, diverged=tuple(sorted(restores.diverged)), term_starts=self.core.log.term_starts
        )
        if is_lost or known != self._origin:
            self._origin = known._replace(store=self.core.membership.config.store)
            self._in_thread(
                self._upkeep_thread, origin.write, self._settings.data_dir, self._origin, then=lambda _: None
            )

    # -- checking the files --------------------------------------------------------------------------------------
    def check_files(self) -> None:
        """Check in the WAL thread that the files still exist and are writable. Call this at `check_at`."""
        self.check_at = math.inf
        self._in_thread(self._wal_thread, self.wal.check_files, self.snapshots.check_files, then=self._on_checked)

    def _on_checked(self, trouble: DiskTrouble | None) -> None:
        """Report the result of a check to the status and the core, and schedule the next check."""
        lost = trouble is not None and trouble.lost
        if trouble is not None and trouble.damaged:
            self.upkeep.log_damaged(trouble.problem)
        elif lost and not (self.core.log.needs_rewrite or self.core.reclaim.deleting):
            self.upkeep.record_loss()
        # After a loss, check again immediately: that check reacquires the directory, so that the rewrite can start.
        self.check_at = 0.0 if lost else self._clock.now() + FILE_CHECK_SECONDS
        self.core.disk_checked(trouble)

    # -- snapshots -----------------------------------------------------------------------------------------------
    def capture(self, meta: SnapshotMeta) -> None:
        """Write a snapshot of the current state, and then delete the log segments that are no longer needed."""
        chunks = self._machine.capture()
        size = self._hooks.snapshot_bytes()
        began = self._clock.now()

        def saved(written: SnapshotMeta) -> None:
            """Report the snapshot to the core, and delete the partly received snapshot and the segments that it makes
            obsolete.
            """
            self.upkeep.snapshot_ended(None)
            self.core.snapshot_saved(written)
            self._in_thread(
                self._snapshot_thread, self.snapshots.discard_outdated_transfer, written.index, then=lambda _: None
            )
            # This lets a write that is blocked by a full disk delete the segments that the snapshot covers.
            self.wal.covered = self.core.log.base_index
            self._in_thread(
                self._wal_thread,
                self.wal.drop_below,
                self.core.log.base_index,
                then=lambda _: None,
                otherwise=lambda error: log.error("old WAL segments could not be removed: %s", error),
            )
            log.info("wrote a snapshot at index %d, %d bytes", written.index, written.size)

        def failed(error: BaseException) -> None:
            """Record the failure, and report it to the core after a pause that is longer if the attempt was slow."""
            # Nothing is lost, since the log is kept. Reporting the failure late delays the next attempt.
            pause = max(RETRY_PAUSE_SECONDS, 3 * (self._clock.now() - began))
            log.error("snapshot failed, next attempt in %.0f s: %s", pause, error)
            self.upkeep.snapshot_ended(error)
            self._snapshot_pause = self._loop.call_later(pause, self._end_snapshot_pause)

        work = functools.partial(self.snapshots.save, meta, chunks, size)
        self._in_thread(self._snapshot_thread, self._run_and_refill, work, then=saved, otherwise=failed)

    def _end_snapshot_pause(self) -> None:
        """Report a failed snapshot to the core, if there is one, so that it may request the next."""
        if self._snapshot_pause is not None:
            self._snapshot_pause.cancel()
            self._snapshot_pause = None
            self.core.snapshot_failed()

    def _run_and_refill(self, work: Callable[[], Any]) -> Any:
        """Run work that deletes files, and refill the reserve before something else takes the freed space."""
        try:
            return work()
        finally:
            self.upkeep.room.refill()

    def erase(self) -> None:
        """Delete the older snapshots, the closed log segments and the files that were set aside.

        The files that were set aside are kept until this node has caught up, and so has all the data that they may
        hold.
        """
        erasure = self.core.erasure
        keep_set_aside = self.upkeep.has_set_aside and not self.core.follower.caught_up

        def delete_snapshots() -> None:
            """Delete the older snapshots, and the files that were set aside if they are not needed. This runs first."""
            self.snapshots.keep_newest()
            if not keep_set_aside:
                self.upkeep.room.drop_set_aside()

        def removed(_: None) -> None:
            """End the erasure round, and notify the node if more data is now known to be erased."""
            previously_erased = erasure.done
            erasure.removed(completely=not keep_set_aside)
            self.upkeep.measure_soon()
            if erasure.done > previously_erased:
                log.info("erased purged values and retired keys up to index %d from the volume", erasure.done)
                self._erased()

        def failed(error: BaseException) -> None:
            """End the erasure round as incomplete after a pause, so that another round follows."""
            log.error("old snapshots or WAL segments could not be removed, will retry: %s", error)
            self._loop.call_later(RETRY_PAUSE_SECONDS, functools.partial(erasure.removed, completely=False))

        def delete_segments(_: None) -> None:
            """Delete the closed segments in the WAL thread, after the snapshots are gone."""
            self._in_thread(
                self._wal_thread, self._run_and_refill, self.wal.drop_closed, then=removed, otherwise=failed
            )

        self._in_thread(
            self._snapshot_thread, self._run_and_refill, delete_snapshots, then=delete_segments, otherwise=failed
        )

    def discard(self) -> None:
        """Delete the log and all snapshots, which the core then has rewritten (reclaim.py)."""

        def deleted(loss: DiskTrouble) -> None:
            self._on_checked(loss)
            self.core.reclaim.deleted()
            self._end_snapshot_pause()
            self.upkeep.snapshot_ended(None)

        def delete_files(_: None) -> None:
            self.wal.prepare_discard()
            self._in_thread(self._wal_thread, self._run_and_refill, self.wal.discard, then=deleted)

        self._in_thread(self._snapshot_thread, self.snapshots.discard_transfer, then=delete_files)

    def install(self, meta: SnapshotMeta) -> None:
        """Verify and load a received snapshot in the snapshot thread, and report the result to the core."""

        def loaded(state: Any) -> None:
            self.upkeep.snapshot_ended(None)
            self.core.snapshot_installed(meta, state)
            self._applied()
            log.info("installed a snapshot at index %d", meta.index)

        def failed(error: BaseException) -> None:
            """Discard a snapshot that is damaged or cannot be stored. Any other error stops the node."""
            if not isinstance(error, BrokenSnapshot | OSError):
                self._crash(error)
                return
            log.error("a received snapshot was not installed: %s", error)
            self.upkeep.snapshot_ended(error)
            self.core.install_failed()

        self._in_thread(
            self._snapshot_thread, self.snapshots.finish, meta, self._machine, then=loaded, otherwise=failed
        )

    async def save(self, meta: SnapshotMeta) -> None:
        """Write a snapshot of the current state, and wait until it is durable. Raises OSError."""
        size = self._hooks.snapshot_bytes()
        await self._snapshot_thread.call(self.snapshots.save, meta, self._machine.capture(), size)


# -- pieces of snapshots -------------------------------------------------------------------------------------------
MAX_READ_PIECES = 16
"""The most requested pieces to remember, whether read yet or not. Each peer needs one at a time."""
MAX_PENDING_WRITES = 8
"""The most pieces that may wait to be written: two of the leader's windows. The leader resends dropped pieces."""


class ThreadedSnapshotFiles:
    """Implements `SnapshotFiles` without blocking, on top of an implementation that blocks.

    A disk that hangs during a transfer must not block the event loop, or the node would stop responding to everyone.
    `work(function, *args, then=...)` runs the calls in order in a thread, and calls `then` between two steps.
    """

    written: Callable[[SnapshotMeta, int], None]
    """Receives the next offset after a piece is written. The driver sets it to `Core.piece_written`."""

    def __init__(self, files: SnapshotFiles, work: Callable[..., None]) -> None:
        self._files = files
        self._work = work
        self._read: dict[tuple[SnapshotMeta, int], bytes | None] = {}
        """The requested pieces by (snapshot, offset), oldest first; None while a piece is being read."""
        self._writing = 0
        """The number of received pieces that are waiting to be written."""

    def latest(self) -> SnapshotMeta | None:
        return self._files.latest()

    def read(self, meta: SnapshotMeta, offset: int, size: int) -> bytes | None:
        """Return a piece if it has been read. Otherwise start reading it and return None; the core calls again."""
        piece = (meta, offset)
        if piece not in self._read:
            if len(self._read) >= MAX_READ_PIECES:
                del self._read[next(iter(self._read))]  # it was never collected
            self._read[piece] = None
            self._work(self._files.read, meta, offset, size, then=functools.partial(self._on_piece_read, piece))
        elif self._read[piece] is not None:
            return self._read.pop(piece)
        return None

    def _on_piece_read(self, piece: tuple[SnapshotMeta, int], data: bytes) -> None:
        """Keep a piece for the next call to `read`, unless its request was dropped in the meantime."""
        if piece in self._read:
            self._read[piece] = data

    def receive(self, meta: SnapshotMeta, offset: int, data: bytes) -> None:
        """Start writing a received piece, or drop it if too many are waiting."""
        if self._writing < MAX_PENDING_WRITES:
            self._writing += 1
            self._work(self._files.receive, meta, offset, data, then=functools.partial(self._on_piece_written, meta))

    def _on_piece_written(self, meta: SnapshotMeta, next_offset: Any) -> None:
        self._writing -= 1
        self.written(meta, next_offset)
