"""Measures what operators do in a large cluster: a canary, a rotation, two commands, and the return of a node."""

import contextlib
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftsafe.dev import programs
from raftsafe.dev.processes import bound
from raftsafe.model.api import routes

from ...waiting import poll, until
from ..children import BenchError
from ..load.pods import peak_resident_kib
from . import writes
from .phases import CHANGE_TIMEOUT_SECONDS, SETTLE_SECONDS, CpuMeter, Phases, describe
from .results import Figure
from .systems import GRANT, NAMESPACE, SECRET, Raftsafe

ROTATING_SECRET: Final = f"{NAMESPACE}/rotating"
OVERLAP: Final = "1s"
VERSIONS_PER_ROTATION: Final = 3
"""One version for each of the steps next, previous and idle."""
OPERATION_TIMEOUT_SECONDS: Final = 180.0
POLL_SECONDS: Final = 0.25
WRITE_PAUSE_SECONDS: Final = 0.5
"""Writes during an operation are rare, because their cost is part of its CPU time."""
MEMORY_POLL_SECONDS: Final = 0.02
EVEN_SHARE: Final = 0.8
"""Streams count as spread evenly once every node has at least this share of the mean."""


def is_even(streams: Sequence[int]) -> bool:
    return min(streams) >= EVEN_SHARE * sum(streams) / len(streams)


def _cpu_seconds_of_ended_children() -> float:
    times = os.times()
    return times.children_user + times.children_system


class Operations:
    """Each measurement raises BenchError if its operation fails."""

    def __init__(self, phases: Phases, system: Raftsafe) -> None:
        self._phases, self._system = phases, system
        self._fleet, self._record, self._store = phases.fleet, phases.record, system.store

    @contextlib.contextmanager
    def _measured(self, name: str) -> Iterator[None]:
        """Record the time of the block, the nodes' CPU time, and how it affects writes at every node."""
        pids, requests_before = self._system.pids(), self._store.issuer.api.requests.total()
        with writes.in_background(self._system.background_api, pids, WRITE_PAUSE_SECONDS) as written:
            began, nodes = time.monotonic(), CpuMeter(pids.values())
            yield
            elapsed, used = time.monotonic() - began, nodes.seconds()
        requests = self._store.issuer.api.requests.total() - requests_before
        self._record(Figure(f"{name}: time, s"), elapsed, f"{requests} API server requests")
        self._record(Figure(f"{name}: CPU time of the nodes, s"), used, "")
        self._record(Figure(f"{name}: slowest write, s"), written.slowest_seconds, "")
        self._record(Figure(f"{name}: failed writes", must_be_zero=True), written.failed, f"of {written.sent}")

    def canary(self) -> None:
        """Measure a canary until it has passed and every pod has its version."""
        self._phases.version += 1
        with self._measured("canary"):
            self._safe("put", SECRET, "--canary", "--generate")
            self._wait_for_version(SECRET, self._phases.version, OPERATION_TIMEOUT_SECONDS)
            until(
                self._has_canary_ended,
                "the canary ends",
                seconds=OPERATION_TIMEOUT_SECONDS,
                pause=POLL_SECONDS,
                error=BenchError,
            )

    def _has_canary_ended(self) -> bool:
        secrets = self._store.ask(routes.GET_SECRET, SECRET).values()
        if any(secret.version != self._phases.version for secret in secrets):
            raise BenchError("the canary was undone")
        return bool(secrets) and not any(secret.canary for secret in secrets)

    def rotation(self) -> None:
        """Measure a rotation with overlap until every pod has dropped the old value."""
        generated = ("--generate", "key=bytes:32", "--rotate-every", "never", "--overlap", OVERLAP)
        self._safe("put", ROTATING_SECRET, "--for", GRANT, *generated)
        self._wait_for_version(ROTATING_SECRET, 1, CHANGE_TIMEOUT_SECONDS)
        time.sleep(SETTLE_SECONDS)
        with self._measured("rotation"):
            self._safe("rotate", ROTATING_SECRET)
            self._wait_for_version(ROTATING_SECRET, 1 + VERSIONS_PER_ROTATION, OPERATION_TIMEOUT_SECONDS)
        # Later phases must find the one secret that they have in every other system.
        self._safe("delete", ROTATING_SECRET)
        time.sleep(SETTLE_SECONDS)

    def commands(self) -> None:
        for name, arguments in {"rollout status": ("rollout", "status", SECRET), "doctor": ("doctor",)}.items():
            used_before = _cpu_seconds_of_ended_children()
            with self._measured(name):
                peak_kib = self._safe(*arguments)
            self._record(Figure(f"{name}: CPU time of safe, s"), _cpu_seconds_of_ended_children() - used_before, "")
            self._record(Figure(f"{name}: memory of safe, MiB"), peak_kib / 1024, "")

    def node_returns(self, member: str, seconds: int) -> None:
        """Restart a node, and follow the streams until they are spread evenly, for at most `seconds`.

        A change is made once streams have begun to move, or else at the end.
        """
        before = self._fleet.state()
        self._store.restart(member)
        self._store.wait_ready([member])
        began, port = time.monotonic(), str(self._system.stream_ports[member])

        def follow_until(is_done: Callable[[], bool]) -> None:
            poll(is_done, seconds=began + seconds - time.monotonic(), pause=POLL_SECONDS)

        follow_until(lambda: self._fleet.state().streams[port] > 0)
        self._record(Figure("a node returns: one change meanwhile, s"), self._phases.change(self._system.leader()), "")
        follow_until(lambda: is_even(self._phases.spread(self._fleet.state())))
        state = self._fleet.state()
        remark = (
            f"streams after {time.monotonic() - began:.0f} s: {self._phases.spread(state)}; "
            f"streams that ended: {describe(state.losses - before.losses)}"
        )
        self._record(Figure("a node returns: its share of the streams"), state.streams[port] / self._fleet.size, remark)

    def _wait_for_version(self, name: str, version: int, timeout: float) -> None:
        self._fleet.wait(lambda state: state.holders == self._fleet.size, timeout, name, version)

    def _safe(self, *arguments: str) -> int:
        """Run a `safe` command, and return its peak memory in KiB.

        The memory is polled, because the figure that wait4(2) reports includes that of this process before exec.
        """
        command = bound((*programs.command("safe"), *arguments))
        env, peak_kib = programs.clean(os.environ) | self._store.client_env(), 0
        with tempfile.TemporaryFile() as output:
            process = subprocess.Popen(command, env=env, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            while process.poll() is None:
                peak_kib = max(peak_kib, peak_resident_kib(process.pid))
                time.sleep(MEMORY_POLL_SECONDS)
            if process.returncode != 0:
                output.seek(0)
                printed = output.read(4000).decode("utf-8", "replace")
                raise BenchError(f"`safe {' '.join(arguments)}` exited with {process.returncode}:\n{printed}")
        return peak_kib
