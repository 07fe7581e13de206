"""Checks the application of a held pod until the hold ends, and reports why it is held.

These checks take the place of the notifier's. Those stop while the store is unreachable or a restart is due, and
neither may keep a pod that works from becoming Ready.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

from raftsafe.sidecar.files import in_use, manifest
from raftsafe.sidecar.files.generations import Generations
from raftsafe.sidecar.hold.decide import Failures, Trial, reported_trials, trial_of
from raftsafe.sidecar.log import first_few, log
from raftsafe.sidecar.notify.check import check
from raftsafe.sidecar.notify.run import PORT_POLL_SECONDS, Notifier
from raftsafe.sidecar.notify.schedule import RECHECK_SECONDS
from raftsafe.sidecar.notify.send import probe
from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.wire import messages as m

_OUTDATED: Final = "the value that the pod started with was undone or replaced, so it waits for its restart"


class Hold:
    """The hold of one pod. `on_change` is called when a check has changed the pod's report."""

    def __init__(
        self,
        settings: Settings,
        files: Generations,
        notifier: Notifier,
        on_change: Callable[[], None],
        on_task_done: Callable[[asyncio.Task[None]], None],
    ) -> None:
        assert settings.verify is not None
        self._rule = settings.verify
        self._route = settings.verify_route
        self._restarts = in_use.restarts_on_change(settings)
        self._files = files
        self._notifier = notifier
        self._on_change = on_change
        self._on_task_done = on_task_done
        self._failures = Failures(self._rule.within)
        self._trial: Trial | None = None
        """None unless the pod is held."""
        self._index = 0
        """The log index of the files."""
        self._is_check_current = False
        """Whether the last check began after the last change of the files."""
        self._checking: asyncio.Task[None] | None = None

    @property
    def judges_health(self) -> bool:
        """Whether the notifier must leave the health checks to the hold."""
        return self._trial is Trial.RUNNING

    def on_files_written(self, index: int, on_trial: Mapping[str, int] | None, changed: bool = False) -> None:
        """Begin, continue or end the hold. `on_trial` is what the node has said about these files, if anything."""
        self._index = index
        if changed:
            self._is_check_current = False
        trial = None
        if self._files.hold_marker == manifest.HELD:
            is_restart_due = self._restarts and self._files.notification_pending
            trial = trial_of(self._files.manifest, on_trial, restarts=self._restarts, is_restart_due=is_restart_due)
        if trial is self._trial:
            return
        self._trial = trial
        self.cancel()
        if trial is Trial.PROMOTED:
            self._release("its values are not on trial any more", is_verified=False)
        elif trial is Trial.OUTDATED:
            log(f"the pod is held: {_OUTDATED}")
        elif trial is not None:
            versions = [f"{name} v{version}" for name, version in self._files.manifest.trials.items()]
            log(f"the pod is held until verify passes: it started with {first_few(versions)} on trial")
            self._checking = asyncio.get_running_loop().create_task(self._check_until_healthy())
            self._checking.add_done_callback(self._on_task_done)

    def add_to(self, report: m.Report) -> m.Report:
        """Return the notifier's report with the state of the hold."""
        versions = reported_trials(self._files.manifest)
        if self._files.hold_marker == manifest.VERIFIED:
            return replace(report, verified=versions)
        if self._trial is None:
            return report
        answer = self._failures.answer
        if self._trial is Trial.OUTDATED:
            answer = f"{answer}; {_OUTDATED}"
        report = replace(report, held=answer[: m.MAX_TEXT], held_for=versions)
        if self.judges_health and self._failures.are_conclusive:
            return replace(report, told=self._index, unwell=report.held)
        return report

    def cancel(self) -> None:
        """Stop the checks. One in progress is abandoned."""
        if self._checking is not None:
            self._checking.cancel()
            self._checking = None

    async def _check_until_healthy(self) -> None:
        pause = self._rule.delay
        while True:
            await asyncio.sleep(pause)
            await self._wait_for_port()
            self._is_check_current = True
            outcome = await probe(self._rule, self._route)
            if not outcome.error:
                break
            pause = self._record_failure(outcome.error)
        self._release("verify has passed", is_verified=self._trial is Trial.RUNNING)
        if self._is_check_current:
            self._notifier.adopt_health_check(outcome)
        self._on_change()

    async def _wait_for_port(self) -> None:
        """Wait a while for the application to listen. Looking for its port costs far less than a check's process."""
        # An optional check passes if the port is still closed afterwards, so the application gets all its time.
        deadline = time.monotonic() + (self._rule.within if self._route.is_optional else RECHECK_SECONDS)
        while not check(self._rule).is_running and time.monotonic() < deadline:  # noqa: ASYNC110 - no event tells
            await asyncio.sleep(PORT_POLL_SECONDS)

    def _record_failure(self, error: str) -> float:
        """Log and report a failed check if it is news. Return the seconds until the next check."""
        failures = self._failures
        is_new_answer = error != failures.answer
        was_conclusive = failures.are_conclusive
        pause = failures.record(time.monotonic(), error)
        if is_new_answer:
            log(f"the pod is held: {error}")
        if is_new_answer or failures.are_conclusive != was_conclusive:
            self._on_change()
        return pause

    def _release(self, why: str, *, is_verified: bool) -> None:
        self._files.end_hold(is_verified=is_verified)
        self._trial = None
        log(f"the pod may become Ready: {why}")
        # The notifier takes over. Its time for a first healthy answer has run out meanwhile, so that begins again.
        self._notifier.on_files_written(self._index, changed=True, notify=False)
