"""Three real nodes on small volumes. Each test runs this module as a program, in its own mount namespace."""

from __future__ import annotations

import base64
import contextlib
import errno
import json
import os
import subprocess
import sys

import pytest

from statefulset.client.errors import ClientError
from statefulset.dev.harness import DevCluster, Options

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


def way_out(store):
    client = store.client(60.0)

    def refused(name, size=MIB // 2):
        body = {"fields": {"value": base64.b64encode(os.urandom(size)).decode()}, "grants": ["demo/web"]}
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


def left_behind(store):
    """A member without any space still hears the leader, but the leader stops sending it changes."""
    client = store.client(60.0)

    def put(name, value, grants=()):
        body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": grants}
        client.change("PUT", f"/v1/secrets/demo/{name}", body=body)

    def node():
        with contextlib.suppress(FileNotFoundError):
            return json.loads((mount / "..status.json").read_text())["node"]

    put("db", b"old", ["demo/web"])
    put("revoked", b"leaked", ["demo/web"])
    mount = store.add_workload("web").mount
    until(lambda: (mount / "revoked").exists() and node(), "the pod has no files")
    store.fill(full := node())
    for number in range(32):  # more than the reserve and the leader's window together
        put(f"s{number}", os.urandom(MIB // 2))
    client.change("POST", "/v1/secrets/demo/revoked/grants", body={"remove": ["demo/web"]})
    put("db", b"new", ["demo/web"])
    until(lambda: not (mount / "revoked").exists(), f"the pod stays with {full}, and keeps a revoked secret")
    until(lambda: (mount / "db").read_bytes() == b"new" and node() != full, "the pod misses a rotation")


def purge_frees_the_member(store):
    """The store outgrows a member's reserve, and the log then uses up all of it that a large value fits into."""
    client = store.client(60.0)
    member = min(set(store.names) - {store.leader()})
    store.fill(member)
    for number in range(20):
        value = base64.b64encode(os.urandom(MIB * 3 // 4)).decode()
        client.change("PUT", f"/v1/secrets/demo/s{number}", body={"fields": {"value": value}})
        if store.status()[member]["disk"]["trouble"]:
            break
    until(lambda: not store.status()[member]["ready"], f"{member} runs out of space")
    for each in range(number + 1):
        client.change("POST", f"/v1/secrets/demo/s{each}/purge")
    # A member that cannot write learns that an entry is committed only with the next one.
    client.change("PUT", "/v1/secrets/demo/small", body={"fields": {"value": "AAAA"}})
    until(lambda: store.status()[member]["ready"], lambda: store.status()[member]["disk"])


SCENARIOS = {
    "way-out": (way_out, "16m"),
    "left-behind": (left_behind, "64m"),
    "purge": (purge_frees_the_member, "64m"),
}


def run(scenario):
    command = [*unshare("--mount"), sys.executable, "-m", __name__, scenario]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=280)
    assert done.returncode == 0, done.stderr[-3000:]


def test_full_volumes_have_a_way_out():
    run("way-out")


def test_pods_leave_a_member_that_cannot_keep_up():
    run("left-behind")


def test_a_purge_frees_a_member_whose_reserve_is_nearly_used_up():
    run("purge")


if __name__ == "__main__":
    scenario, Small.size = SCENARIOS[sys.argv[1]]
    with Small(Options(3, 0, port=0, private=True, restart=False, settings={"SAFE_ERASE_EVERY": "1"})) as small:
        scenario(small)
