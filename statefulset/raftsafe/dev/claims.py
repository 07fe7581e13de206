"""Find a tmpfs, and lock a private directory in it for one run.

Secret values may be written only to memory. A user can run one `safe dev` at a time, and each run removes its own files
and those that a killed run left behind.
"""

import contextlib
import fcntl
import os
import shutil
import stat
import tempfile
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from raftsafe.client import discovery
from raftsafe.dev.errors import DevError
from raftsafe.sidecar.settings.mounts import MEMORY, MOUNTS, file_system

MIN_FREE_BYTES: Final = 16 << 20
"""Free space that the tmpfs needs: four logs of at most 2 MiB, and a few generations of one workload's secrets. A check
uses 4 MiB. Twice this amount fits in a container's 64 MiB /dev/shm, so a check can run beside `safe dev`.
"""
MAX_LOCK_ATTEMPTS: Final = 50
LOCK_RETRY_SECONDS: Final = 0.02
DATA_PREFIX: Final = "raftsafe-dev-data-"
LOW_SPACE_PREFIX: Final = "has only"
MEMORY_VARIABLE: Final = discovery.MEMORY_VARIABLE


def _tmpfs_problem(path: Path, mounts: str) -> str:
    """Return why secrets cannot be written below `path`, or "" if they can."""
    try:
        kind = file_system(path, mounts)
        usage = os.statvfs(path)
    except OSError as error:
        return (error.strerror or "unusable").lower()
    if kind not in MEMORY:
        return f"is {kind or 'an unknown file system'}, not tmpfs"
    if not os.access(path, os.W_OK | os.X_OK):
        return "is not writable"
    free_bytes = usage.f_bavail * usage.f_frsize
    return (
        ""
        if free_bytes >= MIN_FREE_BYTES
        else f"{LOW_SPACE_PREFIX} {free_bytes >> 20} MiB free, {MIN_FREE_BYTES >> 20} are needed"
    )


def candidates(env: Mapping[str, str]) -> list[Path]:
    """Return the paths that may be a tmpfs that any user can write to. /dev/shm comes first, because `safe` looks
    there. If SAFE_DEV_MEMORY is set, it is the only candidate.
    """
    if env.get(MEMORY_VARIABLE):
        return [Path(env[MEMORY_VARIABLE])]
    runtime = env.get("XDG_RUNTIME_DIR", "")
    return [Path("/dev/shm"), *([Path(runtime)] if runtime.startswith("/") else [])]  # noqa: S108 - it is checked


def find_memory(places: Iterable[Path], mounts: str = MOUNTS, *, chosen: bool = False) -> Path:
    """Return the first of `places` that is a writable tmpfs with enough free space.

    Raise DevError with the problem of each place if there is none. `chosen` is true if the places come from
    SAFE_DEV_MEMORY, which changes the hint.
    """
    problems = []
    any_full = False
    for place in places:
        reason = _tmpfs_problem(place, mounts)
        if not reason:
            return place
        is_full = reason.startswith(LOW_SPACE_PREFIX)
        problems.append(f"{place} {reason}" if is_full else f"{place}: {reason}")
        any_full = any_full or is_full
    summary = "; ".join(problems)
    if any_full:
        alternative = f"set {MEMORY_VARIABLE} to another tmpfs" + (", or unset it" if chosen else "")
        raise DevError(f"{summary}: free some space, or {alternative}", code="no_room")
    remedy = (
        f"set {MEMORY_VARIABLE} to one, or unset it" if chosen else "mount one there, or set XDG_RUNTIME_DIR to one"
    )
    raise DevError(f"there is no tmpfs to write secrets to ({summary}): {remedy}", code="no_tmpfs")


class Claim:
    """A directory that this process owns until release(). The kernel drops the lock if the process dies."""

    def __init__(self, path: Path, descriptor: int) -> None:
        self.path = path
        self._descriptor = descriptor
        """The open directory, which holds the lock. It is -1 after release()."""

    def data_folder(self) -> Path:
        """Create a directory for the nodes' data, and record it, so that the next run can remove it after a crash."""
        path = Path(tempfile.mkdtemp(prefix=DATA_PREFIX, dir=_temporary_disk_directory()))
        with (self.path / "data-folder").open("a", encoding="utf-8") as file:
            file.write(f"{path}\n")
        return path

    def clean(self) -> None:
        """Remove the directory's contents, and the data directories that are recorded in it."""
        with contextlib.suppress(OSError, UnicodeDecodeError):
            for line in (self.path / "data-folder").read_text("utf-8").splitlines():
                _remove_data(Path(line))
        for entry in os.scandir(self.path):
            if entry.is_dir(follow_symlinks=False):
                shutil.rmtree(entry.path, ignore_errors=True)
            else:
                with contextlib.suppress(OSError):
                    os.unlink(entry.path)

    def release(self) -> None:
        """Remove the directory, and release the lock."""
        if self._descriptor < 0:
            return
        self.clean()
        with contextlib.suppress(OSError):
            self.path.rmdir()
        os.close(self._descriptor)
        self._descriptor = -1


def _temporary_disk_directory() -> str:
    """Return a directory for temporary files, preferably on a disk, so that the nodes' fsync has a realistic cost."""
    usual = tempfile.gettempdir()
    for place in (usual, "/var/tmp"):  # noqa: S108 - mkdtemp makes a private folder there
        with contextlib.suppress(OSError):
            if file_system(Path(place)) not in MEMORY and os.access(place, os.W_OK | os.X_OK):
                return place
    return usual


def _remove_data(path: Path) -> None:
    """Remove a recorded data directory, but only if its name and owner show that `safe dev` created it."""
    with contextlib.suppress(OSError):
        status = path.lstat()
        if path.name.startswith(DATA_PREFIX) and stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid():
            shutil.rmtree(path, ignore_errors=True)


def lock(path: Path) -> int | None:
    """Lock a directory and return the descriptor, or None if another process holds the lock. Raise OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return None
    return descriptor


def claim(path: Path, *, unique: bool = False) -> Claim:
    """Create and lock the private directory `path`, or take it over from a run that has ended.

    Raise DevError if another run holds it. If the name is `unique` to this run, only a concurrent sweep() can hold the
    lock, so wait for it instead.
    """
    for _ in range(MAX_LOCK_ATTEMPTS):  # the previous run may be removing it right now
        with contextlib.suppress(FileExistsError):
            path.mkdir(0o700)
        try:
            descriptor = lock(path)
        except FileNotFoundError:
            continue
        except OSError as error:
            raise DevError(f"{path} cannot be replaced: {error.strerror}", code="folder") from None
        if descriptor is None and unique:
            time.sleep(LOCK_RETRY_SECONDS)
            continue
        if descriptor is None:
            raise DevError(
                f"this user already has a `safe dev` running{_describe_holder(path)}: stop it first", code="running"
            )
        status = os.fstat(descriptor)
        if status.st_uid != os.getuid():
            os.close(descriptor)
            raise DevError(f"{path} belongs to another user: remove it first", code="folder")
        with contextlib.suppress(FileNotFoundError):
            # The previous run may have removed the directory before we got the lock. Use it only if `path` still leads
            # to the one that we locked, and try again otherwise.
            if path.lstat().st_ino == status.st_ino:
                os.fchmod(descriptor, 0o700)
                claimed = Claim(path, descriptor)
                claimed.clean()
                (path / "pid").write_text(f"{os.getpid()}\n", "ascii")
                return claimed
        os.close(descriptor)
    raise DevError(f"{path} keeps appearing and disappearing: is something else using it?", code="folder")


def _describe_holder(path: Path) -> str:
    """Return " (process PID)" for the run that holds `path`, or "" if that is unknown."""
    try:
        return f" (process {int((path / 'pid').read_text('ascii'))})"
    except OSError, ValueError:
        return ""


def sweep(memory: Path, prefix: str) -> None:
    """Remove this user's directories that start with `prefix` and are not locked. Killed checks leave them behind."""
    for path in memory.glob(f"{prefix}*"):
        with contextlib.suppress(OSError):
            if path.lstat().st_uid == os.getuid() and (descriptor := lock(path)) is not None:
                Claim(path, descriptor).release()
