"""Measures how much the pod's volume can hold. The store node uses this to decide which foreign secrets it sends.

Anyone can grant a foreign secret to this pod, so it must never keep the pod's own secrets from working.
"""

import contextlib
import os
from typing import Final, NamedTuple

from raftsafe.sidecar.settings.environment import Settings
from raftsafe.sidecar.settings.render_rules import ENV_PROGRAM
from raftsafe.sidecar.wire import names

RESERVED_PAGES: Final = 4
"""Pages reserved for the manifest and the status file, each of which exists twice during a swap."""
RESERVED_INODES: Final = 24
"""Inodes reserved for the sidecar's own files, links and directories."""
INODES_PER_RENDERED_FILE: Final = 9


class VolumeCapacity(NamedTuple):
    """The space for secrets in a pod's volume, and the secrets that have priority for it."""

    namespace: str = ""
    """The pod's namespace, or "" if unknown. No secret counts as foreign then."""
    named: frozenset[str] = frozenset()
    """The secrets that the pod's variables and rendered files name."""
    bytes: int = 0
    """The space for secrets, or 0 if unknown."""
    inodes: int = 0
    """The inodes for secrets, or 0 if unknown."""

    def is_foreign(self, name: str) -> bool:
        """Return whether the secret is from another namespace, and the pod does not name it."""
        return self.namespace not in ("", name.partition("/")[0]) and name not in self.named


UNKNOWN: Final = VolumeCapacity()


def measure(settings: Settings, namespace: str, named: frozenset[str]) -> VolumeCapacity:
    """Return the size of the volume, less reserves for rendered files and the sidecar's own files.

    The result does not depend on the current files, so all pods of a workload get the same secrets, also after a
    restart.
    """
    try:
        volume = os.statvfs(settings.target)
    except OSError:
        return VolumeCapacity(namespace, named)
    size = volume.f_blocks * volume.f_frsize
    page_bytes = volume.f_frsize
    # Each rendered file exists twice during a swap. Reserve a page for one that lists its secrets, and the size limit
    # for one that has all of them or replaces a Secret, but at most a quarter of the volume.
    sizes = (page_bytes if rule.secrets and not rule.replaces else names.MAX_SECRET_BYTES for rule in settings.render)
    rendered_bytes = 2 * sum(sizes)
    reserved = RESERVED_PAGES * page_bytes + min(rendered_bytes, size // 4)
    with contextlib.suppress(OSError):
        # A pod that gets secrets as variables also has the program that sets them in its volume.
        reserved += os.stat(f"{settings.target}/{ENV_PROGRAM}").st_size + page_bytes
    inodes = volume.f_files - RESERVED_INODES - INODES_PER_RENDERED_FILE * len(settings.render)
    # 0 means unknown, so a volume without free space reports 1.
    return VolumeCapacity(
        namespace, named, max(1, size - reserved) if size else 0, max(1, inodes) if volume.f_files else 0
    )
