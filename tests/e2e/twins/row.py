"""Takes the twins through one trouble, and records what happens to them."""

import contextlib
import json
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from ...lab.host import LabError
from ..applications.load import say
from ..healing.store import NAMESPACE, Store
from .result import CELLS, TWINS, Cell, Result
from .scene import NEW
from .trouble import Trouble, until

MIN_SECONDS: Final = 20.0
"""How long a trouble lasts at least, so that a pod has time to meet it, and probes have time to fail."""


def first_finding(store: Store) -> str:
    """Return the first problem that doctor reports, or its error. Return "" if it only misses a backup."""
    done = store.safe("doctor", "--json")
    try:
        answer = json.loads(done.stdout or done.stderr)
    except ValueError:
        raise LabError(f"safe doctor: exit code {done.returncode}: {done.stderr}") from None
    if "error" in answer:
        return answer["error"]["message"]
    problems = (each for each in answer["checks"] if each["level"] in ("FAIL", "warn") and each["check"] != "backups")
    return next((each["what"] for each in problems), "")


class Row:
    def __init__(self, trouble: Trouble) -> None:
        self._trouble, self._scene, self._store = trouble, trouble.scene, trouble.store
        self._result = Result(trouble.name, trouble.waiting)
        self._began = 0.0
        self._errors: dict[Cell, str] = {}
        self._stop = threading.Event()

    def run(self) -> Result:
        with self._recording_errors(), self._trouble.undo:
            self._start_twins()
            store_pods = self._store_pods()
            self._trouble.begin()
            self._say("it has begun")
            with self._checking():
                with self._recording_errors():
                    self._endure()
                self._say("it ends")
                self._result.ended = self._now()
                self._trouble.undo.close()
                self._wait_for(CELLS)
            until(self._is_healthy, "the store recovers")
            self._result.recovered = self._now()
            damage = list(self._damage(store_pods))
            self._result.problems += damage
            if damage:
                self._say("\n".join([*damage, self._store.report()]))
        return self._result

    def _now(self) -> float:
        return time.monotonic() - self._began

    def _say(self, text: str) -> None:
        say(f"{self._trouble.name}: {text}")

    @contextlib.contextmanager
    def _recording_errors(self) -> Iterator[None]:
        try:
            yield
        except LabError as error:
            self._result.problems.append(str(error))
            self._say(f"{error}\n{self._store.report()}")

    def _start_twins(self) -> None:
        self._say("starting the twins")
        self._scene.create()
        self._trouble.prepare()
        pods = [(role, twin) for role in ("running", "restarted") for twin in TWINS]
        self._scene.apply(*(self._scene.twin(role, twin, self._trouble.placement(role)) for role, twin in pods))
        until(lambda: all(self._scene.report(*each).reads for each in pods), "the twins run")
        until(self._is_healthy, "the store is healthy before the trouble")

    def _is_healthy(self) -> bool:
        if finding := self._diagnose():
            raise LabError(finding)
        return bool(self._store.healthy())

    def _diagnose(self) -> str:
        self._say(f"doctor: {(finding := first_finding(self._store)) or 'no finding'}")
        return finding

    def _store_pods(self) -> set[tuple[str, str, int]]:
        return {
            (pod["metadata"]["name"], pod["metadata"]["uid"], container["restartCount"])
            for pod in self._store.lab.get("-n", NAMESPACE, "pods", "--field-selector=status.phase=Running")["items"]
            for container in pod["status"]["containerStatuses"]
        }

    @contextlib.contextmanager
    def _checking(self) -> Iterator[None]:
        """Run all checks of both twins side by side during the block."""
        threads = [
            threading.Thread(target=self._check, args=[(check, twin), *steps], daemon=True)
            for twin in TWINS
            for check, steps in self._steps(twin).items()
        ]
        self._began = time.monotonic()
        for each in threads:
            each.start()
        try:
            yield
        finally:
            self._stop.set()
            for each in threads:
                each.join()

    def _steps(self, twin: str) -> dict[str, tuple[Callable[[], None], Callable[[], bool]]]:
        """Return each check's action, and the condition under which it has passed."""
        scene = self._scene
        running, restarted, new = (scene.report(role, twin) for role in ("running", "restarted", "new"))
        reads, starts = len(running.reads), len(restarted.starts)
        workload = scene.twin("new", twin, self._trouble.placement("new"))
        return {
            "running": (lambda: None, lambda: len(running.reads) > reads),
            "change": (lambda: scene.change(twin), lambda: NEW in running.reads),
            "restarted": (restarted.crash, lambda: len(restarted.starts) > starts),
            "new": (lambda: scene.apply(workload), lambda: bool(new.starts)),
        }

    def _check(self, cell: Cell, act: Callable[[], None], has_passed: Callable[[], bool]) -> None:
        """Repeat the action until it is accepted, as a deployment pipeline would, and then wait for its effect."""
        while not self._stop.is_set():
            try:
                act()
                break
            except LabError as error:
                self._errors[cell] = str(error)
                self._stop.wait(2)
        while not self._stop.wait(0.1):
            if has_passed():
                self._result.passed[cell] = self._now()
                return

    def _wait_for(self, cells: frozenset[Cell]) -> None:
        def missing() -> list[str]:
            left = sorted(each for each in cells if each not in self._result.passed)
            return [f"{' '.join(each)} {self._errors.get(each, '')}".strip() for each in left]

        until(lambda: not missing(), lambda: f"these checks pass: {'; '.join(missing())}", pause=0.2)

    def _endure(self) -> None:
        self._wait_for(CELLS - self._trouble.waiting)
        time.sleep(max(0, MIN_SECONDS - self._now()))
        self._result.evidence = until(self._trouble.evidence, "the trouble shows")
        # Doctor may take time to notice a cause, but its first report must be the right one.
        finding = self._diagnose() if self._trouble.is_named("") else until(self._diagnose, "doctor notices", pause=3)
        if not self._trouble.is_named(finding):
            raise LabError(f"doctor's first finding is not the cause: {finding}")
        self._result.finding = finding

    def _damage(self, store_pods: set[tuple[str, str, int]]) -> Iterator[str]:
        """Describe what the trouble should have left alone, and did not."""
        if self._trouble.spares_store:
            yield from (f"{name} was replaced or restarted" for name, *_ in sorted(store_pods - self._store_pods()))
        if not self._trouble.waiting:
            yield from (f"a creation failed: {each['message']}" for each in self._scene.events("FailedCreate")[:1])
            yield from (f"a command failed: {error}" for error in self._errors.values())
        for twin in TWINS:
            if self._trouble.spares_pods and len(self._scene.report("running", twin).starts) > 1:
                evicted = [each["involvedObject"]["name"] for each in self._scene.events("Evicted")]
                yield f"the running {twin} twin was restarted; evicted pods: {', '.join(evicted) or 'none'}"
            for role in ("running", "restarted", "new"):
                if count := self._scene.report(role, twin).wrong_values():
                    yield f"the {role} {twin} twin read {count} missing or wrong values"
