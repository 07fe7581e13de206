"""Drive the Raft core on asyncio: decide when a step runs, and carry out its I/O.

`_step` and `_write_and_apply` implement a step. Only the event loop's thread uses the core. Operations that arrive
while a batch is being written form the next batch.
"""

import asyncio
from collections.abc import Callable

from raftsafe.node.base.clock import Clock
from raftsafe.node.raft import slow_disk
from raftsafe.node.raft.connection import encode
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.disk import Disk
from raftsafe.node.raft.peers import Peers
from raftsafe.node.raft.proposer import Proposer
from raftsafe.node.raft.state import Ready
from raftsafe.node.raft.status import LeaderChangeLogger
from raftsafe.node.raft.transport import PeerTransport
from raftsafe.node.settings import Settings


class Stepper:
    """Runs the steps of one member, until it is closed or a step raises an exception."""

    def __init__(self, settings: Settings, clock: Clock, on_applied: Callable[[], None]) -> None:
        """`on_applied()` is called after each step that applied entries."""
        self._heartbeat = settings.heartbeat
        self._clock = clock
        self._on_applied = on_applied
        self._loop = asyncio.get_running_loop()
        self.failed: asyncio.Future[None] = self._loop.create_future()
        """Completes with the exception that stopped this member."""
        self.rejoin_due = asyncio.Event()
        """Set when this member's volume is a copy that the store can do without."""
        self.last_quorum_ms = 0
        """When this node last had a quorum, to about a second; 0 if it has had none since it started."""
        self._step_due = False
        """Whether a step is already scheduled on the event loop."""
        self._closed = False
        """Whether this member has stopped, so that no further step may run."""
        self._timer: asyncio.TimerHandle | None = None
        # When the timer for the next step fires, and when `_run_periodic_work` is due again.
        self._timer_at = self._periodic_work_at = 0.0
        self._announced_disk = (False, 0)
        """Whether the disk was last announced as slow, and if so, to how many peers."""
        self._leader_logger = LeaderChangeLogger(settings.name)

    def serve(self, core: Core, disk: Disk, transport: PeerTransport, proposer: Proposer, peers: Peers) -> None:
        """Set the parts that a step uses, before the first one. They are created later, because they need `kick`."""
        self._core = core
        self._disk = disk
        self._transport = transport
        self._proposer = proposer
        self._peers = peers

    def close(self) -> None:
        """Run no further step."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()

    def kick(self) -> None:
        """Schedule a step on the event loop. Calls made before that step runs share it."""
        if not self._step_due and not self._closed and not self.failed.done():
            self._step_due = True
            self._loop.call_soon(self._step)

    def _set_timer(self) -> None:
        """Set the timer that runs the next step if no event does.

        Wake-ups are the main cost of an idle node, so a timer that would fire too early is moved. Moving it in each of
        the thousands of steps under load would be costly too. An early timer is therefore kept if it is more than a
        heartbeat away, or if it is less than a heartbeat early.
        """
        now = self._clock.now()
        heartbeat = self._heartbeat
        due = self._core.tick_due
        # The periodic work must run on time while requests can expire, or a membership change is in progress.
        if self._proposer.waiting or self._peers.changing:
            due = min(due, now + heartbeat / 2)
        if self._timer is not None:
            if self._timer_at <= due and (self._timer_at > now + heartbeat or due < self._timer_at + heartbeat):
                return
            self._timer.cancel()
        self._timer_at = due
        # The loop's timers have millisecond resolution. Add one, so that the timer does not fire early.
        self._timer = self._loop.call_later(due - now + 0.001, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self._step()

    def _run_periodic_work(self) -> None:
        """Run the work that no event triggers: timeouts, membership and upkeep every half heartbeat, and the disk
        check.
        """
        now = self._clock.now()
        if now >= self._periodic_work_at:
            self._periodic_work_at = now + self._heartbeat / 2
            self._proposer.expire()
            self._peers.tick()
            self._disk.upkeep.tick()
            self._disk.record_origin()
            if self._core.restores.may_set_aside:
                self.rejoin_due.set()
            self._watch_disk_speed(now)
        if now >= self._disk.check_at:
            self.last_quorum_ms = self._clock.wall_ms() if self._core.has_quorum else self.last_quorum_ms
            self._disk.check_files()

    def _watch_disk_speed(self, now: float) -> None:
        """Notice a write that hangs, and tell the peers whether the disk is slow, so that their errors can name it."""
        busy_since = self._core.log.disk_busy_since
        if self._disk.wal.trouble:
            self._disk.slow.note_trouble(now)
        elif busy_since is not None:
            self._disk.slow.record(now - busy_since, now)
        is_slow = bool(self._disk.slow.recent_ms(now))
        # A peer that has connected since the last announcement has not received it.
        state = is_slow, len(self._core.state.connected) if is_slow else 0
        if state != self._announced_disk:
            self._announced_disk = state
            self._peers.announce({slow_disk.ANNOUNCED: is_slow})

    def _step(self) -> None:
        """Tick the core and send its messages, and then continue with `_write_and_apply`."""
        self._step_due = False
        if self._closed or self.failed.done():
            return
        try:
            self._run_periodic_work()
            self._core.tick()
            ready = self._core.take_ready(disk_free=self._disk.free)
            self._start_io(ready)
            self._peers.after_step()
            self._proposer.after_step()
            self._leader_logger.after_step(self._core)
            self._set_timer()
        except Exception as error:
            self.crash(error)
            return
        if ready.messages:
            # The loop writes to the sockets at the end of this iteration. Continue in the next one, so that the peers
            # work while this node encrypts, writes and applies.
            self._loop.call_soon(self._write_and_apply, ready)
            self._transport.flush()
        else:
            self._write_and_apply(ready)

    def _write_and_apply(self, ready: Ready) -> None:
        """Finish a step: start the write of its log operations, apply committed entries and answer the callers."""
        if self._closed or self.failed.done():
            return
        try:
            if ready.ops:
                self._disk.write(ready)
            before = self._core.state.last_applied
            for token, outcome, value in self._core.apply():
                self._proposer.answer(token, outcome, value)
            if self._core.state.last_applied != before:
                self._on_applied()
            if self._core.more_to_do:
                self.kick()
        except Exception as error:
            self.crash(error)

    def crash(self, error: BaseException) -> None:
        """Stop running steps, and report the first error through `failed`."""
        if not self.failed.done() and not self._closed:
            self.failed.set_exception(error)
            if self._timer is not None:
                self._timer.cancel()
            self._expire_after_failure()

    def _expire_after_failure(self) -> None:
        """Keep expiring the waiting requests after a failure, since no step does that any more."""
        self._timer = self._loop.call_later(self._heartbeat / 2, self._expire_after_failure)
        self._proposer.expire()

    def _start_io(self, ready: Ready) -> None:
        """Send a step's messages and start its snapshot work. The disk is only reserved for the log operations."""
        frames: dict[int, bytes] = {}
        for member, message in ready.messages:
            # A message to several followers is one object: encode it once.
            frame = frames.get(id(message))
            if frame is None:
                frame = frames[id(message)] = encode(message)
            self._transport.send(member, frame)
        if ready.ops:
            self._disk.reserve()
        if ready.capture is not None:
            self._disk.capture(ready.capture)
        if ready.install is not None:
            self._disk.install(ready.install)
        if ready.erase:
            self._disk.erase()
        if ready.discard:
            self._disk.discard()
