"""Describes how to connect to a store and authenticate. discovery.py builds these values.

A token comes from a file or a kubeconfig, never from the command line or the environment, which others can see.
"""

import dataclasses
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol

from raftsafe.client.errors import reading, usage
from raftsafe.install.installation import NAMESPACE
from raftsafe.kube.transport.stream import Stream
from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import reader

DEV_CONTEXT = "safe-dev-"
"""The prefix of the contexts of a running `safe dev`, one per identity. They are not in any kubeconfig."""
DEV_ADMIN_CONTEXT = f"{DEV_CONTEXT}admin"
MAX_TOKEN_BYTES = 16 << 10
"""Projected tokens have 1 to 2 KiB, and the nodes reject tokens that are larger than this."""
MAX_CA_BYTES = 16 << 20
"""For comparison, a bundle of all public CAs has about 250 KiB."""
CA_HINT = "SAFE_CA_FILE must be a PEM file with the certificate of the store's server CA"
TUNNEL_NAME = "localhost"
"""The host name that is verified through a tunnel. Every node's certificate includes it."""


class Tunnel(Protocol):
    """Access to the store nodes through the Kubernetes API server, implemented in tunnel.py."""

    @property
    def user(self) -> Any: ...  # the kubeconfig's user, for other requests to the API server
    @property
    def namespace(self) -> str: ...
    def token(self) -> str: ...
    def replaces(self, token: str) -> bool: ...  # whether `token()` has another, now that a node has rejected this one
    def pod_of(self, server: str) -> str: ...
    def dial(self, server: str, seconds: float) -> Stream: ...


@dataclasses.dataclass(frozen=True)
class ClusterOptions:
    """Selects the cluster, the store and the identity to use."""

    context: str = ""
    namespace: str = NAMESPACE
    account: str = ""
    """The service account to act as, as "namespace/name"."""
    explicit: bool = False
    """Whether the caller named the cluster. If so, there is no fallback, such as to the pod's socket."""

    @property
    def is_dev(self) -> bool:
        """Whether the context belongs to a local `safe dev`."""
        return self.context.startswith(DEV_CONTEXT)


@dataclasses.dataclass(frozen=True)
class Connection:
    """The addresses of a store, and the credentials for it."""

    servers: tuple[str, ...]
    """At least one base URL, without a trailing slash."""
    ca_file: Path | None
    token_file: Path | None
    socket: Path | None = None
    """The admin socket of the store node in this pod. It needs no token: the kernel identifies the caller."""
    ca: str = ""
    """The CA certificates as PEM. Without these and `ca_file`, the system's CAs are trusted."""
    tunnel: Tunnel | None = None
    notice: str = ""
    """A note to show to the user, such as whose token is used."""
    addresses: Mapping[str, str] = dataclasses.field(default_factory=dict, hash=False)
    """By host name, the IP address to use instead of a DNS lookup. TLS still verifies the name."""

    def ca_content(self) -> bytes:
        """Return the current content of `ca_file`, or b"" if there is none. Raises ClientError (usage)."""
        with reading(CA_HINT):
            return reader.setting(self.ca_file, MAX_CA_BYTES, "the CA file") if self.ca_file else b""

    def token(self) -> str:
        """Return the bearer token, or "" if none is needed. Raises ClientError (usage).

        The file is read on every call, because the kubelet renews it.
        """
        if self.tunnel is not None:
            return self.tunnel.token()
        if self.token_file is None:
            return ""
        hint = f"SAFE_TOKEN_FILE is {self.token_file}; it must contain one token for the audience raftsafe-admin"
        try:
            with reading(hint):  # the limit allows for white space around the token
                text = saved_text.decode(reader.setting(self.token_file, MAX_TOKEN_BYTES * 2, "the token file")).strip()
        except saved_text.EncodingError as error:
            raise usage(f"the token file {error}", error.hint) from None
        if (
            not text.isascii()
            or not 0 < len(text) <= MAX_TOKEN_BYTES
            or any(char <= " " or char == "\x7f" for char in text)
        ):
            raise usage("the token file does not contain exactly one token", hint)
        return text
