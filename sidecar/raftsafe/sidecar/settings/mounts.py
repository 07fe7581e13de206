"""Finds the file system type of a path. The sidecar and `safe dev` use it to check that a directory is in memory."""

import os
from typing import Final

MEMORY: Final = frozenset({"tmpfs", "ramfs"})
"""The file systems in memory. tmpfs can be swapped out, but the kubelet refuses swap or mounts tmpfs `noswap`."""
NOT_IN_MEMORY: Final = "not in memory"
"""`safe dev --check` looks for these words in the sidecar's log."""
MOUNTS: Final = "/proc/self/mountinfo"


def file_system(path: str | os.PathLike[str], mounts: str = MOUNTS) -> str:
    """Return the type of the file system that holds `path`, or "" if it is not listed. Raises OSError.

    The mount is matched by device number, which bind mounts and stacked mounts cannot mislead as they could a match by
    path. In mountinfo (proc(5)), field 3 is major:minor, and the type is the first field after the lone "-".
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
