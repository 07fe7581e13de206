"""A pod has started with a version on trial, and a change then joins the canary. The store and the hub are real."""

from typing import Any

import msgpack
import pytest

from raftsafe.node.delivery.hub import Hub
from raftsafe.node.store import commands as c
from raftsafe.sidecar.wire import messages as m

from ..canaries.world import NAME
from ..canaries.world import World as StoreWorld

RESTARTS: dict[str, Any] = {"pinned": frozenset("*"), "tries_at_startup": True, "want": {NAME}}


class Secret:
    """Version 2 is on trial, and new pods of shop/web start with it."""

    def __init__(self, world: Any) -> None:
        self._store = StoreWorld()
        world.hub = Hub(self._store.store, world.opener, "safe-0")
        self._put(b"one", grants=("shop/*",))
        self._put(b"two", grants=None, canary=True)
        self.admit()

    def _put(self, value: bytes, **more: Any) -> None:
        sealed = msgpack.packb({"value": value})
        self._store.do(c.Put, name=NAME, fields=(("value", 1),), generation=1, write_id=value, sealed=sealed, **more)

    def admit(self) -> None:
        self._store.do(c.Admit, name=NAME, index=self._store.record.index, wave=1, pod="", bound=0, account="shop/web")

    def join(self) -> None:
        self._put(b"three", grants=None, canary=True, purpose="join")

    def revoke(self) -> None:
        self._store.do(c.Revoke, name=NAME, grants=("shop/*",))

    def grant(self) -> None:
        self._store.do(c.Grant, name=NAME, grants=("shop/*",))


def delivered(world: Any, number: int) -> list[tuple[int, bytes] | str]:
    changes = [message for message in world.take(number) if isinstance(message, m.Secret | m.Gone)]
    return ["gone" if isinstance(change, m.Gone) else (change.version, change.fields["value"]) for change in changes]


@pytest.mark.parametrize("steps", ["join revoke grant", "revoke join grant", "join admit revoke grant"])
def test_pod_gets_the_version_that_it_started_with_when_it_is_granted_again(world: Any, steps: str) -> None:
    secret = Secret(world)
    number = world.join(**RESTARTS, is_new=True)
    old = world.join(**RESTARTS, have={NAME: 1})
    changes, changes_of_old = delivered(world, number), delivered(world, old)
    for step in steps.split():
        getattr(secret, step)()
        changes += delivered(world, number)
        changes_of_old += delivered(world, old)
    assert changes == [(2, b"two"), "gone", (2, b"two")]
    assert changes_of_old == ["gone", (1, b"one")]


@pytest.mark.parametrize(("account", "expected"), [("shop/web", [(2, b"two")]), ("shop/api", [])])
def test_pod_that_reconnects_without_the_file_gets_it_only_if_its_service_account_is_admitted(
    world: Any, account: str, expected: list[Any]
) -> None:
    secret = Secret(world)
    secret.join()
    number = world.join(account, **RESTARTS)
    assert delivered(world, number) == [(1, b"one")]
    world.hub.record_receipt(number, m.Receipt(9, {}, "", 1, m.Report(told=9, started={NAME: 2})), world.wall_ms)
    assert delivered(world, number) == []
    secret.admit()
    assert delivered(world, number) == expected
