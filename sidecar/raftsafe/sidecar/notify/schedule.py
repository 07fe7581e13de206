"""Schedules what follows a change of the files: the application is notified, and then its health is verified. Pure.

A burst of changes causes one notification, and unchanged files cause none. There is one attempt at a time, of either
kind, and a change during an attempt restarts the sequence. If that keeps happening, an interim check gives a result for
an earlier change.

An *attempt* is one notification or one health check. The pod *confirms* an index when the attempts for its files have a
result. It sends that index to the store node in a *report*, because rotations wait for it.
"""

from dataclasses import replace
from typing import Final

from raftsafe.sidecar.settings import notify_rule
from raftsafe.sidecar.settings.notify_rule import RESTART, RESTART_DUE, NotifyRule, VerifyRule
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.reasons import is_rejection

MAX_DEBOUNCES: Final = 4
"""Continuous changes delay a notification by at most this many `debounce` periods."""
FIRST_RETRY_SECONDS: Final = 0.5
MAX_RETRY_SECONDS: Final = 10.0
"""The pause between attempts doubles up to this."""
RETRIES_BEFORE_FAILURE: Final = 3
"""Retries after which a notification counts as failed, if the rule sets no limit. It is still retried after that."""


class NotificationSchedule:
    """Debounces and retries notifications. When `due`, call begin(), notify the application, and call end()."""

    def __init__(self, rule: NotifyRule) -> None:
        self._rule = rule
        self._due: float | None = None
        self._debounce_deadline = 0.0
        """The time at which debouncing ends at the latest."""
        self._spread_delay = 0.0
        """This pod's random delay within `spread` for this change, in seconds."""
        self._has_new_change = False
        """Whether there is a change that no attempt has covered."""
        self._retries = 0
        """The retries that were scheduled for the latest change."""
        self._pause = FIRST_RETRY_SECONDS  # seconds before the latest retry
        self._running = False
        """Whether an attempt is in progress."""
        self.notified = 0
        """Successful notifications since this process started."""
        self.failed = 0
        """Notifications that have counted as failed since this process started."""
        self.error = ""
        """Why the last attempt failed, or ""."""
        self.has_failed = False
        """Whether the notification of the latest change counts as failed. It may still be retried."""

    @property
    def due(self) -> float | None:
        """The time of the next attempt, or None if none is needed or one is in progress."""
        return None if self._running else self._due

    @property
    def retried_error(self) -> str:
        """The error of the previous attempt for the latest change, or "" if there was none."""
        return self.error if self._retries else ""

    def files_changed(self, now: float, jitter: float = 0.0) -> None:
        """Schedule a notification. `jitter`, from 0 to 1, picks a delay within `spread`, so that pods reload apart."""
        if not self._has_new_change:
            self._debounce_deadline = now + MAX_DEBOUNCES * self._rule.debounce
            self._spread_delay = self._rule.spread * jitter
        self._has_new_change = True
        self._retries = 0
        self.has_failed = False
        self._due = min(now + self._rule.debounce, self._debounce_deadline) + self._spread_delay

    def begin(self) -> None:
        """Record the start of an attempt. A change after this needs another one."""
        self._running = True
        self._has_new_change = False
        self._due = None

    def end(self, now: float, error: str) -> bool:
        """Record the result of an attempt, "" for success. Return whether it changes the report."""
        self._running = False
        is_new_error = error != self.error
        self.error = error
        if not error:
            self.notified += 1
            self._retries = 0
            self.has_failed = False
            return True
        if self._has_new_change:
            return is_new_error  # a newer change is scheduled, and gets its own attempts
        limit = self._rule.retries
        fails_now = self._retries == (RETRIES_BEFORE_FAILURE if limit is None else limit)
        if fails_now:
            self.failed += 1
            self.has_failed = True
        # Without a limit, retries continue even after the notification counts as failed.
        if limit is None or not fails_now:
            self._pause = min(2 * self._pause, MAX_RETRY_SECONDS) if self._retries else FIRST_RETRY_SECONDS
            self._retries += 1
            self._due = now + self._pause
        return is_new_error or fails_now


# -- verifying -----------------------------------------------------------------------------------------------------
# The application may need time to reload, so a failed health check counts only when that time is over. From then on it
# is checked at a fixed interval, until it is healthy. A healthy application is checked again only if it asks for that,
# or while a canary asks for *rechecks* to learn whether the previous value still works.
FIRST_PAUSE_SECONDS: Final = 1.0
MAX_PAUSE_SECONDS: Final = 10.0
"""The pause between health checks doubles up to this."""
RECHECK_SECONDS: Final = notify_rule.RECHECK_SECONDS


class VerificationSchedule:
    """Schedules health checks after a change. When `due`, call begin(), check the application, and call end()."""

    def __init__(self, rule: VerifyRule) -> None:
        self._rule = rule
        self._grace_ends_at = 0.0
        """The end of the time in which a failed check is only retried."""
        self._pause = FIRST_PAUSE_SECONDS
        """The seconds until the next check, if this one fails while the application may still be reloading."""
        self._is_check_current = False
        """Whether the check in progress began after the last change."""
        self._due: float | None = None
        """The time of the next health check that is no recheck, or None."""
        self._recheck_at: float | None = None
        """The time of the next recheck, or None if no canary asks for them."""
        self.may_recheck = False
        """Whether the application is left alone with the values that it has, so that a failure needs no grace."""
        self.awaits_result = False
        """Whether the last change has no result yet."""
        self.has_been_healthy = False
        """Whether the application has been healthy since this process started. If not, it may still be starting."""

    @property
    def due(self) -> float | None:
        """The time of the next health check, or None."""
        if self._recheck_at is None or not self.may_recheck:
            return self._due
        return self._recheck_at if self._due is None else min(self._due, self._recheck_at)

    def set_rechecks(self, now: float, is_asked: bool) -> bool:
        """Begin or end the rechecks. Return whether that is a change."""
        if is_asked == (self._recheck_at is not None):
            return False
        self._recheck_at = now if is_asked else None
        return True

    def start(self, now: float) -> None:
        """Schedule the first health check, after the application was notified of a change."""
        self.awaits_result = True
        self.may_recheck = False
        self._is_check_current = False
        self._due = now + self._rule.delay
        self._grace_ends_at = now + self._rule.within
        self._pause = FIRST_PAUSE_SECONDS

    def on_port_opened(self, now: float) -> None:
        """Begin the pauses again, because they have grown while the application was starting."""
        if self.awaits_result and self._due is not None:
            self._due = now
            self._pause = FIRST_PAUSE_SECONDS

    def drop(self) -> None:
        """Cancel the verification, because the application must first be notified of a newer change."""
        self.awaits_result = False
        self.may_recheck = False
        self._is_check_current = False
        self._due = None

    def begin(self) -> None:
        """Record the start of a health check."""
        self._is_check_current = True
        self._due = None

    def end(self, now: float, error: str, recheck_seconds: float = 0.0) -> bool:
        """Record the outcome of a check ("" for healthy), and return whether it counts as a result.

        An outdated check does not count, and neither does a failure while the application may still be reloading.
        """
        if not self._is_check_current:
            return False
        if error and self.awaits_result and now < self._grace_ends_at:
            self._due = min(now + self._pause, self._grace_ends_at)
            self._pause = min(2 * self._pause, MAX_PAUSE_SECONDS)
            return False
        self.awaits_result = False
        self.has_been_healthy = self.has_been_healthy or not error
        pause = RECHECK_SECONDS if error else recheck_seconds
        self._due = now + pause if pause else None
        self.may_recheck = True
        if self._recheck_at is not None:
            self._recheck_at = now + RECHECK_SECONDS
        return True


MAX_POSTPONE_SECONDS: Final = 3.0
"""How long further changes can postpone the health check of a change."""


class InterimCheck:
    """The health check for the oldest change without a result. It runs only while later changes postpone theirs."""

    def __init__(self, rule: VerifyRule, index: int, now: float) -> None:
        self.index = index
        self.due = now + rule.delay + MAX_POSTPONE_SECONDS
        self.grace_ends_at = now + rule.within
        self.later_changes = 0

    @property
    def is_needed(self) -> bool:
        """A single later change, such as an undo, is left to its own check."""
        return self.later_changes > 1


# -- notification, then verification ----------------------------------------------------------------------------
class FollowUp:
    """Runs a notification and then a verification for each change, and tracks the log index that the pod confirms.

    When `due`, call begin(), send the rule that it returns, and call end().
    """

    def __init__(self, notify: NotifyRule | None, verify: VerifyRule | None) -> None:
        self._notify = notify
        self._verify = verify
        self._notification = NotificationSchedule(notify) if notify else None
        self._verification = VerificationSchedule(verify) if verify else None
        self._index = 0
        """The log index of the current files."""
        self._settled = True
        """Whether the current files need no notification or check, or those have a result."""
        self._outdated = False
        """Whether the attempt in progress began before the last change."""
        self._running: NotificationSchedule | VerificationSchedule | InterimCheck | None = None
        """The schedule whose attempt is in progress, or None."""
        self._attempt_index = 0
        """The index of the files when that attempt began, or 0 if it cannot be compared with the current one."""
        self._interim: InterimCheck | None = None
        self._failure = ""
        """The error of the last attempt for the current files, or ""."""
        self._confirmed_index = 0
        """The index of the last change that was notified and, with a verify rule, has a health result."""
        self.health_error = ""
        """Why the application is unhealthy, or ""."""
        self.awaits_application = notify is not None and notify.kind != RESTART and verify is None
        """Whether nothing is confirmed because the application has not been seen running. With a verify rule, the
        first healthy answer shows that instead."""
        self.check_problem = ""
        """Why a signal would not reach the application now, or ""."""

    @property
    def confirmed_index(self) -> int:
        """The index that the pod confirms. It is 0 until the application has been seen running or has failed."""
        return 0 if self.awaits_application and not self.health_error else self._confirmed_index

    @property
    def retried_error(self) -> str:
        """The error that the next notification retries, or "" for a first attempt."""
        return self._notification.retried_error if self._notification else ""

    def record_check(self, is_running: bool, problem: str) -> bool:
        """Record a check of the application's process or port. Return whether it should be reported.

        An application that was not notified of its first files read them when it started, so seeing it confirms them.
        """
        previous_index = self.confirmed_index
        previous_problem = self.check_problem
        self.awaits_application = self.awaits_application and not is_running
        self.check_problem = problem
        # While a notification is failing, do not report a changed problem. The failure already gives the cause, and a
        # new report would reset the time from which nodes measure how long it has lasted.
        is_failing = self._notification is not None and bool(self._notification.error)
        return self.confirmed_index != previous_index or (problem != previous_problem and not is_failing)

    def set_rechecks(self, now: float, is_asked: bool) -> bool:
        """Begin or end the rechecks that a canary asks for. Return whether that changes the schedule."""
        return self._verification is not None and self._verification.set_rechecks(now, is_asked)

    @property
    def awaits_health(self) -> bool:
        """Whether the health checks for the last change have begun, and have no result yet."""
        return self._verification is not None and self._verification.awaits_result

    def on_port_opened(self, now: float) -> None:
        """Record that the application has begun to listen at the port of its health check."""
        assert self._verification is not None
        self._verification.on_port_opened(now)

    def should_notify(self, app_started: bool) -> bool:
        """Return whether a change causes a notification.

        An application starts once the first set is complete, so it is notified of that set only if the rule has
        `first`.
        """
        return self._notify is not None and (app_started or self._notify.first)

    @property
    def due(self) -> float | None:
        """The time of the next attempt, or None if none is needed or one is in progress."""
        step = self._next_step()
        return None if self._running is not None or step is None else step.due

    def _next_step(self) -> NotificationSchedule | VerificationSchedule | InterimCheck | None:
        """A notification goes before the health check of its change. An interim check goes first if it is due first."""
        interim = self._interim
        for step in (self._notification, self._verification):
            if step is not None and step.due is not None:
                return interim if interim is not None and interim.is_needed and interim.due < step.due else step
        return None

    @property
    def notification_due(self) -> bool:
        """Whether there is a change of which the application has not been notified yet."""
        return self._notification is not None and self._notification.due is not None

    def on_files_written(self, now: float, jitter: float, index: int, changed: bool, notify: bool) -> None:
        """Record that the files of this log index are current, and schedule what follows.

        If they `changed`, the application is notified (if `notify`) and verified. If there is nothing to do, and no
        earlier change is unsettled, the index is confirmed at once.
        """
        if index < self._index or (changed and index == self._index):  # see _mark_unconfirmed
            self._interim = None
            self._attempt_index = 0
        elif changed and self._interim is not None:
            self._interim.later_changes += 1
        self._index = index
        if changed and notify and self._notification is not None:
            self._notification.files_changed(now, jitter)
            if self._verification is not None:
                self._verification.drop()
            self._mark_unconfirmed()
        elif changed and self._verification is not None:
            self._verification.start(now)
            if not self.notification_due and not isinstance(self._running, NotificationSchedule):
                self._await_result(index, now)
            self._mark_unconfirmed()
        elif self._settled:
            self._confirmed_index = index

    def _await_result(self, index: int, now: float) -> None:
        """Record that the application can load the files of `index` from now on."""
        if self._verify is not None and self._interim is None and index:
            self._interim = InterimCheck(self._verify, index, now)

    def _mark_unconfirmed(self) -> None:
        """Mark the current files as unconfirmed.

        The confirmed index is kept below theirs, because an index can occur twice, and another store counts from 1
        again.
        """
        self._settled = False
        self._confirmed_index = max(0, min(self._confirmed_index, self._index - 1))
        self._failure = ""
        self._outdated = self._running is not None

    def begin(self) -> NotifyRule | VerifyRule:
        """Start the attempt that is due, and return its rule."""
        self._running = self._next_step()
        self._attempt_index = self._index
        assert self._running is not None
        if not isinstance(self._running, InterimCheck):
            self._running.begin()
        rule = self._notify if self._running is self._notification else self._verify
        assert rule is not None
        return rule

    def end(self, now: float, error: str, recheck_seconds: float = 0.0) -> bool:
        """Record the result of the attempt ("" for success), and return whether a new report should be sent.

        `recheck_seconds` is the time after which a healthy application has asked to be checked again, or 0.
        """
        running = self._running
        self._running = None
        assert running is not None
        before = self.confirmed_index, self.health_error
        if isinstance(running, InterimCheck):
            self._end_interim_check(running, now, error)
            return before != (self.confirmed_index, self.health_error)
        # Neither an error for older files nor a pending restart is a failure of the current files.
        self._failure = "" if self._outdated or error == RESTART_DUE else error
        self._outdated = False
        if isinstance(running, NotificationSchedule):
            should_report = self._end_notification(running, now, error)
        else:
            should_report = False  # a changed health result is detected below
            if running.end(now, error, recheck_seconds):
                # An application that was never healthy may still be starting, so its failure confirms nothing.
                self.health_error = error
                self._settled = running.has_been_healthy
                self._interim = None
        if self._settled:
            self._confirmed_index = self._index
        return should_report or before != (self.confirmed_index, self.health_error)

    def _end_interim_check(self, check: InterimCheck, now: float, error: str) -> None:
        """Record a result for the index of `check`. Later changes stay unconfirmed."""
        assert self._verification is not None
        self._outdated = False
        if check is not self._interim or (error and now < check.grace_ends_at):
            check.due = now + RECHECK_SECONDS
            return
        self._interim = None
        self.health_error = error
        self._verification.has_been_healthy |= not error
        if self._verification.has_been_healthy:
            self._confirmed_index = check.index

    def _end_notification(self, notification: NotificationSchedule, now: float, error: str) -> bool:
        """Record a notification's result, and start the verification after a success. Return whether to report it."""
        had_failed = notification.has_failed
        should_report = notification.end(now, error)
        if not error:
            self.awaits_application = False
            self.check_problem = ""
            self._await_result(self._attempt_index, now)
        if notification.has_failed:
            # An application that waits for a restart keeps the old values, and is as healthy as before.
            self.health_error = "" if error == RESTART_DUE else error
            self._settled = True
            self._interim = None
            if error == RESTART_DUE and self._verification is not None:
                self._verification.may_recheck = True
        elif self.notification_due:
            pass  # a retry or a newer change follows
        elif self._verification is None:
            self.health_error = ""
            self._settled = True
        else:
            self._verification.start(now)
            if had_failed:  # the failure no longer holds, and no index is known to be healthy until the probe answers
                self.health_error = ""
                self._settled = False
                self._confirmed_index = 0
        return should_report

    def report(self) -> m.Report:
        """Return the application's part of a receipt."""
        notification = self._notification
        return m.Report(
            notify=notification.error[: m.MAX_TEXT] if notification else "",
            notified=notification.notified if notification else 0,
            notify_failed=notification.failed if notification else 0,
            told=self.confirmed_index,
            unwell=self.health_error[: m.MAX_TEXT],
            notify_check=self.check_problem[: m.MAX_TEXT],
        )

    def last_report(self) -> m.Report:
        """Return the report for a stopping pod, which counts an attempt that is still failing as unhealthy.

        The current index is confirmed as the cause only if the application rejected the request. One that did not
        answer may be shutting down, and one that was never healthy may still be starting.
        """
        report = self.report()
        if self._settled or not self._failure:
            return report
        starting = self._verification is not None and not self._verification.has_been_healthy
        index = self._index if is_rejection(self._failure) and not starting else self.confirmed_index
        return replace(report, told=index, unwell=self._failure[: m.MAX_TEXT])
