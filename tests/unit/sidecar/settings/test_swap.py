"""Programs warn of swap only if it can get their memory. A folder stands in for the kernel's files."""

import subprocess
import sys

import pytest

from raftsafe.sidecar.settings import swap

HEADER = "Filename Type Size Used Priority\n"
AREA = "/dev/sda2 partition 8388604 0 -2\n"


@pytest.mark.parametrize(
    ("areas", "membership", "limits", "expected"),
    [
        ("", "0::/", {".": "max"}, False),
        (AREA, "0::/", {".": "0"}, False),
        (AREA, "0::/", {".": "4096"}, True),
        (AREA, "0::/pod/own", {"pod": "max", "pod/own": "0"}, False),
        (AREA, "0::/pod/own", {"pod": "0", "pod/own": "max"}, False),
        (AREA, "0::/pod/own", {"pod/other": "0", "pod/own": "max"}, True),
        (AREA, "4:memory:/pod/own", {}, True),
    ],
)
def test_swapping_needs_a_device_and_a_cgroup_that_allows_it(
    tmp_path, monkeypatch, areas, membership, limits, expected
):
    (tmp_path / "swaps").write_text(HEADER + areas)
    (tmp_path / "membership").write_text(membership + "\n")
    for group, limit in limits.items():
        (tmp_path / group).mkdir(parents=True, exist_ok=True)
        (tmp_path / group / "memory.swap.max").write_text(limit + "\n")
    monkeypatch.setattr(swap, "SWAPS", str(tmp_path / "swaps"))
    monkeypatch.setattr(swap, "MEMBERSHIP", str(tmp_path / "membership"))
    monkeypatch.setattr(swap, "CGROUP", str(tmp_path))
    assert swap.can_be_swapped() is expected


@pytest.mark.slow
@pytest.mark.parametrize("areas", ["", AREA])
@pytest.mark.parametrize(("package", "function"), [("node", "harden"), ("control", "protect_memory")])
def test_store_reports_unlocked_memory_only_with_swap(tmp_path, package, function, areas):
    (tmp_path / "swaps").write_text(HEADER + areas)
    code = (
        "import resource; resource.setrlimit(resource.RLIMIT_MEMLOCK, (0, 0));"
        "from raftsafe.sidecar.settings import swap; swap.SWAPS = 'swaps'; swap.CGROUP = '.';"
        f"from raftsafe.{package}.__main__ import {function}; print(*{function}(), end='')"
    )
    output = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, text=True)
    if areas:
        assert "memory request equal to its limit" in output
    else:
        assert output == ""
