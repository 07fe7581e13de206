"""The template process under a real memory limit that it cannot read, like that of a pod."""

import os
import subprocess
import sys
from pathlib import Path

import msgpack
import pytest

pytestmark = pytest.mark.slow

MIB = 1 << 20


@pytest.fixture
def group():
    """A new cgroup of 64 MiB without swap."""
    root = Path("/sys/fs/cgroup")
    settings = {"memory.max": 64 * MIB, "memory.swap.max": 0}
    if (root / "memory").is_dir():
        root /= "memory"
        settings = {"memory.limit_in_bytes": 64 * MIB, "memory.swappiness": 0}
    if not os.access(root, os.W_OK):
        pytest.skip("needs writable cgroups")
    folder = root / f"raftsafe-test-{os.urandom(4).hex()}"
    folder.mkdir()
    try:
        for name, value in settings.items():
            if not (folder / name).exists():
                pytest.skip(f"needs cgroups with {name}")
            (folder / name).write_text(str(value))
        yield folder
    finally:
        folder.rmdir()


@pytest.mark.parametrize(
    ("held", "cached", "needed", "fits"), [(0, 0, 34, True), (0, 48, 24, True), (32, 0, 1, True), (32, 0, 34, False)]
)
def test_template_gets_what_the_application_leaves_and_is_not_killed(group, memory, held, cached, needed, fits):
    text = f"{{{{ (secret('db') * {needed * MIB}) | length }}}}"
    request = msgpack.packb(["shop", {"shop/db": {"value": b"x"}}, [["f", text, ["shop/db"]]], []])
    # /var/tmp is on a disk, so its file becomes page cache, which the kernel can reclaim.
    script = f"""
        echo $$ >{group}/cgroup.procs
        head -c {held}M /dev/zero >{memory}/held
        cache=$(mktemp -p /var/tmp)
        trap 'rm $cache' EXIT
        truncate -s {cached}M $cache
        cat $cache $cache >/dev/null
        "$0" -m raftsafe.sidecar.render.template
    """
    contents, _, failed = msgpack.unpackb(subprocess.check_output(["sh", "-ec", script, sys.executable], input=request))
    if fits:
        assert contents == {"f": str(needed * MIB).encode()}
    else:
        assert failed == {"f": "f: it needs too much memory"}
