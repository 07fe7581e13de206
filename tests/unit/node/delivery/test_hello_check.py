import asyncio
import dataclasses

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.greeter import HelloCheck
from raftsafe.sidecar.wire import messages as m


def hello(index=1, versions=(3,)):
    return m.Hello(versions, "token", "pod", "i", "", index)


class Node:
    """What the check asks of its node."""

    def __init__(self) -> None:
        self.index = 5
        self.asked: list[tuple[int, float]] = []
        self.reaches = True
        self.settled = True
        self.stale = False
        self.store = "one"
        self.verified: list[str] = []

    async def verify(self, token):
        self.verified.append(token)
        return f"identity of {token}"

    async def wait_applied(self, index, timeout):
        self.asked.append((index, timeout))
        return self.reaches

    def check(self, **limits) -> HelloCheck:
        return HelloCheck(
            "safe-0",
            "a-cluster",
            self.verify,
            lambda: self.index,
            self.wait_applied,
            lambda: self.settled,
            Limits(**limits),
            lambda: self.stale,
            lambda: self.store,
            lambda store: store in ("one", "restored"),
        )


@pytest.fixture
def node():
    return Node()


async def test_valid_token_is_identified(node):
    assert await node.check().identify("token") == "identity of token"


@pytest.mark.parametrize("agent", ["safe-sidecar/0.6.0", "safe-sidecar/0.10.0", "safe-sidecar/0.11.0", "other/0.1.0"])
def test_client_with_protocol_version_3_is_served(node, agent):
    assert node.check().choose_version(dataclasses.replace(hello(versions=(1, 2, 3, 9)), agent=agent)) == 3


@pytest.mark.parametrize("versions", [(1, 2), (98, 99)])
def test_client_without_protocol_version_3_is_refused(node, versions):
    with pytest.raises(Rejected) as refused:
        node.check().choose_version(hello(versions=versions))
    assert refused.value.code == "version" and refused.value.hint


async def test_slow_signing_keys_cause_a_retry(node):
    async def verify(token):
        await asyncio.sleep(3600)

    node.verify = verify
    with pytest.raises(Retry) as refused:
        await node.check(verifying=0.01).identify("token")
    assert refused.value.code == "unavailable"


async def test_lagging_node_waits_and_then_refuses(node):
    await node.check(behind=1.5).catch_up(hello(index=9))
    assert node.asked == [(9, 1.5)]
    node.reaches = False
    for node.stale, code in ((False, "behind"), (True, "unavailable")):
        with pytest.raises(Retry) as refused:
            await node.check().catch_up(hello(index=9))
        assert "index 5" in refused.value.message and "9" in refused.value.message
        assert refused.value.code == code and "recreate the pod" in refused.value.hint


async def test_index_from_another_store_is_ignored(node):
    node.reaches = False
    await node.check().catch_up(dataclasses.replace(hello(index=9), store="two"))
    assert node.asked == []
    for node.store, store in (("one", "one"), ("one", ""), ("", "two")):
        with pytest.raises(Retry):
            await node.check().catch_up(dataclasses.replace(hello(index=9), store=store))


async def test_a_store_that_gets_its_identity_during_the_wait_is_not_behind(node):
    async def wait_applied(index, timeout):
        node.store = "new"
        return False

    node.store, node.wait_applied = "", wait_applied
    check, lost = node.check(), dataclasses.replace(hello(index=9), store="lost")
    await check.catch_up(lost)
    assert check.welcome(lost, 2, False).store == "new"


async def test_a_wait_that_hangs_is_cut_off(node):
    async def wait_applied(index, timeout):
        await asyncio.sleep(3600)

    node.wait_applied = wait_applied
    with pytest.raises(Retry):
        await node.check(behind=0.01).catch_up(hello(index=9))


async def test_node_with_an_empty_log_waits_for_the_first_entry(node):
    node.index, node.reaches = 0, False
    with pytest.raises(Retry) as refused:
        await node.check().catch_up(hello(index=0))
    assert refused.value.code == "unavailable"
    assert node.asked == [(1, 2.0)]


async def test_hello_waits_until_the_node_has_settled(node):
    node.settled = False
    admitting = asyncio.ensure_future(node.check().catch_up(hello()))
    await asyncio.sleep(0.1)
    assert not admitting.done()
    node.settled = True
    await admitting


def test_welcome_reports_the_state_of_this_node(node):
    assert node.check(heartbeat=1.5).welcome(hello(), 2, True) == m.Welcome(
        2, "safe-0", 5, 1500, True, "a-cluster", "one"
    )


@pytest.mark.parametrize(("store", "heir"), [("restored", True), ("another", False), ("one", False), ("", False)])
def test_welcome_says_whether_the_store_was_restored_from_the_sidecars(node, store, heir):
    welcome = node.check().welcome(dataclasses.replace(hello(), store=store), 2, False)
    assert welcome.heir is heir and m.Welcome.from_body(welcome.to_body()) == welcome


async def test_stale_node_does_not_replace_files_from_another_store(node):
    """The volume of a former store may have been left over."""
    other = dataclasses.replace(hello(index=9), store="another")
    await node.check().catch_up(other)
    node.stale = True
    with pytest.raises(Retry) as refused:
        await node.check().catch_up(other)
    assert refused.value.code == "unavailable" and "another store" in refused.value.message
