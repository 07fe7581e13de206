"""`safe keys` against a real admin API with fake keys."""

import time

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.model.errors import Rejected

AWAY = "safe-2 does not have the newest keys yet"
COPY = "next: take a new copy of the Secret raftsafe-identity"


@pytest.fixture
def held_up(server, monkeypatch):
    """A node is away, so the new key does not come into use."""
    view = server.node.keys.view

    def waiting():
        return [replace(ring, next=ring.older[0], older=(), waits_for=(AWAY,)) for ring in view()]

    monkeypatch.setattr(server.node.keys, "view", waiting)


def test_rotate_waits_for_a_blocking_node_until_the_timeout(safe, held_up):
    began = time.monotonic()
    result = safe("keys", "rotate", "root", "--timeout", "3")
    assert result.code == 3 and time.monotonic() - began >= 3
    assert f"the new root key is not in use everywhere yet: {AWAY}" in result.error
    assert "hint: the rotation continues automatically: `safe keys status`" in result.error
    assert COPY not in result.error, "there will be a newer one"


def test_key_commands_print_the_next_step(safe, server):
    rotated, retired = safe("keys", "rotate", "root"), safe("keys", "retire", "root")
    assert (rotated.code, retired.code) == (0, 0) and server.node.keys.asked == [("begin", "root"), ("retire", "root")]
    assert rotated.error == f"{COPY}\n"
    assert (
        retired.error == f"{COPY} and destroy the old one; older backups can be decrypted only with the recovery key\n"
    )


@pytest.mark.parametrize("kind", ["data", "root"])
def test_retire_does_not_claim_erasure_that_a_node_cannot_confirm(safe, server, monkeypatch, kind):
    (ring,) = server.node.keys.view()
    monkeypatch.setattr(server.node.keys, "view", lambda: [replace(ring, kind=kind, erasing=UNSET)])
    result = safe("keys", "retire", kind)
    assert result.code == 1 and "upgrade the store" in result.error


def test_token_that_one_node_finds_expired_is_tried_on_another(safe, server, monkeypatch):
    authorizer = server.node.authorizer
    authenticate, refusals = authorizer.authenticate, [Rejected("the token expired", code="token_expired")] * 5

    async def by_a_wrong_clock(token):
        if refusals:
            raise refusals.pop()
        return await authenticate(token)

    monkeypatch.setattr(authorizer, "authenticate", by_a_wrong_clock)
    refused = safe("keys", "status")
    assert refused.code == 1 and "the token expired" in refused.error
    assert refusals and safe("keys", "status").code == 0
