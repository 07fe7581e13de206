"""Runs a scenario with three real nodes in its own mount namespace, so that it can mount volumes."""

import subprocess
import sys

from ....checkout import ROOT
from ....fakes.namespaces import unshare

PROGRAM = """
import asyncio, os, pathlib, subprocess, sys, tempfile, traceback
from tests.unit.node.raft.trio import Trio

def mount(*arguments):
    subprocess.run(["mount", *arguments], check=True)
{scenario}
async def main():
    with tempfile.TemporaryDirectory() as place:
        trio = Trio(pathlib.Path(place))
        volume = pathlib.Path(place) / "safe-0"
        volume.mkdir()
        done = await scenario(trio, volume)
        await trio.stop("safe-0")
        back = await trio.start("safe-0")
        await trio.eventually(lambda: set(done) <= back.machine.seen.keys())
        for name in list(trio.nodes):
            await trio.nodes.pop(name).stop(0.1)
        subprocess.run(["umount", str(volume)], check=True)
    print("nothing lost, all by itself")

try:
    asyncio.run(main())
except BaseException:
    # A writer may be waiting for room; do not wait for it.
    traceback.print_exc()
    sys.stderr.flush()
    os._exit(1)
"""


def assert_nothing_is_lost(scenario: str) -> None:
    """`scenario` defines `async def scenario(trio, volume)`, which mounts the volume of safe-0 and returns the commands
    that were acknowledged. safe-0 must have them all after a restart."""
    program = [sys.executable, "-c", PROGRAM.format(scenario=scenario)]
    done = subprocess.run(
        [*unshare("--mount"), *program], cwd=ROOT, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0 and "nothing lost" in done.stdout, done.stderr[-3000:]
