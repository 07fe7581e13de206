"""A put does not wait for the leader, and yet nothing is decided from a copy that is behind."""

import asyncio
import contextlib

import pytest

from raftsafe.model.api.answers_changes import CANARY_ADDED
from raftsafe.model.levels import Level
from raftsafe.node.api.window import SLOT_BYTES
from raftsafe.node.store.store import Store

from .canary_steps import NAME, PATH, note_verified
from .writes import PODS, body, holders

LATER = 4_000_000_000_000
APPLIER = {"applier": "payments/applier"}


@pytest.fixture
async def plain(api):
    await api.put(NAME, b"old", grants=["*/*"])


@pytest.fixture
def missing(api, monkeypatch):
    """The local copy lacks the changes of this block until the node next hears from the leader."""
    raft, store = api.node.raft, api.node.store
    missed = []

    def catching_up(ask):
        async def ask_leader(*arguments):
            while missed:
                store.apply(*missed.pop(0))
            return await ask(*arguments)

        return ask_leader

    @contextlib.contextmanager
    def block():
        snapshot, index, count = list(store.capture()), raft.index, len(raft.proposed)
        yield
        store.adopt(Store.load(snapshot))
        missed.extend(enumerate(raft.proposed[count:], start=index + 1))

    monkeypatch.setattr(raft, "read_barrier", catching_up(raft.read_barrier))
    monkeypatch.setattr(raft, "propose", catching_up(raft.propose))
    return block


def record(api):
    return api.node.store.get(NAME)


async def keyed_put(api):
    return await api.call("PUT", PATH, body({"value": b"new"}), Idempotency_Key="one request")


async def test_put_does_not_wait_for_the_leader(api):
    for version, settings in enumerate(({"expires_ms": LATER}, {}, {"if_version": 2}), start=1):
        assert (await api.put(NAME, b"%d" % version, **settings)).json["version"] == version
    assert (api.node.raft.barriers, len(api.node.raft.proposed)) == (0, 3)
    assert record(api).attributes.expires_ms == LATER


@pytest.mark.level(Level.ALWAYS_CANARY)
async def test_put_waits_while_the_store_cannot_check_it(api, plain, missing):
    with missing():
        await api.call("PATCH", PATH, {"expires_ms": LATER})
    assert (await api.put(NAME, b"new")).status == 200
    assert record(api).attributes.expires_ms == LATER


async def test_large_value_enters_the_log_once(api, missing):
    with missing():
        await api.put(NAME, b"old")
    assert (await api.put(NAME, b"x" * SLOT_BYTES)).json["version"] == 2
    assert len(api.node.raft.proposed) == 2


async def test_put_keeps_the_setting_of_a_secret_that_its_node_has_never_seen(api, missing):
    with missing():
        await api.put(NAME, b"old", expires_ms=LATER)
    assert (await api.put(NAME, b"new")).json["version"] == 2
    assert record(api).attributes.expires_ms == LATER


async def test_put_does_not_bring_back_a_setting_or_audit_it(api, audited, missing):
    generated = {"generate": {"value": "[a-z]{32}"}, "rotate_every": "1h"}
    await api.call("PUT", PATH, generated)
    with missing():
        await api.call("POST", f"{PATH}/purge")
    assert record(api).rotation is not None
    audited.clear()
    assert (await api.put(NAME, b"new")).status == 200
    assert record(api).rotation is None
    (line,) = audited
    assert line["result"] == "ok" and not line.keys() & {"fields_set", *generated}


async def test_put_is_refused_for_what_its_node_has_missed(api, missing):
    with missing():
        await api.put(NAME, b"old", grants=["*/*"])
        await api.call("DELETE", PATH)
    assert (await api.put(NAME, b"new", if_version=0)).code == "deleted"
    assert record(api).deleted


async def test_put_is_not_refused_for_what_is_no_longer_true(api, missing):
    await api.call("PUT", PATH, body({"value": b"old", "user": b"me"}))
    with missing():
        await api.call("PATCH", PATH, {"fields": {"user": None}})
    assert (await api.put(NAME, b"new", keep_fields=True)).status == 200


async def test_put_is_compared_with_the_safesecret_of_a_secret_that_its_node_has_never_seen(api, missing):
    async def specs(names):
        return {name: {"generate": {"value": "[a-z]{32}"}} for name in names}

    with missing():
        await api.call("PUT", PATH, {"generate": {"value": "[a-z]{32}"}})
    object.__setattr__(api.node.services, "safesecret_specs", specs)
    answer = await api.call("PUT", PATH, body({"other": b"new"}))
    assert answer.code == "conflict" and "SafeSecret" in answer.body.decode()


@pytest.mark.parametrize("flags", [{}, {"no_canary": True}, {"canary": True}])
async def test_put_cannot_end_a_protection_that_its_node_has_missed(api, plain, missing, flags):
    with missing():
        await note_verified(api)
    assert (await api.put(NAME, b"new", always_canary=False, **flags)).code == "invalid"
    assert holders(api, b"old") == PODS


async def test_put_gets_no_canary_for_a_protection_that_has_ended(api, plain, missing):
    await note_verified(api)
    with missing():
        await note_verified(api, verified=False)
    assert (await api.put(NAME, b"new")).status == 200
    assert holders(api, b"new") == PODS


async def test_put_that_only_begins_a_protection_has_nothing_to_try(api, plain):
    assert (await api.put(NAME, b"old", always_canary=True)).json["nothing_to_try"]


@pytest.mark.parametrize(("stored", "asked"), [(APPLIER, {}), ({}, APPLIER)])
async def test_put_with_an_applier_keeps_the_current_settings(api, missing, stored, asked):
    await api.call("PUT", PATH, {"generate": {"value": "[a-z]{32}"}, "overlap": "1h", "rotate_every": "2h", **stored})
    with missing():
        assert (await api.call("PATCH", PATH, {"rotate_every": "3h"})).status == 200
    assert (await api.put(NAME, b"new", **asked)).status == 200
    assert record(api).attributes.rotate_every == "3h"


async def test_retry_of_a_put_that_was_decided_twice_writes_nothing(api, plain, missing):
    with missing():
        await api.call("PATCH", PATH, {"expires_ms": LATER})
    first = await keyed_put(api)
    assert first.json["version"] == 2 == record(api).version
    await api.put(NAME, b"newer")
    assert (await keyed_put(api)).json == first.json
    assert api.node.value(NAME) == {"value": b"newer"}


async def test_retry_at_a_lagging_node_reports_the_canary(api, plain, missing):
    with missing():
        await note_verified(api)
        first = await keyed_put(api)
    assert [warning["code"] for warning in first.json["warnings"]] == [CANARY_ADDED]
    assert (await keyed_put(api)).json == first.json


async def test_concurrent_puts_all_succeed_with_at_most_two_attempts(api, plain):
    raft = api.node.raft
    raft.proposed.clear()
    raft.hang = 0.05
    answers = await asyncio.gather(*(api.put(NAME, b"new %d" % number) for number in range(12)))
    assert sorted(answer.json["version"] for answer in answers) == list(range(2, 14))
    assert len(raft.proposed) < 2 * len(answers)
