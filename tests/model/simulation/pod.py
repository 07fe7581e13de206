"""One simulated pod: a node's driver in virtual time, around the real core, log and store."""

import contextlib
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from raftsafe.model.errors import Damage
from raftsafe.node.raft import compaction, membership_manager, wal_format, wal_reader
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.disk import FILE_CHECK_SECONDS, ThreadedSnapshotFiles
from raftsafe.node.raft.files import SEGMENT_SUFFIX
from raftsafe.node.raft.interfaces import Accepted, Timing
from raftsafe.node.raft.membership import name_of
from raftsafe.node.raft.membership_manager import MembershipManager
from raftsafe.node.raft.restores import INQUIRY
from raftsafe.node.raft.snapshot import BrokenSnapshot
from raftsafe.node.raft.state import Ready
from raftsafe.node.raft.wal import FULL_DISK_PAUSE_SECONDS, Wal

from . import copies, damage, space
from .disk import Died, MemoryFiles, MemorySnapshots, PlainKeys

if TYPE_CHECKING:
    from .world import World

TICK = 0.025
# Longer than `World.redial` takes.
GATHER = 0.3
logging.getLogger("raft").setLevel(logging.CRITICAL)  # disks in trouble say so
# Entries kept below a snapshot: few, so that snapshots are taken and installed often.
compaction.TRAILING_ENTRIES = TRAIL = 20


class NodeClock:
    """A node's own idea of monotonic time: it may run fast or slow and be stalled, never backwards."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rate = 1.0
        self.offset = 0.0

    def now(self) -> float:
        return self.world.now * self.rate + self.offset

    def uniform(self, low: float, high: float) -> float:
        return self.world.rng.uniform(low, high)


class SimNode:
    """A pod: its disk outlives it, its core does not."""

    def __init__(self, world: World, name: str) -> None:
        self.world, self.name = world, name
        self.pod_name = name.partition("~")[0]
        self.clock = NodeClock(world)
        self.core: Core | None = None
        self.epoch = 0  # of the process: events of an earlier life are ignored
        self.paused = False
        self.disk_delay = 0.001
        self.full = False
        # Files were deleted under the running process and are not all written anew: its death may lose the disk. As
        # long as it has not noticed either, what is left of them is worse than nothing.
        self.vanished = self._unnoticed = False
        self.seen = (0, 0, 0)  # epoch, term and commit index after the latest step
        self.generation = 0
        # The highest term this disk has promised to remember, and the vote in it.
        self.best_hard: tuple[int, Any] = (0, None)
        self.new_disk()

    def new_disk(self) -> None:
        self.generation += 1
        self.made_ms = round(self.world.now * 1000)
        self.files = MemoryFiles(self.world.rng)
        self.files.honest_sync = self.world.honest_sync
        self.snapshots = MemorySnapshots()
        # Files were changed, and it is not known yet that all are intact again.
        self.damaged = False
        self.best_hard = (0, None)
        self.new_origin()

    def new_origin(self) -> None:
        """What the file `origin` tells the next start, for a new member."""
        self.is_copy = False
        self.diverged: frozenset[str] = frozenset()
        self.term_starts: tuple[tuple[int, int], ...] = ()
        # An old copy was put back, whether or not that shows.
        self.has_forgotten = False

    def promise(self, term: int, vote: Any = None) -> None:
        """The term, and the vote in it if known, were told to somebody or are on the disk."""
        known, voted = self.best_hard
        if term > known or (term == known and voted is None):
            self.best_hard = (term, vote)

    @property
    def up(self) -> bool:
        return self.core is not None

    @property
    def writing_anew(self) -> bool:
        """Everything, at this moment."""
        return self.up and self.busy and bool(self._anew)

    # -- life ----------------------------------------------------------------------------------------------------
    def start(self) -> None:
        """Read the disk back and run. A node that runs already goes on."""
        world = self.world
        if self.core is not None:
            return
        self.epoch += 1
        self.machine = world.machine_factory()
        wal = Wal(self.files, PlainKeys(world.rng), segment_bytes=world.segment_bytes)
        try:
            found = wal_reader.read(self.files, wal.keys)
            self.snapshots.load(self.machine, found.log.base_index)
        except Damage as error:
            damage.rejoin(self, error)
            return
        log = wal.begin(found, f"{self.pod_name}.{self.generation:04d}.{self.made_ms}")
        log.align(self.snapshots.latest())
        timing = Timing(0.05, 0.25, 0.5, 1.0, gather=GATHER)
        pieces = ThreadedSnapshotFiles(self.snapshots, self._piece)
        self.core = world.core_factory(wal.member, log, self.machine, pieces, self.clock, timing)
        pieces.written = self.core.piece_written
        self.core.restores.resume(is_copy=self.is_copy, diverged=self.diverged, term_starts=self.term_starts)
        self.core.compaction.snapshot_bytes = world.snapshot_bytes
        self.core.erasure.pause = world.erase_every
        if (latest := self.snapshots.latest()) is not None:
            self.core.snapshot_saved(latest)
        self.wal, self.busy, self._manager = wal, False, MembershipManager(timing.election_max)
        self._snapshots_until = 0.0
        self._look_waits = False
        self.greetings: dict[str, dict[str, Any]] = {}
        self.member = wal.member
        world.pods[self.member] = self.name
        world.check_restart(self)
        self._schedule_tick()
        self._look_later(world.rng.uniform(0.0, FILE_CHECK_SECONDS))
        for other in world.nodes.values():
            if other is not self:
                world.redial(self.name, other.name)

    def crash(self, *, power: bool = True) -> None:
        """kill -9, and power loss at once: unsynced bytes are gone, a write in flight may be torn. Without the power
        loss they are read back, and still not durable."""
        if self.core is None:
            return
        world = self.world
        if self.writing_anew:
            self.files.left = world.rng.randint(0, len(self._anew) + 8)
            with contextlib.suppress(Died):
                self.wal.rewrite(self._anew)
        elif self.busy and not self.wal.needs_rewrite and (not power or world.rng.random() < 0.5):
            # The batch that was at the disk reaches the cache in part or in whole.
            data = self._inflight_bytes
            write = self.files.write_part if power or world.rng.random() < 0.3 else self.files.write
            write(self.wal._handle, data, self.wal._size)
        useless = self._unnoticed and self.wal.check_files(self.snapshots.check_files) is not None
        for token in self._tokens():
            world.answer(token, "lost", None)
        self.core, self.busy = None, False
        self.epoch += 1
        if power:
            self.files.crash()
        else:
            self.files.killed()
        self.snapshots.crash()
        self.vanished = self._unnoticed = False
        if useless:
            self.new_disk()  # as docs/internals/raft.md says (known limits)
        elif not any(name.endswith(SEGMENT_SUFFIX) for name in self.files.names()):
            self.generation += 1
            self.best_hard = (0, None)
            self.new_origin()
        world.network_down(self.name)

    def vanish(self, *, everything: bool) -> None:
        """Somebody deletes files of this disk, while they are in use."""
        names = self.files.names()
        self.vanished = self._unnoticed = True
        if everything or self.world.rng.random() < 0.3:
            self.snapshots.vanish()
        self.files.vanish(names if everything else [self.world.rng.choice(names)])

    def _tokens(self) -> list[Any]:
        core = self.core
        assert core is not None
        out = [token for _, token in core.proposals.appended.values()]
        out += [token for _, token in core.proposals.waiting] + core.reads.waiting
        for _, _, tokens in core.reads.rounds:
            out += tokens
        return [token for token in out if token is not None]

    # -- the driver ----------------------------------------------------------------------------------------------
    def _schedule_tick(self) -> None:
        epoch = self.epoch

        def tick() -> None:
            if self.epoch == epoch:
                if not self.paused:
                    self._manage_membership()
                    if self._tick_due():
                        self.step()
                self._schedule_tick()

        self.world.at(TICK, tick)

    def _tick_due(self) -> bool:
        assert self.core is not None
        return self._manager.changed or self.clock.now() >= self.core.tick_due

    def greeting(self) -> dict[str, Any]:
        assert self.core is not None
        return {**self.core.greeting(), "config": self.core.membership.config_index}

    def refuses(self, member: str, greeting: dict[str, Any]) -> bool:
        """As node/raftsafe/node/raft/peers.py does. A replaced member is not told so here: it keeps trying."""
        assert self.core is not None
        new, known = greeting["new"], greeting["config"]
        replaced = membership_manager.replaced_by(self.core, member, new=new, peer_config_index=known)
        decision = self.core.membership.decide_peer(name_of(member), self.world.configured, known)
        return (
            replaced is not None or not self.core.shares_history(member, greeting) or not isinstance(decision, Accepted)
        )

    def _manage_membership(self) -> None:
        core = self.core
        assert core is not None
        world = self.world
        if not self._manager.due(core):
            return
        for member in sorted(core.state.connected):
            if self.refuses(member, {**self.greetings[member], "new": member in self._manager.new}):
                world.counts["put out"] = world.counts.get("put out", 0) + 1
                world.close_link(self.name, world.pods[member], tell_b=0.001, tell_a=0.0)
        if self._manager.act(core, world.configured) is not None:
            world.counts["membership"] += 1

    def receive(self, sender: str, message: dict[str, Any]) -> None:
        assert self.core is not None
        if message == INQUIRY:
            self.core.read(lambda outcome, _: self.world.send(self, sender, {"type": "outcome", "outcome": outcome}))
        else:
            self.core.receive(sender, message)
        if not self.core.restores.is_silent:
            self.world.witness.heard(self.core, message)
        self.step()

    def step(self) -> None:
        core, world = self.core, self.world
        if core is None:
            return
        while True:
            core.tick()
            ready = core.take_ready(disk_free=not self.busy)
            if ready.ops:
                self._to_disk(ready)
            for member, message in ready.messages:
                world.send(self, member, message)
            if ready.capture is not None:
                self._capture(ready.capture)
            if ready.install is not None:
                self._install(ready.install)
            if ready.erase:
                self._erase()
            if ready.discard:
                space.discard(self)
            for token, outcome, value in core.apply():
                world.answer(token, outcome, value)
            world.after_step(self)
            copies.serve(self)
            if not core.more_to_do:
                return
            if world.rng.random() < 0.5:
                self._step_later()
                return

    def _step_later(self) -> None:
        """The driver comes back with the next turn of its loop; others may be heard before that."""
        epoch = self.epoch
        self.world.at(0.0, lambda: self.step() if self.epoch == epoch and not self.paused else None)

    def _look_later(self, delay: float) -> None:
        """At the files, as the thread of the log does it: after the write that it is at."""
        epoch = self.epoch

        def due() -> None:
            if self.epoch != epoch or self.core is None:
                return
            if self.paused or self.core.reclaim.deleting:
                self._look_later(0.01)
            elif self.busy:
                self._look_waits = True
            else:
                self._look()
                self.step()

        self.world.at(delay, due)

    def _look(self) -> None:
        assert self.core is not None
        self._look_waits = False
        trouble = self.wal.check_files(self.snapshots.check_files)
        self._look_later(0.001 if trouble is not None else FILE_CHECK_SECONDS)
        self.core.disk_checked(trouble)
        if trouble is None:
            missing = set(map(wal_reader.file_name, self.wal.written)) - set(self.files.names())
            assert self.wal.needs_rewrite or not missing, f"{self.name} has not noticed that {min(missing)} is deleted"
            damage.delete_set_aside(self)
            if not self.wal.needs_rewrite and (self.damaged or self.world.rng.random() < 0.1):
                damage.reread(self)
            self._unnoticed, self.vanished = False, self.vanished and self.core.log.needs_rewrite

    def _to_disk(self, ready: Ready) -> None:
        self.busy = True
        ops, lsn, world, epoch = ready.ops, ready.lsn, self.world, self.epoch
        assert self.wal._cipher is not None
        self._anew = ops if ready.rewrites_log else []
        if not ready.rewrites_log:
            self._inflight_bytes = wal_format.record(self.wal._cipher, self.wal._records, ops, self.wal._size)
            world.witness.begun(self.core, ops)

        def done() -> None:
            if self.epoch != epoch or self.core is None:
                return
            if self.full and self.core.reclaim.deleting:
                self.busy = False
                return
            if self.full:
                # As Wal._write: cut back to the last good byte and try again.
                world.at(FULL_DISK_PAUSE_SECONDS, done)
                return
            if ready.rewrites_log:
                damage.count(world, "repaired" if self.wal._only_damaged else "written anew")
                self.wal.rewrite(ops)
            else:
                self.wal.append(ops, ready.closes_segment)
            world.trace(b"disk", self.name, len(ops), lsn)
            if not self.wal.needs_rewrite:
                world.witness.written(self.member, ops)
            self.busy = False
            self.core.durable(lsn)
            world.witness.holds(self.core)
            if self._look_waits and not self.core.reclaim.deleting:
                self._look()
            if not self.paused:
                self.step()

        world.at(self.disk_delay * world.rng.uniform(0.5, 2.0), done)

    def _in_snapshot_thread(self, work: Callable[[], None], longest: float = 0.05) -> None:
        """One after the other, in the order asked for, as the driver's one thread does it."""
        begin = max(self.world.now, self._snapshots_until)
        self._snapshots_until = begin + self.world.rng.uniform(0.0, longest)
        self.world.at(self._snapshots_until - self.world.now, work)

    def _piece(self, work: Callable[..., Any], *args: Any, then: Callable[[Any], None]) -> None:
        epoch = self.epoch

        def done() -> None:
            if self.epoch == epoch and self.core is not None:
                then(work(*args))
                if not self.paused:
                    self.step()

        self._in_snapshot_thread(done, longest=0.002)

    def _capture(self, meta: Any) -> None:
        # Taken in another thread, while commands go on.
        chunks = self.machine.capture()
        epoch = self.epoch

        def drop(index: int) -> None:
            if self.epoch == epoch:
                self.wal.drop_below(index)

        def done() -> None:
            if self.epoch != epoch or self.core is None:
                return
            if self.full:
                self.core.snapshot_failed()
                return
            written = self.snapshots.save(meta, chunks)
            self.world.witness.placed(self.member, written)
            self.core.snapshot_saved(written, TRAIL)
            # The real driver does this in another thread, later: a crash may come between.
            index = self.core.log.base_index
            self.world.at(self.world.rng.uniform(0.0, 0.02), lambda: drop(index))
            self.world.counts["snapshots"] += 1

        self._in_snapshot_thread(done)

    def _erase(self) -> None:
        """Snapshots first, then segments, in a thread each: a crash may come before either."""
        epoch, world = self.epoch, self.world

        def snapshots() -> None:
            if self.epoch == epoch:
                self.snapshots.keep_newest()
                damage.delete_set_aside(self, voting=False)
                world.at(world.rng.uniform(0.0, 0.05), segments)

        def segments() -> None:
            if self.epoch == epoch and self.core is not None:
                self.wal.drop_closed()
                self.core.erasure.removed(completely=True)
                world.counts["erasures"] = world.counts.get("erasures", 0) + 1
                world.erased(self)

        self._in_snapshot_thread(snapshots)

    def _install(self, meta: Any) -> None:
        epoch = self.epoch

        def done() -> None:
            if self.epoch == epoch and self.core is not None:
                if self.full:
                    self.core.install_failed()
                    return
                try:
                    state = self.snapshots.finish(meta, self.machine)
                except BrokenSnapshot:
                    self.core.install_failed()
                    return
                self.world.witness.placed(self.member, meta)
                self.core.snapshot_installed(meta, state)
                term = self.core.log.term_at(meta.index)
                assert term in (None, meta.term), f"{self.name} kept a log that parts from the snapshot at {meta.index}"
                self.world.counts["installs"] += 1
                if not self.paused:
                    self.step()

        self._in_snapshot_thread(done)
