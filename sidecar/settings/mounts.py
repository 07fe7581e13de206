"""Whether a folder is in memory: the sidecar asks it of its target, and `safe dev` of the place that it gives one."""

from __future__ import annotations

import os
from typing import Final

MEMORY: Final = frozenset({"tmpfs", "ramfs"})
"""tmpfs may be swapped out; the kubelet refuses swap, or mounts tmpfs `noswap` where it allows it."""
MOUNTS: Final = "/proc/self/mountinfo"


def file_system(path: str | os.PathLike[str], mounts: str = MOUNTS) -> str:
    """The type of the file system that holds `path`, "" if the kernel does not say. Raises OSError.

    By device number rather than by the longest path: bind mounts and mounts on top of mounts cannot mislead that.
    Format: proc(5), field 3 is major:minor and the type is the first field after the lone "-".
    """
    device = os.stat(path).st_dev
    wanted = f"{os.major(device)}:{os.minor(device)}"
    with open(mounts, encoding="utf-8", errors="surrogateescape") as file:
        for line in file:
            before, dash, after = line.partition(" - ")
            words = before.split(" ")
            if dash and len(words) > 2 and words[2] == wanted:
                return after.split(" ")[0]
    return ""
