"""What the listeners of a node speak TLS with, as its authorities are at the moment."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Sequence

from node.crypto.certs import Authority, client_context, renew, server_context
from node.crypto.rings import PEER_CA, SERVER_CA, Ring, Rings


class TlsContexts:
    """`names`: more names and addresses of the node's server leaf. `wall_ms`: the time at which leaves are issued."""

    def __init__(self, rings: Rings, node: str, names: Sequence[str], wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._peer_names, self._server_names = (node,), (node, *names)
        self._servers = _authority("server", rings[SERVER_CA])
        self.server = server_context(self._servers.issue(self._server_names, now_ms=self._wall_ms()))
        self._take_peers(rings[PEER_CA])

    def take(self, rings: Rings) -> None:
        """These authorities from now on. Connections that exist go on."""
        self._servers = _authority("server", rings[SERVER_CA])
        renew(self.server, self._servers.issue(self._server_names, now_ms=self._wall_ms()))
        self._take_peers(rings[PEER_CA])

    def _take_peers(self, ring: Ring) -> None:
        """New contexts, since nothing takes trust away from one."""
        self._peers = _authority("peer", ring)
        leaf = self._peers.issue(self._peer_names, now_ms=self._wall_ms())
        self._peer_server = server_context(leaf, ring.certificates)
        self._peer_client = client_context(ring.certificates, leaf)

    def peer_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """(for nodes that dial us, for those we dial)."""
        return self._peer_server, self._peer_client

    def renew(self) -> None:
        """New leaves, live."""
        peer = self._peers.issue(self._peer_names, now_ms=self._wall_ms())
        renew(self._peer_server, peer)
        renew(self._peer_client, peer)
        renew(self.server, self._servers.issue(self._server_names, now_ms=self._wall_ms()))


def _authority(role: str, ring: Ring) -> Authority:
    former = Authority(role, ring.older[0].private, ring.older[0].certificate) if ring.older else None
    return Authority(role, ring.current.private, ring.current.certificate, former)
