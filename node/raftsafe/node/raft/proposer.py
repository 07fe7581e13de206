"""Serve the rest of the store node's requests to Raft: writes, linearizable reads, and waiting for an index.

A follower forwards requests to the leader. The caller gets an answer by its deadline, even if the leader changes. No
request is queued for an absent leader, or waits for an election that cannot succeed.

The outcome of a request is APPLIED or READ if it succeeded. REFUSED and OVERLOADED mean that nothing changed, and LOST
means that the result is unknown.
"""

import asyncio
import functools
from collections.abc import Callable, Mapping
from typing import Any

from raftsafe.model.errors import UNKNOWN_OUTCOME, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.raft import codec, slow_disk
from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import Message
from raftsafe.node.raft.membership import name_of
from raftsafe.node.raft.proposals import NO_ROOM_PREFIX
from raftsafe.node.raft.state import APPLIED, LOST, OVERLOADED, READ
from raftsafe.node.raft.transport import PeerTransport, encode
from raftsafe.node.settings import Settings

NO_LEADER_TIMEOUTS = 4
"""After this many election timeouts with no leader and no reachable majority, a request fails as "no quorum" without
waiting for its deadline. An election takes one or two timeouts.
"""
# The range of the pause before a retry, after a refusal or an unknown outcome.
RETRY_MIN_SECONDS = 0.005
RETRY_MAX_SECONDS = 0.03
EXPIRED = "expired"
"""The outcome of a request whose deadline has passed. state.py defines the other outcomes."""
# Outcomes after which a change may still be committed.
UNKNOWN_OUTCOMES = (LOST, EXPIRED)
Outcome = tuple[str, Any]


class ForwardedRequests:
    """The requests that this node has forwarded to a leader, and that wait for its response.

    If the connection closes, the outcome is unknown. The caller then retries with the same request ID, which the state
    machine applies only once.
    """

    def __init__(self) -> None:
        self._last_number = 0
        """The number of the newest request. Numbers start at 1."""
        self._waiting: dict[int, tuple[str, asyncio.Future[Outcome]]] = {}
        """(The member that was asked, the future outcome) by request number."""

    def open(self, member: str) -> tuple[int, asyncio.Future[Outcome]]:
        """Register a request to `member`, and return its number and the future for its outcome."""
        self._last_number += 1
        future: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._waiting[self._last_number] = (member, future)
        return self._last_number, future

    def answered(self, member: str, number: int, outcome: str, value: Any) -> None:
        """Complete a request with its response. A response from a member that was not asked is ignored."""
        asked, future = self._waiting.get(number, ("", None))
        if future is not None and asked == member:
            del self._waiting[number]
            if not future.done():
                future.set_result((outcome, value))

    def forget(self, number: int) -> None:
        """Drop a request whose caller no longer waits."""
        self._waiting.pop(number, None)

    def mark_lost(self, member: str) -> None:
        """Complete all requests to `member` as LOST, because its responses can no longer be expected."""
        for number in [request_number for request_number, (asked, _) in self._waiting.items() if asked == member]:
            _, future = self._waiting.pop(number)
            if not future.done():
                future.set_result((LOST, None))


class Proposer:
    """Submits this node's requests to the leader, and delivers outcomes to local callers and forwarding peers."""

    def __init__(
        self,
        core: Core,
        transport: PeerTransport,
        clock: Clock,
        settings: Settings,
        kick: Callable[[], None],
        write_seconds: Histogram,
        announcements: Callable[[], Mapping[str, Message]] = dict,
    ) -> None:
        """Start with no requests. `kick()` schedules a step of the core, and `write_seconds` records how long writes
        take. `announcements()` returns those of the members, which say whose disk is slow.
        """
        self._announcements = announcements
        self._write_seconds = write_seconds
        self.core = core
        self.clock = clock
        self.settings = settings
        self._transport = transport
        self._kick = kick
        self._loop = asyncio.get_running_loop()
        self._forwarded = ForwardedRequests()
        self._applied_waiters: dict[asyncio.Future[None], int] = {}
        """The futures of `wait_applied`, each with the index that it waits for."""
        self._requests: list[tuple[float, asyncio.Future[Outcome], int]] = []
        """(deadline, future outcome, number if forwarded or else 0) of each request. `expire` scans the list, because a
        timer for each request would cost more than the rest of a proposal.
        """
        self._leader_seen_at = clock.now()
        """When this node last knew of a leader."""
        self._leader: str | None = None
        """The leader as of the last step, or None."""

    # -- events --------------------------------------------------------------------------------------------------
    def after_step(self) -> None:
        """Track the leader, and have the requests that were forwarded to a former leader retried."""
        leader = self.core.state.leader
        if leader is not None:
            self._leader_seen_at = self.clock.now()
        if leader != self._leader:
            # The former leader may be frozen with its connection still open. The request ID makes a retry safe.
            if self._leader is not None:
                self._forwarded.mark_lost(self._leader)
            self._leader = leader

    @property
    def waiting(self) -> bool:
        """Whether there are requests whose deadlines `expire` must check."""
        return bool(self._requests)

    def expire(self) -> None:
        """Complete overdue requests as EXPIRED, and drop finished ones. Call this regularly while `waiting` is true."""
        now = self.clock.now()
        requests = self._requests
        self._requests = []
        for request in requests:
            deadline, future, number = request
            if not future.done() and deadline > now:
                self._requests.append(request)
                continue
            if not future.done():
                future.set_result((EXPIRED, None))
            if number:
                self._forwarded.forget(number)

    def applied(self, index: int) -> None:
        """Wake the callers that wait for an index up to `index`, which is now applied."""
        for future, wanted in self._applied_waiters.items():
            if wanted <= index and not future.done():
                future.set_result(None)

    def disconnected(self, member: str) -> None:
        self._forwarded.mark_lost(member)

    def answer(self, token: Any, outcome: str, value: Any) -> None:
        """Deliver an outcome from the core. The token is a local future, or (member, number) of a forwarded request."""
        if isinstance(token, tuple):
            member, number = token
            frame = encode({"type": "outcome", "id": number, "outcome": outcome, "value": value})
            self._transport.send(member, frame)
        elif not token.done():
            token.set_result((outcome, value))

    def answered(self, member: str, number: int, outcome: str, value: Any) -> None:
        """Deliver the leader's response to a forwarded request."""
        self._forwarded.answered(member, number, outcome, value)

    # -- requests ------------------------------------------------------------------------------------------------
    def _submit(self, kind: str, command: bytes, deadline: float) -> asyncio.Future[Outcome]:
        """Submit a request to the local core or forward it, and return its future outcome. A leader must be known.

        `kind` is "propose", "resize" or "read_index".
        """
        core = self.core
        number = 0
        if core.state.leading:
            future: asyncio.Future[Outcome] = self._loop.create_future()
            if kind == "propose":
                core.propose(command, future)
            elif kind == "resize":
                core.resize(codec.unpack(command), future)
            else:
                core.read(future)
            # A proposal needs no step while a batch is uncommitted: the step that commits that batch appends it.
            if kind != "propose" or not core.has_uncommitted_batch:
                self._kick()
        else:
            assert core.state.leader is not None
            number, future = self._forwarded.open(core.state.leader)
            if not self._transport.send(core.state.leader, encode({"type": kind, "id": number, "command": command})):
                future.set_result(("unreachable", None))
        self._requests.append((deadline, future, number))
        return future

    async def _submit_with_retries(
        self, kind: str, command: bytes, expected: str, deadline: float, maybe_appended: bool = False
    ) -> Any:
        """Retry a request until its outcome is `expected`, and return its value.

        Raises Retry at the deadline, if there is no quorum, or if the leader is overloaded. `maybe_appended` means that
        an earlier attempt may be in a leader's log, so the error must not claim that nothing was changed.
        """
        no_leader_timeout = self.settings.election_max * NO_LEADER_TIMEOUTS
        make_error: Callable[[], Retry] = self._timeout_error
        while self.clock.now() < deadline:
            if self.core.state.leader is None:
                # Wait for an election, unless there has been no leader for long and no majority is reachable.
                if self.clock.now() - self._leader_seen_at > no_leader_timeout and not self._majority_in_reach():
                    make_error = self._no_quorum_error
                    break
            else:
                outcome, value = await self._submit(kind, command, deadline)
                if outcome == expected:
                    return value
                # Only a write, which expects APPLIED, can have changed anything.
                maybe_appended |= expected == APPLIED and outcome in UNKNOWN_OUTCOMES
                if outcome == OVERLOADED:
                    make_error = functools.partial(self._overloaded_error, value)
                if outcome in (OVERLOADED, EXPIRED):
                    break
            await self._back_off()
        raise self._with_disks(make_error().unsure() if maybe_appended else make_error())

    def _with_disks(self, error: Retry) -> Retry:
        """Name the slow disks in an error, unless missing nodes or full volumes explain it."""
        if not self._majority_in_reach() or error.code == "volume_full":
            return error
        return slow_disk.with_cause(error, self._announcements())

    async def _back_off(self) -> None:
        await asyncio.sleep(self.clock.uniform(RETRY_MIN_SECONDS, RETRY_MAX_SECONDS))

    def _voters_in_reach(self) -> int:
        """Return the number of voters that are connected, including this node if it is one."""
        return len(set(self.core.membership.config.voters) & (self.core.state.connected | {self.core.member}))

    def _majority_in_reach(self) -> bool:
        """Return whether enough voters are connected for an election to succeed."""
        return self._voters_in_reach() >= self.core.membership.config.quorum

    @staticmethod
    def _overloaded_error(reason: Any) -> Retry:
        """Build the error for a leader that is overloaded, or whose majority has full volumes.

        The retry is left to the client, which waits longer. Each attempt sends up to 1 MiB to the leader, so fast
        retries would delay its heartbeats.
        """
        if isinstance(reason, str) and reason.startswith(NO_ROOM_PREFIX):
            return Retry(
                f"the volumes of too many nodes are full: {reason.removeprefix(NO_ROOM_PREFIX)}",
                code="volume_full",
                hint="revoke, delete and purge still work; purge secrets or expand the volumes, and writes resume "
                "automatically. `safe doctor` shows the required size",
                after=5.0,
            )
        return Retry(
            "the leader is overloaded",
            code="unavailable",
            hint="try again; if this persists, check whether the nodes' volumes are full, failing or too slow",
            after=1.0,
        )

    def _timeout_error(self) -> Retry:
        if not self.core.has_quorum:
            return self._no_quorum_error()
        return Retry("the cluster did not answer in time", hint="try again", subcode=UNKNOWN_OUTCOME)

    def _no_quorum_error(self) -> Retry:
        """Build the error for a request that cannot reach a majority of the voters."""
        voters = self.core.membership.config.voters
        reachable = self._voters_in_reach()
        return Retry(
            f"no quorum: {reachable} of {len(voters)} voters are reachable from {name_of(self.core.member)}",
            code="no_quorum",
            hint="nothing was changed by this attempt; writes resume when a majority of the nodes is available",
            after=1.0,
        )

    async def propose(self, command: bytes, timeout: float) -> bytes:
        """Replicate a command and return the state machine's result. Raises Retry (no_quorum, unavailable).

        The command must have a request ID, because it may be proposed more than once.
        """
        began = self.clock.now()
        deadline = began + timeout
        outcome = ""
        if self.core.state.leading or self.core.state.leader is not None:
            # The fast path: the first attempt nearly always succeeds, and every nested coroutine adds overhead.
            outcome, value = await self._submit("propose", command, deadline)
            if outcome == APPLIED:
                self._write_seconds.observe(self.clock.now() - began)
                return value  # type: ignore[no-any-return]
            if outcome == OVERLOADED:
                raise self._with_disks(self._overloaded_error(value))
            await self._back_off()
        result: bytes = await self._submit_with_retries(
            "propose", command, APPLIED, deadline, outcome in UNKNOWN_OUTCOMES
        )
        self._write_seconds.observe(self.clock.now() - began)
        return result

    async def resize(self, size: int, timeout: float) -> int:
        """Commit the desired cluster size, and return the log index of that decision. Raises Retry."""
        index: int = await self._submit_with_retries("resize", codec.pack(size), APPLIED, self.clock.now() + timeout)
        return index

    async def read_barrier(self, timeout: float) -> int:
        """Wait until this node has applied every write acknowledged before the call. Raises Retry."""
        deadline = self.clock.now() + timeout
        index: int = await self._submit_with_retries("read_index", b"", READ, deadline)
        if not await self.wait_applied(index, deadline - self.clock.now()):
            raise Retry("this node is behind", code="unavailable", hint="try again, or use another node", after=0.2)
        return index

    async def wait_applied(self, index: int, timeout: float) -> bool:
        """Wait until this node has applied `index`. Return False on a timeout."""
        if self.core.state.last_applied >= index:
            return True
        future: asyncio.Future[None] = self._loop.create_future()
        self._applied_waiters[future] = index
        try:
            async with asyncio.timeout(max(0.0, timeout)):
                await future
        except TimeoutError:
            return False
        finally:  # otherwise a waiter that timed out would be checked after every step
            del self._applied_waiters[future]
        return True
