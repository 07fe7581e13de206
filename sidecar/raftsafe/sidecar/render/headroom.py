"""Works out how much memory the template process may take before the container reaches its limit.

With cgroup v2, the kubelet has the kernel kill all of a container's processes together, whatever their oom_score_adj.
So a template must fail by its own limit first. The container's limit is read from its cgroup for each rendering,
because an annotation, a LimitRange or a resize can change it. pod_memory.py deals with the pod's limit.

https://docs.kernel.org/admin-guide/cgroup-v2.html#memory-interface-files
"""

import contextlib
from collections.abc import Mapping
from typing import Final

from raftsafe.sidecar.settings import notify_rule

_CGROUP: Final = "/sys/fs/cgroup"
_CGROUP_FILES: Final = (
    ("memory.max", "memory.stat", ("anon", "shmem", "kernel_stack", "pagetables", "slab_unreclaimable", "sock")),
    ("memory/memory.limit_in_bytes", "memory/memory.stat", ("total_rss", "total_shmem")),
)
"""For cgroup v2 and v1: the limit, the statistics, and those of them that the kernel cannot reclaim. The files of a
memory volume count as shmem.
"""
_KERNEL_BYTES: Final = 2 << 20
"""For page tables, and for the pages of code that are running."""
_SIDECAR_BYTES: Final = 3 << 20
"""For what the sidecar receives meanwhile, including the rendered files."""
_HTTP_BYTES: Final = 12 << 20
"""For the process of a notification or health check, which can start at any time. The rest of its size is shared."""
_ORDINARY_BYTES: Final = 6 << 20
"""What an ordinary template needs once Jinja2 is imported, besides six times the input."""


def allowance(free_bytes: int, input_bytes: int, sends_http: bool) -> int:
    """Return by how much the template process may grow, if the container has `free_bytes` left.

    In a small container, the reserves for the other processes give way to what an ordinary template needs.
    """
    usable = max(0, free_bytes - _KERNEL_BYTES)
    reserved = _SIDECAR_BYTES + (_HTTP_BYTES if sends_http else 0)
    return max(usable - reserved, min(usable, _ORDINARY_BYTES + 6 * input_bytes))


def data_limit(input_bytes: int, environment: Mapping[str, str]) -> int | None:
    """Return this process's RLIMIT_DATA, or None if the container has no known limit. Unlike the address space, that
    counts only private, writable memory, which is what the process can add to the container's.
    """
    if (free_bytes := _free_bytes()) is None:
        return None
    used = data_bytes()
    if used is None:
        return None
    return used + allowance(free_bytes, input_bytes, _sends_http(environment))


def data_bytes() -> int | None:
    """Return how much of its RLIMIT_DATA this process uses, or None if that is unknown."""
    with contextlib.suppress(OSError), open("/proc/self/status", encoding="ascii", errors="replace") as file:
        return next((int(line.split()[1]) << 10 for line in file if line.startswith("VmData:")), None)
    return None


def _sends_http(environment: Mapping[str, str]) -> bool:
    notify = notify_rule.parse(environment.get("SAFE_NOTIFY", ""))
    verify = notify_rule.parse_verify(environment.get("SAFE_VERIFY", ""))
    return bool(notify and notify.kind == "http") or isinstance(verify, notify_rule.VerifyRule)


def _free_bytes() -> int | None:
    """Return the container's limit less what it cannot give back, or None if the limit is unknown or "max"."""
    for limit_name, statistics_name, held in _CGROUP_FILES:
        with (
            contextlib.suppress(OSError, ValueError),
            open(f"{_CGROUP}/{limit_name}", encoding="ascii") as limit,
            open(f"{_CGROUP}/{statistics_name}", encoding="ascii") as statistics,
        ):
            return int(limit.read()) - sum(int(amount) for name, amount in map(str.split, statistics) if name in held)
    return None
