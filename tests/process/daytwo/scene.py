"""What the steps share: the store, `safe`, and a way to kill a process while a command runs."""

import contextlib
import dataclasses
import functools
import random
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from raftsafe.dev import programs
from raftsafe.dev.errors import DevError
from raftsafe.dev.harness import CommandResult, DevCluster
from raftsafe.dev.processes import bound

from ...waiting import poll, until
from ..upgrade.cluster import NEW, PATIENCE, Cluster
from ..upgrade.verdict import Phase

COMMAND: Final = "the command"
"""The victim that is `safe` itself."""
REST: Final = 2.0
"""Seconds between two steps, in which the writers go on alone."""
LOOK: Final = 0.002
ATTEMPTS: Final = 5


class MissedError(Exception):
    """A command ended before anybody could be killed. On a busy machine that can happen; the step is repeated."""


class Store(Cluster):
    """Three nodes of this checkout, whose pods have files as they are, and none that are rendered."""

    def __init__(self, folder: Path, said: Callable[[str], None]) -> None:
        super().__init__(NEW, folder, said)

    def settings_of(self, name: str) -> dict[str, str]:
        """Seconds, where others wait for hours."""
        return {"SAFE_LEVEL_AFTER": "1", "SAFE_RETIRE_AFTER": "2"}

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Any:
        self.builds.setdefault(name, NEW)
        return DevCluster._program(self, name, argv, env, cwd)


@dataclasses.dataclass(frozen=True)
class Step:
    """One phase of the run. `act` does it, and says by Scene.check what was not as it should be."""

    name: str
    act: Callable[[Scene], None]


class Scene:
    """`folder` is for files of the steps. `rng`: for whatever a step chooses. `phases` and `problems` grow. `broken`: a
    step did not come to its end, so that the ones after it were left out."""

    def __init__(self, store: Store, folder: Path, seed: int, said: Callable[[str], None]) -> None:
        self.store, self.folder, self.said = store, folder, said
        self.rng = random.Random(f"{seed} scene")
        self.phases: list[Phase] = []
        self.problems: list[str] = []
        self.broken = False

    def run(self, steps: Sequence[Step], used: Callable[[], None]) -> None:
        """`used`: waits until the store has been written and read once more."""
        self._used = used
        self._phase("before")
        try:
            for step in steps:
                self._step(step)
            self._phase("after")
            time.sleep(REST)
        except (DevError, subprocess.TimeoutExpired) as error:
            self.broken = True
            self.check(False, f"it broke off: {error}")
            self.problems += [line for line in getattr(error, "details", ()) if not line.startswith("{")]

    def _step(self, step: Step) -> None:
        for _ in range(ATTEMPTS):
            time.sleep(REST)
            self._phase(step.name)
            try:
                step.act(self)
            except MissedError:
                self.said("the command ended before anybody could be killed")
                self.store.wait_ready(self.store.names, PATIENCE)
            else:
                return self.store.wait_ready(self.store.names, PATIENCE)
        return self.check(False, f"nobody could be killed in the middle of it, {ATTEMPTS} times")

    def _phase(self, name: str) -> None:
        self._used()
        self.phases.append(Phase(name, time.time(), nodes=self.store.leader(PATIENCE)))
        self.said(name)

    def check(self, right: object, otherwise: str) -> None:
        """Notes what was wrong, and goes on."""
        if not right:
            self.said(f"wrong: {otherwise}")
            self.problems.append(f"{self.phases[-1].name}: {otherwise}")

    def wait(self, condition: Callable[[], object], otherwise: str) -> None:
        """Wait for the condition. Raises DevError with the nodes' logs, which ends the run."""
        if not poll(condition, seconds=PATIENCE):
            raise self.store.error_with_logs(self.store.names, otherwise)

    def safe(self, *arguments: str, code: int = 0) -> CommandResult:
        """`safe` to its end, which is to have this exit code."""
        done = self.store.tool(NEW, *arguments)
        self.check(done.code == code, f"`safe {' '.join(arguments)}` ended with {done.code}: {done.out}{done.err}")
        return done

    def broken_off(self, *arguments: str, when: Callable[[], object], victim: str = COMMAND) -> CommandResult:
        """`safe` with a kill -9 in the middle: of a node, which starts again at once, or of the command. It is killed as
        soon as `when` is true; raises MissedError if the command had succeeded by then."""
        store = self.store
        argv = [*programs.command("safe"), *arguments, "--timeout", f"{PATIENCE / 2:g}"]
        env = store._marked(store.client_env())
        with (self.folder / "out").open("w+b") as out, (self.folder / "err").open("w+b") as err:
            process = subprocess.Popen(bound(argv), stdin=subprocess.DEVNULL, stdout=out, stderr=err, env=env)
            try:
                until(
                    lambda: process.poll() is not None or when(),
                    f"`safe {arguments[0]}` is under way or has ended",
                    seconds=PATIENCE,
                    pause=LOOK,
                    error=functools.partial(store.error_with_logs, store.names),
                )
                if process.poll() == 0:
                    raise MissedError
                self.check(process.poll() is None, f"`safe {arguments[0]}` failed before anybody was killed")
                if victim == COMMAND:
                    process.send_signal(signal.SIGKILL)
                else:
                    store.kill(victim)
                    store.restart(victim)
                code = process.wait(PATIENCE)
            finally:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                process.wait()
            out.seek(0), err.seek(0)
            done = CommandResult(code, out.read().decode("utf-8", "replace"), err.read().decode("utf-8", "replace"))
        if victim != COMMAND:
            store.wait_ready([victim], PATIENCE)
        return done
