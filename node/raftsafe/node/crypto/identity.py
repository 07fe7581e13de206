"""Reads and writes a store's *identity*: a directory with the root key, the sealing key and the two CAs.

An identity is created once. Replacing the root key would make the existing data permanently unreadable, so a rotation
keeps the old and the new key side by side (rings.py).

`Rings` is an identity in memory. After the first rotation, keys.json (`rings.FILE`) holds all its keys.
"""

import contextlib
import errno
import fcntl
import hashlib
import os
import shutil
import ssl
from pathlib import Path
from typing import Any

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto import rings, rootkey, sealing
from raftsafe.node.crypto.certs import Authority, new_authority
from raftsafe.node.crypto.rings import PEER_CA, ROOT, SERVER_CA, Rings
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.crypto.sealing import SealKey


def create_identity(folder: Path, cluster: str) -> bool:
    """Create a new identity in `folder`. Return False, and change nothing, if the directory is not empty.

    The complete directory appears with one rename, so exactly one of two concurrent callers wins, and nobody sees a
    partial identity. It is durable when this returns. Even an incomplete identity is kept: it indicates a loss, and
    `load` reports what to restore. Raises Fatal if the directory cannot be written.
    """
    folder = Path(os.path.abspath(folder))
    staging = folder.with_name(f".{folder.name}.{os.getpid()}.{os.urandom(4).hex()}")
    try:
        if _has_entries(folder):
            return False
        staging.mkdir(parents=True, mode=0o700)
        try:
            _write_new_keys(staging, cluster)
            os.rename(staging, folder)  # Replaces an empty directory, and fails for any other.
        except BaseException:
            shutil.rmtree(staging, ignore_errors=True)
            raise
        _sync_directory(folder.parent)
    except OSError as error:
        if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
            return False
        raise Fatal(
            f"cannot write the identity directory {folder}: {error.strerror}",
            hint="specify a new directory inside one that this process can write to",
        ) from None
    return True


def _write_new_keys(folder: Path, cluster: str) -> None:
    """Generate all keys and CAs, and write them durably to `folder`."""
    _write_private_file(folder / rootkey.FILE, rootkey.new_root_key())
    _write_private_file(folder / sealing.FILE, sealing.new_seal_key())
    for role in ("peer", "server"):
        key, certificate = new_authority(f"{cluster} {role} CA")
        _write_private_file(folder / f"{role}-ca.key", key)
        _write_private_file(folder / f"{role}-ca.crt", certificate)
    _sync_directory(folder)


def _has_entries(folder: Path) -> bool:
    """Return whether the directory exists and is not empty."""
    try:
        return any(folder.iterdir())
    except FileNotFoundError:
        return False


def _write_private_file(path: Path, data: bytes) -> None:
    """Durably create a file that only its owner can read. Fails if the file exists."""
    handle = os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
    with os.fdopen(handle, "wb") as file:
        file.write(data)
        file.flush()
        os.fsync(file.fileno())


def _sync_directory(folder: Path) -> None:
    """Make the directory's entries durable. Syncing a file does not do that for its name."""
    handle = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def load(folder: Path) -> Rings:
    """Read and validate all keys of an identity. Raises Fatal if a file is missing, unreadable or inconsistent."""
    if not (folder / rings.FILE).exists():
        # Load each part first, because these errors name the file to restore.
        RootKey.load(folder)
        SealKey.load(folder)
        for role in ("peer", "server"):
            Authority.load(folder, role)
    try:
        names = [name for name in (*rings.FILES, rings.FILE) if (folder / name).exists()]
        return rings.read({name: (folder / name).read_bytes() for name in names})
    except OSError as error:
        raise Fatal(
            f"the identity in {folder} cannot be read: {error.strerror}",
            hint="restore the store's identity Secret",
        ) from None


def store(folder: Path, identity: Rings) -> None:
    """Update the files in `folder` to match `identity`. Raises OSError.

    keys.json is written first. It takes precedence over the other files, so a crash leaves a consistent identity.
    """
    files = identity.files()
    for name in sorted(files, key=lambda name: name != rings.FILE):
        path = folder / name
        with contextlib.suppress(FileNotFoundError):
            if path.read_bytes() == files[name]:
                continue
        _replace_file(path, files[name])
    for name in files:
        for temporary in folder.glob(f".{name}.*"):
            _remove_abandoned(temporary)
    _sync_directory(folder)


def _replace_file(path: Path, data: bytes) -> None:
    """Replace a file atomically. The temporary file is locked while in use, because nodes may share the directory."""
    temporary = path.with_name(f".{path.name}.{os.getpid()}.{os.urandom(4).hex()}")
    with os.fdopen(os.open(temporary, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(data)
        file.flush()
        os.fsync(file.fileno())
        os.replace(temporary, path)


def _remove_abandoned(temporary: Path) -> None:
    """Delete a temporary file that a crashed process left behind, because it may contain a retired key.

    An empty file is kept: it contains no key, and its writer may be about to lock it.
    """
    with contextlib.suppress(FileNotFoundError, BlockingIOError), temporary.open("rb") as file:
        if file.read(1):
            # This raises BlockingIOError if the writer is still running, and the file is then kept.
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            temporary.unlink()


def describe(folder: Path) -> dict[str, Any]:
    """Return the fingerprints of an identity, without revealing a key. Raises Fatal if a node could not start with it.

    `root_key` is the ID of the current root key, and `root_keys` lists all IDs if there are several. `peer_ca` and
    `server_ca` are the SHA-256 digests of the DER certificates, in hexadecimal.
    """
    identity = load(folder)
    fingerprints: dict[str, Any] = {"root_key": identity[ROOT].current.id}
    if len(identity[ROOT].keys) > 1:
        fingerprints["root_keys"] = [key.id for key in identity[ROOT].keys]
    for name, kind in (("peer_ca", PEER_CA), ("server_ca", SERVER_CA)):
        der = ssl.PEM_cert_to_DER_cert(identity[kind].current.certificate.decode("ascii").strip())
        fingerprints[name] = hashlib.sha256(der).hexdigest()
    return fingerprints
