"""Creates, validates and installs the files of an identity, in a directory that is held in memory.

Only `safe-node` knows the format of these files, so it is run as a subprocess to create and validate them.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.control.identity.decide import FILES, ROTATED_KEYS_FILE
from raftsafe.model.errors import NODE_ERROR

NODE_TIMEOUT_SECONDS: Final = 60
"""How long `safe-node` may take to generate or read an identity."""
MAX_FILE_BYTES: Final = 64 << 10
"""The maximum size of one file. A certificate has about 1 KiB."""
MEMORY_FILE_SYSTEMS: Final = ("tmpfs", "ramfs")


class FolderError(Exception):
    """An identity cannot be created, read or stored. `retry` is true if `safe-node` may succeed later."""

    def __init__(self, message: str, *, retry: bool = False) -> None:
        super().__init__(message)
        self.retry = retry


def require_memory(folder: Path) -> None:
    """Raise FolderError unless `folder` is on a memory-backed file system.

    The innermost mount that contains it decides, and the last one if several share a mount point. See mountinfo in
    proc(5).
    """
    innermost = ""
    file_system = "nothing"
    real_path = os.path.realpath(folder)
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        # The mount point is the fifth field before the separator, and the file system's type is the first after it.
        before, _, after = line.partition(" - ")
        mount_point = before.split()[4]
        if (real_path == mount_point or real_path.startswith(mount_point.rstrip("/") + "/")) and len(
            mount_point
        ) >= len(innermost):
            innermost = mount_point
            file_system = after.split()[0]
    if file_system not in MEMORY_FILE_SYSTEMS:
        raise FolderError(
            f"{folder} would be stored on {file_system}, not in memory: mount an emptyDir with medium Memory there"
        )


def generate(cluster: str, parent: Path) -> dict[str, bytes]:
    """Generate an identity and return its files. They are written to a temporary directory in `parent`."""
    with _temporary_directory(parent) as folder:
        run_node("init-identity", str(folder / "new"), "--cluster", cluster)
        files = {path.name: path.read_bytes() for path in (folder / "new").iterdir()}
    if set(files) != set(FILES):
        raise FolderError(
            f"safe-node created an identity with the files {', '.join(sorted(files))}; this program expects "
            "different ones"
        )
    return files


def inspect(files: Mapping[str, bytes], parent: Path) -> tuple[Sequence[str], str]:
    """Validate the files of an identity, using a temporary directory in `parent`.

    Return the IDs of its root keys, with the active one first, and "". If the files are invalid, return no IDs and the
    reason.
    """
    missing = [name for name in FILES if name not in files]
    if missing:
        return (), f"it lacks {', '.join(missing)}"
    if any(len(files.get(name, b"")) > MAX_FILE_BYTES for name in (*FILES, ROTATED_KEYS_FILE)):
        return (), f"a file is larger than {MAX_FILE_BYTES} bytes"
    with _temporary_directory(parent) as folder:
        _write(folder, files)
        try:
            description = json.loads(run_node("show-identity", str(folder)))
            return description.get("root_keys") or (description["root_key"],), ""
        except FolderError as error:
            return (), str(error)


def install(files: Mapping[str, bytes], folder: Path) -> None:
    """Install the files as the node's identity directory, replacing any from an earlier start of this pod."""
    with _temporary_directory(folder.parent) as building:
        _write(building, files)
        shutil.rmtree(folder, ignore_errors=True)
        os.rename(building, folder)


def has_data(folder: Path) -> bool:
    """Return whether a node has written to `folder`. A missing directory is a new volume, but an unreadable one raises
    FolderError.
    """
    try:
        return any(folder.iterdir())
    except FileNotFoundError:
        return False
    except OSError as error:
        raise FolderError(
            f"the volume at {folder} cannot be read: {error.strerror}. It must be readable by user {os.getuid()}"
        ) from None


@contextlib.contextmanager
def _temporary_directory(parent: Path) -> Iterator[Path]:
    """Create a temporary directory in `parent`, and remove it afterwards unless it was renamed."""
    folder = parent / f".identity.{os.getpid()}.{os.urandom(4).hex()}"
    try:
        folder.mkdir(mode=0o700)
        yield folder
    except OSError as error:
        raise FolderError(f"{parent} cannot be written: {error.strerror}") from None
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _write(folder: Path, files: Mapping[str, bytes]) -> None:
    """Write the identity's files so that only their owner can read them. Other entries are ignored."""
    for name in (*FILES, *({ROTATED_KEYS_FILE} & files.keys())):
        handle = os.open(folder / name, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
        with os.fdopen(handle, "wb") as file:
            file.write(files[name])


def run_node(*arguments: str, stdin: str = "") -> str:
    """Run `safe-node` and return its output. Raise FolderError with its error message, which holds no key."""
    command = [sys.executable, "-P", "-m", "raftsafe.node", *arguments]
    try:
        process = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=NODE_TIMEOUT_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        raise FolderError(f"safe-node {arguments[0]} did not exit within {NODE_TIMEOUT_SECONDS} s") from None
    if process.returncode != 0:
        error_lines = process.stderr.strip().splitlines()[:1] or ["it printed no error"]
        raise FolderError(error_lines[0].removeprefix(NODE_ERROR), retry=process.returncode == os.EX_TEMPFAIL)
    return process.stdout
