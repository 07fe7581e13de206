"""Maintain a running node's volume, about once a second, with the blocking work in threads.

Upkeep measures free space, refills the reserve, and scrubs a part of the files. It has damaged files rewritten. It also
deletes the damaged files that were set aside at startup, once the node is a voter again.

An erasure is pending until an erasure round has deleted the older files.
"""

import functools
import logging
import os
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftsafe.model.api.answers_cluster import Disk
from raftsafe.node.base.clock import Clock
from raftsafe.node.raft import end_mark, scrub, snapshot
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import DiskTrouble, FileKeys
from raftsafe.node.raft.reclaim import Shortage
from raftsafe.node.raft.room import DISK_FULL_ERRNOS, Space, VolumeReserve
from raftsafe.node.raft.snapshot import SnapshotFolder
from raftsafe.node.raft.wal import VOLUME_FULL, Wal
from raftsafe.node.raft.wal_reader import file_name
from raftsafe.node.settings import Settings

UPKEEP_INTERVAL_SECONDS: Final = 1.0
"""The normal interval between measurements, and between scrub steps."""
URGENT_INTERVAL_SECONDS: Final = 0.05
"""The interval between measurements while space is running out or has just changed."""
_DISK_FULL_REASONS: Final = frozenset(map(os.strerror, DISK_FULL_ERRNOS))
log = logging.getLogger("raft")


class Hooks(NamedTuple):
    """Callbacks to the rest of the store node."""

    snapshot_bytes: Callable[[], int] = lambda: 0
    """Returns an upper bound for the size of a snapshot of the current state."""
    essential: Callable[[bytes], bool] = lambda command: False
    """Returns whether a command is admitted even if the volumes are full (proposals.py)."""
    verify: Callable[[], str] = lambda: ""
    """Checks and repairs the files that are not Raft's, in a thread. Returns what was damaged, or ""."""


class Threads(NamedTuple):
    """One function per thread, called as `run(work, *args, then=..., otherwise=...)`.

    It runs `work(*args)` in that thread. On the event loop, it then passes the result to `then`, or the error to
    `otherwise`.
    """

    upkeep: Callable[..., None]
    wal: Callable[..., None]
    snapshot: Callable[..., None]


class Upkeep:
    """Measures and scrubs the volume, and keeps the disk's status. `on_log_damaged` starts a rewrite of the log."""

    core: Core

    def __init__(
        self,
        settings: Settings,
        keys: FileKeys,
        clock: Clock,
        hooks: Hooks,
        threads: Threads,
        on_log_damaged: Callable[[DiskTrouble], None],
    ) -> None:
        self._settings = settings
        self._keys = keys
        self._clock = clock
        self._hooks = hooks
        self._threads = threads
        self._on_log_damaged = on_log_damaged
        self._read = functools.partial(scrub.read_uncached, settings.data_dir)
        self._space = Space()
        """The last measurement of the volume; all zeros until the first one."""
        # Whether a measurement, or a scrub step, is running in a thread.
        self._measuring = self._scrubbing = False
        self._checking_unused = False
        """Whether the WAL thread has yet to finish `_check_unused`."""
        self._usage_changed = False
        """Whether the use of the volume may have changed since the last measurement started."""
        self._tight = False
        """Whether the room is smaller than the log, or was while the current erasure has been pending."""
        self.has_set_aside = False
        """Whether the volume may have damaged files that were set aside."""
        # When the last measurement ended, and when the next scrub step is due. Both tasks are due at the first tick.
        self._measured_at = self._scrub_step_at = -UPKEEP_INTERVAL_SECONDS
        # The current scrub pass over all files, and when the next pass may start.
        self._pass = scrub.ScrubPass(())
        self._pass_at = clock.now() + settings.scrub_every
        self._status = Disk()
        """The part of the status that accumulates: failures, losses, damage and repairs."""
        # The last seen values of `wal.marks_repaired` and `machine.erased`, which are kept to notice a change.
        self._marks_repaired = self._erased = 0
        self._damaged_snapshot = ""
        """The name of the damaged snapshot that is in use until a new one is written, or ""."""
        self._log_damaged = False
        """Whether the log is being rewritten because of damage."""
        self._rejoining = False
        """Whether files were set aside at startup, and that repair has not been counted yet."""

    def attach(self, wal: Wal, snapshots: SnapshotFolder) -> None:
        """Let the log and the snapshots use the reserve. Call this before the first write: the volume may be full."""
        self._wal = wal
        self._snapshots = snapshots
        self.room = VolumeReserve(self._settings.data_dir, snapshots.older)
        wal.make_room = self._make_room_for_log
        snapshots.allocate = self.room.allocate_snapshot
        self.has_set_aside = self.room.has_set_aside()
        self.room.expect_snapshot(self._hooks.snapshot_bytes())
        if snapshots.skipped:
            self.scrub_now()

    def tick(self) -> None:
        """Start a measurement or a scrub step if one is due."""
        core = self.core
        now = self._clock.now()
        measured_room = core.state.room_measurement[0]
        if core.machine.erased != self._erased:
            self._erased = core.machine.erased
            self._usage_changed = True
        # Measure sooner if the usage has changed, or if writes have taken half of the room that was last measured.
        urgent = self._usage_changed or (measured_room > 0 and core.state.room < measured_room / 2)
        if not self._measuring and now >= self._measured_at + (
            URGENT_INTERVAL_SECONDS if urgent else UPKEEP_INTERVAL_SECONDS
        ):
            self._measure()
        if now >= self._scrub_step_at:
            self._scrub_step_at = now + UPKEEP_INTERVAL_SECONDS
            self._count_repairs()
            if not (self._scrubbing or core.state.disk_unwritable or core.log.needs_rewrite):
                self._scrub()

    # -- free space ----------------------------------------------------------------------------------------------
    def measure_soon(self) -> None:
        """Shorten the wait for the next measurement, because the use of the volume has changed."""
        self._usage_changed = True

    def _make_room_for_log(self, size: int) -> bool:
        """Free space for a log write of `size` bytes, and return whether any was freed. The WAL thread calls this."""
        self.measure_soon()
        return self.room.free_for_log(size)

    def _measure(self) -> None:
        """Refill the reserve and measure the volume in a thread. On a voter, first delete the files set aside."""
        core = self.core
        raft_log = self.core.log
        self._measuring = True
        self._usage_changed = False
        next_snapshot_bytes = self._hooks.snapshot_bytes() + raft_log.bytes_after(core.state.last_applied)
        # The measurement includes only the entries that are on disk. The core subtracts later ones from the room.
        written_bytes = raft_log.appended_bytes - (
            0 if raft_log.needs_rewrite else raft_log.bytes_after(raft_log.durable_index)
        )
        # This member must be a voter both in the applied configuration and in the newest one.
        is_voter = core.member in core.membership.at(core.state.last_applied).voters and core.membership.is_voter
        drop_set_aside = self.has_set_aside and is_voter

        def work() -> Space | None:
            try:
                if drop_set_aside:
                    self.room.drop_set_aside()
                return self.room.fill_and_measure(next_snapshot_bytes, self._clock.now())
            except OSError:  # Wal.check_files reports an unusable volume
                return None

        self._threads.upkeep(work, then=functools.partial(self._on_measured, written_bytes, next_snapshot_bytes))

    def _on_measured(self, written_bytes: int, next_snapshot_bytes: int, space: Space | None) -> None:
        """Pass a measurement to the core, and request an erasure round if that would free space that is needed.

        `written_bytes` is the part of `log.appended_bytes` that was on disk when the measurement started.
        """
        self._measuring = False
        self._measured_at = self._clock.now()
        self.core.reclaim.shortage = Shortage() if space is None else self._shortage(space, next_snapshot_bytes)
        if space is None:
            return
        if space.room <= 0 and not self._full:
            log.warning("the volume is full: this node is using its reserve; it needs %d MiB", space.needed >> 20)
        elif space.room > 0 and self._full:
            log.info("the volume has free space again")
        self._space = space
        self.has_set_aside = space.set_aside > 0
        erasure = self.core.erasure
        log_bytes = sum(segment.end for segment in self._wal.written.copy().values())
        self.core.state.room_measurement = space.room, written_bytes
        # A purge on a nearly full volume should free its space at once, even if the purge has already ended the
        # refusals.
        self._tight = space.room < log_bytes or (self._tight and erasure.pending)
        # A round is worthwhile only if it removes purged data, or a log of a significant size.
        erasure.short_of_space = self._tight and (erasure.pending or log_bytes >= space.log_reserve // 4)

    def _shortage(self, space: Space, next_snapshot_bytes: int) -> Shortage:
        """Return what fails for lack of space."""
        trouble = self._wal.trouble
        # A failed snapshot may be retried only after a minute, so check that it would still fail.
        exceeds_reserve = space.room < -space.log_reserve
        return Shortage(
            cannot_log=trouble is not None and trouble.problem == VOLUME_FULL,
            cannot_save=exceeds_reserve and self._status.snapshot_error in _DISK_FULL_REASONS,
            cannot_receive=self._snapshots.receive_error in _DISK_FULL_REASONS,
            snapshot_bytes=next_snapshot_bytes,
            largest_snapshot=space.largest_snapshot,
        )

    @property
    def _full(self) -> bool:
        """Whether the volume has been measured, and has no room left."""
        return self._space.total > 0 and self._space.room <= 0

    def snapshot_ended(self, error: BaseException | None) -> None:
        """Record the result of writing or installing a snapshot; `error` is None on success."""
        if error is None:
            self._update_status(snapshot_error="")
        else:
            reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
            self._update_status(snapshot_error=reason, snapshot_failures=self._status.snapshot_failures + 1)
        self.measure_soon()

    # -- damage --------------------------------------------------------------------------------------------------
    def scrub_now(self) -> None:
        """Start the next scrub pass without waiting for its interval."""
        self._pass_at = 0.0

    def _scrub(self) -> None:
        """Run the next step of the current scrub pass, or start a new pass if one is due."""
        if self._pass.done and self._clock.now() < self._pass_at:
            return
        starts_pass = self._pass.done
        self._scrubbing = True
        if starts_pass:
            self._pass_at = self._clock.now() + self._settings.scrub_every
            # Two small checks run once per pass: the unused end of the newest segment, and the files that are not
            # Raft's.
            self._start_check_of_unused()
            self._threads.upkeep(self._hooks.verify, then=self._record_repair)

        def work() -> list[tuple[str, str]]:
            if starts_pass:
                self._pass = scrub.ScrubPass(self._checks())
            return self._pass.step()

        def done(damaged: list[tuple[str, str]]) -> None:
            self._scrubbing = False
            self._repair_files(damaged)

        self._threads.upkeep(work, then=done)

    def _checks(self) -> list[tuple[str, scrub.Check]]:
        """Return (file name, check) for every log segment and snapshot."""
        checks = scrub.segment_checks(self._read, self._wal.written.copy())
        try:
            names = [path.name for path in self._snapshots.files()]
        except OSError:
            names = []
        return checks + [(name, snapshot.check(self._read, name, self._keys)) for name in names]

    def _start_check_of_unused(self) -> None:
        """Run `_check_unused`, unless the previous call is unfinished: writes would wait behind a growing queue."""

        def done(damaged: list[tuple[str, str]]) -> None:
            self._checking_unused = False
            self._repair_files(damaged)

        if not self._checking_unused:
            self._checking_unused = True
            self._threads.wal(self._check_unused, then=done)

    def _check_unused(self) -> list[tuple[str, str]]:
        """Verify that only zeros follow the newest segment's records. Run this in the WAL thread, which writes
        there.
        """
        number, written = max(self._wal.written.items())
        return scrub.ScrubPass(
            [(file_name(number), scrub.check_zeros(self._read, file_name(number), written.end))]
        ).step()

    def _repair_files(self, damaged: list[tuple[str, str]]) -> None:
        """Start the repair of each (file name, problem): delete a snapshot, or have the log rewritten."""
        for name, problem in damaged:
            if snapshot.NAME.fullmatch(name):
                discarded = functools.partial(self._on_snapshot_discarded, name, problem)
                self._threads.snapshot(self._snapshots.discard, name, then=discarded, otherwise=lambda _: None)
            else:
                self._threads.wal(
                    self._wal.mark_damaged,
                    name,
                    problem,
                    then=lambda trouble: trouble and self._on_log_damaged(trouble),
                )

    def _on_snapshot_discarded(self, name: str, problem: str, removed: bool) -> None:
        """Count a deleted snapshot as repaired. If it is in use and was not `removed`, have a new one written."""
        if removed:
            self._record_repair(problem)
        elif not self._damaged_snapshot:
            log.error("%s: rewriting it from memory", problem)
            self._damaged_snapshot = name
            self.core.rewrite.replace_snapshot()
            self._record_damage(problem)

    def log_damaged(self, problem: str) -> None:
        """Record that the log is damaged, and is being rewritten."""
        if not self._log_damaged:
            self._log_damaged = True
            self._record_damage(problem)

    def was_set_aside(self, problem: str) -> None:
        """Record that damaged files were set aside at startup, so that this node rejoins as a new member."""
        self._rejoining = True
        self._record_damage(problem)

    def _count_repairs(self) -> None:
        """Count the repairs that have finished since the last call, and delete a damaged snapshot that was replaced."""
        core = self.core
        repairs = self._status.repairs
        if self._log_damaged and not core.log.needs_rewrite:
            self._log_damaged = False
            repairs += 1
        if self._rejoining and core.membership.is_voter and not self.has_set_aside:
            self._rejoining = False
            repairs += 1
        if self._damaged_snapshot and not core.rewrite.snapshot_damaged:
            name = self._damaged_snapshot
            self._damaged_snapshot = ""
            repairs += 1
            self._threads.snapshot(self._snapshots.discard, name, then=lambda _: None, otherwise=lambda _: None)
        if repairs > self._status.repairs:
            log.warning("the damage on the volume is repaired")
            self._update_status(repairs=repairs)
            self.scrub_now()  # other files may be damaged too
        if self._wal.marks_repaired > self._marks_repaired:
            self._marks_repaired = self._wal.marks_repaired
            self._record_repair(f"{end_mark.NAME} is damaged")

    def _record_repair(self, problem: str) -> None:
        """Log and count damage that was repaired immediately. An empty `problem` means that there was none."""
        if problem:
            log.warning("%s; it has been repaired", problem)
            self._record_damage(problem)
            self._update_status(repairs=self._status.repairs + 1)

    def _record_damage(self, problem: str) -> None:
        """Show `problem` in the status as the most recent damage."""
        self._update_status(damage=problem, damage_ms=self._clock.wall_ms())

    # -- status --------------------------------------------------------------------------------------------------
    def record_loss(self) -> None:
        """Count a loss of files."""
        self._update_status(losses=self._status.losses + 1, lost_ms=self._clock.wall_ms())

    def _update_status(self, **changes: Any) -> None:
        self._status = replace(self._status, **changes)

    def status(self) -> Disk:
        """Return the disk's status: the accumulated counts, the current trouble and the last measurement."""
        trouble = self._wal.trouble or DiskTrouble("", "")
        space = self._space
        return replace(
            self._status,
            trouble=trouble.problem,
            remedy=trouble.remedy,
            erasing=self.core.erasure.pending,
            repairing=self._log_damaged or self._rejoining or bool(self._damaged_snapshot),
            set_aside_bytes=space.set_aside,
            snapshot_error=self._status.snapshot_error or self._snapshots.receive_error,
            full=self._full or trouble.problem == VOLUME_FULL,
            volume_bytes=space.total,
            free_bytes=space.free,
            needed_bytes=space.needed,
        )
