"""Where a store is and who we are; discovery.py finds that out.

A token comes from a file or a kubeconfig, never from the command line or the environment: both are seen by others.
"""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import Any, Protocol

from sidecar.settings import saved_text
from statefulset.client.errors import usage
from statefulset.installation import NAMESPACE
from statefulset.transport.http1 import Stream

DEV_CONTEXT = "safe-dev-"
"""What the contexts of a running `safe dev` begin with: one for each identity. No kubeconfig is asked for them."""
MAX_TOKEN = 16 << 10
"""Bytes; projected tokens have 1 to 2 KiB and the nodes refuse more than this."""
TUNNEL_NAME = "localhost"
"""Which name of its certificate a server shows through a tunnel: one that every node has."""


class Tunnel(Protocol):
    """The way to the servers through an API server (client/tunnel.py)."""

    @property
    def user(self) -> Any: ...
    def token(self) -> str: ...
    def pod_of(self, server: str) -> str: ...
    def dial(self, server: str, seconds: float) -> Stream: ...


@dataclasses.dataclass(frozen=True)
class ClusterOptions:
    """Which cluster is meant. `account`: "namespace/name" of a service account to act as. `explicit`: the caller has
    named the cluster, so nothing else will do, such as the pod's own socket."""

    context: str = ""
    namespace: str = NAMESPACE
    account: str = ""
    explicit: bool = False

    @property
    def is_dev(self) -> bool:
        """Whether the cluster that is named is the `safe dev` of this machine."""
        return self.context.startswith(DEV_CONTEXT)


@dataclasses.dataclass(frozen=True)
class Connection:
    """`servers` are base URLs without a slash at the end, at least one. Without `ca_file` and `ca` (PEM) the system's
    CAs count. `socket`: of the node in whose pod we run; it asks for no token, and the kernel tells it who we are.
    `notice`: what the caller should know of it, such as whose token is used."""

    servers: tuple[str, ...]
    ca_file: Path | None
    token_file: Path | None
    socket: Path | None = None
    ca: str = ""
    tunnel: Tunnel | None = None
    notice: str = ""

    def token(self) -> str:
        """The bearer token, read anew at each call, because the kubelet renews the file; "" where none is asked for.
        Raises ClientError (usage)."""
        if self.tunnel is not None:
            return self.tunnel.token()
        if self.token_file is None:
            return ""
        hint = f"SAFE_TOKEN_FILE is {self.token_file}; it must hold one token for the audience raftsafe-admin"
        try:
            with self.token_file.open("rb") as file:
                data = file.read(MAX_TOKEN * 4 + 1)  # UTF-32 has four bytes for each character
            text = saved_text.decode(data).strip()
        except OSError as error:
            raise usage(f"the token file cannot be read: {error.strerror}", hint) from None
        except saved_text.EncodingError:
            text = ""
        if not text.isascii() or not 0 < len(text) <= MAX_TOKEN or any(char <= " " or char == "\x7f" for char in text):
            raise usage("the token file does not hold one token", hint)
        return text
