"""The namespaces of the hub or of a machine, and the control groups of the machines."""

import contextlib
import dataclasses
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from .host import run, until

KINDS: Final = {"mount": "mnt", "net": "net", "pid": "pid", "uts": "uts"}
GROUPS: Final = Path("/sys/fs/cgroup")


@dataclasses.dataclass(frozen=True)
class Namespaces:
    """`proc`: the folder of their first process in /proc. `folder`: where commands start."""

    proc: Path
    folder: Path

    def path(self, absolute: str | Path) -> Path:
        """A file as processes in there see it."""
        return self.proc / "root" / Path(absolute).relative_to("/")

    def command(self, *words: str | Path) -> list[str]:
        entering = [f"--{kind}={self.proc}/ns/{name}" for kind, name in KINDS.items()]
        return ["nsenter", *entering, "env", "-C", str(self.folder), *map(str, words)]

    def run(self, *words: str | Path) -> str:
        return run(*self.command(*words))

    def enter_network(self) -> None:
        """Move the calling thread, and the threads and processes that it starts, into their network namespace."""
        with (self.proc / "ns" / "net").open() as namespace:
            os.setns(namespace, os.CLONE_NEWNET)

    @contextlib.contextmanager
    def visiting_network(self) -> Iterator[None]:
        """Like `enter_network`, for a thread that lives on. It would be cut off for good if the machine lost power."""
        with Path("/proc/thread-self/ns/net").open() as home:
            self.enter_network()
            try:
                yield
            finally:
                os.setns(home, os.CLONE_NEWNET)

    def start(self, log: Path, *words: str | Path) -> None:
        """In the background, until the namespaces end."""
        self.run("sh", "-c", 'exec setsid --fork "$@" >>"$0" 2>&1 </dev/null', log, *words)


def _hierarchies() -> list[Path]:
    if (GROUPS / "cgroup.controllers").exists():
        return [GROUPS]
    return [each for each in GROUPS.iterdir() if not each.is_symlink() and (each / "cgroup.procs").exists()]


def make_group(name: str) -> None:
    for top in _hierarchies():
        (top / name).mkdir(exist_ok=True)
        if top == GROUPS:  # version 2: the kubelet needs every controller
            for each in (top / "cgroup.controllers").read_text().split():
                with contextlib.suppress(OSError):
                    (top / "cgroup.subtree_control").write_text(f"+{each}")
        elif (top / "cpuset.cpus").exists():  # version 1: a new set has no processors and no memory
            for each in ("cpuset.cpus", "cpuset.mems"):
                (top / name / each).write_text((top / each).read_text())


def remove_groups(pattern: str) -> None:
    """The kernel needs a moment to take killed processes out of them."""

    def removed() -> bool:
        there = [each for top in _hierarchies() for each in top.glob(pattern)]
        for each in there:
            for folder, _, _ in os.walk(each, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(folder)
        return not there

    until(removed, f"the control groups {pattern} are removed", pause=0.1)
