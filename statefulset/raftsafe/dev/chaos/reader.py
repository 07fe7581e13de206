"""Read the files of many pods continuously, as their applications would, and report what they contain.

    python -m raftsafe.dev.chaos.reader '{"pods": {NAME: {"mount": PATH, "secrets": {"ns/name": [FIELD, ...]}}}}'

`safe chaos pods` runs this module in images of other releases, so its name, argument and output must not change.

A sweep reads every file once. It starts 20 ms after the previous one, or at once if that took longer. Every second,
the process prints one JSON line per pod for logs.py. With `"out": FILE`, it instead writes all results, including the
duration of the sweeps, to that file after SIGTERM.

The time of an update is the change time of the `..data` link, which the sidecar's rename sets. It is exact to one
kernel tick (at most 10 ms early), whenever the sweep notices it.
"""

import contextlib
import dataclasses
import json
import os
import signal
import sys
import time
from typing import Any, Final

from raftsafe.dev.chaos.pod_files import PodFiles

SWEEP_SECONDS: Final = 0.02
MAX_FILE_BYTES: Final = 1 << 16
MAX_REPORTED: Final = 50
"""Further violations are only counted."""


def read(path: str, folder: int | None = None) -> bytes | None:
    """Return a file's contents, or None if it does not exist."""
    try:
        descriptor = os.open(path, os.O_RDONLY, dir_fd=folder)
    except FileNotFoundError:
        return None
    try:
        return os.read(descriptor, MAX_FILE_BYTES)
    finally:
        os.close(descriptor)


class Mount:
    """Reads one pod's files as an application does. A secret's directory is opened once for all of its fields."""

    def __init__(self, pod: PodFiles, mount: str) -> None:
        self.pod = pod
        self._data = f"{mount}/..data"
        """The symbolic link that the sidecar replaces to activate a new set of files."""
        self._paths = {secret: f"{mount}/{secret.partition('/')[2]}" for secret in pod.secrets}
        """The path of each secret, which is its name without the namespace."""
        self._populated = False
        """Whether the sidecar has written its first set of files."""
        self.reads = 0
        """The number of files read so far."""

    def read_all(self) -> None:
        """Read and verify every file once. Do nothing until the sidecar has written its first set."""
        if not self._populated and not os.path.lexists(self._data):
            return
        for secret, fields in self.pod.secrets.items():
            began = time.monotonic()
            path = self._paths[secret]
            # A secret whose only field is `value` is a file. Any other is a directory with a file for each field.
            contents = [read(path)] if fields == ("value",) else self._read_fields(path, fields)
            took = time.monotonic() - began
            self.reads += len(fields)
            self.pod.record_read(secret, contents, took, self._activated_at(), time.time())

    @staticmethod
    def _read_fields(path: str, fields: tuple[str, ...]) -> list[bytes | None]:
        """Read all fields through one descriptor of their directory. A missing field is None."""
        try:
            folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError:
            return [None] * len(fields)
        try:
            return [read(field, folder) for field in fields]
        finally:
            os.close(folder)

    def _activated_at(self) -> float:
        """Return when the sidecar activated the current files. Record a violation if the `..data` link is missing."""
        try:
            self._populated = True
            status = os.lstat(self._data)
        except FileNotFoundError:
            self.pod.gone("..data", time.time())
            return time.time()
        return status.st_ctime_ns / 1e9


def quantile(ordered: list[float], part: float) -> float:
    """Return the value below which the fraction `part` of the sorted values lie, or 0 if there are none."""
    return ordered[min(len(ordered) - 1, int(part * len(ordered)))] if ordered else 0.0


class Reporter:
    """Prints what is new for each pod as JSON lines. They are numbered, because a log can lose its beginning."""

    def __init__(self, mounts: list[Mount]) -> None:
        self._mounts = mounts
        self._shown = [dict.fromkeys(mount.pod.secrets, 0) for mount in mounts]
        """For each mount, how many of the writes seen have been printed, by secret."""
        self._violated = [0] * len(mounts)
        """For each mount, how many violations it had at the last report."""
        self._lines = 0

    def report(self, sweeps: int) -> None:
        """Print one line per pod, with the writes and violations seen since the last call, and the totals so far."""
        for position, mount in enumerate(self._mounts):
            pod = mount.pod
            shown = self._shown[position]
            new_sightings = {
                secret: seen[shown[secret] :] for secret, seen in pod.seen.items() if len(seen) > shown[secret]
            }
            self._lines += 1
            line = {
                "n": self._lines,
                "pod": pod.name,
                "at": time.time(),
                "seen": new_sightings,
                "violations": [
                    dataclasses.asdict(violation)
                    for violation in pod.violations[self._violated[position] : MAX_REPORTED]
                ],
                "violated": len(pod.violations),
                "reads": mount.reads,
                "sweeps": sweeps,
                "discarded": pod.discarded,
            }
            sys.stdout.write(json.dumps(line) + "\n")
            self._shown[position] = {secret: len(seen) for secret, seen in pod.seen.items()}
            self._violated[position] = len(pod.violations)
        sys.stdout.flush()


def main() -> None:
    """Read all files repeatedly until SIGTERM, and report every second, or once at the end if "out" is set."""
    options = json.loads(sys.argv[1])
    shared_number_cache: dict[bytes, int] = {}
    mounts = [
        Mount(
            PodFiles(name, {key: tuple(fields) for key, fields in pod["secrets"].items()}, shared_number_cache),
            pod["mount"],
        )
        for name, pod in options["pods"].items()
    ]
    stopped: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stopped.append(number))
    reporter = None if "out" in options else Reporter(mounts)
    sweep_durations: list[float] = []
    # One entry a second: the time, and the number of files read until then.
    timeline = [(time.time(), 0)]
    while not stopped:
        began = time.monotonic()
        for mount in mounts:
            mount.read_all()
        if time.time() - timeline[-1][0] >= 1.0:
            timeline.append((time.time(), sum(mount.reads for mount in mounts)))
            if reporter is not None:
                reporter.report(len(sweep_durations))
        time.sleep(max(0.0, began + SWEEP_SECONDS - time.monotonic()))
        sweep_durations.append(time.monotonic() - began)
    timeline.append((time.time(), sum(mount.reads for mount in mounts)))
    if reporter is not None:
        reporter.report(len(sweep_durations))
    else:
        write(options["out"], [mount.pod for mount in mounts], sorted(sweep_durations), timeline)


def write(out: str, pods: list[PodFiles], sweeps: list[float], timeline: list[tuple[float, int]]) -> None:
    """Write the results of the whole run to the JSON file `out`, atomically. `sweeps` has the sorted durations of the
    sweeps. `timeline` has one entry a second: the time, and the number of files read until then.
    """
    violations = [violation for pod in pods for violation in pod.violations]
    results: dict[str, Any] = {
        "seen": {pod.name: pod.seen for pod in pods},
        "violations": [dataclasses.asdict(violation) for violation in violations[:MAX_REPORTED]],
        "violated": len(violations),
        "discarded": sum(pod.discarded for pod in pods),
        "timeline": timeline,
        "sweeps": len(sweeps),
        "sweep": [quantile(sweeps, 0.5), quantile(sweeps, 0.99), sweeps[-1] if sweeps else 0.0],
        "cpu": time.process_time(),
    }
    with contextlib.suppress(OSError), open(f"{out}.new", "w", encoding="utf-8") as file:
        json.dump(results, file)
    os.rename(f"{out}.new", out)


if __name__ == "__main__":
    main()
