"""During a key rotation, each step decrypts what the previous one encrypted, and can resume from stored data."""

import ssl
from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal, Rejected
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.crypto import rings
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.identity import load, store
from raftsafe.node.crypto.rings import KINDS, PEER_CA, ROOT, SEALING, SERVER_CA, Rings
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.keys.node_keys import TlsContexts

from .handshakes import handshake

NOW = SystemClock().wall_ms


@pytest.fixture
def first(identity: Path) -> Rings:
    return load(identity)


@pytest.mark.parametrize("kind", KINDS)
def test_identity_can_be_read_at_each_step_of_a_rotation(first: Rings, kind: str, tmp_path: Path) -> None:
    assert first.revision == 0 and rings.FILE not in first.files()
    begun = first.with_next_key(kind, 1000)
    turned = begun.with_next_key_current(kind, 2000)
    assert (
        begun.with_next_key(kind, 1) is begun
        and first.with_next_key_current(kind, 1) is first
        and first.retired(kind) is first
    )
    assert begun[kind].current == first[kind].current and turned[kind].older == (first[kind].current,)
    assert (turned[kind].current.made_ms, turned[kind].current.since_ms) == (1000, 2000)
    for step in (begun, turned, turned.retired(kind)):
        store(tmp_path, step)
        assert load(tmp_path) == step and step.revision > first.revision
        assert all(path.stat().st_mode & 0o077 == 0 for path in tmp_path.iterdir())
        # A crash after the first file.
        for name in rings.FILES:
            (tmp_path / name).unlink()
        assert load(tmp_path) == step
    assert (step.audit_key, step.request_key) == (first.audit_key, first.request_key)


def test_new_rotation_needs_the_old_key_retired_except_for_sealing_keys(first: Rings) -> None:
    turned = first.with_next_key(ROOT, 1).with_next_key_current(ROOT, 2)
    with pytest.raises(Rejected, match="not finished") as caught:
        turned.with_next_key(ROOT, 3)
    assert "safe keys retire root" in caught.value.hint
    sealing = first
    for _ in range(3):
        sealing = sealing.with_next_key(SEALING, 1).with_next_key_current(SEALING, 2)
    assert len(sealing[SEALING].older) == 3


def test_damaged_identity_is_reported_without_showing_a_key(first: Rings) -> None:
    files = first.with_next_key(ROOT, 1).files()
    for wrong in (b"", b"{}", files[rings.FILE][:-9], files[rings.FILE].replace(b'"key"', b'"kee"')):
        with pytest.raises(Fatal, match=r"keys\.json of the identity is damaged"):
            rings.read(files | {rings.FILE: wrong})
    newer = files[rings.FILE].replace(b'"format": 1', b'"format": 3').replace(b'"key"', b'"kee"')
    with pytest.raises(Fatal, match="a format that this version does not support"):
        rings.read(files | {rings.FILE: newer})
    assert first[ROOT].current.private.hex() not in repr(first) and "PRIVATE" not in repr(first)


def test_rewrapped_file_key_stays_the_same(first: Rings) -> None:
    begun = first.with_next_key(ROOT, 1)
    root = RootKey(*begun.private(ROOT))
    keys = FileKeys(root, "c1")
    header, cipher = keys.create("wal")
    sealed = cipher.seal(0, b"record")
    assert keys.renew("wal", header) == header
    root.set_keys(*begun.with_next_key_current(ROOT, 2).private(ROOT))
    renewed = keys.renew("wal", header)
    assert renewed != header and len(renewed) == len(header)
    root.set_keys(*begun.with_next_key_current(ROOT, 2).retired(ROOT).private(ROOT))
    assert keys.open("wal", renewed).open(0, sealed) == b"record"
    with pytest.raises(
        Fatal, match=f"encrypted with root key {first[ROOT].current.id}, but the mounted key is {root.id}"
    ):
        keys.open("wal", header)


def test_nodes_and_clients_trust_each_other_at_each_step_of_a_ca_rotation(first: Rings) -> None:
    """Whichever step each of two has heard of, as long as they are neighbours."""
    steps = [first]
    for kind in (PEER_CA, SERVER_CA):
        steps += [steps[-1].with_next_key(kind, NOW())]
        steps += [steps[-1].with_next_key_current(kind, 2)]
    steps += [steps[-1].retired(PEER_CA).retired(SERVER_CA)]
    nodes = [TlsContexts(step, f"safe-{number}", (), NOW) for number, step in enumerate(steps)]
    # The first has not even heard that there will be another authority.
    for one, two in ((0, 1), (0, 2), (1, 2), (2, 3), (3, 4), (4, 5)):
        for listener, dialer in ((one, two), (two, one)):
            server, client = nodes[listener].peer_contexts()[0], nodes[dialer].peer_contexts()[1]
            handshake(server, client, f"safe-{listener}")
    with pytest.raises(Exception, match="certificate"):
        handshake(nodes[0].peer_contexts()[0], nodes[5].peer_contexts()[1], "safe-0")


def test_client_with_only_the_old_ca_accepts_the_new_ca(first: Rings) -> None:
    turned = first.with_next_key(SERVER_CA, NOW()).with_next_key_current(SERVER_CA, 2)
    node = TlsContexts(turned, "safe-0", (), NOW)
    for trusted in (first, turned):
        client = ssl.create_default_context(cadata=trusted[SERVER_CA].certificates.decode())
        client.verify_flags |= ssl.VERIFY_X509_STRICT
        handshake(node.server, client, "safe-0")
    node.activate(turned.retired(SERVER_CA))
    client = ssl.create_default_context(cadata=first[SERVER_CA].certificates.decode())
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(node.server, client, "safe-0")
