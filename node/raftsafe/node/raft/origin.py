"""Maintain the file `origin`, which shows at startup whether the volume is a copy (restores.py).

The file records its own *place*, in two ways. A copy of the files, such as Velero makes, gives it another creation
time. A snapshot of the disk keeps that time, but Kubernetes restores it into a new PersistentVolumeClaim. Either may be
unknown, and then shows nothing. Inode and device numbers are not used, because they can change at an ordinary mount.

A volume without an intact record counts as an original, like one that release 0.11.0 wrote. That release ignores the
file. Taking an original for a copy loses nothing: it joins again as a new member, or continues with the other copies.

    origin = msgpack (the fields of `Origin`) | crc32 (4)
"""

import contextlib
import ctypes
import logging
import os
import struct
import zlib
from pathlib import Path
from typing import Final, NamedTuple

from raftsafe.model.claim import claim_file
from raftsafe.node.raft import codec
from raftsafe.node.settings import Settings

NAME: Final = "origin"
# See statx(2). `os.statx` is missing from builds of Python for older C libraries.
_AT_EMPTY_PATH: Final = 0x1000
_STATX_BTIME: Final = 0x800
_STATX: Final = struct.Struct("=I76xqI164x")
"""The mask of the valid fields, and the seconds and nanoseconds of the creation time."""
log = logging.getLogger("raft")


class Origin(NamedTuple):
    """What a member has recorded about its volume."""

    member: str
    store: str
    is_copy: bool = False
    diverged: tuple[str, ...] = ()
    term_starts: tuple[tuple[int, int], ...] = ()
    """See `Log.term_starts`. With them, a diverged member is recognized after the log was compacted."""
    claim: str = ""
    """The UID of the PersistentVolumeClaim, or "" if it is unknown."""
    created_ns: int = 0
    """When the file was created, or 0 if the file system does not tell."""


def judge(recorded: Origin | None, found: Origin) -> Origin:
    """Return what is known about a volume now. `found` has its present member, store and place."""
    if recorded is None or recorded.member != found.member:
        return found
    places = (recorded.claim, found.claim), (recorded.created_ns, found.created_ns)
    has_moved = any(before and now and before != now for before, now in places)
    # `safe recover` makes a new store of a diverged member.
    diverged = recorded.diverged if recorded.store == found.store else ()
    claim = found.claim or recorded.claim
    return recorded._replace(store=found.store, is_copy=recorded.is_copy or has_moved, diverged=diverged, claim=claim)


def read(settings: Settings, member: str, store: str) -> Origin:
    """Return what the volume of `member` shows. This blocks."""
    found = Origin(member, store)
    with contextlib.suppress(OSError):  # outside Kubernetes, there is no claim
        found = found._replace(claim=claim_file(settings.identity_dir).read_text())
    try:
        with open(settings.data_dir / NAME, "rb") as file:
            return judge(_parse(file.read()), found._replace(created_ns=_created_ns(file.fileno())))
    except OSError:
        return found


def _parse(data: bytes) -> Origin | None:
    body = data[:-4]
    if not body or data[-4:] != _checksum(body):
        return None
    # A later release may append fields.
    return Origin(*codec.unpack(body)[: len(Origin._fields)])


def write(folder: Path, origin: Origin) -> None:
    """Replace the file atomically. This blocks. After an error, the earlier record stays.

    It is a new file each time, so that an older record is also recognized if it is copied over this one.
    """
    part = folder / f"{NAME}.new"
    try:
        part.unlink(missing_ok=True)
        with open(os.open(part, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file:
            body = codec.pack(tuple(origin._replace(created_ns=_created_ns(file.fileno()))))
            file.write(body + _checksum(body))
            file.flush()
            os.fsync(file.fileno())
        os.replace(part, folder / NAME)
    except OSError as error:
        log.warning("the file %s, by which a copy of this volume is recognized, was not written: %s", NAME, error)
        with contextlib.suppress(OSError):
            part.unlink(missing_ok=True)


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "big")


def _created_ns(handle: int) -> int:
    """Return when an open file was created, or 0 if that is unknown. No copying tool can set that time."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    result = ctypes.create_string_buffer(_STATX.size)
    if statx is None or statx(handle, b"", _AT_EMPTY_PATH, _STATX_BTIME, result) != 0:
        return 0
    mask, seconds, nanoseconds = _STATX.unpack(result.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0
