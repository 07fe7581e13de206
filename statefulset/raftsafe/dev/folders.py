"""The directories of a development cluster.

- <tmpfs>/raftsafe-dev-<uid>/ has mode 0700, and holds identity/, issuer/, tokens/, contexts/, mounts/<workload>/,
  logs/, client.json and pid.
- <data>/<node>/ holds a node's encrypted data. <data> is a temporary directory, or --dir. With --dir, it also holds
  identity/ and dev.json.
"""

import contextlib
import json
import os
import subprocess
import uuid
from pathlib import Path

from raftsafe.client.connection import DEV_CONTEXT
from raftsafe.dev import claims, programs
from raftsafe.dev.errors import DevError
from raftsafe.dev.processes import bound

PRIVATE_PREFIX = "raftsafe-check-"
"""Starts the directory name of a cluster that can run beside `safe dev`."""


class Folders:
    """The directories of one run. open_() creates them, and close() removes them. `claim` is the locked directory in
    the tmpfs. `keep` is the descriptor that locks --dir, or None if the data is temporary.
    """

    def __init__(self, claim: claims.Claim, data: Path, keep: int | None) -> None:
        self.path = claim.path
        self.data = data
        self.identity = (data if keep is not None else claim.path) / "identity"
        """The root key and the CAs. With --dir they are kept beside the data, which cannot be decrypted without
        them.
        """
        self.logs = self._make_private("logs")
        self.mounts = self._make_private("mounts")
        self.tokens = self._make_private("tokens")
        self.contexts = self._make_private("contexts")
        """A token file for each built-in role, which `safe --context` can select."""
        self.issuer = claim.path / "issuer"
        self.admin_token = self.tokens / "admin"
        self.ca_file = self.identity / "server-ca.crt"
        self._claim = claim
        self._data_lock = keep
        """The descriptor that locks --dir, if that option is used."""

    def _make_private(self, name: str) -> Path:
        path = self.path / name
        path.mkdir(mode=0o700)
        return path

    def node_data(self, name: str) -> Path:
        """Return a node's data directory, and create it if necessary."""
        path = self.data / name
        path.mkdir(mode=0o700, exist_ok=True)
        return path

    def mount(self, name: str) -> Path:
        """Create an empty directory in memory for a sidecar's files."""
        path = self.mounts / name
        path.mkdir(mode=0o755)
        return path

    def make_identity(self) -> None:
        """Create the root key and the CAs, unless an earlier run created them. Raise DevError."""
        if (self.identity / "root.key").exists():
            return
        command = [*programs.command("safe-node"), "init-identity", str(self.identity), "--cluster", programs.CLUSTER]
        result = subprocess.run(
            bound(command), env=programs.clean(os.environ), capture_output=True, timeout=60, check=False
        )
        if result.returncode != 0:
            lines = (result.stderr or result.stdout).decode("utf-8", "replace").splitlines()[-20:]
            raise DevError(
                f"`safe-node init-identity` exited with code {result.returncode}", code="identity", details=tuple(lines)
            )

    def write_client_file(self, servers: tuple[str, ...]) -> None:
        """Write the file through which this user's `safe` commands find the cluster and its contexts."""
        client = {
            "servers": list(servers),
            "ca_file": str(self.ca_file),
            "token_file": str(self.admin_token),
            "contexts": {
                f"{DEV_CONTEXT}{file.name}": str(file) for file in [self.admin_token, *self.contexts.iterdir()]
            },
        }
        temporary = self.path / "client.json.new"
        temporary.write_text(json.dumps(client), "utf-8")
        temporary.rename(self.path / "client.json")

    def close(self) -> None:
        if self._data_lock is not None:
            with contextlib.suppress(OSError):
                os.close(self._data_lock)
            self._data_lock = None
        self._claim.release()

    def leftovers(self) -> list[str]:
        """Return the directories that close() should have removed, but that still exist."""
        # The identity is inside the data directory only with --dir, and that directory is meant to stay.
        places = [self.path] if self.identity.parent == self.data else [self.path, self.data]
        return [str(place) for place in places if place.exists()]


def open_(memory: Path, *, private: bool, keep: Path | None, nodes: int) -> Folders:
    """Lock a directory in the tmpfs `memory`, and prepare the data directory. Raise DevError.

    A `private` cluster gets a unique name, so that it can run beside `safe dev`. `keep` is the value of --dir.
    """
    claims.sweep(memory, f"{PRIVATE_PREFIX}{os.getuid()}-")
    name = f"{PRIVATE_PREFIX}{os.getuid()}-{uuid.uuid4().hex[:12]}" if private else f"raftsafe-dev-{os.getuid()}"
    claim = claims.claim(memory / name, unique=private)
    try:
        data_lock = None if keep is None else _lock_data_directory(keep, nodes)
        return Folders(claim, claim.data_folder() if keep is None else keep.absolute(), data_lock)
    except BaseException:
        claim.release()
        raise


def _lock_data_directory(path: Path, nodes: int) -> int:
    """Lock --dir, validate it, and return the lock's descriptor. Raise DevError."""
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        held = claims.lock(path)
        if held is None:
            raise DevError(f"--dir {path} is in use by another `safe dev`", code="running")
        try:
            _validate_data_directory(path, nodes)
        except BaseException:
            os.close(held)
            raise
    except OSError as error:
        raise DevError(f"--dir {path} cannot be used: {error.strerror}", code="folder") from None
    return held


def _validate_data_directory(path: Path, nodes: int) -> None:
    """Verify that --dir holds a cluster with this number of nodes, or mark it as one if it is empty."""
    file = path / "dev.json"
    if not file.exists():
        if any(path.iterdir()):
            raise DevError(f"--dir {path} is not empty, and was not created by `safe dev`", code="folder")
        file.write_text(json.dumps({"nodes": nodes}), "utf-8")
        return
    try:
        recorded_nodes = json.loads(file.read_text("utf-8"))["nodes"]
    except ValueError, KeyError, TypeError:
        example = json.dumps({"nodes": nodes})
        raise DevError(f"{file} is damaged; it should contain for example {example}", code="folder") from None
    if recorded_nodes != nodes:
        raise DevError(
            f"--dir {path} contains a cluster of {recorded_nodes} nodes: start it with --nodes {recorded_nodes}",
            code="folder",
        )
