"""Which of its granted secrets a pod gets."""

import pytest

from raftsafe.node.delivery import hub
from raftsafe.node.delivery.rollout import concerns
from raftsafe.node.delivery.subscription import Subscription

ALL = ("*/*",)


@pytest.fixture
def granted(world):
    for name in ("shop/db", "shop/admin", "other/gift"):
        world.source.put(name, b"1", grants=ALL)
    return world


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ({}, ["shop/admin", "shop/db"]),
        ({"want": ["shop/db"]}, ["shop/db"]),
        ({"want": ["other/gift"]}, ["other/gift"]),
        ({"named": frozenset({"other/gift"})}, ["other/gift", "shop/admin", "shop/db"]),
    ],
)
def test_a_new_pod_gets_another_namespaces_secret_only_by_name(granted, asked, expected):
    number = granted.join(**asked)
    assert granted.said(granted.take(number)) == [*((name, 1) for name in expected), "FULL"]
    granted.source.put("other/later", b"1", grants=ALL)
    assert granted.take(number) == []
    assert not concerns(granted.source.get("other/later"), granted.receipts()[0])


def test_a_running_pod_keeps_what_an_older_store_gave_it_until_that_is_withdrawn(granted):
    number = granted.join(have={"shop/db": 1, "shop/admin": 1, "other/gift": 1})
    assert granted.said(granted.take(number)) == ["FULL"]
    granted.source.put("other/gift", b"2", grants=ALL)
    granted.source.put("other/later", b"1", grants=ALL)
    assert granted.said(granted.take(number)) == [("other/gift", 2), "SYNC"]
    granted.source.put("other/gift", b"3", grants=("other/*",))
    assert granted.said(granted.take(number)) == [("Gone", "other/gift", "not_granted"), "SYNC"]


def test_only_the_secrets_that_a_pod_would_get_count_toward_its_limit(granted, monkeypatch):
    monkeypatch.setattr(hub, "MAX_SECRETS", 2)
    granted.source.put("shop/private", b"1", grants=("shop/other",))
    granted.run()

    def exceeds(**asked):
        return granted.hub.exceeds_limit(Subscription("shop", "web", "pod", "1", **asked), granted.wall_ms)

    assert not exceeds()
    assert not exceeds(named=frozenset({"other/absent"}))
    assert exceeds(named=frozenset({"other/gift"}))


def test_only_new_values_of_a_flood_wait_for_the_tick(world):
    for name in ("shop/db", "lab/a"):
        world.source.put(name, b"1", grants=ALL)
    number = world.join(named=frozenset({"lab/a"}))
    world.take(number)
    world.hub.set_flooding(frozenset({"lab"}))
    for _ in range(3):
        world.source.put("lab/a", b"2")
        assert world.take(number) == []
    world.later(1)
    assert world.said(world.take(number)) == [("lab/a", 4), "SYNC"]
    world.source.put("shop/db", b"2")
    assert world.said(world.take(number)) == [("shop/db", 2), "SYNC"]
    world.source.put("lab/a", b"2", grants=("lab/other",))
    assert world.said(world.take(number)) == [("Gone", "lab/a", "not_granted"), "SYNC"]
