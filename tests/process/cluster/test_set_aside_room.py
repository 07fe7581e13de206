"""Damaged files that were set aside on a small volume. The test runs this module as a program, in a mount namespace."""

import subprocess
import sys
from pathlib import Path

from raftsafe.node.raft.room import VolumeReserve

from ...checkout import ROOT
from ...fakes.namespaces import unshare

MIB = 1 << 20


def scenario(folder: Path) -> None:
    """A store that takes a quarter of its volume, like a full one on the default volume."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=16m", "small", folder], check=True)
    for name in ("snapshot-1.rss.damaged", "snapshot-2.rss.damaged", "snapshot-3.rss"):
        (folder / name).write_bytes(bytes(4 * MIB))
    room = VolumeReserve(folder, list)
    space = room.fill_and_measure(4 * MIB, 0.0)
    assert space.room > 0 and space.free > 0, space
    assert space.set_aside == 8 * MIB, "they are kept while nothing needs their space"
    room.allocate_snapshot(folder / "saving.part", 4 * MIB)
    assert (folder / "saving.part").stat().st_size == 4 * MIB and not room.has_set_aside()


def test_files_that_were_set_aside_do_not_make_the_volume_full(tmp_path):
    done = subprocess.run(
        [*unshare("--mount"), sys.executable, "-m", __name__, tmp_path], cwd=ROOT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr[-3000:]


if __name__ == "__main__":
    scenario(Path(sys.argv[1]))
