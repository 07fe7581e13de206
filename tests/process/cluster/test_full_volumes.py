"""Three real nodes on small volumes. Each test runs this module as a program, in its own mount namespace."""

import base64
import contextlib
import errno
import json
import os
import random
import subprocess
import sys

import pytest

from raftsafe.client.errors import ClientError
from raftsafe.dev.harness import DevCluster, Options

from ...checkout import ROOT
from ...fakes.namespaces import unshare
from ...waiting import until

pytestmark = pytest.mark.slow

MIB = 1 << 20


class Small(DevCluster):
    size = "16m"

    def settings_of(self, name):
        folder = self.folders.node_data(name)
        if not os.path.ismount(folder):
            subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={self.size},mode=700", "small", folder], check=True)
            self._closing.callback(subprocess.run, ["umount", "--lazy", folder])
        return {}

    def wait_for_disks(self, key, expected):
        def values():
            return [status["disk"][key] for _, status in sorted(self.status().items())]

        # A purge right after a snapshot has made room waits for the usual minute.
        until(lambda: values() == expected, lambda: (key, values()), seconds=150, pause=0.1)

    def fill(self, name):
        with contextlib.suppress(OSError), (self.folders.node_data(name) / "foreign").open("ab", buffering=0) as file:
            while True:
                file.write(bytes(MIB))

    def take_reserve(self, name):
        """Give the reserve's space to somebody else, as a file system does that does not honor it."""
        folder = self.folders.node_data(name)
        self.fill(name)
        (folder / "reserve").rename(folder / "taken")

    def write(self, name, value, grants=()):
        body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": grants}
        self.client(60.0).change("PUT", f"/v1/secrets/demo/{name}", body=body)

    def grow(self, count):
        for number in range(count):
            self.write(f"s{number}", value_of(number), ["demo/reader"])

    def grow_until_stuck(self, member):
        """Add secrets until the member cannot write, and return their number."""
        for number in range(32):
            self.write(f"s{number}", value_of(number), ["demo/reader"])
            if self.status()[member]["disk"]["trouble"]:
                return number + 1
        raise AssertionError(f"{member} does not run out of space")

    def purge(self, numbers):
        client = self.client(60.0)
        for number in numbers:
            client.change("POST", f"/v1/secrets/demo/s{number}/purge")

    def check_recovery(self, member, kept):
        """The member becomes ready. After a crash, it makes a majority with one other, and nothing is lost."""
        until(lambda: self.status().get(member, {}).get("ready"), lambda: self.status().get(member), pause=0.1)
        assert self.status()[member]["disk"]["losses"] == 0, "doctor would ask who deletes files"
        self.write("after", b"new", ["demo/reader"])
        self.kill_all()
        self.restart(*(majority := [member, max(set(self.names) - {member})]))
        self.wait_ready(majority)
        self.purge([0])
        mount = self.add_workload("reader").mount
        until((mount / "after").exists, "the pod has no files")
        files = {path.name: path.read_bytes() for path in mount.glob("s*")}
        assert files == {f"s{number}": value_of(number) for number in range(1, kept)}


def value_of(number):
    return random.Random(number).randbytes(MIB // 2)


def way_out(store):
    client = store.client(60.0)

    def refused(name, size=MIB // 2):
        value = os.urandom(size).hex()[:size].encode()  # one random byte can be white space, which is refused
        body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": ["demo/web"]}
        try:
            client.change("PUT", f"/v1/secrets/demo/{name}", body=body)
        except ClientError as error:
            assert (error.code, error.exit_code) == ("volume_full", 3) and "purge" in error.hint, error.message
            return True
        return False

    def purge(numbers):
        for number in numbers:
            client.change("POST", f"/v1/secrets/demo/s{number}/purge")
        store.wait_applied()
        store.wait_for_disks("erasing", [False] * 3)
        store.wait_for_disks("full", [False] * 3)

    # The store outgrows its volumes. An earlier refusal ends when a snapshot has made room.
    count = 0
    while not (full := refused(f"s{count}")) or count < 12:
        count += not full
        assert count < 16, "two snapshots of that do not fit"
    purge(range(6, count))

    # Somebody else fills one volume: no write fails, and its member takes more than its reserve would hold.
    store.fill("safe-1")
    for _ in range(12):
        client.change("PUT", "/v1/secrets/demo/small", body={"fields": {"value": "AAAA" * 100_000}})
        client.change("POST", "/v1/secrets/demo/small/purge")
        store.wait_applied()
        store.wait_for_disks(
            "erasing", [False] * 3
        )  # otherwise the log can outgrow the reserve before a snapshot removes it
    assert store.client(60.0, ["safe-1"]).read("/v1/status", patient=True).data["ready"]

    # The store outgrows that reserve. The member reports that it cannot erase, and erases once it has space.
    store.fill("safe-1")
    for number in range(3):
        assert not refused(f"extra{number}")
    client.change("PUT", "/v1/secrets/demo/small", body={"fields": {"value": "AAAA"}})
    client.change("POST", "/v1/secrets/demo/small/purge")
    store.wait_for_disks("snapshot_error", ["", os.strerror(errno.ENOSPC), ""])
    store.wait_for_disks("erasing", [False, True, False])
    (store.folders.node_data("safe-1") / "foreign").unlink()
    store.wait_for_disks("erasing", [False] * 3)
    for number in range(3):
        client.change("POST", f"/v1/secrets/demo/extra{number}/purge")
    store.wait_applied()

    # And all of them, to the last byte.
    store.wait_for_disks("erasing", [False] * 3)
    store.kill_all()
    for name in store.names:
        store.fill(name)
    store.restart(*store.names)
    store.wait_ready(store.names)
    store.wait_applied()
    store.wait_for_disks("erasing", [False] * 3)
    for name in store.names:  # a start frees the unused end of the log
        store.fill(name)
    store.wait_for_disks("full", [True] * 3)
    assert store.safe("status").out.count(" full ") == 3
    assert "FAIL storage" in store.safe("doctor").out and refused("small", 1)
    client.change("POST", "/v1/secrets/demo/s0/grants", body={"remove": ["demo/web"]})
    client.change("DELETE", "/v1/secrets/demo/s1")
    purge(range(1, 6))
    assert not refused("small", 1)


def pod_on_a_full_member(store):
    """Start a pod with two secrets, and use up its member's space. Return the pod's directory and that member."""
    store.write("db", b"old", ["demo/web"])
    store.write("revoked", b"leaked", ["demo/web"])
    mount = store.add_workload("web").mount
    until(lambda: (mount / "revoked").exists() and node_of(mount), "the pod has no files")
    store.fill(full := node_of(mount))
    store.grow_until_stuck(full)
    until(lambda: store.leader() != full, f"{full} keeps leading")
    return mount, full


def node_of(mount):
    with contextlib.suppress(FileNotFoundError):
        return json.loads((mount / "..status.json").read_text())["node"]


def left_behind(store):
    """A member without any space still hears the leader, but the leader stops sending it changes."""
    mount, full = pod_on_a_full_member(store)
    for number in range(12):  # more than the leader's window
        store.write(f"more{number}", value_of(number))
    store.client(60.0).change("POST", "/v1/secrets/demo/revoked/grants", body={"remove": ["demo/web"]})
    store.write("db", b"new", ["demo/web"])
    until(lambda: not (mount / "revoked").exists(), f"the pod stays with {full}, and keeps a revoked secret")
    until(lambda: (mount / "db").read_bytes() == b"new" and node_of(mount) != full, "the pod misses a rotation")


def newest_write(store):
    """Within the leader's window, a member that cannot write delivers each write without waiting for the next."""
    mount, full = pod_on_a_full_member(store)

    def has_applied_all():
        applied = {name: status["applied"] for name, status in store.status().items()}
        return applied.get(full) == max(applied.values())

    # The files alone prove nothing: a pod also gets them by moving to another member, once the writes pause.
    for value in (b"one", b"two", b"three"):
        store.write("db", value, ["demo/web"])
        until(lambda value=value: (mount / "db").read_bytes() == value, "the pod misses a rotation")
        until(has_applied_all, f"{full} is one write behind")
    store.client(60.0).change("POST", "/v1/secrets/demo/revoked/grants", body={"remove": ["demo/web"]})
    until(lambda: not (mount / "revoked").exists() and has_applied_all(), "the revocation is held back")
    assert store.status()[full]["disk"]["trouble"]


def purge_frees_the_member(store):
    """The store outgrows a member's reserve, and the log then uses up all of it that a large value fits into."""
    member = min(set(store.names) - {store.leader()})
    store.fill(member)
    store.purge(range(3, store.grow_until_stuck(member)))
    store.check_recovery(member, kept=3)


def purge_out_of_reach(store):
    """The purges are beyond the leader's window. The member also restarts without a free byte, and misses a term."""
    member = min(set(store.names) - {store.leader()})
    store.fill(member)
    store.grow(32)
    store.kill_all()
    store.take_reserve(member)
    store.restart(*store.names)
    store.wait_ready(sorted(set(store.names) - {member}))
    store.purge(range(3, 32))
    store.check_recovery(member, kept=3)


def no_reserve_anywhere(store):
    """No volume has a free byte or a reserve, and what is left after the purges fits beside no member's files."""
    store.grow(40)
    store.wait_applied()
    for name in store.names:
        store.take_reserve(name)
    store.wait_for_disks("full", [True] * 3)
    store.purge(range(4, 40))
    store.wait_for_disks("erasing", [False] * 3)
    store.wait_for_disks("full", [False] * 3)
    store.check_recovery("safe-0", kept=4)


SCENARIOS = {
    "way-out": (way_out, "16m"),
    "left-behind": (left_behind, "64m"),
    "newest-write": (newest_write, "64m"),
    "purge": (purge_frees_the_member, "64m"),
    "out-of-reach": (purge_out_of_reach, "64m"),
    "no-reserve": (no_reserve_anywhere, "96m"),
}


def run(scenario):
    command = [*unshare("--mount"), sys.executable, "-m", __name__, scenario]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stderr[-3000:]


def test_full_volumes_have_a_way_out():
    run("way-out")


def test_pods_leave_a_member_that_cannot_keep_up():
    run("left-behind")


def test_a_member_that_cannot_write_delivers_the_newest_write():
    run("newest-write")


@pytest.mark.parametrize("scenario", ["purge", "out-of-reach", "no-reserve"])
def test_a_purge_frees_members_without_a_reserve(scenario):
    run(scenario)


if __name__ == "__main__":
    scenario, Small.size = SCENARIOS[sys.argv[1]]
    with Small(Options(3, 0, port=0, private=True, restart=False, settings={"SAFE_ERASE_EVERY": "1"})) as small:
        scenario(small)
