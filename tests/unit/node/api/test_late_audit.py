"""Audit lines of changes that are applied after their request has failed."""

import asyncio

import pytest
from aiohttp import ClientError

from raftsafe.model.errors import Retry
from raftsafe.node.api import restore_writer

from .backups import filled, transfer

NAME = "shop/db"
VALUE = {"value": "dg=="}


@pytest.fixture
def apply_later(api):
    """Makes the next proposals time out, and returns a function that applies them after all."""
    raft, held = api.node.raft, []

    async def hold(command, timeout):
        held.append(command)
        raise Retry("the leader has changed").unsure()

    def start():
        propose, raft.propose = raft.propose, hold

        async def apply():
            for command in held:
                await propose(command, 1.0)
                api.server.resolve_proposals()
            api.server.resolve_proposals()

        return apply

    return start


@pytest.mark.parametrize(
    ("method", "path", "body", "expected"),
    [
        ("PUT", f"/v1/secrets/{NAME}", {"fields": VALUE}, {"secret": NAME, "version": 2, "fields": ["value"]}),
        ("DELETE", f"/v1/secrets/{NAME}", None, {"secret": NAME, "version": 1}),
        (
            "POST",
            f"/v1/secrets/{NAME}/grants",
            {"add": ["shop/web"], "remove": ["shop/old"]},
            {"grants_added": ["shop/web"], "grants_removed": []},
        ),
        (
            "POST",
            "/v1/apply",
            {"secrets": [{"name": "shop/new", "fields": VALUE}]},
            {"secret": "shop/new", "version": 1},
        ),
    ],
)
async def test_change_applied_after_a_timeout_gets_one_late_line(
    api, audited, apply_later, method, path, body, expected
):
    await api.put(NAME)
    audited.clear()
    apply = apply_later()
    assert (await api.call(method, path, body)).status == 503
    await apply()
    failed, late = audited
    assert (failed["result"], late["result"], late["late"]) == ("unavailable", "ok", True)
    assert all(late[key] == failed[key] for key in ("event", "request_id", "subject"))
    assert late.items() >= {**expected, "index": api.node.store.index, "reason": None}.items()


async def test_secrets_restored_after_a_timeout_get_late_lines(api, make_api, audited, apply_later, monkeypatch):
    monkeypatch.setattr(restore_writer, "PROPOSE_TIMEOUT_SECONDS", -1.0)
    async with make_api() as source:
        backup = await filled(source)
    apply = apply_later()
    await transfer(api, "POST", "/v1/backup/restore", backup)
    await apply()
    late = [line["secret"] for line in audited if line.get("late") and line["restore"] == "restored"]
    assert late and sorted(late) == [record.name for record in api.node.store.list()]


async def test_change_rejected_after_a_timeout_gets_no_late_line(api, audited, apply_later):
    apply = apply_later()
    await api.call("DELETE", f"/v1/secrets/{NAME}")
    await apply()
    assert [line["result"] for line in audited] == ["unavailable"]


async def test_change_of_a_canceled_request_gets_a_late_line(make_api, audited):
    async with make_api(deadline=60.0) as api:
        raft = api.node.raft
        propose = raft.propose

        async def apply_and_get_canceled(command, timeout):
            await propose(command, timeout)
            asyncio.current_task().cancel()
            await asyncio.sleep(1)

        raft.propose = apply_and_get_canceled
        with pytest.raises(ClientError):
            await api.call("POST", "/v1/apply", {"secrets": [{"name": NAME, "fields": VALUE}]})
    assert [(line["secret"], line["version"], line["late"]) for line in audited] == [(NAME, 1, True)]
