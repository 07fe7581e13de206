"""Elects the replica that runs the controller, using a Lease and the `kubernetes` package's leader election.

The package decides each round, but its loop is not used. That loop cannot be stopped, never releases the Lease, ends on
a connection error, and lets a leader keep working for as long as a request hangs.
"""

import contextlib
import logging
import time
from typing import Final

from kubernetes.client import CoordinationV1Api
from kubernetes.leaderelection.electionconfig import Config
from kubernetes.leaderelection.leaderelection import LeaderElection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

from raftsafe.kube.api import Api
from raftsafe.kube.api_client import translated
from raftsafe.kube.errors import ForbiddenError, UnavailableError

log = logging.getLogger("safe-control")

NAME: Final = "safe-control"
DURATION_SECONDS: Final = 15
"""How long another replica waits for an unchanged Lease. The package ignores the duration that the holder wrote, so
this must not be less than in any earlier release.
"""
RENEW_DEADLINE_SECONDS: Final = 10
"""How long after a renewal the leader may start tasks. The rest of the Lease's duration lets the last one finish."""
RENEW_INTERVAL_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 2.0
"""The interval between attempts to acquire the Lease, and the delay after a failed renewal."""


class Lease:
    """One replica's part in the election."""

    def __init__(self, api: Api, namespace: str, identity: str) -> None:
        self._lock = LeaseLock(NAME, namespace, identity)
        # Replace the package's client with the one that has this process's credentials.
        self._lock.api_instance = CoordinationV1Api(api.client)
        # The last two arguments are callbacks for the package's loop, which is not used.
        self._election = LeaderElection(
            Config(self._lock, DURATION_SECONDS, RENEW_DEADLINE_SECONDS, RETRY_SECONDS, lambda: None, None)
        )
        # In monotonic seconds: when the Lease was last seen to change, until when this replica may start tasks, and
        # when the next election round is due.
        self._observed_at = self._leading_until = self._next_round_at = 0.0
        # The last result of `acquire_or_renew`, so that only a change is logged.
        self._was_leading = False

    @property
    def leading(self) -> bool:
        """Whether this replica has renewed the Lease recently enough to start a task."""
        return time.monotonic() < self._leading_until

    def acquire_or_renew(self) -> bool:
        """Run an election round if one is due, and return whether this replica may start a task."""
        if (now := time.monotonic()) >= self._next_round_at:
            self._next_round_at = now + (RENEW_INTERVAL_SECONDS if self.campaign() else RETRY_SECONDS)
        if self.leading != self._was_leading:
            self._was_leading = not self._was_leading
            log.info("this replica %s", "works" if self._was_leading else "waits")
        return self._was_leading

    def campaign(self) -> bool:
        """Run one election round, and return whether it acquired or renewed the Lease."""
        election = self._election
        began = time.monotonic()
        before = election.observed_record
        # The package measures the Lease's age on the wall clock, so a step of that clock would expire a live Lease. Set
        # its timestamp so that it computes the age that the monotonic clock shows.
        election.observed_time_milliseconds = (time.time() - (began - self._observed_at)) * 1000
        try:
            with translated():
                held = bool(election.try_acquire_or_renew())
        except (UnavailableError, ForbiddenError) as error:
            log.warning("lease: %s", error)
            return False
        finally:
            if election.observed_record is not before:
                self._observed_at = time.monotonic()
        self._leading_until = began + RENEW_DEADLINE_SECONDS if held else 0.0
        return held

    def release(self) -> None:
        """Give up the Lease if this replica holds it, so that another can take over at once."""
        self._leading_until = 0.0
        with contextlib.suppress(UnavailableError, ForbiddenError), translated():
            exists, record = self._lock.get(NAME, self._lock.namespace)
            if exists and record.holder_identity == self._lock.identity:
                # A Lease without a holder is free.
                record.holder_identity = ""
                record.lease_duration = "1"
                self._lock.update(NAME, self._lock.namespace, record)
