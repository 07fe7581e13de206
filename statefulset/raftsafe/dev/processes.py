"""Start, watch and stop the processes of a development cluster, as a kubelet does for containers."""

import contextlib
import dataclasses
import os
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from raftsafe.dev import die_with_parent
from raftsafe.dev.errors import DevError
from raftsafe.terminal.signals import shield

POLL_SECONDS: Final = 0.1
RESTART_DELAY_SECONDS: Final = 1.0
MAX_RESTART_DELAY_SECONDS: Final = 10.0
"""The delay before a restart doubles up to this limit while a process keeps exiting."""
HEALTHY_AFTER_SECONDS: Final = 30.0
"""A process that has run this long counts as healthy, and its restart delay is reset."""
GRACE_PERIOD_SECONDS: Final = 4.0
"""Time between SIGTERM and SIGKILL when the cluster stops."""
MAX_LOG_BYTES: Final = 2 << 20
KEPT_LOG_BYTES: Final = 1 << 20
"""Logs are in memory, so one that exceeds MAX_LOG_BYTES is cut to this size."""
TAIL_BYTES: Final = 64 << 10


@dataclasses.dataclass(frozen=True)
class Program:
    """How to run one process."""

    name: str
    argv: tuple[str, ...]
    """The first element is a path."""
    env: Mapping[str, str]
    log: Path
    """Standard output and standard error are appended to this file."""
    cwd: Path
    """It is created if it is missing."""


def bound(argv: Iterable[str]) -> list[str]:
    """Wrap a command line so that the command is killed when this process dies."""
    return [sys.executable, "-I", "-S", die_with_parent.__file__, str(os.getpid()), *argv]


class Process:
    """A program and its most recent process."""

    def __init__(self, program: Program) -> None:
        self.program = program
        self.should_run = False
        """False once we stop the process on purpose, so that its exit is not reported as unexpected."""
        self.starts = 0
        """How many times the program has been started."""
        self.started_at = 0.0
        """The monotonic time of the last start."""
        self._popen: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int:
        """The PID of the most recent start, or 0 before the first."""
        return self._popen.pid if self._popen else 0

    @property
    def code(self) -> int | None:
        """The exit code, which is negative after a signal, or None while the process runs."""
        return self._popen.poll() if self._popen else None

    @property
    def alive(self) -> bool:
        return self._popen is not None and self._popen.poll() is None

    def start(self) -> None:
        """Start the program in a new session. Raise OSError."""
        assert not self.alive
        program = self.program
        program.cwd.mkdir(mode=0o700, exist_ok=True)  # a node whose data was wiped gets an empty directory
        with program.log.open("ab") as log:
            self._popen = subprocess.Popen(
                bound(program.argv),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env=dict(program.env),
                cwd=program.cwd,
                start_new_session=True,  # Ctrl-C reaches only us, and we stop the children in order
            )
        self.should_run = True
        self.started_at = time.monotonic()
        self.starts += 1

    def signal(self, number: int) -> None:
        """Send a signal, unless the process has exited and its PID may have been reused."""
        if self._popen is not None:
            self._popen.send_signal(number)

    def wait(self, timeout: float) -> bool:
        """Wait up to `timeout` seconds, and return whether the process has exited."""
        if self._popen is None:
            return True
        try:
            self._popen.wait(timeout)
        except subprocess.TimeoutExpired:
            return False
        return True

    def tail(self, lines: int = 20, without: str = "") -> list[str]:
        """Return the last lines of the log, except those that contain `without`."""
        try:
            with self.program.log.open("rb") as file:
                file.seek(max(0, os.fstat(file.fileno()).st_size - TAIL_BYTES))
                recent = file.read().decode("utf-8", "replace").splitlines()
        except OSError:
            return []
        return [line for line in recent if not without or without not in line][-lines:]

    def how_it_ended(self) -> str:
        """Describe the process's state, as a phrase that follows its name."""
        code = self.code
        if code is None:
            return "is running"
        if code < 0:
            with contextlib.suppress(ValueError):
                return f"was terminated by {signal.Signals(-code).name}"
        return f"exited with code {code}"


class Supervisor:
    """Owns all processes of a cluster, logs unexpected exits, and restarts such processes if `restart` is set."""

    def __init__(self, log: Callable[[str], None], *, restart: bool) -> None:
        self._log = log
        self._restart = restart
        self._processes: dict[str, Process] = {}
        self._lock = threading.RLock()
        self._restart_at: dict[str, float] = {}
        """When to restart each process that has exited."""
        self._delays: dict[str, float] = {}
        """The previous restart delay of each process, in seconds."""
        self._deaths: list[str] = []
        """The names of the processes that exited unexpectedly since deaths() was last called."""
        self._stopping = False
        """Whether stop() has begun. From then on, no exit is reported and nothing is restarted."""
        self._finished = threading.Event()
        """Set when all processes have stopped, which ends the watcher thread."""
        self._thread: threading.Thread | None = None
        self._chores: list[Callable[[], object]] = []
        """The functions that the watcher thread calls once a second."""
        self.pids: list[int] = []
        """The PID of every process that was ever started."""

    def __getitem__(self, name: str) -> Process:
        return self._processes[name]

    def names(self) -> list[str]:
        return list(self._processes)

    def every_second(self, chore: Callable[[], object]) -> None:
        """Run `chore` once a second in the watcher thread. An OSError from it is logged and ignored."""
        self._chores.append(chore)

    def start(self, program: Program) -> Process:
        """Start a new process. Raise OSError, or RuntimeError if one with this name is running."""
        with self._lock:
            known = self._processes.get(program.name)
            if known is not None and known.alive:
                raise RuntimeError(f"{program.name} is already running")
            process = self._processes[program.name] = Process(program)
            self._launch(process)
            return process

    def restart(self, name: str) -> Process:
        """Start a process again if it has exited. Raise OSError."""
        with self._lock:
            process = self._processes[name]
            self._restart_at.pop(name, None)
            if not process.alive:
                self._launch(process)
            return process

    def _launch(self, process: Process) -> None:
        """Start a process and record its PID, without letting a signal interrupt between the two."""
        with shield():
            process.start()
            self.pids.append(process.pid)

    def end(self, name: str, number: int = signal.SIGKILL, timeout: float = 20.0) -> float:
        """Stop a process with a signal, wait for it to exit, and return the monotonic time of the signal.

        Raise TimeoutError if it keeps running.
        """
        with self._lock:
            process = self._processes[name]
            process.should_run = False
            self._restart_at.pop(name, None)
            at = time.monotonic()
            process.signal(number)
        if not process.wait(timeout):
            raise TimeoutError(f"{name} did not exit within {timeout:g} s of {signal.Signals(number).name}")
        return at

    def forget(self, name: str) -> None:
        """Remove a process that has exited."""
        with self._lock:
            assert not self._processes[name].alive
            del self._processes[name]

    def deaths(self) -> list[str]:
        """Return the names of the processes that exited unexpectedly since the last call."""
        with self._lock:
            self._tick(time.monotonic())
            names = self._deaths
            self._deaths = []
        return names

    def sessions(self) -> frozenset[int]:
        """Return the IDs of the children's sessions, in which their own children may still be running.

        Each child leads a session whose ID is its PID. The kernel reuses that number only when the session is empty, so
        a session is left out if an unrelated process has its number.
        """
        own = {process.pid for process in self._processes.values() if process.alive}
        return frozenset(pid for pid in self.pids if pid in own or not Path(f"/proc/{pid}").exists())

    def _report(self, line: str) -> None:
        with contextlib.suppress(OSError, ValueError):  # keep watching even if the output is closed
            self._log(line)

    # -- watching ----------------------------------------------------------------------------------------------------

    def watch(self) -> None:
        """Start the watcher thread. It runs until stop(), because the kernel kills a child when the thread that started
        it exits.
        """
        self._thread = threading.Thread(target=self._run, name="supervisor", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        """Run the watcher thread: check the processes at every poll, and do the chores once a second."""
        last_chores_at = 0.0
        while not self._finished.wait(POLL_SECONDS):
            now = time.monotonic()
            with self._lock:
                self._tick(now)
            if now - last_chores_at >= 1.0:
                last_chores_at = now
                self._do_chores()

    def _do_chores(self) -> None:
        for chore in (*self._chores, self._trim_logs):
            try:
                chore()
            except OSError as error:
                self._report(f"a background task failed: {error.strerror}")

    def _tick(self, now: float) -> None:
        """Record unexpected exits, and perform the restarts that are due."""
        if self._stopping:
            return
        for name, process in self._processes.items():
            if process.should_run and not process.alive:
                process.should_run = False
                self._deaths.append(name)
                self._handle_exit(now, name, process)
        for name, at in list(self._restart_at.items()):
            if now >= at:
                self._restart_now(now, name)

    def _handle_exit(self, now: float, name: str, process: Process) -> None:
        """Log an unexpected exit, and schedule a restart with exponential backoff."""
        if not self._restart:
            self._report(f"{name} {process.how_it_ended()}")
            return
        previous_delay = 0.0 if now - process.started_at >= HEALTHY_AFTER_SECONDS else self._delays.get(name, 0.0)
        delay = self._delays[name] = min(previous_delay * 2, MAX_RESTART_DELAY_SECONDS) or RESTART_DELAY_SECONDS
        self._restart_at[name] = now + delay
        self._report(f"{name} {process.how_it_ended()}; restarting it in {delay:g} s")

    def _restart_now(self, now: float, name: str) -> None:
        """Restart a process, or schedule another attempt if that fails."""
        del self._restart_at[name]
        try:
            self._launch(self._processes[name])
        except OSError as error:
            self._restart_at[name] = now + MAX_RESTART_DELAY_SECONDS
            self._report(f"{name} cannot be started: {error.filename}: {error.strerror}")
            return
        self._report(f"{name} was restarted (process {self._processes[name].pid})")

    def _trim_logs(self) -> None:
        for process in list(self._processes.values()):
            trim(process.program.log)

    # -- stopping ----------------------------------------------------------------------------------------------------

    def stop(self, order: Iterable[Iterable[str]], grace: float = GRACE_PERIOD_SECONDS) -> None:
        """Stop all processes: the groups in `order` one by one, and then the rest."""
        with self._lock:
            self._stopping = True
            self._restart_at.clear()
        groups = [[name for name in group if name in self._processes] for group in order]
        named = {name for group in groups for name in group}
        for group in (*groups, [name for name in self._processes if name not in named]):
            self._stop_group([self._processes[name] for name in group], grace)
        self._finished.set()
        if self._thread is not None:
            self._thread.join()

    @staticmethod
    def _stop_group(processes: list[Process], grace: float) -> None:
        """Send SIGTERM, and then SIGKILL to processes that still run after `grace` seconds."""
        deadline = time.monotonic() + grace
        for process in processes:
            process.should_run = False
            process.signal(signal.SIGTERM)
            process.signal(signal.SIGCONT)  # a process that was paused handles SIGTERM only once it continues
        for process in processes:
            if not process.wait(max(0.0, deadline - time.monotonic())):
                process.signal(signal.SIGKILL)
        for process in processes:
            process.wait(30)


def trim(path: Path, limit: int = MAX_LOG_BYTES, kept: int = KEPT_LOG_BYTES) -> None:
    """Cut a log that exceeds `limit` to its last `kept` bytes, in place, because a process appends to it. Raise
    OSError.
    """
    with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
        size = os.fstat(file.fileno()).st_size
        if size <= limit:
            return
        file.seek(size - kept)
        data = file.read()
        file.seek(0)
        file.write(data)
        file.truncate()


def check_descriptors(needed: int) -> None:
    """Increase the soft limit on open files to 4096, or as far as the hard limit allows. Child processes inherit it.
    Raise DevError if it is still below `needed`.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = 4096 if hard == resource.RLIM_INFINITY else min(hard, 4096)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            soft = wanted
    if soft != resource.RLIM_INFINITY and soft < needed:
        raise DevError(
            f"the open file limit is {soft}, but a node needs {needed}: raise it (ulimit -n {needed})",
            code="too_few_files",
        )
