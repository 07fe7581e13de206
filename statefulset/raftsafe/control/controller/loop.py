"""Runs the controller's loop: watches add tasks to a queue, and the replica that holds the Lease carries them out.

Every task is idempotent, so a restart or a brief overlap of two workers does no harm.
"""

import logging
import math
import threading
import time
from collections.abc import Callable
from typing import Final

from raftsafe.control.controller.isolation import Pass
from raftsafe.control.controller.lease import Lease
from raftsafe.control.controller.tasks import Task, Tasks
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, ThrottledError, UnavailableError
from raftsafe.model.errors import describe_unexpected
from raftsafe.model.kube.documents import MutableDocument

log = logging.getLogger("safe-control")

WATCH_SECONDS: Final = 240
"""The resync period: how often a watch starts over, with all existing objects."""
FROM_START: Final = "0"
"""The resourceVersion with which a watch starts over."""
PAUSE_SECONDS: Final = 2.0
"""The delay before a failed watch is retried, and the longest sleep of the worker."""
_STUCK_AFTER_SECONDS: Final = 120.0
"""How long the Lease is renewed during one task. On a starved host, a task can outlast the Lease's duration."""


class Watch(threading.Thread):
    """Watches a collection, and calls `on_event` with the event type and each existing or changed object."""

    def __init__(
        self, api: Api, path: str, on_event: Callable[[str, MutableDocument], None], stop: threading.Event, **query: str
    ):
        super().__init__(name=f"watch {path}", daemon=True)
        self._api = api
        self._path = path
        self._on_event = on_event
        self._stop_event = stop
        self._query = query
        self._version = FROM_START
        """From where the next request continues."""
        self._resync_at = 0.0
        """The monotonic time at which the watch starts over regardless."""

    def run(self) -> None:
        while not self._stop_event.is_set():
            try:
                self._follow()
            except ThrottledError as error:
                log.warning("watch of %s: %s", self._path, error)
                self._stop_event.wait(min(max(error.seconds, PAUSE_SECONDS), WATCH_SECONDS))
            except (UnavailableError, ForbiddenError, KeyError) as error:
                log.warning("watch of %s: %s", self._path, error)
                self._start_over()
            except Exception as error:  # nothing would restart this thread
                log.error("watch of %s: internal error: %s", self._path, describe_unexpected(error))
                self._start_over()

    def _start_over(self) -> None:
        self._version = FROM_START
        self._stop_event.wait(PAUSE_SECONDS)

    def _follow(self) -> None:
        """Send one watch request. It continues where the last one ended, unless a resync is due."""
        now = time.monotonic()
        if self._version == FROM_START or self._resync_at - now < 1:
            self._version = FROM_START
            self._resync_at = now + WATCH_SECONDS
        query = {**self._query, "resourceVersion": self._version}
        # From the start, this would request a streaming list, which Kubernetes 1.34 refuses with an older etcd.
        if self._version != FROM_START:
            query["allowWatchBookmarks"] = "true"
        for event in self._api.watch(self._path, math.ceil(self._resync_at - now), **query):
            if event["type"] in ("ADDED", "MODIFIED", "DELETED"):
                with Pass().step(f"an object in {self._path}"):
                    self._on_event(event["type"], event["object"])
            # The existing objects come first, as ADDED and in any order. Only another type shows that all have arrived.
            if event["type"] != "ADDED" or self._version != FROM_START:
                self._version = event["object"]["metadata"]["resourceVersion"]
            if self._stop_event.is_set():
                return


class Loop:
    """The controller's worker. It keeps the Lease during a slow task, and loses it if it is stuck in one."""

    def __init__(self, api: Api, name: str, namespace: str, tasks: Tasks, stop: threading.Event) -> None:
        self._api = api
        self._tasks = tasks
        self._stop_event = stop
        self._lease = Lease(api, namespace, name)
        self._lease_lock = threading.Lock()
        self._task_began: float | None = None
        """When the running task began, in monotonic seconds, or None between tasks."""

    def run(self) -> None:
        """Run due tasks while this replica holds the Lease. To end it, set `stop` and call `Tasks.wake`."""
        for path, on_event, query in self._tasks.watches():
            Watch(self._api, path, on_event, self._stop_event, **query).start()
        threading.Thread(target=self._renew_during_tasks, name="lease", daemon=True).start()
        while not self._stop_event.is_set():
            with self._lease_lock:
                leading = self._lease.acquire_or_renew()
            if not leading:
                self._stop_event.wait(PAUSE_SECONDS)
            elif (task := self._tasks.due()) is not None:
                self._run_task(task)
            else:
                self._tasks.wait_for_work(PAUSE_SECONDS)
        with self._lease_lock:
            self._lease.release()

    def _renew_during_tasks(self) -> None:
        """Renew the Lease while the worker is busy with a task."""
        while not self._stop_event.wait(PAUSE_SECONDS):
            with self._lease_lock:
                began = self._task_began
                if began is not None and time.monotonic() - began < _STUCK_AFTER_SECONDS:
                    self._lease.acquire_or_renew()

    def _run_task(self, task: Task) -> None:
        """Run one task. If it fails, log the error and schedule a retry."""
        self._task_began = time.monotonic()
        try:
            self._tasks.do(task)
        except (UnavailableError, ForbiddenError) as error:
            log.warning("%s: %s", task, error)
            self._tasks.retry(task)
        except Exception as error:  # one resource must not block the others
            log.error("%s could not be handled: internal error: %s", task, describe_unexpected(error))
            self._tasks.retry(task)
        finally:
            self._task_began = None
