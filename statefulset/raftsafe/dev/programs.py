"""Build the command lines and environments of raftsafe's programs, as a pod spec would.

SAFE_* variables from the user's shell belong to another store, and are not passed on.
"""

import contextlib
import os
import shlex
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from raftsafe.dev.issuer import NODE_TOKEN
from raftsafe.dev.ports import HOST, NodePorts, Ports
from raftsafe.install.installation import pod_names

MODULES: Final = {"safe": "raftsafe.cli", "safe-node": "raftsafe.node", "safe-sidecar": "raftsafe.sidecar"}

CLUSTER: Final = "raftsafe-dev"
TUNABLE: Final = (
    "SAFE_ADMIN_RATE",
    "SAFE_AUDIT_FILE",
    "SAFE_DISK_STALL",
    "SAFE_ELECTION",
    "SAFE_ERASE_EVERY",
    "SAFE_HEARTBEAT",
    "SAFE_LOG_LEVEL",
    "SAFE_QUOTA",
    "SAFE_REQUIRE_POD_TOKENS",
    "SAFE_REVIEW_GRACE",
    "SAFE_SCRUB_EVERY",
    "SAFE_LEVEL_AFTER",
    "SAFE_RETIRE_AFTER",
    "SAFE_SNAPSHOT_BYTES",
    "SAFE_STRICT_REVEAL",
)
"""The node settings that a developer may override: all except those for addresses, paths and trust."""
MARK: Final = "SAFE_DEV_HOME"
"""Every process of the cluster has this variable, so that leftover processes can be identified."""


def command(name: str) -> tuple[str, ...]:
    """Return the command for a program: the executable beside this interpreter, or else `python -m` with its module."""
    beside = Path(sys.executable).with_name(name)
    if os.access(beside, os.X_OK):
        return (str(beside),)
    return (sys.executable, "-P", "-m", MODULES[name])


def invocation(called: str) -> str:
    """Return what the user must type to run this `safe`, whose argv[0] is `called`.

    That is the bare name if PATH leads to the same file. Otherwise it is a path, relative if the file is below the
    current directory.
    """
    if Path(called).name == "__main__.py":
        return f"{shlex.quote(sys.executable)} -P -m {MODULES['safe']}"
    found_on_path = shutil.which("safe")
    with contextlib.suppress(OSError):
        if found_on_path is not None and os.path.samefile(found_on_path, called):
            return "safe"
    path = os.path.abspath(called)
    if Path(path).is_relative_to(Path.cwd()):
        called = os.path.relpath(path)
    # A bare file name needs "./", or the shell would look for it in PATH.
    return shlex.quote(called if os.sep in called else os.path.join(os.curdir, called))


def clean(env: Mapping[str, str]) -> dict[str, str]:
    """Return the environment without SAFE_* variables."""
    return {key: text for key, text in env.items() if not key.startswith("SAFE_")}


def node_env(name: str, ports: Ports, data: Path, identity: Path, issuer: str, issuer_ca: Path) -> dict[str, str]:
    """Return the settings of one node; see node/settings.py."""
    names = pod_names(len(ports.nodes))
    own = ports.nodes[names.index(name)]
    return {
        "SAFE_NAME": name,
        "SAFE_CLUSTER": CLUSTER,
        "SAFE_PEERS": ",".join(
            f"{peer}={HOST}:{peer_ports.peer}" for peer, peer_ports in zip(names, ports.nodes, strict=True)
        ),
        "SAFE_PEER_LISTEN": f"{HOST}:{own.peer}",
        "SAFE_DELIVERY_LISTEN": f"{HOST}:{own.delivery}",
        "SAFE_ADMIN_LISTEN": f"{HOST}:{own.admin}",
        "SAFE_ADMIN_SOCKET": str(admin_socket(issuer_ca, name)),
        "SAFE_SERVER_NAMES": f"localhost,{HOST}",
        "SAFE_DATA_DIR": str(data),
        "SAFE_IDENTITY_DIR": str(identity),
        "SAFE_API_SERVER": issuer,
        "SAFE_API_CA": str(issuer_ca),
        "SAFE_API_TOKEN_FILE": str(issuer_ca.with_name(NODE_TOKEN)),
    }


def admin_socket(issuer_ca: Path, name: str) -> Path:
    """Return the path of a node's admin socket, which is in memory beside the issuer's files."""
    return issuer_ca.with_name(f"admin-{name}") / "admin.sock"


def server(ports: NodePorts) -> str:
    """Return the URL of a node's admin API."""
    return f"https://{HOST}:{ports.admin}"


def sidecar_env(
    ports: Ports, ca_file: Path, token_file: Path, target: Path, pod: str, want: Sequence[str] = ()
) -> dict[str, str]:
    """Return the settings of one sidecar; see sidecar/settings/environment.py."""
    return {
        "SAFE_NODES": ",".join(f"{HOST}:{node.delivery}" for node in ports.nodes),
        "SAFE_CA_FILE": str(ca_file),
        "SAFE_TOKEN_FILE": str(token_file),
        "SAFE_TARGET": str(target),
        "SAFE_POD": pod,
        "SAFE_SECRETS": ",".join(want),
    }
