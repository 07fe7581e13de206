"""Request IDs, and an idempotency key that is reused for a different request."""

import pytest
from aiohttp.test_utils import make_mocked_request
from multidict import CIMultiDict

from raftsafe.model.errors import Rejected
from raftsafe.node.api import idempotency
from raftsafe.node.api.idempotency import IdempotencyKeys

FRESH = bytes(16)
SECRET = b"s" * 32


def keyed(*keys: str, path: str = "/v1/secrets/a/b", method: str = "PUT"):
    return make_mocked_request(method, path, headers=CIMultiDict([("Idempotency-Key", key) for key in keys]))


def code(repeats: IdempotencyKeys, *args: object) -> str:
    with pytest.raises(Rejected) as refused:
        repeats.request_id(*args)
    assert refused.value.hint
    return refused.value.code


def test_request_id_depends_on_key_subject_route_and_part_but_not_node():
    known = IdempotencyKeys(SECRET)
    one = known.request_id(keyed("k"), "me", b"{}", FRESH)
    assert len(one) == 16 and one == known.request_id(keyed("k"), "me", b"{}", b"x" * 16)
    assert one == IdempotencyKeys(SECRET).request_id(keyed("k"), "me", b"{}", b"y" * 16)
    others = {
        known.request_id(keyed("k2"), "me", b"{}", FRESH),
        known.request_id(keyed("k"), "you", b"{}", FRESH),
        known.request_id(keyed("k", path="/v1/secrets/a/c"), "me", b"{}", FRESH),
        known.request_id(keyed("k", method="DELETE"), "me", b"{}", FRESH),
        known.request_id(keyed("k"), "me", b"{}", FRESH, "add"),
        IdempotencyKeys(b"t" * 32).request_id(keyed("k"), "me", b"{}", FRESH),
    }
    assert len(others) == 6 and one not in others


def test_reused_key_is_rejected_or_gets_another_id_on_another_node():
    known = IdempotencyKeys(SECRET)
    one = known.request_id(keyed("k"), "me", b"1", FRESH)
    assert code(known, keyed("k"), "me", b"2", FRESH) == "key_reused"
    assert code(known, keyed("k", path="/v1/secrets/a/b?if_version=1"), "me", b"1", FRESH) == "key_reused"
    assert known.request_id(keyed("k"), "me", b"1", FRESH) == one
    assert IdempotencyKeys(SECRET).request_id(keyed("k"), "me", b"2", FRESH) != one
    # A query and a body that read the same one after the other are not the same.
    assert IdempotencyKeys(SECRET).request_id(
        keyed("k", path="/v1/secrets/a/b?x"), "me", b"", FRESH
    ) != IdempotencyKeys(SECRET).request_id(keyed("k"), "me", b"x", FRESH)


def test_oldest_key_is_dropped_first(monkeypatch):
    monkeypatch.setattr(idempotency, "MAX_KEYS", 3)
    known = IdempotencyKeys(SECRET)
    for number in range(10):
        known.request_id(keyed(f"k{number}"), "me", b"", FRESH)
    assert len(known._requests) == 3
    assert code(known, keyed("k9"), "me", b"other", FRESH) == "key_reused"
    known.request_id(keyed("k0"), "me", b"other", FRESH)


def test_request_without_a_key_uses_the_random_id():
    fresh, known = b"f" * 16, IdempotencyKeys(SECRET)
    assert known.request_id(keyed(), "me", b"1", fresh) == fresh == known.request_id(keyed(), "me", b"2", fresh)
    assert known.request_id(keyed(), "me", b"", fresh, "add") != known.request_id(keyed(), "me", b"", fresh, "remove")
    assert not known._requests


def test_malformed_key_is_rejected():
    for keys in (("",), ("x" * 256,), ("é",), ("a\tb",), ("a", "b")):
        assert code(IdempotencyKeys(SECRET), keyed(*keys), "me", b"", FRESH) == "invalid"
