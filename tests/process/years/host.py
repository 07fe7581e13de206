"""What the containers share: a wall clock that can be shifted, loopback addresses, disks and a registry."""

import json
import os
import time
from pathlib import Path

from ..integrations.programs import PATH, ROOT

MEMBERS = ("safe-0", "safe-1", "safe-2")
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


class Host:
    def __init__(self, disk: Path, memory: Path) -> None:
        self.disk, self.memory = disk, memory
        network = "127.{}.{}".format(*divmod(256 + os.getpid() % 60_000, 256))
        self.addresses = {name: f"{network}.{10 + index}" for index, name in enumerate(MEMBERS)}
        self.missing_images: set[str] = set()
        self.ago = 0
        self.set_clock(0)

    def set_clock(self, ago: int) -> None:
        """Puts the containers' wall clock this many seconds into the past. Their monotonic clock is not affected.

        The control plane stays in the present, because faketime has no effect on Go programs.
        """
        self.ago = ago
        replace(self.memory / "clock", f"{-ago:+d}\n")

    def now(self) -> float:
        return time.time() - self.ago

    def environment(self) -> dict[str, str]:
        """The variables for a program that runs on this host's clock."""
        hosts = {name: [address] for name, address in self.addresses.items()}
        return {
            "PATH": PATH,
            "HOME": str(self.disk),
            "PYTHONPATH": os.pathsep.join(map(str, (Path(__file__).parent / "site", ROOT))),
            "YEARS_HOSTS": json.dumps({**hosts, "safe-admin": list(self.addresses.values())}),
            "LD_PRELOAD": str(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(self.memory / "clock"),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
            "FAKETIME_DISABLE_SHM": "1",
            "NO_FAKE_STAT": "1",
        }


def remove_faketime_files(pid: int) -> None:
    """Removes the shared memory of a process that has ended.

    libfaketime 0.9.10 ignores FAKETIME_DISABLE_SHM, and does not clean up after an exec or a kill.
    """
    if Path(f"/proc/{pid}").exists():  # another process has this ID by now
        return
    for name in (f"faketime_shm_{pid}", f"sem.faketime_sem_{pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)


def replace(path: Path, text: str) -> None:
    """Gives a file this content in one step."""
    if not path.exists() or path.read_text() != text:
        path.with_name(".new").write_text(text)
        path.with_name(".new").replace(path)
