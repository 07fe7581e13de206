"""Orders the controller's tasks. Pure, and not thread-safe.

Each operation takes logarithmic time, because every watch starts by queuing all its objects.
"""

import heapq
import itertools
import math
import sys
from collections.abc import Callable, Hashable
from typing import NamedTuple


class _Entry(NamedTuple):
    """A task's place in a heap. Entries are ordered by time, and then by name."""

    due_at: float
    name: str
    number: int
    """Identifies the entry."""


class TaskQueue[T: Hashable]:
    """Holds each task once, with the time at which it is due.

    `group_of` returns a task's group, or None for an urgent task. Among the tasks that are due, the urgent ones come
    first, and then the groups take turns. If urgent tasks have kept the groups waiting for `patience_seconds`, one
    group gets its turn before them.
    """

    def __init__(self, group_of: Callable[[T], str | None], patience_seconds: float = math.inf) -> None:
        self._group_of = group_of
        self._patience_seconds = patience_seconds
        self._passed_over_at: float | None = None
        """Since when only urgent tasks were taken, although that of a group was due."""
        self._numbers = itertools.count()
        self._entries: dict[T, _Entry] = {}
        self._tasks: dict[int, T] = {}
        """The task of each current entry, by number. An entry in a heap that is not listed here is obsolete."""
        self._waiting: list[_Entry] = []
        """A heap of the entries that `take` has not found due yet."""
        self._ready: dict[str | None, list[_Entry]] = {}
        """For each group, a heap of the entries that are due. It is never empty."""
        self._order: list[tuple[int, _Entry, str | None]] = []
        """A heap of (rank, first entry, group) for the groups in `_ready`. The lowest rank runs first."""
        self._last_turn: dict[str | None, int] = {None: -1}
        """The rank of each group: the number of its last turn, or 0 if it has had none since the queue was idle."""
        self._turns = itertools.count(1)

    def tasks(self) -> set[T]:
        return set(self._entries)

    def add(self, task: T, due_at: float) -> None:
        """Queue a task, unless it is already due sooner."""
        if (queued := self._entries.get(task)) is not None and queued.due_at <= due_at:
            return
        self.remove(task)
        entry = self._entries[task] = _Entry(due_at, str(task), next(self._numbers))
        self._tasks[entry.number] = task
        heapq.heappush(self._waiting, entry)

    def remove(self, task: T) -> None:
        if (entry := self._entries.pop(task, None)) is not None:
            del self._tasks[entry.number]
        # A replica without the Lease never takes a task, so obsolete entries would accumulate.
        if len(self._waiting) > 2 * len(self._tasks):
            self._waiting = sorted(entry for entry in self._waiting if entry.number in self._tasks)

    def next_due_at(self, default: float) -> float:
        """Return a time before which no task is due, or `default` if the queue is empty."""
        if self._order:
            return self._order[0][1].due_at
        return self._waiting[0].due_at if self._waiting else default

    def take(self, now: float) -> T | None:
        """Remove and return the most urgent task that is due, or None."""
        self._collect_due(now)
        if self._ready.keys() <= {None} or None not in self._ready:  # no group waits for an urgent task
            self._passed_over_at = None
        elif self._passed_over_at is None:
            self._passed_over_at = now
        elif now - self._passed_over_at >= self._patience_seconds:
            self._passed_over_at = None
            self._rank_urgent(sys.maxsize)
            task = self._take_first()
            self._rank_urgent(-1)
            return task
        return self._take_first()

    def _rank_urgent(self, rank: int) -> None:
        self._last_turn[None] = rank
        if None in self._ready:
            self._list_group(None)

    def _take_first(self) -> T | None:
        """Remove and return the first task of the group with the lowest rank, or None.

        Nothing is deleted from the middle of a heap. Outdated entries of groups and tasks are skipped here instead.
        """
        while self._order:
            rank, entry, group = heapq.heappop(self._order)
            ready = self._ready.get(group)
            if not ready or ready[0] is not entry or rank != self._last_turn.get(group, 0):
                continue  # the group has been listed again since
            heapq.heappop(ready)
            task = self._tasks.get(entry.number)  # None if the task was removed or rescheduled
            if task is not None and group is not None:
                self._last_turn[group] = next(self._turns)
            self._list_group(group)
            if task is not None:
                self.remove(task)
                return task
        # The queue is idle, so all groups are equal again. Tasks without a group come first.
        self._last_turn = {None: -1}
        return None

    def _collect_due(self, now: float) -> None:
        """Move the entries that are due to their groups."""
        while self._waiting and self._waiting[0].due_at <= now:
            entry = heapq.heappop(self._waiting)
            if entry.number in self._tasks:
                group = self._group_of(self._tasks[entry.number])
                ready = self._ready.setdefault(group, [])
                heapq.heappush(ready, entry)
                if ready[0] is entry:
                    self._list_group(group)

    def _list_group(self, group: str | None) -> None:
        """Add a group to `_order` with its first entry, or forget it if it has none."""
        if ready := self._ready[group]:
            heapq.heappush(self._order, (self._last_turn.get(group, 0), ready[0], group))
        else:
            del self._ready[group]
