"""Finds the store. The sources are tried in this order:

1. The variables SAFE_SERVER, SAFE_CA_FILE and SAFE_TOKEN_FILE.
2. The admin socket of the store node in this pod.
3. A `safe dev` that this user runs on this host.
4. A kubeconfig.

If the last two both apply, the user must choose with --context.

The options --context, --store-namespace and --as-service-account skip to the kubeconfig, and conflict with SAFE_SERVER.
The variable SAFE_NAMESPACE alone does not change the order. The token of --as-service-account is valid for one hour.
"""

import dataclasses
import fcntl
import json
import os
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from raftsafe.client.connection import DEV_ADMIN_CONTEXT, ClusterOptions, Connection
from raftsafe.client.errors import ClientError, usage
from raftsafe.install.installation import NAMESPACE
from raftsafe.terminal import reader
lazy from raftsafe.client import tunnel  # most commands need no API server

SOCKET = Path("/run/raftsafe/admin/admin.sock")
"""The path of a store node's admin socket, as set by the manifests."""
SHM = Path("/dev/shm")  # noqa: S108 - memory, and the folder's owner and mode are checked
MEMORY_VARIABLE = "SAFE_DEV_MEMORY"
"""The variable that names another in-memory directory for `safe dev`. Discovery looks there too."""

_CONFIGURATION_HINT = (
    "use a kubeconfig; or set SAFE_SERVER (https://host:port, comma-separated), SAFE_CA_FILE and SAFE_TOKEN_FILE; or "
    "run `safe dev`"
)


def find(env: Mapping[str, str], uid: int, shm: Path = SHM, cluster: ClusterOptions | None = None) -> Connection:
    """Return the connection to the store, with a notice if the chosen store namespace has no effect on it.

    Pass None as `cluster` to never use a kubeconfig. Raises ClientError: usage, or with a kubeconfig also refused or
    unavailable.
    """
    connection = _find(env, uid, shm, cluster)
    if cluster is None or cluster.namespace == NAMESPACE or connection.tunnel is not None:
        return connection
    # In a pod, SAFE_NAMESPACE is the pod's own namespace and not a choice of the user, so it needs no notice.
    if connection.socket is not None or "KUBERNETES_SERVICE_HOST" in env:
        return connection
    store = "SAFE_SERVER" if env.get("SAFE_SERVER") else "`safe dev`"
    ignored = f"note: the store's namespace {cluster.namespace} is ignored, because this command uses {store}"
    return dataclasses.replace(connection, notice="\n".join(filter(None, (connection.notice, ignored))))


def _find(env: Mapping[str, str], uid: int, shm: Path, cluster: ClusterOptions | None) -> Connection:
    """Return the connection from the first source that applies, or from the cluster that the user named."""
    folder = dev_folder(env, uid, shm)
    if cluster is not None and cluster.explicit:
        if env.get("SAFE_SERVER"):
            # Choosing either one could reach a store that the user did not intend.
            raise usage(
                "both a cluster and SAFE_SERVER are specified", "unset SAFE_SERVER, or do not specify a cluster"
            )
        return _connect_to_dev(folder, uid, cluster.context) if cluster.is_dev else _connect_to_cluster(env, cluster)
    if env.get("SAFE_SERVER"):
        if not env.get("SAFE_TOKEN_FILE"):
            raise usage(
                "SAFE_TOKEN_FILE is not set", "set it to the file with your token for the audience raftsafe-admin"
            )
        ca_file = Path(env["SAFE_CA_FILE"]) if env.get("SAFE_CA_FILE") else None
        return _validated_connection(env["SAFE_SERVER"].split(","), ca_file, Path(env["SAFE_TOKEN_FILE"]))
    for key in ("SAFE_TOKEN_FILE", "SAFE_CA_FILE"):
        if env.get(key):
            # The user intends a real store, and falling back to `safe dev` would look like success.
            raise usage(f"{key} is set, but SAFE_SERVER is not", _CONFIGURATION_HINT)
    if (path := _admin_socket(env, uid)) is not None:
        return Connection(("http://localhost",), None, None, path)
    if cluster is not None and kubeconfig(env):
        if _dev_is_stopped(folder):
            return _connect_to_cluster(env, cluster)
        hint = f"choose one with --context or SAFE_CONTEXT: {DEV_ADMIN_CONTEXT}, or a context of your kubeconfig"
        raise usage("`safe dev` is running, and you have a kubeconfig too", hint)
    connection = _connect_to_dev(folder, uid)
    if _dev_is_stopped(folder):
        notice = f"note: the `safe dev` that created {folder} has exited; run it again, or remove that directory"
        connection = dataclasses.replace(connection, notice=notice)
    return connection


def dev_folder(env: Mapping[str, str], uid: int, shm: Path = SHM) -> Path:
    """Return the directory that this user's `safe dev` uses, whether or not it exists."""
    return Path(env.get(MEMORY_VARIABLE) or shm) / f"raftsafe-dev-{uid}"


def is_dev(connection: Connection, env: Mapping[str, str], uid: int) -> bool:
    """Return whether the connection is to this user's `safe dev`. With --dir, only its tokens are in its directory."""
    folder = dev_folder(env, uid)
    return any(file is not None and file.is_relative_to(folder) for file in (connection.ca_file, connection.token_file))


def _dev_is_stopped(folder: Path) -> bool:
    """Return whether no `safe dev` is running: its directory is missing, or was left behind by a killed process.

    A running `safe dev` holds a lock on the directory. This function takes that lock only for an instant, to test it.
    """
    try:
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except FileNotFoundError:
        return True
    except OSError:
        return False  # it belongs to another user, which `_require_private` reports
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError:
        return False
    finally:
        os.close(descriptor)
    return True


def kubeconfig(env: Mapping[str, str]) -> str:
    """Return KUBECONFIG unchanged if it is set, else the path of ~/.kube/config if that exists, else ""."""
    default = os.path.join(env.get("HOME") or "/nonexistent", ".kube", "config")
    return env.get("KUBECONFIG") or (default if os.path.exists(default) else "")


def dev_contexts(folder: Path, uid: int) -> frozenset[str]:
    """Return the contexts of the `safe dev` in this directory, or none if it cannot be used."""
    try:
        _require_private(folder, uid)
        return frozenset(_dev_settings(folder)["contexts"])
    except ClientError, OSError, reader.ReadError, ValueError, KeyError, TypeError:
        return frozenset()


def _dev_settings(folder: Path) -> Any:
    """Read the file in which `safe dev` publishes its servers, its CA file and the token file of each context."""
    return json.loads(reader.read(folder / "client.json", 1 << 20, "client.json"))


def _connect_to_cluster(env: Mapping[str, str], cluster: ClusterOptions) -> Connection:
    """Connect through the API server of the user's kubeconfig. Raises ClientError."""
    path = kubeconfig(env)
    if not path:
        hint = "set KUBECONFIG; the default is ~/.kube/config"
        if not (cluster.context or cluster.account):
            hint = (
                "a namespace before the command (--store-namespace) is where the store is installed; to list the "
                "secrets of a namespace, put it after the command: `list --namespace NAMESPACE`"
            )
        raise usage("there is no kubeconfig", hint)

    return tunnel.connect(path, cluster)


def _admin_socket(env: Mapping[str, str], uid: int) -> Path | None:
    """Return the admin socket of the store node in this pod, or None if there is none.

    Raises ClientError (usage) if SAFE_ADMIN_SOCKET names a missing path, or if the path is not this user's socket.
    """
    path = Path(env.get("SAFE_ADMIN_SOCKET") or SOCKET)
    try:
        status = path.lstat()
    except OSError as error:
        if env.get("SAFE_ADMIN_SOCKET"):
            hint = "check that this pod's node is running, and that you run as its user"
            raise usage(f"SAFE_ADMIN_SOCKET cannot be used: {error.strerror}", hint) from None
        return None
    if not stat.S_ISSOCK(status.st_mode) or uid not in (0, status.st_uid):
        hint = "SAFE_ADMIN_SOCKET is the socket of the node in this pod; run as its user, or as root in the pod"
        raise usage(f"{path} is not a socket that you own", hint)
    return path


def _require_private(folder: Path, uid: int) -> None:
    """Check that only this user can have created the directory, because everybody may write to /dev/shm.

    Raises OSError if it does not exist, and ClientError (usage) if it cannot be trusted.
    """
    status = folder.lstat()
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != uid or stat.S_IMODE(status.st_mode) != 0o700:
        raise usage(
            f"{folder} is not a directory that you own with mode 0700, so it is not trusted", _CONFIGURATION_HINT
        )


def _connect_to_dev(folder: Path, uid: int, context: str = "") -> Connection:
    """Return the connection to a `safe dev` for one of its contexts, by default the admin's. Raises ClientError."""
    try:
        _require_private(folder, uid)
    except OSError:
        message = "you have no `safe dev` running" if context else "no store is configured"
        raise usage(
            message, "run `safe dev`, which provides this context" if context else _CONFIGURATION_HINT
        ) from None
    unusable = usage(
        f"{folder}/client.json cannot be used", "wait if `safe dev` is still starting; if it has exited, run it again"
    )
    try:
        data = _dev_settings(folder)
        servers = data["servers"]
        ca_file = data["ca_file"]
        token_file = data["token_file"]
        contexts = dict(data.get("contexts", {}))
    except reader.ReadError, ValueError, KeyError, TypeError, AttributeError:
        raise unusable from None
    if context:
        if context not in contexts:
            raise usage(
                "`safe dev` has no context with that name", f"available contexts: {', '.join(sorted(contexts))}"
            )
        token_file = contexts[context]
    if not isinstance(servers, list) or not all(isinstance(value, str) for value in (*servers, ca_file, token_file)):
        raise unusable
    return _validated_connection(servers, folder / ca_file, folder / token_file)


def _validated_connection(servers: list[str], ca_file: Path | None, token_file: Path) -> Connection:
    """Validate the server URLs and the CA file, and return the connection. Raises ClientError (usage)."""
    urls = tuple(url.strip().rstrip("/") for url in servers if url.strip())
    for url in urls:
        try:
            parts = urlsplit(url)
            is_valid = (
                parts.scheme == "https" and parts.hostname and parts.port != 0 and not parts.path and "@" not in url
            )
        except ValueError:
            is_valid = False
        if not is_valid:
            raise usage("SAFE_SERVER is not of the form https://host:port", "for example, https://safe.example:8500")
    if not urls:
        raise usage("SAFE_SERVER lists no server", _CONFIGURATION_HINT)
    if ca_file is not None and str(ca_file) != reader.STDIN and not os.access(ca_file, os.R_OK):
        raise usage(
            f"the CA file {ca_file} cannot be read", "set SAFE_CA_FILE to the certificate of the store's server CA"
        )
    return Connection(urls, ca_file, token_file)
