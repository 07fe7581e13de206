"""The sidecar releases only memory that it can reload, and keeps protected memory protected."""

import math
import subprocess
import sys

import pytest

from raftsafe.sidecar import memory

PYTHON, SPACED = "/usr/bin/python3", "/usr/lib/lib with space.so"


def mapping(start, flags, file, anonymous=0, swap=0):
    """One of /proc/self/smaps, in short."""
    return [
        f"{start:x}-{start + 0x2000:x} {flags} 00001000 08:01 1    {file}\n",
        "Size:                  8 kB\n",
        f"Anonymous:          {anonymous:>4} kB\n",
        "AnonHugePages:         0 kB\n",
        f"Swap:               {swap:>4} kB\n",
        "SwapPss:               0 kB\n",
        "THPeligible:           0\n",
        "VmFlags: rd ex mr mw me \n",
    ]


@pytest.mark.parametrize(
    ("made", "released"),
    [
        (mapping(0x1000, "r-xp", PYTHON), True),
        (mapping(0x1000, "r--p", PYTHON), True),
        (mapping(0x1000, "r-xp", SPACED), True),
        (mapping(0x1000, "r--p", PYTHON, anonymous=4), False),  # relocated
        (mapping(0x1000, "r--p", PYTHON, swap=4), False),  # relocated, and swapped out since
        (mapping(0x1000, "rw-p", PYTHON), False),
        (mapping(0x1000, "rwxp", PYTHON), False),
        (mapping(0x1000, "r--s", PYTHON), False),
        (mapping(0x1000, "r--p", "/usr/lib/loaded-later.so"), False),
        (mapping(0x1000, "r-xp", "[vdso]"), False),
        (mapping(0x1000, "rw-p", ""), False),
    ],
)
def test_only_unmodified_file_mappings_are_released(made, released):
    around = mapping(0x8000, "r-xp", SPACED)
    expected = [(0x1000, 0x3000), (0x8000, 0xA000)] if released else [(0x8000, 0xA000)]
    assert memory.clean_ranges([*made, *around], {PYTHON, SPACED}) == expected


def test_release_shrinks_the_process_and_it_keeps_working():
    code = (
        "import ssl, uvloop\nfrom raftsafe.sidecar import memory\nfiles = memory.mapped_files()\n"
        "before = memory.resident_kib()\nmemory.release(())\nheap = memory.resident_kib()\n"
        "memory.release(files)\nafter = memory.resident_kib()\n"
        "ssl.create_default_context()\nuvloop.new_event_loop().close()\nprint(before, heap, after)"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    before, heap, after = map(int, result.stdout.split())
    assert 0 < after < min(heap, before)


def test_block_inspection_disables_core_dumps():
    code = (
        "import ctypes, resource\nfrom raftsafe.sidecar import memory\nmemory.block_inspection()\n"
        "print(resource.getrlimit(resource.RLIMIT_CORE)[1], ctypes.CDLL(None).prctl(3, 0, 0, 0, 0))\n"
        "print(memory.resident_kib() > 0)"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    assert result.stdout.split() == ["0", "0", "True"]


def test_explicit_resolver_thread_count_is_kept(monkeypatch):
    monkeypatch.setenv("UV_THREADPOOL_SIZE", "3")
    memory.limit_resolver_threads()
    import os

    assert os.environ["UV_THREADPOOL_SIZE"] == "3"


def test_sidecar_warns_if_swap_is_on(tmp_path):
    code = (
        "import sys\nfrom raftsafe.sidecar import memory, __main__ as program\n"
        "from raftsafe.sidecar.settings import swap\nswap.SWAPS = sys.argv[1]\nswap.CGROUP = '/nonexistent'\n"
        "sys.exit(program.run(['run'], {'SAFE_NODES': 'localhost:1', 'SAFE_CA_FILE': '/x', 'SAFE_TOKEN_FILE': '/x',"
        " 'SAFE_TARGET': sys.argv[2]}))"
    )
    swaps = tmp_path / "swaps"
    for areas, said in (("", False), ("/dev/sda2 partition 8388604 0 -2\n", True)):
        swaps.write_text("Filename Type Size Used Priority\n" + areas)
        # A folder of /proc is no place in memory: that is where it ends.
        done = subprocess.run(
            [sys.executable, "-c", code, str(swaps), "/proc/self"], capture_output=True, text=True, timeout=60
        )
        assert done.returncode == 2 and "not in memory" in done.stderr, done.stderr
        assert ("this Kubernetes node has swap" in done.stderr) is said


def test_first_release_is_immediate_and_later_ones_are_spaced_out():
    assert memory.seconds_until_release(math.inf, 0.9) == 0.0
    assert memory.seconds_until_release(0.0, 0.0) == memory.RELEASE_INTERVAL_SECONDS
    assert memory.seconds_until_release(1.0, 1.0) == 2 * memory.RELEASE_INTERVAL_SECONDS - 1.0
    assert memory.seconds_until_release(2 * memory.RELEASE_INTERVAL_SECONDS, 1.0) == 0.0
