"""A real node, and real sidecars on small volumes, while another namespace grants them more than they can hold.

The test runs this module as a program, in its own mount namespace.
"""

import base64
import json
import os
import subprocess
import sys
import time

import pytest

from raftsafe.dev.harness import DevCluster, Options

from ... import waiting
from ...checkout import ROOT
from ...fakes.namespaces import unshare

pytestmark = pytest.mark.slow

MIB = 1 << 20
VOLUMES = {"web": "size=16m", "small": "size=1m,nr_inodes=300", "once": "size=16m"}


class Crowded(DevCluster):
    def _program(self, name, argv, env, cwd):
        if name.startswith("sidecar-"):
            self.volume(env["SAFE_TARGET"])
        if name == "sidecar-web":
            env = env | {"SAFE_RENDER": "all.env=env; named.json=json:lab/zz-named", "SAFE_NOTIFY": "restart"}
        return super()._program(name, argv, env, cwd)

    def volume(self, folder):
        name = os.path.basename(folder)
        subprocess.run(["mount", "-t", "tmpfs", "-o", VOLUMES[name], "pod", folder], check=True)
        self._closing.callback(subprocess.run, ["umount", "--lazy", folder])
        return folder

    def apply(self, values):
        fields = {name: {"value": base64.b64encode(value).decode()} for name, value in values.items()}
        secrets = [{"name": name, "fields": each, "grants": ["*/*"]} for name, each in fields.items()]
        with self.client(60.0) as client:
            client.change("POST", "/v1/apply", body={"secrets": secrets})

    def json(self, *words):
        done = self.safe(*words, "--json")
        assert done.code == 0, done
        return json.loads(done.out)


def read(path):
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return b""


def status(pod):
    return json.loads(read(pod / "..status.json") or "{}")


def scenario(store):
    def until(condition):
        waiting.until(condition, lambda: [store.safe("sidecars").out[-1500:], *map(str, map(status, pods))])

    def rotate(name, value):
        began = time.monotonic()
        store.apply({f"demo/{name}": value})
        until(lambda: all(read(pod / name) == value for pod in pods))
        print(f"demo/{name} took {time.monotonic() - began:.2f} s")

    store.apply({"demo/db": b"one", "platform/ca": b"ca", "lab/zz-named": b"named"})
    web, small = pods = [store.add_workload(name).mount for name in ("web", "small")]
    until(lambda: all(read(pod / "@platform/ca") == b"ca" for pod in pods))

    for number in range(18):
        store.apply({f"big/b{number:02}": os.urandom(MIB)})
    for batch in range(9):
        store.apply({f"lab/k-{batch}-{number}": b"x" for number in range(256)})
    store.apply({"platform/keystore": b"\xff\xfe"})
    until(lambda: read(web / "@platform/keystore"))
    assert status(web)["notify"] == "", "a foreign secret asked for a restart"
    rotate("db", b"two")
    rotate("large", b"L" * (MIB // 4))
    rotate("large", b"M" * (MIB // 4))
    assert all(read(pod / "@platform/ca") == b"ca" for pod in pods), "another namespace keeps its share"

    last = "lab/k-8-99"
    until(lambda: [pod["reason"] for pod in store.json("rollout", "status", last)["pods"]] == ["left_out"] * 2)
    assert store.json("rollout", "status", last)["total"] == 0
    [verdict] = store.json("explain", "demo/web", last)["verdicts"]
    assert (verdict["allowed"], verdict["code"], verdict["left_out"]) == (False, "left_out", 1)
    assert store.json("rollout", "status", "demo/db")["current"] == 2

    once = store.volume(store.folders.mount("once"))
    token = store.workloads["web"].token_file.read_text()
    done = store.init_sidecar("once", token, once)
    assert done.code == 0 and (read(once / "db"), read(once / "@platform/ca")) == (b"two", b"ca"), done

    assert {b"DB=two", b"PLATFORM_CA=ca"} <= set(read(web / "all.env").splitlines())
    assert json.loads(read(web / "named.json")) == {"zz-named": "named"}
    assert status(web)["left_out"]["platform/keystore"] == "all.env cannot contain it"
    assert status(small)["left_out_count"] > 2000 and not status(small)["error"]
    assert not any("is full" in read(store.folders.logs / f"sidecar-{pod.name}.log").decode() for pod in pods)

    store.kill("safe-0")
    store.restart("safe-0")
    store.wait_ready(store.names)
    rotate("db", b"three")


def test_grants_of_other_namespaces_do_not_crowd_out_a_pods_own_secrets():
    done = subprocess.run(
        [*unshare("--mount"), sys.executable, "-m", __name__], cwd=ROOT, capture_output=True, text=True, timeout=280
    )
    assert done.returncode == 0, done.stderr[-3000:]


if __name__ == "__main__":
    with Crowded(Options(1, 0, port=0, private=True, restart=False)) as crowded:
        scenario(crowded)
