"""Polls a rollout and prints its progress, for `safe rollout status` and for a write that follows its canary."""

import contextlib
import dataclasses
import math
import time
from collections.abc import Callable, Iterator
from typing import Final

import click

from raftsafe.cli.rollouts import rotation, status
from raftsafe.cli.rollouts.canary_story import CanaryStory
from raftsafe.cli.rollouts.patience import DELIVERY_SECONDS, Patience
from raftsafe.client.errors import INTERRUPTED, UNAVAILABLE, ClientError
from raftsafe.client.http import Client
from raftsafe.client.merge import Rollout
from raftsafe.client.rollouts import evidence, rollouts
from raftsafe.client.rollouts.obstacles import Obstacles
from raftsafe.client.rollouts.pending_restarts import PendingRestarts
from raftsafe.model.api.answers import Canary
from raftsafe.sidecar.wire import reasons
from raftsafe.terminal import output, signals

POLL_INTERVAL_SECONDS: Final = 0.5
CENSUS_INTERVAL_SECONDS: Final = 2.0
"""The time until the next poll, after one that also listed pods from the API server."""
UNDO_DELIVERY_SECONDS: Final = 5.0
"""How long to wait for an undo to reach the connected pods, so that the result does not look like a second failure."""
OUTAGE_SECONDS: Final = 60.0
"""For how long no node may respond during a canary, which goes on by itself once the store is back."""


@dataclasses.dataclass
class Watch:
    """Follows one rollout. Its methods raise ClientError."""

    client: Client
    name: str
    deadline: float
    """In monotonic seconds. It polls at least once."""
    story: CanaryStory = dataclasses.field(default_factory=CanaryStory)
    is_patient: bool = False
    """Whether the deadline moves while a canary or a restart makes progress."""
    reverted: Canary | None = None
    """The undo of this canary is ignored."""

    def through_rotation(self, until: Callable[[Rollout], bool] = lambda progress: False) -> Rollout:
        """Like `poll`, but go on until a requested rotation has made its value current."""
        delivered_version = 0
        last_printed = ""
        while True:
            progress = self.poll(until)
            if progress.tried or progress.undone or not (progress.complete or until(progress)):
                return progress
            obstacle = rotation.find_obstacle(self.client, self.name, progress.version)
            if obstacle is None:
                return progress
            if self.is_patient and progress.version != delivered_version:
                self.deadline = max(self.deadline, time.monotonic() + DELIVERY_SECONDS)
            delivered_version = progress.version
            if time.monotonic() >= self.deadline:
                raise obstacle
            if obstacle.message != last_printed:
                output.note(obstacle.message)
                last_printed = obstacle.message
            time.sleep(POLL_INTERVAL_SECONDS)

    def poll(self, until: Callable[[Rollout], bool] = lambda progress: False) -> Rollout:
        """Poll until the rollout completes, expires, is undone or stands at a pause, or `until` is true for it.

        Before it returns, `rollouts.account` corrects the result with the pods that exist in Kubernetes.
        """
        last_printed = ""
        patience = Patience(self.deadline)
        undo_due = math.inf
        restarts = PendingRestarts()
        obstacles = Obstacles(self.client)
        while True:
            progress = self._without_undo(self._ask())
            interval = POLL_INTERVAL_SECONDS
            self.story.follow(progress)
            if progress.undone:
                undo_due = min(undo_due, self.deadline, time.monotonic() + UNDO_DELIVERY_SECONDS)
            else:
                undo_due = math.inf
            if _is_undo_on_its_way(progress) and time.monotonic() < undo_due:
                time.sleep(interval)
                continue
            if restarts.concern(progress):  # the store lists pods from the API server for this
                progress = restarts.add_to(progress, evidence.ask_consumers(self.client, self.name))
                interval = CENSUS_INTERVAL_SECONDS
            if self.is_patient:
                self.deadline = patience.deadline_after(progress, time.monotonic())
            seconds_left = self.deadline - time.monotonic()
            # While a connected pod is behind, the API server's list of pods cannot make the rollout complete.
            if not _is_behind(progress) or progress.expired or progress.undone or seconds_left <= 0:
                polled_version = progress.version
                progress = self._without_undo(rollouts.account(self.client, progress))
                if progress.version > polled_version:  # its restarts are not known yet
                    continue
                interval = CENSUS_INTERVAL_SECONDS
            output.note_each(obstacles.news(progress, time.monotonic()))
            if _has_ended(progress) or until(progress) or seconds_left <= 0:
                return progress
            last_printed = status.print_progress(progress, self.story, last_printed, time.monotonic())
            time.sleep(min(interval, seconds_left))

    def _ask(self) -> Rollout:
        """Once it follows a canary, wait out a store that does not respond, or that does not show the version yet."""
        is_waiting = self.is_patient and self.story.own_version
        given_up_at = time.monotonic() + (OUTAGE_SECONDS if is_waiting else 0)
        while True:
            try:
                return self._ask_once()
            except ClientError as error:
                if error.exit_code != UNAVAILABLE or time.monotonic() >= given_up_at:
                    raise
            time.sleep(CENSUS_INTERVAL_SECONDS)

    def _ask_once(self) -> Rollout:
        progress = rollouts.ask(self.client, self.name)
        if self.is_patient and progress.version < self.story.own_version:
            message = f"no store node that responds has version {self.story.own_version} of {self.name}"
            raise ClientError(message, code="unavailable", exit_code=UNAVAILABLE, hint="see `safe status`")
        return progress

    def _without_undo(self, progress: Rollout) -> Rollout:
        canary = progress.canary
        if self.reverted and canary and progress.undone and canary.version == self.reverted.version:
            return dataclasses.replace(progress, canary=None, verdict=None)
        return progress


def _is_behind(progress: Rollout) -> bool:
    is_waiting = progress.tried or progress.awaits_applier or bool(progress.restarting)
    return is_waiting or any(pod.reason and pod.connected for pod in progress.counted)


def _has_ended(progress: Rollout) -> bool:
    is_at_pause = progress.pause is not None and progress.pause.complete
    is_applier_retrying = any(pod.outside_canary for pod in progress.failing)
    is_checked = progress.complete and not (progress.unchecked or is_applier_retrying)
    return is_checked or progress.expired or progress.undone or is_at_pause or progress.is_refused


def _is_undo_on_its_way(progress: Rollout) -> bool:
    """Return whether a pod still has the undone version in its files, or has yet to recover from it."""
    recovering = (pod for pod in progress.counted if pod.well is False and not pod.pinned)
    return progress.undone and (any(recovering) or any(pod.reason == reasons.POD_BEHIND for pod in progress.counted))


@contextlib.contextmanager
def explaining_interrupt(text: str) -> Iterator[None]:
    """Say what Ctrl-C or a signal leaves behind."""
    try:
        with signals.as_interrupt():
            yield
    except KeyboardInterrupt:
        output.note(f"\n{text}")
        click.get_current_context().exit(INTERRUPTED)
