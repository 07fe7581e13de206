"""Supports the admin API on a Unix socket inside the pod, for when tokens, RBAC or the API server do not work.

Anyone who can run a process as this user in this pod can already read the root key from its files, so the socket
exposes nothing more, and its use is audited. It must be in a directory that no other user can reach or replace. The
caller's identity comes only from the kernel.
"""

import dataclasses
import os
import socket
import stat
import struct
from pathlib import Path
from typing import Final

from aiohttp import web

from raftsafe.model.errors import Fatal

SOCKET_MODE: Final = 0o600
_UCRED: Final = struct.Struct("3i")
"""struct ucred of unix(7): pid, uid, gid."""


@dataclasses.dataclass(frozen=True, slots=True)
class ClientProcess:
    """The process at the other end of the socket."""

    pid: int
    """The process ID, or 0 if the process is in another PID namespace."""
    uid: int

    @property
    def trusted(self) -> bool:
        """Return whether the process runs as this node's user or as root."""
        return self.uid in (0, os.geteuid())


def client_process(request: web.BaseRequest) -> ClientProcess | None:
    """Return the calling process as the kernel reports it (SO_PEERCRED), or None if this is not a Unix socket."""
    transport = request.transport
    if transport is None or transport.get_extra_info("sslcontext") is not None:
        return None  # the common case: a TLS connection, which the Unix socket never is
    sock = transport.get_extra_info("socket")
    if sock is None or sock.family != socket.AF_UNIX:
        return None
    pid, uid, _gid = _UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return ClientProcess(pid, uid)


def prepare_directory(path: Path) -> None:
    """Create or verify the socket's directory, which only this user may access. Raises Fatal if that fails.

    The directory's mode protects the socket between binding it and setting its own mode.
    """
    directory = path.parent
    try:
        directory.mkdir(mode=0o700, exist_ok=True)
        status = directory.lstat()
        is_private = stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o077
        reason = f"{directory} is not a directory that this user owns with mode 0700"
    except OSError as error:
        is_private = False
        reason = f"{directory} cannot be created: {error.strerror}"
    if not is_private:
        raise Fatal(
            f"SAFE_ADMIN_SOCKET: {reason}",
            hint="use a path in a subdirectory of a writable directory; the subdirectory is created",
        )
    if path.exists() and not path.is_socket():
        raise Fatal(f"SAFE_ADMIN_SOCKET: {path} exists and is not a socket", hint="use another path")
