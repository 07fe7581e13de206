"""The notifier: waits as scheduled, notifies the application or checks its health, and reports the result.

An *attempt* is one notification (a signal or an HTTP request) or one health check. FollowUp (schedule.py) decides when
each is due. Separately, the notifier *checks* at intervals that the application's process or port exists, without
disturbing it. Results reach the store node as a *report*, which is part of the pod's next receipt.
"""

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from raftsafe.sidecar.log import log
from raftsafe.sidecar.notify.check import check
from raftsafe.sidecar.notify.schedule import FollowUp
from raftsafe.sidecar.notify.send import Outcome, probe, send
from raftsafe.sidecar.settings.notify_rule import NotifyRule, VerifyRule
from raftsafe.sidecar.settings.route import LOOPBACK, Route
from raftsafe.sidecar.wire.reasons import NotifyWords, is_absence

if TYPE_CHECKING:
    from raftsafe.sidecar.wire import messages as m

REPORT_DELAY_SECONDS: Final = 0.25
"""Results within this time are reported together, which limits them to four receipts a second."""
PORT_POLL_SECONDS: Final = 0.5
"""Interval between looks for the port of `verify` while the application starts. They cost far less than a request."""
WAITING_CHECK_SECONDS: Final = 1.0
"""The first interval between checks while the application is not running, or a signal would not reach it."""
MAX_WAITING_CHECK_SECONDS: Final = 15.0
"""That interval grows to this, as a third of the time waited. Each check reads all of the pod's processes."""
MAX_CHECK_CPU_SHARE: Final = 0.0002
"""Among hundreds of processes, a check takes milliseconds. The interval then doubles until checks use this share."""
MAX_COSTLY_CHECK_SECONDS: Final = 60.0
ROUTINE_CHECK_SECONDS: Final = 30.0
"""Interval between checks while a signal would reach the application, which may still change its name or user."""


def seconds_until_check(waited_seconds: float, cpu_seconds: float) -> float:
    """Return the pause after a check that took `cpu_seconds`, and found a problem that has lasted `waited_seconds`."""
    usual = min(waited_seconds / 3, MAX_WAITING_CHECK_SECONDS)
    affordable = min(waited_seconds, cpu_seconds / MAX_CHECK_CPU_SHARE, MAX_COSTLY_CHECK_SECONDS)
    return max(WAITING_CHECK_SECONDS, usual, affordable)


class Notifier:
    """Runs the timers and attempts that a FollowUp schedules.

    `jitter` returns a random number from 0 to 1. `report` is called when the application's state has changed, and
    `on_all_notified` when the application has been notified of every change. `route` is that of `verify`.
    `find_unread` returns why a successful health check has tested an earlier value, or "".
    """

    def __init__(
        self,
        notify: NotifyRule | None,
        verify: VerifyRule | None,
        jitter: Callable[[], float],
        report: Callable[[m.Report], None],
        on_all_notified: Callable[[], None] = lambda: None,
        route: Route = LOOPBACK,
        find_unread: Callable[[], str] | None = None,
    ) -> None:
        self.follow_up = FollowUp(notify, verify)
        self._notify = notify
        self._verify = verify
        self._route = route
        self._find_unread = find_unread
        self._chance = jitter
        """Returns a random number from 0 to 1."""
        self._report = report
        self._on_all_notified = on_all_notified
        self._timer: asyncio.TimerHandle | None = None
        """The timer for the next attempt."""
        self._report_timer: asyncio.TimerHandle | None = None
        self._next_check: asyncio.TimerHandle | None = None
        """The timer for the next check of the application's process or port. None before the first write."""
        self._port_timer: asyncio.TimerHandle | None = None
        """The timer for the next look for the port of `verify`."""
        self._waited_seconds = 0.0
        """For how long the checks have found a problem, or no application."""
        self._attempt: asyncio.Task[Outcome] | None = None
        """The task of the latest attempt."""
        self._may_check_health = True
        self._index = 0
        """The log index of the files."""
        self._optional_port_timer: asyncio.TimerHandle | None = None
        """The timer for the next look for the port of an optional check."""
        self.listens = False
        """Whether the application has been seen on the port of an optional check."""

    def allow_health_checks(self, is_allowed: bool) -> None:
        """Hold back or resume the health checks. A check makes an applier put its files into effect for all pods."""
        if is_allowed != self._may_check_health:
            self._may_check_health = is_allowed
            self._schedule_attempt()

    def set_rechecks(self, is_asked: bool) -> None:
        """Begin or end the repeated health checks that a canary asks for."""
        if self.follow_up.set_rechecks(time.monotonic(), is_asked):
            self._schedule_attempt()

    def on_files_written(self, index: int, changed: bool, notify: bool) -> None:
        """Schedule what follows a write at this log index: a notification if `notify`, and a health check if
        `changed`.
        """
        self._index = index
        self.follow_up.on_files_written(time.monotonic(), self._chance(), index, changed, notify)
        self._schedule_attempt()
        if self._next_check is None:
            self._next_check = asyncio.get_running_loop().call_later(0, self._check_application)
            if self._route.is_optional:
                self._watch_optional_port(waited_seconds=0.0)

    def adopt_health_check(self, outcome: Outcome) -> None:
        """Take the check that has just ended a hold as the one that is due. A provider may refuse a second call."""
        if self.follow_up.due is not None and not self.follow_up.notification_due:
            self.follow_up.begin()
            self._finish_attempt(outcome)

    def cancel(self) -> None:
        """Cancel all timers before the process exits. An attempt in progress is abandoned, and its process killed."""
        timers = (self._timer, self._report_timer, self._next_check, self._port_timer, self._optional_port_timer)
        for handle in (*timers, self._attempt):
            if handle is not None:
                handle.cancel()

    def _check_application(self) -> None:
        """Check the application's process or port, and schedule the next check.

        For an HTTP rule, the checks end once the application has been seen running. For a signal rule they continue,
        because the process may still change its name or user.
        """
        rule = self._notify
        follow_up = self.follow_up
        if rule is None or not (rule.kind == "signal" or follow_up.awaits_application):
            return
        began = time.thread_time()
        is_running, problem = check(rule)
        cpu_seconds = time.thread_time() - began
        # Log each new problem once. A missing process is normal while the pod starts, so it is only reported, and not
        # logged.
        if problem not in ("", follow_up.check_problem) and NotifyWords.NOT_RUNNING not in problem:
            log(f"a notification would fail: {problem}")
        if follow_up.record_check(is_running, problem):
            self._report_soon()
        if is_running and not problem:
            seconds = ROUTINE_CHECK_SECONDS
            self._waited_seconds = 0.0
        else:
            seconds = seconds_until_check(self._waited_seconds, cpu_seconds)
            self._waited_seconds += seconds
        self._next_check = asyncio.get_running_loop().call_later(seconds, self._check_application)

    def _schedule_attempt(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if (due := self.follow_up.due) is not None and (self._may_check_health or self.follow_up.notification_due):
            self._timer = asyncio.get_running_loop().call_later(max(0.0, due - time.monotonic()), self._start_attempt)

    def _start_attempt(self) -> None:
        """Start the notification or the health check that is due."""
        self._timer = None
        rule = self.follow_up.begin()
        self._attempt = asyncio.get_running_loop().create_task(
            _attempt(rule, self.follow_up.retried_error, self._route)
        )
        self._attempt.add_done_callback(
            self._on_notification_done if isinstance(rule, NotifyRule) else self._on_health_check_done
        )

    def _on_notification_done(self, task: asyncio.Task[Outcome]) -> None:
        """Record the result of a notification, and log its error if that is new."""
        if task.cancelled():
            return
        error = _outcome_of(task).error
        previous_error = self.follow_up.report().notify
        if error and error != previous_error:
            log(f"the application could not be notified: {error}")
        self._finish_attempt(Outcome(error))
        if not error and not self.follow_up.notification_due:
            self._on_all_notified()

    def _on_health_check_done(self, task: asyncio.Task[Outcome]) -> None:
        """Record the result of a health check, and log if the application's health has changed."""
        if task.cancelled():
            return
        before = self.follow_up.health_error
        outcome = _outcome_of(task)
        if unread := self._unread_problem():
            outcome = Outcome(outcome.error or unread)
        self._finish_attempt(outcome)
        if is_absence(outcome.error) and self._port_timer is None:
            self._watch_port(was_closed=False)
        if (health_error := self.follow_up.health_error) != before:
            log(f"the application is unhealthy: {health_error}" if health_error else "the application is healthy again")

    def _unread_problem(self) -> str:
        assert self._verify is not None
        if self._find_unread is None:
            return ""
        if self._route.is_optional and not check(self._verify).is_running:
            return ""  # a worker that only shares the annotation was asked nothing
        return self._find_unread()

    def _watch_port(self, was_closed: bool) -> None:
        """Check the application's health as soon as it listens, because a canary or a rotation waits for the result."""
        assert self._verify is not None
        self._port_timer = None
        if not self.follow_up.awaits_health:
            return
        if not check(self._verify).is_running:
            self._port_timer = asyncio.get_running_loop().call_later(PORT_POLL_SECONDS, self._watch_port, True)
        elif was_closed:
            self.follow_up.on_port_opened(time.monotonic())
            self._schedule_attempt()

    def _watch_optional_port(self, waited_seconds: float) -> None:
        """Begin the health checks again once the application listens, because those before it asked nothing."""
        assert self._verify is not None
        if not check(self._verify).is_running:
            pause = seconds_until_check(waited_seconds, cpu_seconds=0.0)
            loop = asyncio.get_running_loop()
            self._optional_port_timer = loop.call_later(pause, self._watch_optional_port, waited_seconds + pause)
            return
        self.listens = True
        self._report_soon()
        if waited_seconds:
            self.on_files_written(self._index, changed=True, notify=False)

    def _finish_attempt(self, outcome: Outcome) -> None:
        """Record the result of an attempt, report it if necessary, and schedule the next attempt."""
        if self.follow_up.end(time.monotonic(), outcome.error, outcome.recheck_seconds):
            self._report_soon()
        self._schedule_attempt()

    def _report_soon(self) -> None:
        """Schedule a report, unless one is already scheduled."""
        if self._report_timer is None:
            self._report_timer = asyncio.get_running_loop().call_later(REPORT_DELAY_SECONDS, self._report_now)

    def _report_now(self) -> None:
        self._report_timer = None
        self._report(self.follow_up.report())


async def _attempt(rule: NotifyRule | VerifyRule, retried_error: str, route: Route) -> Outcome:
    if isinstance(rule, VerifyRule):
        return await probe(rule, route)
    return Outcome(await send(rule, retried_error))


def _outcome_of(task: asyncio.Task[Outcome]) -> Outcome:
    """Return the outcome of a finished attempt. An exception counts as an internal error."""
    failure = task.exception()
    return Outcome(f"internal error, {type(failure).__name__}") if failure is not None else task.result()
