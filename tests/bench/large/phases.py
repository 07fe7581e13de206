"""The measurements that are the same for every system: connecting, rest, changes, and the loss of a member."""

import os
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from raftsafe.control.injector.patch import TOKEN_SECONDS
from raftsafe.dev.reviews import TOKENS

from ...waiting import poll
from ..generator.fleet import Fleet, State
from ..load.pods import cpu_seconds, peak_resident_kib, resident_kib
from . import results, writes
from .results import Figure
from .systems import KEY, SECRET, System

CONNECT_TIMEOUT_SECONDS: Final = 600.0
CHANGE_TIMEOUT_SECONDS: Final = 60.0
RECONNECT_TIMEOUT_SECONDS: Final = 120.0
FIRST_REVIEWS_TIMEOUT_SECONDS: Final = 90.0
SETTLE_SECONDS: Final = 2.0
"""The time for the work that follows a phase, such as receipts and audit lines."""
RENEWAL_SECONDS: Final = 0.8 * TOKEN_SECONDS
"""The age at which the kubelet replaces a pod's token."""
PHASE_STEP_SECONDS: Final = 0.3
"""Added to the pause between changes, so that they do not keep meeting the same part of a heartbeat."""

Record = Callable[[Figure, float, str], None]
"""Takes a figure, its value and a remark."""


def describe(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count} {reason}" for reason, count in sorted(counts.items())) or "none"


class CpuMeter:
    """Measures the CPU time of some processes from its creation on."""

    def __init__(self, pids: Iterable[int]) -> None:
        self._before = {pid: cpu_seconds(pid) for pid in pids}

    def seconds(self) -> float:
        return sum(cpu_seconds(pid) - before for pid, before in self._before.items())


class Phases:
    """Measures one system under one fleet of pods. SECRET must be at version 1. Each phase raises BenchError."""

    def __init__(self, system: System, fleet: Fleet, record: Record) -> None:
        self.system, self.fleet, self.record = system, fleet, record
        self.version = 1
        """The current version of SECRET."""

    def connect(self) -> None:
        """Wait until every pod has a stream, and the API server has reviewed as many tokens."""
        self.fleet.state()  # returns once the generator's processes have started
        began = time.monotonic()
        state = self.fleet.wait(self._are_all_connected, CONNECT_TIMEOUT_SECONDS)
        self.record(results.CONNECT, state.last_synced_at - began, f"failed attempts: {describe(state.failures)}")
        poll(lambda: not self._has_unreviewed_tokens(), seconds=FIRST_REVIEWS_TIMEOUT_SECONDS, pause=0.2)
        time.sleep(SETTLE_SECONDS)

    def _are_all_connected(self, state: State) -> bool:
        return state.streams.total() == self.fleet.size

    def _has_unreviewed_tokens(self) -> bool:
        requests = self.system.api_server_requests()
        return requests is not None and requests[TOKENS] < self.fleet.size

    def rest(self, seconds: int, empty_kib: int) -> None:
        """Measure while nothing happens but the renewal of tokens. `empty_kib` is all members' memory without pods."""
        pids = self.system.pids().values()
        state_before, requests_before = self.fleet.state(), self.system.api_server_requests()
        nodes, generator, api_server = CpuMeter(pids), CpuMeter(self.fleet.pids), CpuMeter([os.getpid()])
        elapsed = self._renew_tokens_for(seconds)
        others = f"load generator {generator.seconds() / elapsed:.2f}, benchmark {api_server.seconds() / elapsed:.2f}"
        self.record(results.REST_CPUS, nodes.seconds() / elapsed, others)
        if requests_before is not None:
            requests = (self.system.api_server_requests() or Counter()) - requests_before
            kinds = {path.rpartition("/")[2]: count for path, count in requests.items()}
            self.record(results.REST_REQUESTS, requests.total() / elapsed, describe(kinds))
        state, sizes = self.fleet.state(), [resident_kib(pid) for pid in pids]
        self.record(results.REST_MEMORY, max(sizes) / 1024, f"streams: {self.spread(state)}")
        remark = f"a node without pods has {empty_kib / len(sizes) / 1024:.0f} MiB"
        self.record(results.REST_MEMORY_PER_POD, (sum(sizes) - empty_kib) / self.fleet.size, remark)
        losses = state.losses - state_before.losses
        self.record(results.REST_LOSSES, losses.total(), describe(losses))

    def _renew_tokens_for(self, seconds: int) -> float:
        """Renew tokens at the rate of a cluster whose pods have all ages. Return the seconds that this took."""
        began, renewed = time.monotonic(), 0
        for second in range(1, seconds + 1):
            due = min(self.fleet.size, int(second * self.fleet.size / RENEWAL_SECONDS))
            if tokens := self.system.renewed_tokens(range(renewed, due)):
                self.fleet.renew(tokens)
            renewed = due
            time.sleep(max(0.0, began + second - time.monotonic()))
        return time.monotonic() - began

    def spread(self, state: State) -> list[int]:
        """Return the number of streams of each member."""
        return [state.streams[str(port)] for port in self.system.stream_ports.values()]

    def changes(self, count: int) -> None:
        times, leader = [], self.system.leader()
        nodes, generator = CpuMeter(self.system.pids().values()), CpuMeter(self.fleet.pids)
        for _ in range(count):
            times.append(self.change(leader))
            time.sleep(SETTLE_SECONDS / 2 + PHASE_STEP_SECONDS)
        each = ", ".join(f"{seconds:.2f}" for seconds in times)
        used = f"nodes {nodes.seconds() / count:.2f}, load generator {generator.seconds() / count:.2f}"
        self.record(results.CHANGE, statistics.median(times), f"{each}; CPU seconds for each, with its pause: {used}")

    def change(self, member: str) -> float:
        """Write SECRET, and return the seconds from sending the request until the last pod has the new version."""
        sent_at = writes.put(self.system.api, member, KEY)
        self.version += 1
        state = self.fleet.wait(
            lambda state: state.holders == self.fleet.size, CHANGE_TIMEOUT_SECONDS, SECRET, self.version
        )
        return state.last_received_at - sent_at

    def kill_follower(self) -> str:
        """Kill the follower with the most streams during writes at the other members, and return its name.

        Killing the leader would add an election, which bench-write measures.
        """
        before, leader = self.fleet.wait(self._are_all_connected, RECONNECT_TIMEOUT_SECONDS), self.system.leader()
        streams = dict(zip(self.system.stream_ports, self.spread(before), strict=True))
        victim = max(streams.keys() - {leader}, key=streams.__getitem__)
        survivors = {member: pid for member, pid in self.system.pids().items() if member != victim}

        def are_all_back(state: State) -> bool:
            has_left_victim = not state.streams[str(self.system.stream_ports[victim])]
            return has_left_victim and self._are_all_connected(state)

        with writes.in_background(self.system.background_api, survivors) as written:
            time.sleep(SETTLE_SECONDS / 2)
            nodes, generator = CpuMeter(survivors.values()), CpuMeter(self.fleet.pids)
            killed_at = time.monotonic()
            self.system.kill(victim)
            state = self.fleet.wait(are_all_back, RECONNECT_TIMEOUT_SECONDS)
            used = f"nodes {nodes.seconds():.1f}, load generator {generator.seconds():.1f}"
            time.sleep(SETTLE_SECONDS)
        remark = (
            f"it had {streams[victim]} streams; CPU seconds: {used}; "
            f"streams that ended: {describe(self.fleet.state().losses - before.losses)}; "
            f"failed attempts: {describe(state.failures - before.failures)}"
        )
        self.record(results.RECONNECT, max(0.0, state.last_synced_at - killed_at), remark)
        self.record(results.FAILED_WRITES, written.failed, f"of {written.sent}")
        self.record(results.SLOWEST_WRITE, written.slowest_seconds, "")
        return victim

    def totals(self, first_term: int) -> None:
        """Record the figures that cover the whole run."""
        self.record(results.PEAK_MEMORY, max(map(peak_resident_kib, self.system.pids().values())) / 1024, "")
        remark = f"times that a pod was told that its node is stale: {self.fleet.state().stale_notices}"
        self.record(results.ELECTIONS, self.system.term() - first_term, remark)
