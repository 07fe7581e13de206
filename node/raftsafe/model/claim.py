"""Names the file in which a store pod's init container leaves the UID of the pod's PersistentVolumeClaim."""

from pathlib import Path


def claim_file(identity_dir: Path) -> Path:
    """Return the file's path. It is beside the identity, in the pod's memory, so no copy of the volume has it."""
    return identity_dir.with_name("claim")
