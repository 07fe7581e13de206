"""A real sidecar is killed together with its template process, as cgroup v2 does when memory runs out."""

import contextlib
import json
import os
import signal
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

LOOPS = "{% set n = secret('size')|int %}{% for a in range(n) %}{% for b in range(n) %}{% endfor %}{% endfor %}{{ n }}"
RULES = json.dumps(
    [
        {"path": "heavy", "format": "template", "template": LOOPS},
        {"path": "light", "format": "template", "template": "{{ secret('other') }}"},
    ]
)


def value(rig, name):
    path = rig.mount / name
    return path.read_bytes() if path.exists() else None


def children(process):
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            parent = stat.read_text(errors="replace").rpartition(")")[2].split()[1]
            if int(parent) == process.pid:
                found.append(int(stat.parent.name))
    return found


async def kill_while_rendering(process, wait_until):
    await wait_until(lambda: children(process))
    for pid in (process.pid, *children(process)):
        os.kill(pid, signal.SIGKILL)
    await process.wait()


async def test_template_that_gets_the_sidecar_killed_stops_no_other_file(rig, wait_until):
    node = await rig.node("safe-0")
    node.put("shop/size", 1, {"value": b"1"})
    node.put("shop/other", 1, {"value": b"1"})
    process = await rig.start("run", SAFE_RENDER=RULES)
    await wait_until(lambda: value(rig, "heavy") == b"1")
    node.put("shop/size", 2, {"value": b"99999"})
    for _ in range(2):
        await kill_while_rendering(process, wait_until)
        process = await rig.start("run", SAFE_RENDER=RULES)
    await wait_until(lambda: "killed twice" in str(rig.status()))

    node.put("shop/other", 2, {"value": b"2"})
    await wait_until(lambda: value(rig, "light") == b"2")
    assert value(rig, "other") == b"2"
    assert value(rig, "heavy") == b"1"
    assert "killed twice" in str(rig.status())

    node.put("shop/size", 3, {"value": b"3"})
    await wait_until(lambda: value(rig, "heavy") == b"3")
    assert not list(rig.mount.glob("..rendering*"))
