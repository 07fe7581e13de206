"""Prepares the target directory at startup: it must be in memory, and this process must be its only writer.

Plaintext must not reach a disk, so this is checked before anything is written. An unknown file system counts as a disk.
"""

import contextlib
import fcntl
import os
import stat
import sys
from typing import Final

from raftsafe.sidecar.files import tree
from raftsafe.sidecar.files.generations import GENERATION
from raftsafe.sidecar.files.tree import DIRECTORY_MODE, STATUS_TMP
from raftsafe.sidecar.settings.environment import ALLOW_DISK, SettingsError
from raftsafe.sidecar.settings.mounts import MEMORY, NOT_IN_MEMORY, file_system
from raftsafe.sidecar.settings.render_rules import ENV_PROGRAM


def prepare(target: str, allow_disk: bool) -> None:
    """Create the directory if it is missing. Raises SettingsError if it is not in memory or not writable."""
    nearest_existing = target
    try:
        # A directory that is still to be created will be on the file system of its nearest existing parent.
        while not os.path.lexists(nearest_existing):
            nearest_existing = os.path.dirname(nearest_existing.rstrip("/")) or "/"
        kind = file_system(nearest_existing)
        if kind not in MEMORY and not allow_disk:
            raise SettingsError(
                f"SAFE_TARGET {target} is on {kind or 'an unknown file system'}, {NOT_IN_MEMORY}:"
                f" mount an emptyDir with medium: Memory, or set SAFE_ALLOW_DISK={ALLOW_DISK}"
            )
        if nearest_existing != target:
            os.makedirs(target, exist_ok=True)
            # Keep an inherited setgid bit, which gives new files the directory's group.
            os.chmod(target, DIRECTORY_MODE | os.stat(target).st_mode & stat.S_ISGID)  # whatever the umask
        if not os.path.isdir(target) or not os.access(target, os.W_OK | os.X_OK):
            raise SettingsError(f"SAFE_TARGET {target} is not a directory that this user can write to")
    except OSError as error:
        raise SettingsError(f"SAFE_TARGET {target} cannot be used: {error.strerror}") from None


def are_symlinks_protected(target: str, setting: str = "/proc/sys/fs/protected_symlinks") -> bool:
    """Return whether Linux lets only this user follow the sidecar's links in `target`. False if unknown.

    That applies to a sticky, world-writable directory of another owner, which is how the kubelet mounts a memory
    volume: https://docs.kernel.org/admin-guide/sysctl/fs.html#protected-symlinks
    """
    sticky_and_writable = stat.S_ISVTX | stat.S_IWOTH
    with contextlib.suppress(OSError), open(setting, encoding="ascii") as file:
        status = os.stat(target)
        return (
            file.read(1) == "1"
            and status.st_mode & sticky_and_writable == sticky_and_writable
            and status.st_uid != os.geteuid()
        )
    return False


def check_group(target: str, group: int) -> None:
    """Verify at startup that files can get SAFE_FILE_GROUP. Hold lock() first. Raises SettingsError.

    It tries an empty file, because the result depends on group membership, CAP_CHOWN and the user namespace (chown(2)).
    """
    path = f"{target}/{STATUS_TMP}"  # recover() removes this path if the process is killed here
    try:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(path)
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        try:
            os.fchown(descriptor, -1, group)
        finally:
            os.close(descriptor)
            os.unlink(path)
    except OSError as error:
        raise SettingsError(
            f"SAFE_FILE_GROUP {group} cannot be set on files in {target} ({error.strerror}): make it the pod's "
            "fsGroup or one of its supplementalGroups, or omit it"
        ) from None


def check_owner(target: str) -> None:
    """Raise SettingsError if another user wrote a generation here. Hold lock() first.

    The sidecar could not remove revoked secrets from such a generation, so the application would keep reading them.
    """
    with os.scandir(target) as entries:
        for entry in entries:
            is_generation = GENERATION.fullmatch(entry.name) and entry.is_dir(follow_symlinks=False)
            if is_generation and not os.access(entry.path, os.W_OK | os.X_OK):
                owner = entry.stat(follow_symlinks=False).st_uid
                raise SettingsError(
                    f"SAFE_TARGET {target} was written by user {owner}, so user {os.geteuid()} could not remove "
                    "revoked secrets from it: use the same user for init and run (runAsUser)"
                )


def lock(target: str) -> int:
    """Lock the directory against other sidecars, and return the descriptor that holds the lock.

    Raises SettingsError if another process holds it. The lock is on the directory itself, and leaves no file behind.
    """
    descriptor = os.open(target, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise SettingsError(f"SAFE_TARGET {target} is being written by another safe-sidecar") from None
    return descriptor


LAUNCHER: Final = f"{sys.prefix}/libexec/safe-env"
"""The launcher's path in the image; see install/images/sidecar.Dockerfile."""


def place_launcher(target: str) -> None:
    """Copy the launcher, which passes secrets to a container's command as variables, into the volume.

    The application's image may have no program that could do that. Hold lock() first. Raises SettingsError.
    """
    temporary = f"{target}/{ENV_PROGRAM}_tmp"
    try:
        with open(LAUNCHER, "rb") as file:
            data = file.read()
        with contextlib.suppress(FileNotFoundError), open(f"{target}/{ENV_PROGRAM}", "rb") as file:
            if file.read() == data:
                return
        tree.make_directories(target)
        tree.discard(temporary)
        tree.write(temporary, data, 0o555)
        os.rename(temporary, f"{target}/{ENV_PROGRAM}")
    except OSError as error:
        raise SettingsError(f"SAFE_ENV: {LAUNCHER} cannot be copied to {target}: {error.strerror}") from None
