"""Decides what a sidecar does next, for any order of events. It does no I/O: client.py calls it and performs the
actions. Pure.

Each `on_` method handles one event. It returns the actions to perform in order, the last of which sets the timer for
on_timer().

link/schedule.py chooses the node, files/inventory.py the secrets to accept, files/schedule.py when to write them, and
init_run.py how a run in init mode ends.

wire/protocol.py shows the order of messages. If the node belongs to a recreated or restored store, that store is
*awaited* until its first SYNC, and its indexes and versions cannot be compared with those of the files.
"""

import enum
from collections.abc import Mapping
from typing import Any, Final

from raftsafe.sidecar.actions import (
    Action,
    Close,
    CloseCandidate,
    DialCandidate,
    Exit,
    GreetCandidate,
    Log,
    ReadToken,
    ResolveNodes,
    Send,
    SwitchToCandidate,
    Wait,
)
from raftsafe.sidecar.files import in_use
from raftsafe.sidecar.files.inventory import FilesUpdate, Inventory, SavedState
from raftsafe.sidecar.files.schedule import RETRY_SECONDS, FileErrors, WriteSchedule, describe, failed_but_kept
from raftsafe.sidecar.link.health import CandidateSearch, Heartbeat, Staleness
from raftsafe.sidecar.link.schedule import FAILOVER_SPREAD_SECONDS, DialSchedule, Route
from raftsafe.sidecar.link.token import MIN_READ_INTERVAL_SECONDS, seconds_until_next_read
from raftsafe.sidecar.log import FailureLog
from raftsafe.sidecar.receipts import Receipts
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.settings.notify_rule import RESTART_DUE
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names, reasons
from raftsafe.sidecar.wire.protocol import VERSIONS
lazy from raftsafe.sidecar import init_run

GREETING_TIMEOUT_SECONDS: Final = 5.0
"""Time allowed from HELLO to WELCOME. A node may wait 2 s for a log index before it answers."""
CANDIDATE_TIMEOUT_SECONDS: Final = 15.0
"""Time allowed for trying a candidate. DNS, TCP, TLS and the greeting each have a shorter timeout."""
STABLE_STREAM_SECONDS: Final = 1.0
"""If a stream that lasted this long breaks, another node is dialed without backoff. A shorter stream keeps the backoff,
or a node that crashes on this HELLO would be dialed in a tight loop.
"""
AGENT: Final = "safe-sidecar/0.12.0"


class Phase(enum.Enum):
    """The state of the session's stream. Phases follow in this order, and a failure in any of them returns to IDLE."""

    IDLE = enum.auto()
    """There is no connection, and the next dial waits for its backoff."""
    DIALING = enum.auto()
    """A connection is being established."""
    GREETING = enum.auto()
    """HELLO was sent, and the node has not answered yet."""
    LIVE = enum.auto()
    """The node has sent WELCOME, and delivers secrets."""


class Session:
    """The state of one sidecar across all its streams.

    `instance` identifies this process, and `saved` is the state that an earlier process left in the volume.
    """

    def __init__(self, settings: Settings, instance: str, saved: SavedState) -> None:
        self._settings = settings
        self._instance = instance
        self._named: frozenset[str] = frozenset()
        self._inventory = Inventory(settings.secrets, saved, settings.optional_secrets)
        self._writes = WriteSchedule(self._inventory)
        self._dials = DialSchedule(settings.nodes)
        self._heartbeat = Heartbeat()
        self._staleness = Staleness(settings.max_staleness)
        self._current_index: int | None = None
        """An index that the current stream's node has delivered since it was last stale, or None."""
        self._search = CandidateSearch()
        self._candidate: tuple[Route, m.Hello, float] | None = None
        """The candidate's route, the HELLO sent to it, and when to read its token again. None once that is outdated."""
        self._phase = Phase.IDLE
        self._phase_started_at = 0.0
        self._dial_at: float | None = None
        """When to dial again, or None if no dial is scheduled."""
        self._deadline: float | None = None
        """When a run in init mode gives up. None in other modes, and while the pod waits for a canary."""
        self._node = ""
        """The name of the node that last sent WELCOME."""
        self._token = ""
        """The service account token that was last sent to the node."""
        self._token_read_at: float | None = None
        """When to read the token file again, or None if no read is scheduled."""
        self._receipts = Receipts(self._inventory, self._writes)
        self._has_tried_write = False
        """Whether this process has tried to bring the files up to date."""
        self._refusal = ""
        """The code that explains why the last node delivered nothing, or ""."""
        self._failures = FailureLog()
        self.rechecks = False
        """Whether the last SYNC of the current stream has asked for repeated health checks."""

    # -- state ------------------------------------------------------------------------------------------------

    @property
    def held(self) -> Mapping[str, int]:
        """The version of each secret in the files."""
        return self._inventory.held

    @property
    def index(self) -> int:
        """The highest log index that was accepted from a node."""
        return self._inventory.index

    @property
    def has_current_files(self) -> bool:
        """Whether the files have caught up with the current stream, whose node has had a quorum since."""
        return self._current_index is not None and self._inventory.written_index >= self._current_index

    def status(self, now: float) -> dict[str, Any]:
        """Return the content of the status file: names, versions and codes, but never values."""
        live = self._phase is Phase.LIVE
        return {
            "mode": self._settings.mode,
            "connected": live,
            "node": self._node if live else "",
            "stale": self._staleness.stale or not live,
            "too_stale": self._staleness.over_limit(now),
            **self._receipts.status(),
            "error": self._writes.error or self._refusal,
            "trouble": self._failures.last,
        }

    # -- events ----------------------------------------------------------------------------------------------------

    def start(self, now: float, jitter: float) -> list[Action]:
        """Dial the first node. Call this once, before any event. `jitter` spreads the sidecars over all nodes."""
        self._staleness.start(now)
        self._start_deadline(now)
        return self._with_timer(now, [self._dial(now, jitter)])

    def set_named(self, named: frozenset[str]) -> None:
        """Record the secrets that the pod's variables and rendered files name, which the next HELLO reports."""
        self._named = named

    def on_connected(self, now: float, route: Route, token: str, token_seconds_left: float | None) -> list[Action]:
        """Send HELLO after the TLS handshake. `token` expires in `token_seconds_left`, or None if that is unknown."""
        self._dials.set_current(route)
        self._enter_phase(Phase.GREETING, now)
        self._token = token
        self._token_read_at = now + seconds_until_next_read(token_seconds_left)
        return self._with_timer(now, [Send(self._build_hello(token, self._inventory.start_stream_with_hello()))])

    def on_candidate_connected(
        self, now: float, route: Route, token: str, token_seconds_left: float | None
    ) -> list[Action]:
        """Send HELLO to a candidate after the TLS handshake, unless the current stream has ended in the meantime."""
        if self._phase is not Phase.LIVE:
            return self._with_timer(now, [CloseCandidate()])
        hello = self._build_hello(token, self._inventory.versions_for_hello())
        self._candidate = route, hello, now + seconds_until_next_read(token_seconds_left)
        return self._with_timer(now, [GreetCandidate(hello)])

    def on_candidate_answer(self, now: float, jitter: float, message: m.NodeMessage | None) -> list[Action]:
        """Switch to the candidate if its answer shows that it is better, and otherwise close its stream.

        `message` is None if no candidate could be reached, or if it did not answer.
        """
        candidate = self._candidate
        self._candidate = None
        if self._phase is not Phase.LIVE:
            return self._with_timer(now, [CloseCandidate()])
        if candidate is not None and isinstance(message, m.Welcome) and self._should_switch(message):
            return self._with_timer(now, self._switch_to_candidate(now, jitter, message, *candidate))
        if candidate is not None:
            # The candidate was reached but is no better, so try its route last for a while.
            self._dials.avoid(now, route=candidate[0])
        self._search.record_failure(now, jitter)
        return self._with_timer(now, [CloseCandidate()])

    def on_dial_failed(self, now: float, jitter: float, reason: str) -> list[Action]:
        """Schedule another dial after one that reached no node."""
        return self._with_timer(now, self._back_off(now, jitter, reason))

    def on_stream_lost(self, now: float, jitter: float, reason: str) -> list[Action]:
        """Schedule a dial to another node after the stream broke."""
        return self._with_timer(now, self._fail_over(now, jitter, reason))

    def on_bytes_received(self, now: float) -> None:
        """Record that the node is alive, even if only part of a message has arrived."""
        self._heartbeat.record_activity(now)

    def on_message(self, now: float, jitter: float, message: m.NodeMessage) -> list[Action]:
        """Handle a message on the current stream. raftsafe.sidecar.wire.protocol has already checked the order of
        messages.
        """
        actions: list[Action] = []
        if isinstance(message, m.Secret | m.Gone | m.Sync):
            self._candidate = None  # the HELLO sent to a candidate no longer describes this pod's secrets
        if isinstance(message, m.Secret):
            actions = self._on_secret(now, jitter, message)
        elif isinstance(message, m.Gone):
            self._inventory.stage_removal(message)
        elif isinstance(message, m.Sync):
            actions = self._on_sync(now, jitter, message)
        elif isinstance(message, m.Ping):
            actions = [Send(m.Pong(message.n))]
        elif isinstance(message, m.Stale):
            actions = self._update_staleness(now, jitter, message.stale)
        elif isinstance(message, m.Denied):
            actions = self._on_denied(message)
        elif isinstance(message, m.Welcome):
            actions = self._on_welcome(now, jitter, message)
        elif isinstance(message, m.Goaway):
            actions = self._on_goaway(now, jitter, message)
        elif isinstance(message, m.Refused):
            actions = self._on_refused(now, jitter, message)
        self._note_current_index(message)
        return self._with_timer(now, actions)

    def on_written(
        self,
        now: float,
        wall_ms: int,
        update: FilesUpdate,
        dropped: FileErrors | None = None,
        failed: FileErrors | None = None,
        hidden: Mapping[str, str] | None = None,
        unrendered: frozenset[str] = frozenset(),
        report: m.Report | None = None,
        usage: in_use.Usage | None = None,
    ) -> list[Action]:
        """Record that `update` is in the files, send a receipt, and start the next write if one is waiting.

        - `dropped`: the rendered files that are absent.
        - `failed`: the files that could not be rendered, whether or not their previous content stays.
        - `hidden`: the secrets whose path a rendered file uses, with explanations. They do not count as delivered.
        - `unrendered`: the secrets whose current value is missing from a dropped or failed file.
        - `report`: the application's state, or None without a notify or verify rule.
        - `usage`: the versions that the application uses.
        """
        dropped = dropped or {}
        failed = failed or {}
        hidden = hidden or {}
        logs = self._log_new_file_problems(update, dropped, failed, hidden)
        self._has_tried_write = True
        self._receipts.record_write(hidden, unrendered, usage or in_use.Usage(), partial=update.partial)
        self._receipts.record_report(report)
        next_writes = self._writes.on_written(now, update, dropped, failed)
        return self._with_timer(
            now, [*self._send_receipt(now, wall_ms), *logs, *self._finish_init_if_done(update), *next_writes]
        )

    def on_write_failed(self, now: float, wall_ms: int, update: FilesUpdate, code: str) -> list[Action]:
        """Report that `update` could not be written and the old files remain. Its removals are then tried alone."""
        self._has_tried_write = True
        next_writes = self._writes.on_failed(now, update, code)
        return self._with_timer(now, [*self._send_receipt(now, wall_ms), *next_writes])

    def on_report(self, now: float, wall_ms: int, report: m.Report) -> list[Action]:
        """Send a receipt with the result of notifying the application or checking its health.

        A report that asks for the pod's restart is held back until this process has tried a write. That write shows
        whether a replacement pod could render its files.
        """
        self._receipts.record_report(report)
        is_early_restart = report.notify == RESTART_DUE and not self._has_tried_write
        return self._with_timer(now, [] if is_early_restart else self._send_receipt(now, wall_ms))

    def on_token_read(self, now: float, token: str, token_seconds_left: float | None) -> list[Action]:
        """Send the token to the node if it has changed, and schedule the next read. `token` is "" if the read
        failed.
        """
        self._token_read_at = now + (
            seconds_until_next_read(token_seconds_left) if token else MIN_READ_INTERVAL_SECONDS
        )
        if not token or token == self._token or self._phase is not Phase.LIVE:
            return self._with_timer(now, [])
        self._token = token
        return self._with_timer(now, [Send(m.Token(token)), Log("token renewed on the open stream")])

    def stop(self) -> list[Action]:
        """Close the stream with a BYE and exit. The files stay in place."""
        if self._settings.mode == "init":
            return [*self._close_stream(), Exit(1, "stopped before all files were in place")]
        return [*self._close_stream(), Exit(0, "stopped")]

    def on_timer(self, now: float, jitter: float) -> list[Action]:
        """Do whatever is due: the init deadline, write retries, heartbeats, timeouts and dials. Early calls are
        harmless.
        """
        if self._deadline is not None and now >= self._deadline:
            return self._exit_at_deadline()
        actions: list[Action] = [*map(Log, self._staleness.warnings(now)), *self._writes.on_timer(now)]
        if self._phase is Phase.LIVE:
            actions += self._maintain_stream(now, jitter)
        elif self._phase is Phase.GREETING and now >= self._phase_started_at + GREETING_TIMEOUT_SECONDS:
            self._dials.avoid(now)
            actions += [Close(), *self._back_off(now, jitter, f"{self._dials.current} did not respond to the greeting")]
        elif self._phase is Phase.IDLE and self._dial_at is not None and now >= self._dial_at:
            actions.append(self._dial(now, jitter))
        return self._with_timer(now, actions)

    # -- the stream ------------------------------------------------------------------------------------------------

    def _enter_phase(self, phase: Phase, now: float) -> None:
        """Enter a phase, and cancel any scheduled dial."""
        self._phase = phase
        self._phase_started_at = now
        self._dial_at = None

    def _start_deadline(self, now: float) -> None:
        if self._settings.mode == "init":
            self._deadline = now + self._settings.deadline

    def _dial(self, now: float, jitter: float) -> Action:
        self._enter_phase(Phase.DIALING, now)
        return self._dials.dial(now, jitter)

    def _back_off(self, now: float, jitter: float, reason: str, min_delay: float = 0.0) -> list[Action]:
        """Become idle, and dial again after the backoff or `min_delay` seconds, whichever is longer."""
        self._reset_stream(now)
        self._dial_at = now + max(self._dials.back_off(jitter), min_delay)
        return self._log_failure(now, reason)

    def _fail_over(self, now: float, jitter: float, reason: str) -> list[Action]:
        """Avoid the current node and dial another: almost at once if the stream was stable, else after the backoff."""
        self._dials.avoid(now)
        if self._phase is not Phase.LIVE or now - self._phase_started_at < STABLE_STREAM_SECONDS:
            return self._back_off(now, jitter, reason)
        self._reset_stream(now)
        self._dials.reset_back_off()
        self._dial_at = now + FAILOVER_SPREAD_SECONDS * jitter
        return self._log_failure(now, reason)

    def _reset_stream(self, now: float) -> None:
        """Forget all state that belongs to the stream, and become idle."""
        self._end_canary_wait(now)
        self.rechecks = False
        self._staleness.record_disconnection(now)
        self._search.reset()
        self._candidate = self._current_index = None
        self._inventory.end_stream()
        self._enter_phase(Phase.IDLE, now)

    def _on_welcome(self, now: float, jitter: float, welcome: m.Welcome) -> list[Action]:
        """Go live with the node that sent WELCOME, unless it is behind what this sidecar has already seen."""
        self._end_canary_wait(now)
        self.rechecks = False
        self._inventory.record_welcome(welcome.store, welcome.heir)
        if welcome.index < self._inventory.index and not self._inventory.awaited_store:
            return self._reject_lagging_node(now, jitter, welcome.node, welcome.index)
        self._enter_phase(Phase.LIVE, now)
        self._dials.record_welcome(welcome.heartbeat_ms / 1000)
        self._staleness.record_connection(now)
        self._search.set_stale(now, jitter, welcome.stale)
        self._node = welcome.node or str(self._dials.current)
        self._heartbeat.start(now, welcome.heartbeat_ms / 1000)
        self._failures = FailureLog()
        self._refusal = ""
        return [
            Log(f"connected to {self._node} at index {welcome.index}"),
            *self._update_staleness(now, jitter, welcome.stale),
        ]

    def _reject_lagging_node(self, now: float, jitter: float, node: str, index: int) -> list[Action]:
        """Disconnect from a node whose index is below the sidecar's, so that no older value reaches the files."""
        self._refusal = reasons.NODE_BEHIND
        self._dials.avoid(now)
        reason = (
            f"{node or self._dials.current} is at index {index}, but this sidecar has seen index "
            f"{self._inventory.index}"
        )
        reason += (
            "; if all nodes are behind, the store was restored from an older backup: recreate the pod, which keeps "
            "its files until then"
        )
        return [*self._close_stream(), *self._back_off(now, jitter, reason)]

    def _on_goaway(self, now: float, jitter: float, goaway: m.Goaway) -> list[Action]:
        """Leave a node that asks for it, and remember the addresses that it suggests."""
        self._dials.avoid(now, goaway.avoid_ms / 1000)
        self._dials.suggest(goaway.others)
        return [
            Close(),
            *self._fail_over(now, jitter, f"{self._node} requested a move to another node: {goaway.reason}"),
        ]

    def _on_refused(self, now: float, jitter: float, refused: m.Refused) -> list[Action]:
        """Back off after a refusal. In init mode, exit once the refusal is final."""
        if refused.code == reasons.CANARY_WAIT:
            return self._wait_for_canary(now, jitter, refused)
        self._end_canary_wait(now)
        self._refusal = refused.code
        self._dials.avoid(now)
        pause, final = self._dials.record_refusal(refused.retry_ms / 1000, jitter)
        hint = f"; {refused.hint}" if refused.hint else ""
        reason = f"{self._dials.current} refused the connection: {refused.message} ({refused.code}){hint}"
        actions: list[Action] = [Close(), *self._back_off(now, jitter, reason, pause)]
        if final and self._settings.mode == "init":
            actions.append(Exit(1, reason))
        return actions

    def _wait_for_canary(self, now: float, jitter: float, refused: m.Refused) -> list[Action]:
        """Ask again soon, and without a deadline. The canary may need any time, and nothing has failed."""
        was_waiting = self._refusal == reasons.CANARY_WAIT
        self._reset_stream(now)
        self._staleness.start(now)
        self._refusal = reasons.CANARY_WAIT
        self._deadline = None
        self._dial_at = now + self._dials.record_wait(refused.retry_ms / 1000, jitter)
        hint = f"; {refused.hint}" if refused.hint else ""
        reason = f"waiting: {refused.message} ({refused.code}){hint}"
        self._failures.last = reason
        return [Close()] if was_waiting else [Close(), Log(reason)]

    def _end_canary_wait(self, now: float) -> None:
        """Stop waiting for a canary, because a dial has had another result. The time for an init run begins again."""
        if self._refusal == reasons.CANARY_WAIT:
            self._refusal = ""
            self._start_deadline(now)

    def _maintain_stream(self, now: float, jitter: float) -> list[Action]:
        """Do what is due on a live stream: check the heartbeat, read the token again, and try a candidate."""
        actions: list[Action] = []
        if self._heartbeat.should_disconnect(now):
            reason = f"{self._node} sent nothing for {self._heartbeat.silent_seconds(now):.1f} s"
            return [Close(), *self._fail_over(now, jitter, reason)]
        if number := self._heartbeat.ping(now):
            # The node has been silent, so resolve the other nodes now in case a failover follows.
            actions += [Send(m.Ping(number)), ResolveNodes(self._settings.nodes)]
        if self._token_read_at is not None and now >= self._token_read_at:
            self._token_read_at = None
            actions.append(ReadToken())
        if self._search.due is not None and now >= self._search.due:
            home = self._search.home if self._search.is_returning else None
            self._search.start_try(now, CANDIDATE_TIMEOUT_SECONDS)
            self._candidate = None
            # Close the candidate of an earlier try, which may have timed out without an answer.
            actions += [CloseCandidate(), DialCandidate(self._dials.dial_candidate(now, jitter, home))]
        return actions

    def _build_hello(self, token: str, have: Mapping[str, int]) -> m.Hello:
        """Build a HELLO that reports the versions in `have`."""
        # An init container is `followed` if a sidecar container runs after it.
        keeps_running = self._settings.mode == "run" or self._settings.followed
        return m.Hello(
            versions=VERSIONS,
            token=token,
            pod=self._settings.pod,
            instance=self._instance,
            agent=AGENT,
            index=self._inventory.index,
            have=have,
            want=self._settings.secrets,
            mode=self._settings.mode,
            store=self._inventory.store,
            pinned=in_use.pinned_secrets(self._settings),
            named=tuple(sorted(self._named)),
            former=tuple(sorted(self._inventory.kept_former_secrets())),
            tries_at_startup=in_use.restarts_on_change(self._settings) and keeps_running,
            notify_kind=self._settings.notify.kind if self._settings.notify else "none",
            verifies=bool(self._settings.verify or self._settings.check_container),
            optional=self._settings.optional_secrets,
            excluded=self._settings.excluded_secrets,
            removed=self._inventory.removed_versions(have),
            holds=bool(self._settings.holds or self._settings.check_container) and keeps_running,
            watches_reads=self._settings.watches_reads,
            written=self._inventory.write_times(have),
        )

    def _should_switch(self, welcome: m.Welcome) -> bool:
        """Return whether to switch to this candidate. It must belong to the same store, and must not be behind."""
        is_same_store = welcome.store in ("", self._inventory.store) and not self._inventory.awaited_store
        lead = welcome.index - self._inventory.index
        return is_same_store and lead >= 0 and self._search.should_switch(welcome.stale, candidate_is_ahead=lead > 0)

    def _switch_to_candidate(
        self, now: float, jitter: float, welcome: m.Welcome, route: Route, hello: m.Hello, token_read_at: float
    ) -> list[Action]:
        """Make the candidate the current node, as if `hello` and `welcome` had opened a new stream."""
        cause = f"{self._node} is stale" if self._staleness.stale else f"{self._node} was a temporary fallback"
        self._search.record_switch(self._dials.current, route)
        if self._staleness.stale:
            self._dials.avoid(now)
        self._dials.set_current(route)
        self._token = hello.token
        self._token_read_at = token_read_at
        self._inventory.end_stream()
        self._inventory.start_stream(hello.have)
        return [
            SwitchToCandidate(),
            Log(f"{cause}: switching to another node"),
            *self._on_welcome(now, jitter, welcome),
        ]

    def _close_stream(self) -> list[Action]:
        """Close the stream, after a BYE if HELLO was sent."""
        if self._phase in (Phase.GREETING, Phase.LIVE):
            return [Send(m.Bye()), Close()]
        return [Close()]

    # -- messages about secrets -------------------------------------------------------------------------------

    def _on_secret(self, now: float, jitter: float, secret: m.Secret) -> list[Action]:
        """Stage a secret for the next SYNC, or disconnect if the node has sent more than a pod may hold."""
        if self._inventory.stage_secret(secret):
            return []
        self._refusal = reasons.TOO_LARGE
        reason = (
            f"the node sent more than {names.MAX_PENDING} bytes or {names.MAX_SECRETS} secrets; list only the secrets "
            "that you need"
        )
        return [*self._close_stream(), *self._back_off(now, jitter, reason, RETRY_SECONDS)]

    def _on_sync(self, now: float, jitter: float, sync: m.Sync) -> list[Action]:
        """Commit the staged changes and start writing them, unless the node is behind."""
        if sync.index < self._inventory.index and not self._inventory.awaited_store:
            return self._reject_lagging_node(now, jitter, self._node, sync.index)
        self.rechecks = sync.rechecks
        actions = self._update_staleness(now, jitter, sync.stale)
        return [*actions, *map(Log, self._inventory.commit(sync)), *self._writes.on_committed(now)]

    def _note_current_index(self, message: m.NodeMessage) -> None:
        if not isinstance(message, m.Sync | m.Stale) or self._phase is not Phase.LIVE:
            return
        if message.stale:
            self._current_index = None
        elif not self.has_current_files:
            self._current_index = self._inventory.index

    def _update_staleness(self, now: float, jitter: float, stale: bool) -> list[Action]:
        """Record whether the node is stale. If that has changed, log it and reschedule the search for a candidate."""
        if not self._staleness.set_stale(now, stale):
            return []
        self._search.set_stale(now, jitter, stale)
        if stale:
            return [Log(f"{self._node} has no quorum or is lagging: its secrets may be out of date")]
        return [Log(f"{self._node} is up to date again")]

    def _on_denied(self, denied: m.Denied) -> list[Action]:
        """Record why a secret is not delivered, and log it if the reason is new."""
        if not self._inventory.record_denial(denied):
            return []
        return [Log(f"{denied.name} is not delivered: {denied.message} ({denied.code})")]

    # -- receipts --------------------------------------------------------------------------------------------------

    def _send_receipt(self, now: float, wall_ms: int) -> list[Action]:
        """Send a receipt, if there is a live stream to the store that the files came from."""
        if self._phase is not Phase.LIVE or self._inventory.awaited_store:
            return []  # the versions in the files mean nothing to another store
        return [Send(self._receipts.receipt(wall_ms, self._staleness.milliseconds(now)))]

    # -- init mode, logging and the timer ---------------------------------------------------------------------

    def _finish_init_if_done(self, update: FilesUpdate) -> list[Action]:
        """In init mode, exit if all files are in place, or log the secrets that are still missing."""
        if self._settings.mode != "init":
            return []
        action = init_run.after_write(update, self._inventory, self._writes)
        if isinstance(action, Exit):
            return [*self._close_stream(), action]
        return [] if action is None else [action]

    def _exit_at_deadline(self) -> list[Action]:
        """Exit with the reason why the init run has not finished by its deadline."""
        exit_action = init_run.at_deadline(
            self._settings.deadline,
            self._inventory,
            self._writes,
            was_refused=bool(self._dials.refusals),
            last_failure=self._failures.last,
        )
        return [*self._close_stream(), exit_action]

    def _log_new_file_problems(
        self, update: FilesUpdate, dropped: FileErrors, failed: FileErrors, hidden: Mapping[str, str]
    ) -> list[Log]:
        """Log the problems of a write that the previous write did not have."""
        logs = []
        if dropped and dropped != self._writes.dropped:
            logs.append(Log(describe(dropped)))
        if not update.partial and failed != self._writes.failure and (kept := failed_but_kept(failed, dropped)):
            logs.append(Log(f"{describe(kept)} ({reasons.RENDER_FAILED}); all other files are still updated"))
        return logs + [Log(cause) for name, cause in hidden.items() if name not in self._receipts.hidden]

    def _log_failure(self, now: float, reason: str) -> list[Action]:
        """Log a connection failure, unless the same one was logged recently."""
        return [Log(reason)] if self._failures.should_log(now, reason) else []

    def _with_timer(self, now: float, actions: list[Action]) -> list[Action]:
        """Append a Wait for the earliest pending deadline, unless the actions end the process."""
        if any(isinstance(action, Exit) for action in actions):
            return actions
        deadlines = [self._deadline, self._writes.due, self._staleness.due, self._dial_at]
        if self._phase is Phase.LIVE:
            deadlines += [self._heartbeat.due, self._token_read_at, self._search.due]
        elif self._phase is Phase.GREETING:
            deadlines.append(self._phase_started_at + GREETING_TIMEOUT_SECONDS)
        earliest = min((at for at in deadlines if at is not None), default=None)
        return [*actions, Wait(None if earliest is None else max(0.0, earliest - now))]
