"""Finds out whether the kernel can write this process's memory to swap. Store nodes and safe-control ask too."""

from typing import Final

SWAPS = "/proc/swaps"
CGROUP = "/sys/fs/cgroup"
MEMBERSHIP = "/proc/self/cgroup"
REMEDY: Final = "set this container's memory request equal to its limit"
"""The kubelet gives such a container no swap, with cgroup v2."""


def can_be_swapped() -> bool:
    """Return whether the machine has swap, and the process's cgroup is not known to forbid its use.

    Only cgroup v2 can forbid it. The limits of v1 do not apply when the whole machine is short of memory.
    """
    # The first line is a header, and each further line is a swap area (proc(5)).
    if len(_lines(SWAPS)) <= 1:
        return False
    # A container sees its own cgroup as the root, unless it is privileged. The limit of each ancestor applies too.
    own = next((line.removeprefix("0::") for line in _lines(MEMBERSHIP) if line.startswith("0::")), "")
    directory = CGROUP
    for part in own.split("/"):
        directory += f"{part}/"
        if _lines(f"{directory}memory.swap.max") == ["0"]:
            return False
    return True


def _lines(path: str) -> list[str]:
    try:
        with open(path, encoding="utf-8", errors="surrogateescape") as file:
            return file.read().splitlines()
    except OSError:
        return []
