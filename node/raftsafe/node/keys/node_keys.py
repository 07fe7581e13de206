"""Holds the keys that a running node uses, and keeps a copy of them in its identity directory.

Keys are rotated while the node runs, and `NodeKeys.activate` switches every user of them to a new revision at once.
"""

import contextlib
import fcntl
import logging
import os
import ssl
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, Protocol

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.ticks import until_tick
from raftsafe.node.crypto import identity, rings
from raftsafe.node.crypto.certs import Authority, client_context, ends_ms, extended_authority, renew, server_context
from raftsafe.node.crypto.rings import PEER_CA, ROOT, SEALING, SERVER_CA, Ring, Rings
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.crypto.sealing import SealKey

log = logging.getLogger("node.identity")

IdentityChange = Callable[[Rings], Rings]
"""Computes the next revision of the identity, or returns its argument if there is nothing to change."""
CONCURRENT_CHANGE_MESSAGE: Final = "the store's identity was modified concurrently"


class TlsContexts:
    """The TLS contexts of a node, with certificates from the current CAs.

    `names` are further DNS names and addresses for the server certificate. `wall_ms` gives the time of issue.
    """

    def __init__(self, rings: Rings, node: str, names: Sequence[str], wall_ms: Callable[[], int]) -> None:
        self._wall_ms = wall_ms
        self._peer_names = (node,)
        self._server_names = (node, *names)
        self._server_ca = _authority("server", rings[SERVER_CA])
        self.server = server_context(self._server_ca.issue(self._server_names, now_ms=self._wall_ms()))
        self._create_peer_contexts(rings[PEER_CA])

    def activate(self, rings: Rings) -> None:
        """Issue certificates from the CAs of a new revision of the identity. Open connections continue."""
        self._server_ca = _authority("server", rings[SERVER_CA])
        renew(self.server, self._server_ca.issue(self._server_names, now_ms=self._wall_ms()))
        self._create_peer_contexts(rings[PEER_CA])

    def _create_peer_contexts(self, ring: Ring) -> None:
        """Create the peer contexts. They are replaced, not updated, because a context cannot stop trusting a CA."""
        self._peer_ca = _authority("peer", ring)
        leaf = self._peer_ca.issue(self._peer_names, now_ms=self._wall_ms())
        # After the CA has ended, members must connect before they can store its extension with a KMS.
        current = extended_authority(ring.current.private, ring.current.certificate, self._wall_ms())
        trusted = current + b"".join(key.certificate for key in ring.keys[1:])
        self._peer_server = server_context(leaf, trusted)
        self._peer_client = client_context(trusted, leaf)

    def peer_contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """Return the contexts for incoming and for outgoing peer connections."""
        return self._peer_server, self._peer_client

    def renew(self) -> None:
        """Issue new certificates, and load them into the contexts that are in use."""
        peer = self._peer_ca.issue(self._peer_names, now_ms=self._wall_ms())
        renew(self._peer_server, peer)
        renew(self._peer_client, peer)
        renew(self.server, self._server_ca.issue(self._server_names, now_ms=self._wall_ms()))


def _authority(role: str, ring: Ring) -> Authority:
    """Return the current CA of a ring, cross-signed by its predecessor if that is not retired yet."""
    former = Authority(role, ring.older[0].private, ring.older[0].certificate) if ring.older else None
    return Authority(role, ring.current.private, ring.current.certificate, former)


class NodeKeys:
    """The keys of a running node, first loaded from `folder`. Raises Fatal if that has no valid identity."""

    def __init__(self, folder: Path, node: str, server_names: Sequence[str], wall_ms: Callable[[], int]) -> None:
        self.folder = folder
        self.rings = identity.load(folder)
        """The revision of the identity that this node uses."""
        self.root = RootKey(*self.rings.private(ROOT))
        """The root key, which protects the data keys and this node's files. `activate` updates it in place."""
        self.root.audit_key = self.rings.audit_key
        self.root.request_key = self.rings.request_key
        self.sealing = SealKey(*self.rings.private(SEALING))
        """The key that decrypts values from `safe seal`. `activate` updates it in place."""
        self.tls = TlsContexts(self.rings, node, server_names, wall_ms)
        self.saved_revision = 0
        """The revision that the directory is known to contain, with no key left from an earlier one."""
        self._failed_revision = 0
        """The last revision that could not be saved, so that the failure is logged only once."""
        self.save()  # An earlier process may have crashed while it wrote the directory.

    def activate(self, newer: Rings) -> None:
        """Use a new revision of the identity from now on, and save it for the next start."""
        self.rings = newer
        self.root.set_keys(*newer.private(ROOT))
        self.sealing.set_keys(*newer.private(SEALING))
        self.tls.activate(newer)
        self.save()
        log.info("loaded keys at revision %d, root key %s", newer.revision, self.root.id)

    def peer_ca_ends_ms(self) -> int:
        """Return when the current peer CA ends. No client sees its certificate."""
        return ends_ms(self.rings[PEER_CA].current.certificate)

    def save(self) -> None:
        """Write the identity to its directory, unless that is up to date. A failure is logged, and the next call
        retries.
        """
        revision = self.rings.revision
        if self.saved_revision == revision:
            return
        try:
            identity.store(self.folder, self.rings)
            self.saved_revision = revision
        except OSError as error:
            if self._failed_revision != revision:
                log.warning("the identity in %s cannot be updated: %s", self.folder, error.strerror)
            self._failed_revision = revision


class Keeper(Protocol):
    """The place where the nodes of a store share their identity: a Secret, or a directory."""

    async def load_newer(self) -> None:
        """Load the shared identity if it is newer than this node's. Never write to it."""
        ...

    async def reconcile(self) -> str | None:
        """Load a newer identity, and repair the shared copy if necessary. Return the problem that remains, if any."""
        ...

    async def change(self, step: IdentityChange) -> None:
        """Apply `step` to the identity, share the result and use it. Raises Retry, or Rejected from `step`."""
        ...

    def next_interval(self) -> float:
        """Return the seconds to wait before the next call of `reconcile`."""
        ...


class FolderKeeper:
    """A Keeper for stores outside Kubernetes. Nodes on one host share the directory; otherwise an operator copies
    it.
    """

    def __init__(self, keys: NodeKeys, clock: Clock) -> None:
        self._keys = keys
        self._clock = clock
        self._loaded_file = b""
        """The content of keys.json when it was last loaded."""

    async def reconcile(self) -> str | None:
        await self.load_newer()
        return None

    async def load_newer(self) -> None:
        """Load the identity from the directory if keys.json has changed and has a higher revision."""
        # The directory may be half copied. If it stays invalid, the next start reports that.
        with contextlib.suppress(FileNotFoundError, Fatal):
            if (data := (self._keys.folder / rings.FILE).read_bytes()) == self._loaded_file:
                return
            loaded = identity.load(self._keys.folder)
            if loaded.revision > self._keys.rings.revision:
                self._keys.activate(loaded)
            self._loaded_file = data

    async def change(self, step: IdentityChange) -> None:
        """Apply `step` to the identity under the directory's lock. Raises Retry if another node has changed it
        first.
        """
        with _locked(self._keys.folder):
            before = self._keys.rings
            await self.load_newer()
            if self._keys.rings is not before:
                raise Retry(CONCURRENT_CHANGE_MESSAGE, hint="try again")
            if (changed := step(before)) is not before:
                self._keys.activate(changed)

    def next_interval(self) -> float:
        return until_tick(self._clock.now(), 1.0)


@contextlib.contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Hold an exclusive lock on the directory. Raises Retry if another node has it."""
    handle = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    except BlockingIOError:
        raise Retry(CONCURRENT_CHANGE_MESSAGE, hint="try again") from None
    finally:
        os.close(handle)
