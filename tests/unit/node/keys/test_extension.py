"""Nodes extend the certificates of the store's CAs before they end, and after they have ended."""

import base64
import ssl
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto import rings
from raftsafe.node.crypto.certs import client_context, new_authority
from raftsafe.node.crypto.identity import create_identity, load
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rings import PEER_CA, ROOT, SERVER_CA
from raftsafe.node.keys.identity_keeper import IdentityKeeper
from raftsafe.node.keys.node_keys import FolderKeeper, NodeKeys
from raftsafe.node.keys.rotator import KeyRotator
from raftsafe.node.store.store import Store

from ..crypto.handshakes import handshake
from .place import AUDIT, MARK, SECRET, Place

CLOCK, DAY_MS = SystemClock(), 86_400_000


def aged(folder: Path, days_left: int) -> NodeKeys:
    """Return the keys of a node whose CAs end in this many days."""
    create_identity(folder, "test")
    for kind in (PEER_CA, SERVER_CA):
        pems = new_authority(kind, CLOCK.wall_ms() - (3650 - days_left) * DAY_MS)
        for suffix, pem in zip(("key", "crt"), pems, strict=True):
            (folder / f"{kind}.{suffix}").unlink()
            (folder / f"{kind}.{suffix}").write_bytes(pem)
    return NodeKeys(folder, "safe-0", (), CLOCK.wall_ms)


def rotator(keys: NodeKeys, keeper: Any) -> KeyRotator:
    """Of a node that has no quorum, and so has applied nothing."""
    raft = SimpleNamespace(
        leading=False,
        erased=0,
        announce=lambda **parts: None,
        announcements=dict,
        status=lambda: SimpleNamespace(name="safe-0", voters=("safe-0",), learners=(), connected=()),
    )
    others: Any = raft, Store(), None, Keyring(keys.root, "test")
    return KeyRotator(keys, keeper, *others, CLOCK, "safe-0", 3600.0)


def days_left(pem: bytes) -> int:
    (certificate,) = client_context(pem).get_ca_certs()
    return round((ssl.cert_time_to_seconds(str(certificate["notAfter"])) - time.time()) / 86400)


@pytest.mark.parametrize(("before", "after"), [(366, 366), (364, 3650), (-400, 3650)])
async def test_cas_are_extended_once_within_a_year_of_their_end(tmp_path, before, after):
    keys = aged(tmp_path / "identity", before)
    old, node = keys.rings, rotator(keys, FolderKeeper(keys, CLOCK))
    await node._reconcile()
    await node._reconcile()
    stored = load(keys.folder)
    assert stored.revision == (before != after)
    assert [days_left(stored[kind].certificates) for kind in (PEER_CA, SERVER_CA)] == [after, after]
    assert all(stored.private(kind) == old.private(kind) for kind in rings.KINDS)
    assert handshake(keys.tls.server, client_context(stored[SERVER_CA].certificates), "safe-0")


async def test_clients_and_members_with_the_old_certificate_still_connect(tmp_path):
    keys = aged(tmp_path / "identity", 100)
    other = NodeKeys(keys.folder, "safe-1", (), CLOCK.wall_ms)
    await rotator(keys, FolderKeeper(keys, CLOCK))._reconcile()
    assert (keys.rings.revision, other.rings.revision) == (1, 0)
    assert handshake(keys.tls.server, client_context(other.rings[SERVER_CA].certificates), "safe-0")
    assert handshake(other.tls.server, client_context(keys.rings[SERVER_CA].certificates), "safe-1")
    assert handshake(keys.tls.peer_contexts()[0], other.tls.peer_contexts()[1], "safe-0")


def test_members_connect_after_the_peer_ca_has_ended_but_strangers_do_not(tmp_path):
    keys, stranger = aged(tmp_path / "identity", -400), aged(tmp_path / "stranger", -400)
    other = NodeKeys(keys.folder, "safe-1", (), CLOCK.wall_ms)
    assert handshake(keys.tls.peer_contexts()[0], other.tls.peer_contexts()[1], "safe-0")
    with pytest.raises(ssl.SSLError):
        handshake(keys.tls.peer_contexts()[0], stranger.tls.peer_contexts()[1], "safe-0")


def test_a_clock_that_is_years_ahead_does_not_make_the_ca_invalid(tmp_path):
    keys = aged(tmp_path / "identity", 3650)
    extended = keys.rings.with_extended_authorities(CLOCK.wall_ms() + 5000 * DAY_MS)
    assert extended.revision == 1
    assert handshake(keys.tls.server, client_context(extended[SERVER_CA].certificates), "safe-0")


def test_a_key_that_was_stored_without_the_kms_stays_exposed(tmp_path):
    extended = aged(tmp_path / "identity", 1).rings.with_kms(0).with_extended_authorities(CLOCK.wall_ms())
    assert set(extended.kms.exposed) == {extended[kind].current.id for kind in rings.KINDS}


async def test_the_extension_is_published_and_a_failure_is_logged_once_and_retried(tmp_path, caplog):
    place, keys = Place(tmp_path), aged(tmp_path / "aged", -1)
    node = rotator(keys, IdentityKeeper(place.api, "raftsafe", keys, CLOCK, AUDIT))
    try:
        place.server.away = True
        await node._reconcile()
        assert "cannot be extended yet" not in caplog.text
        await node._reconcile()
        await node._reconcile()
        assert caplog.text.count("cannot be extended yet") == 1 and keys.rings.revision == 0
        place.server.away = False
        await node._reconcile()
        assert days_left(base64.b64decode(place.held(SECRET)["peer-ca.crt"])) == 3650
        assert days_left(place.held(MARK)["ca.crt"].encode()) == 3650
        assert place.held(MARK)["root-key"] == keys.rings[ROOT].current.id and place.cluster.denied == []
    finally:
        await place.api.close()
        place.server.stop()
