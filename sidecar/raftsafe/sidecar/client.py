"""The sidecar's event loop: passes events to the session, and performs the actions that the session returns.

The client has one current stream, and may have another to a candidate. The *status file* in the volume shows the
session's state.
"""

import asyncio
import os
import signal
import time
import traceback
from collections.abc import Mapping
from typing import Any, Final

lazy import uvloop

from raftsafe.sidecar import memory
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
from raftsafe.sidecar.file_writer import FileWriter
from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.inventory import FilesUpdate
from raftsafe.sidecar.files.schedule import FileErrors
from raftsafe.sidecar.link import token
from raftsafe.sidecar.link.dialer import Dialer, DialError
from raftsafe.sidecar.link.schedule import Dial
from raftsafe.sidecar.link.stream import Stream, describe_error
from raftsafe.sidecar.link.token import TokenFileError
from raftsafe.sidecar.log import log
from raftsafe.sidecar.session import Session
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import ProtocolError

BYE_TIMEOUT_SECONDS: Final = 0.25
"""How long a stopping process waits for its BYE message to be sent."""
EX_SOFTWARE: Final = 70
"""The exit code for an internal error, from sysexits.h."""


def wall_ms() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def random_jitter() -> float:
    """Return a random number in [0, 1), which spreads the timing of many sidecars."""
    return int.from_bytes(os.urandom(4), "big") / (1 << 32)  # importing `random` would cost 200 KiB


class Client:
    """Connects the session to the network, the timers and the file writer."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._instance = os.urandom(8).hex()
        """A random ID that identifies this process to the nodes."""
        self._writer = FileWriter(self, settings, random_jitter)
        self._dialer = Dialer(self, settings.ca_file)
        self._dialing: asyncio.Task[None] | None = None
        """The task of the latest dial for the current stream."""
        self._stream: Stream | None = None
        self._last_stream: Stream | None = None
        """The stream that was closed last. On exit, the process waits for it to send its BYE."""
        self._dialing_candidate: asyncio.Task[None] | None = None
        self._candidate: Stream | None = None
        self._dialed_namespace = ""
        """The namespace in the token of the latest dial, which no node may have verified yet."""
        self._namespace = ""
        """The pod's namespace, once a node has accepted the token. It determines the paths of files."""
        self._timer: asyncio.TimerHandle | None = None
        """The timer that calls Session.on_timer()."""
        self._status: dict[str, Any] = {}
        """The session's status when the status file was last written."""
        # run() sets these three, because they need the event loop.
        self._releaser: memory.MemoryReleaser
        self._exit_code: asyncio.Future[int]
        self._session: Session

    async def run(self) -> int:
        """Run until the session exits or an internal error occurs, and return the exit code."""
        loop = asyncio.get_running_loop()
        self._exit_code = loop.create_future()
        self._releaser = memory.MemoryReleaser(self._on_memory_released)
        loop.set_exception_handler(self._on_unhandled_error)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_stop_signal)
        self._start_session()
        code = await self._exit_code
        self._shut_down()
        if self._last_stream is not None and not self._last_stream.ended.done():
            await asyncio.wait([self._last_stream.ended], timeout=BYE_TIMEOUT_SECONDS)
        self._write_status()
        return code

    def _start_session(self) -> None:
        """Start a new session from the state that is saved in the volume."""
        self._session = Session(self._settings, self._instance, self._writer.recover())
        self._perform_all(self._session.start(time.monotonic(), random_jitter()))

    # -- events of the stream ----------------------------------------------------------------------------------------

    def on_data(self, stream: Stream, data: bytes) -> None:
        """Decode bytes from the current stream or the candidate's, and pass the messages to the session."""
        # Ignore data from a stream that the client has already closed.
        if stream not in (self._stream, self._candidate):
            return
        if stream is self._stream:
            self._session.on_bytes_received(time.monotonic())
        try:
            received = stream.protocol.receive_data(data)
        except ProtocolError as error:
            if stream is self._candidate:
                self._perform_all(self._session.on_candidate_answer(time.monotonic(), random_jitter(), None))
                return
            self._close_streams()
            self._perform_all(
                self._session.on_stream_lost(
                    time.monotonic(), random_jitter(), f"protocol error from the node: {error}"
                )
            )
            return
        # Test the stream's role for each message, because an earlier one may have switched or closed it.
        for message in received:
            if stream is self._candidate:
                self._perform_all(self._session.on_candidate_answer(time.monotonic(), random_jitter(), message))
            elif stream is self._stream:
                if isinstance(message, m.Welcome):
                    self._namespace = self._dialed_namespace
                self._perform_all(self._session.on_message(time.monotonic(), random_jitter(), message))

    def on_stream_closed(self, stream: Stream, reason: str) -> None:
        """Report a lost connection to the session, unless the client closed that stream itself."""
        if stream is self._stream:
            self._stream = None
            self._perform_all(self._session.on_stream_lost(time.monotonic(), random_jitter(), f"stream lost: {reason}"))
        elif stream is self._candidate:
            self._candidate = None
            self._perform_all(self._session.on_candidate_answer(time.monotonic(), random_jitter(), None))

    # -- events of the files -----------------------------------------------------------------------------------------

    def on_written(
        self,
        update: FilesUpdate,
        dropped: FileErrors,
        swapped: bool,
        failed: FileErrors,
        hidden: Mapping[str, str],
        unrendered: frozenset[str],
    ) -> None:
        """Report a completed write to the session, and schedule the release of the memory that it used.

        `swapped` is whether new files became current. `dropped` and `failed` are the rendered files that are absent and
        that could not be rendered. `hidden` are the secrets whose path a rendered file uses, and `unrendered` those
        whose current value a rendered file lacks.
        """
        if swapped or update.changes:
            self._schedule_memory_release()
        now = time.monotonic()
        report = self._writer.report()
        usage = self._writer.usage(self._namespace)
        self._perform_all(
            self._session.on_written(now, wall_ms(), update, dropped, failed, hidden, unrendered, report, usage)
        )

    def on_write_failed(self, update: FilesUpdate, code: str) -> None:
        self._perform_all(self._session.on_write_failed(time.monotonic(), wall_ms(), update, code))

    def on_files_damaged(self) -> None:
        """Start a new session after another process removed files. Pending writes are lost; a node sends them again."""
        self._close_streams()
        self._start_session()

    def on_report(self, report: m.Report) -> None:
        """Pass the application's new state to the session, which reports it to the node."""
        self._perform_all(self._session.on_report(time.monotonic(), wall_ms(), report))

    # -- events of the loop ------------------------------------------------------------------------------------------

    def _on_stop_signal(self) -> None:
        """Handle SIGTERM or SIGINT: send a last report of the application's health, and stop the session.

        The store needs that report to decide whether a canary, a new version that is tried on a few pods first, broke
        the application.
        """
        if (report := self._writer.last_report()) is not None:
            self.on_report(report)
        self._perform_all(self._session.stop())

    def _on_timer(self) -> None:
        self._perform_all(self._session.on_timer(time.monotonic(), random_jitter()))

    def on_task_done(self, task: asyncio.Task[Any]) -> None:
        """Treat an exception from a background task as an unhandled error."""
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_unhandled_error(task.get_loop(), {"exception": error})

    def _on_unhandled_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Log an unhandled exception, and exit unless it is a network error.

        Only its type and location are logged, because its message may contain a secret value.
        """
        error = context.get("exception")
        if isinstance(error, OSError):
            log(f"network: {describe_error(error)}")  # from a closing transport; the session handles other failures
            return
        frames = list(traceback.walk_tb(error.__traceback__)) if error is not None else []
        # List the six innermost frames, starting with the one that raised.
        where = " < ".join(
            f"{os.path.basename(frame.f_code.co_filename)}:{line}" for frame, line in reversed(frames[-6:])
        )
        log(f"internal error, {type(error).__name__} at {where or 'an unknown location'}; the current files are kept")
        if not self._exit_code.done():
            self._exit_code.set_result(EX_SOFTWARE)

    # -- actions -----------------------------------------------------------------------------------------------------

    def _perform_all(self, actions: list[Action]) -> None:
        """Perform the actions in order, and update the status file. Nothing is done after an Exit."""
        for action in actions:
            if self._exit_code.done():
                return
            self._perform(action)
        self._writer.allow_health_checks(self._session.has_current_files)
        self._writer.set_rechecks(self._session.rechecks)
        self._write_status()

    def _perform(self, action: Action) -> None:
        """Perform one of the session's actions. A dial or a write reports its result to the session later."""
        if isinstance(action, Wait):
            self._set_timer(action.seconds)
        elif isinstance(action, Send):
            if self._stream is not None:
                self._stream.send(action.message)
        elif isinstance(action, FilesUpdate):
            self._writer.write(action, self._namespace)
        elif isinstance(action, Log):
            log(action.text)
        elif isinstance(action, Dial):
            self._close_candidate()
            self._dialing = asyncio.get_running_loop().create_task(self._dial(action))
            self._dialing.add_done_callback(self.on_task_done)
        elif isinstance(action, ResolveNodes):
            self._dialer.prefetch_addresses(action.nodes)
        elif isinstance(action, Close):
            self._close_streams()
        elif isinstance(action, DialCandidate | GreetCandidate | SwitchToCandidate | CloseCandidate):
            self._perform_for_candidate(action)
        elif isinstance(action, ReadToken):
            self._read_token()
        elif isinstance(action, Exit):
            log(action.message)
            self._exit_code.set_result(action.code)

    def _perform_for_candidate(
        self, action: DialCandidate | GreetCandidate | SwitchToCandidate | CloseCandidate
    ) -> None:
        if isinstance(action, DialCandidate):
            self._dialing_candidate = asyncio.get_running_loop().create_task(self._dial_candidate(action.dial))
            self._dialing_candidate.add_done_callback(self.on_task_done)
        elif isinstance(action, CloseCandidate):
            self._close_candidate()
        elif self._candidate is not None:
            if isinstance(action, GreetCandidate):
                self._candidate.send(action.hello)
                return
            # SwitchToCandidate: the candidate's stream replaces the current one.
            old = self._stream
            self._stream = self._candidate
            self._candidate = None
            if old is not None:
                old.send(m.Bye())
                old.close()
            self._schedule_memory_release()

    def _set_timer(self, seconds: float | None) -> None:
        """Replace the session's timer. None only cancels it."""
        if self._timer is not None:
            self._timer.cancel()
        # Add a millisecond, because a timer that fires early would only be set again.
        call_later = asyncio.get_running_loop().call_later
        self._timer = None if seconds is None else call_later(seconds + 0.001, self._on_timer)

    def _shut_down(self) -> None:
        """Cancel all background work and close the streams, before the process exits."""
        for pending in (self._timer, self._dialing, self._writer):
            if pending is not None:
                pending.cancel()
        self._close_streams()

    def _close_candidate(self) -> None:
        """Cancel the dial to the candidate, and close its stream.

        The dial's own task can get here when it reports a failure, and must not cancel itself.
        """
        if (
            self._dialing_candidate is not None
            and not self._dialing_candidate.done()
            and self._dialing_candidate is not asyncio.current_task()
        ):
            self._dialing_candidate.cancel()
        candidate = self._candidate
        self._candidate = None
        if candidate is not None:
            candidate.send(m.Bye())
            candidate.close()

    def _close_streams(self) -> None:
        """Cancel all dials, and close the current stream and the candidate's.

        A dial's own task can get here when it reports its result, and must not cancel itself.
        """
        self._close_candidate()
        if self._dialing is not None and not self._dialing.done() and self._dialing is not asyncio.current_task():
            self._dialing.cancel()
        stream = self._stream
        self._stream = None
        if stream is not None:
            self._last_stream = stream
            stream.close()

    async def _dial(self, action: Dial) -> None:
        """Read the token and connect to a node, then report the result to the session."""
        try:
            account_token = token.read(self._settings.token_file)
            route, stream = await self._dialer.dial(action, random_jitter())
        except (TokenFileError, DialError) as error:
            self._perform_all(self._session.on_dial_failed(time.monotonic(), random_jitter(), str(error)))
            return
        self._stream = stream
        self._dialed_namespace = account_token.namespace
        self._schedule_memory_release()
        self._session.set_named(self._writer.named(account_token.namespace))
        self._perform_all(
            self._session.on_connected(
                time.monotonic(), route, account_token.text, account_token.seconds_left(time.time())
            )
        )

    async def _dial_candidate(self, dial: Dial) -> None:
        """Read the token and connect to a candidate, then report the result to the session."""
        try:
            account_token = token.read(self._settings.token_file)
            route, self._candidate = await self._dialer.dial(dial, random_jitter())
        except TokenFileError, DialError:
            self._perform_all(self._session.on_candidate_answer(time.monotonic(), random_jitter(), None))
            return
        self._perform_all(
            self._session.on_candidate_connected(
                time.monotonic(), route, account_token.text, account_token.seconds_left(time.time())
            )
        )

    def _read_token(self) -> None:
        """Read the token file again, and pass the token to the session, or "" if it cannot be read."""
        try:
            account_token = token.read(self._settings.token_file)
        except TokenFileError as error:
            log(str(error))
            self._perform_all(self._session.on_token_read(time.monotonic(), "", None))
            return
        self._perform_all(
            self._session.on_token_read(time.monotonic(), account_token.text, account_token.seconds_left(time.time()))
        )

    # -- memory and the status file ----------------------------------------------------------------------------------

    def _schedule_memory_release(self) -> None:
        """Schedule the release of memory that a handshake or a write has used."""
        self._releaser.schedule(asyncio.get_running_loop(), random_jitter())

    def _on_memory_released(self) -> None:
        """Rewrite the status file, which shows the process's memory use."""
        self._status = {}  # forces the write
        self._write_status()

    def _write_status(self) -> None:
        """Write the status file if the session's status has changed."""
        status = self._session.status(time.monotonic())
        if status == self._status:
            return
        self._status = status
        at_ms = wall_ms()
        rss = memory.resident_kib()
        content = {"pod": self._settings.pod, "instance": self._instance, **status, "rss_kib": rss, "at_ms": at_ms}
        try:
            tree.write_status(self._settings.visible_directory, content)
        except OSError as error:
            log(f"the status file cannot be written: {describe_error(error)}")


def run(settings: Settings) -> int:
    """Run the client on uvloop, and return the exit code."""
    return uvloop.run(Client(settings).run())
