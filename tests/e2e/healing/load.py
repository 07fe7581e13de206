"""The load: `safe put` rotates a secret continuously, and its file is read in a pod on every Kubernetes node."""

import contextlib
import json
import threading
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final

import yaml

from raftsafe.dev.chaos.history import Ack, final_version_errors, version_errors

from ...lab.host import ROOT, LabError, until
from .record import Failure, Record
from .store import NODES, Store

SECRET: Final = "demo/db"
KEPT: Final = "demo/kept"
"""A secret that is written once, before all faults."""
WRITE_PAUSE: Final = 1.0
READ_PAUSE: Final = 0.02


class Load:
    """The values are numbers that rise. `acks` and `tried` count from the store's first write."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.acks: list[Ack] = []
        self.tried = 0

    def install(self) -> None:
        """Run the README's sample application on every machine, and continue after the writes of any earlier run."""
        self._store.safe("put", KEPT, "--if-version", "0", "--timeout", "120", stdin="kept")
        if (earlier := self._store.safe("get", SECRET, "--reveal")).returncode == 0:
            self.tried = int(earlier.stdout)
        self._write(Record())
        *others, web = yaml.safe_load_all((ROOT / "docs" / "demo.yaml").read_text())
        self._store.lab.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all([*others, web | {"kind": "DaemonSet"}]))
        self.wait_delivered()

    def files(self, without: Collection[str] = ()) -> dict[str, Path]:
        """Machine -> its pod's file."""
        lab = self._store.lab
        pods = {each["spec"].get("nodeName"): each for each in lab.get("-n", "demo", "pods")["items"]}
        machines = [each.name for each in lab.machines if each.name not in without and each.name in pods]
        return {each: lab.empty_dir(pods[each], "raftsafe") / "files" / "db" for each in machines}

    def wait_delivered(self) -> None:
        """Until the pod of every machine has the last acknowledged value."""

        def delivered() -> bool:
            with contextlib.suppress(OSError, ValueError):
                shown = [int(each.read_text()) for each in self.files().values()]
                return len(shown) == len(self._store.lab.machines) and min(shown) >= self.acks[-1].number
            return False

        until(delivered, "every pod has the last value", pause=1)

    @contextlib.contextmanager
    def running(self, record: Record, without: Collection[str]) -> Iterator[None]:
        """Write and read for the time of the block, but do not read the pods on the machines in `without`."""
        files = self.files(without)
        with _repeated(lambda: record.read(files, time.time()), READ_PAUSE):
            with _repeated(lambda: self._write(record), WRITE_PAUSE):
                yield
            until(record.delivered, "the pods that are read have the last value")

    def copy_errors(self) -> list[str]:
        """Compare each node's own copy with the acknowledged writes."""
        out = version_errors(self.acks)
        for name in NODES:

            def wrong(name: str = name) -> list[str]:
                final = {SECRET: self._store.copy(name, SECRET)["version"]}
                missing = [] if self._store.copy(name, KEPT)["version"] == 1 else [f"{KEPT} has changed"]
                return final_version_errors(self.acks, {SECRET: self.tried}, final) + missing

            with contextlib.suppress(LabError):
                until(lambda: not wrong(), f"{name} has caught up", seconds=60)
            out += [f"{name}: {each}" for each in wrong()]
        return out

    def _write(self, record: Record) -> None:
        self.tried += 1
        began = time.time()
        done = self._store.safe("put", SECRET, "--for", "demo/web", "--json", stdin=str(self.tried))
        if done.returncode != 0:
            record.failures.append(Failure(done.stderr.strip(), began, time.time()))
            return
        ack = Ack(SECRET, self.tried, json.loads(done.stdout)["version"], began, time.time())
        self.acks.append(ack)
        record.acks.append(ack)


@contextlib.contextmanager
def _repeated(step: Callable[[], None], pause: float) -> Iterator[None]:
    """In a thread, for the time of the block."""
    stop, errors = threading.Event(), []

    def loop() -> None:
        try:
            while not stop.wait(pause):
                step()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    if errors:
        raise errors[0]
