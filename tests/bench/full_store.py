"""Fills a store to both of its limits on volumes of the default size, and measures peak disk and memory.

    unshare -m python -m tests.bench.full_store [--secrets 100000] [--mib 1024]

Each node gets an ext4 file system of four times --mib in a loop file. This needs root, and 13 GiB of disk and memory.
Steps: fill; rotate the data key, which sends every value through the log again, while a member is stopped and then
catches up; start a member on a damaged log, so that it catches up beside the files it has set aside; purge; back up.
Exit code 1 if a write was refused for lack of room, a snapshot failed, or a node took more memory than its limit.
"""

import argparse
import base64
import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster, Options

from ..waiting import until

MIB, GIB = 1 << 20, 1 << 30
MEMORY = 4 * GIB
OVERHEAD = 180
"""Bytes that a secret with one field and one grant counts for besides its value, rounded up."""
PATIENCE = 1800.0


class Store(DevCluster):
    def __init__(self, volume_bytes):
        super().__init__(Options(3, 0, port=0, private=True, restart=False, settings={"SAFE_ERASE_EVERY": "2"}))
        self.volume_bytes, self.peaks = volume_bytes, {}

    def settings_of(self, name):
        volume, image = self.folders.node_data(name), self.folders.data / f"{name}.ext4"
        if not image.exists():
            subprocess.run(["truncate", "-s", str(self.volume_bytes), image], check=True)
            subprocess.run(["mkfs.ext4", "-q", "-m0", image], check=True)  # as CSI drivers do
            subprocess.run(["mount", "-o", "loop", image, volume], check=True)
            self._closing.callback(subprocess.run, ["umount", "--lazy", volume])
        return {}

    def sample(self):
        """Disk: all that the file system counts as used, the reserve included. Memory: the highest resident size."""
        for name in self.names:
            disk, memory = self.peaks.get(name, (0, 0))
            with contextlib.suppress(OSError, IndexError):
                status = Path(f"/proc/{self.node(name).pid}/status").read_text()
                memory = max(memory, int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) << 10)
            self.peaks[name] = max(disk, shutil.disk_usage(self.folders.node_data(name)).used), memory

    @contextlib.contextmanager
    def step(self, title):
        began, ended, self.peaks = time.monotonic(), threading.Event(), {}
        for name in self.running():
            Path(f"/proc/{self.node(name).pid}/clear_refs").write_text("5")  # resets VmHWM

        def watch():
            while not ended.wait(0.1):
                self.sample()

        watcher = threading.Thread(target=watch, daemon=True)
        watcher.start()
        try:
            yield
        finally:
            ended.set()
            watcher.join()
        self.sample()
        disk, memory = (max(peak[column] for peak in self.peaks.values()) for column in (0, 1))
        print(f"{title:58} {time.monotonic() - began:5.0f} s {disk / GIB:6.2f} GiB {memory / GIB:6.2f} GiB", flush=True)
        assert memory < MEMORY, "a node has exceeded its memory limit"

    def must(self, *words):
        argv = (*programs.command("safe"), *map(str, words), "--timeout", "300")
        done = self._run(argv, self.client_env(), b"", PATIENCE)
        assert done.code == 0, done.err
        return done.out

    def wait_for_status(self, condition):
        until(lambda: condition(self.status()), self.status, seconds=PATIENCE, pause=0.5)

    def logged(self, words):
        return sum((self.folders.logs / f"{name}.log").read_text().count(words) for name in self.names)

    def follower(self):
        return max(set(self.names) - {self.leader(PATIENCE)})


def healthy(status):
    return len(status) == 3 and all(each["ready"] and len(each["voters"]) == 3 for each in status.values())


def fill(store, count, size):
    client, at_once = store.client(PATIENCE), max(1, min(256, MIB // size))
    for first in range(0, count, at_once):
        values = {n: base64.b64encode(os.urandom(size)).decode() for n in range(first, min(count, first + at_once))}
        secrets = [{"name": f"lab/s-{n}", "fields": {"value": v}, "grants": ["lab/web"]} for n, v in values.items()]
        client.change("POST", "/v1/apply", body={"secrets": secrets})


def catch_up_under_load(store):
    name = store.follower()
    store.kill(name)
    others = [store.folders.node_data(other) for other in store.running()]
    beyond_the_log = max(each["applied"] for each in store.status().values()) + 100
    client = store.client(PATIENCE, store.running())
    client.change("POST", "/v1/keys", body={"key": "data", "action": "rotate"})
    store.wait_for_status(
        lambda _: all(int(max(each.glob("*.rss")).name.split("-")[1]) > beyond_the_log for each in others)
    )
    store.restart(name)
    store.wait_for_status(lambda status: healthy(status) and store.logged("keys.resealed"))
    assert store.logged("installed a snapshot"), "the member has caught up from the log alone"


def rejoin(store):
    name = store.follower()
    store.kill(name)
    with max(store.folders.node_data(name).glob("wal-*.seg")).open("r+b") as file:
        file.seek(100)
        flipped = bytes([file.read(1)[0] ^ 1])
        file.seek(100)
        file.write(flipped)
    store.restart(name)
    store.wait_for_status(lambda status: healthy(status) and status[name]["disk"]["repairs"])


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--secrets", type=int, default=100_000)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--smoke", action="store_true", help="fill only a sixteenth, and omit the key rotation")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # so that the volumes are removed
    print(f"{'step, with the peaks of any node':58} {'time':>7} {'disk':>10} {'memory':>10}")
    with Store(4 * options.mib * MIB) as store:
        backup = store.folders.data / "full.backup"
        store.must("backup", "keygen", store.folders.data / "recovery.key")
        with store.step("fill"):
            stored_bytes = options.mib * MIB // (16 if options.smoke else 1)
            fill(store, options.secrets - 1, stored_bytes // options.secrets - OVERHEAD)
        secrets = max(each["secrets"] for each in store.status().values())
        if not options.smoke:
            with store.step("rotate the data key; a member stops and catches up"):
                catch_up_under_load(store)
        with store.step("a member sets a damaged log aside and catches up"):
            rejoin(store)
        with store.step("purge one secret, until it is erased everywhere"):
            store.must("purge", "lab/s-0", "--yes")
            store.wait_applied(PATIENCE)
            store.wait_for_status(
                lambda status: healthy(status) and not any(one["disk"]["erasing"] for one in status.values())
            )
        with store.step("back up and verify"):
            store.must("backup", "save", backup, "--verify")
        disk = store.status()[store.names[0]]["disk"]
        snapshot = max(store.folders.node_data(store.names[0]).glob("snapshot-*.rss")).stat().st_size
        print(f"{secrets} secrets; snapshot {snapshot / MIB:.0f} MiB; backup {backup.stat().st_size / MIB:.0f} MiB")
        print(f"the volume has {disk['volume_bytes'] / GIB:.2f} GiB and needs {disk['needed_bytes'] / GIB:.2f} GiB")
        print(f"{store.logged(' is the leader in term')} elections")
        failures = {words: store.logged(words) for words in ("snapshot failed", "volume_full", "the volume is full")}
        print(f"in the logs: {failures}")
    return 1 if any(failures.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
