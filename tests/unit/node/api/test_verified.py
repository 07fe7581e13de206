"""Each change of a secret that a workload verifies is tried, unless its `always_canary` is false."""

import pytest

from raftsafe.model.levels import Level

from .backups import filled, other, restored
from .canary_steps import NAME, PATH, advance, note_verified, settle
from .users import CONTROL, log_in
from .writes import PODS, WAYS, body, holders, write

__all__ = ["other"]  # fixtures

OFF = {"always_canary": False}


@pytest.fixture
async def plain(api):
    await api.put(NAME, b"old", grants=["*/*"])


@pytest.fixture
async def verified(api, plain):
    await note_verified(api)


@pytest.fixture
async def exempt(api, verified):
    await api.call("PATCH", PATH, OFF)


def record(api):
    return api.node.store.get(NAME)


def warnings(answer):
    result = answer.json["secrets"][0] if "secrets" in answer.json else answer.json
    return [warning["code"] for warning in result.get("warnings", ())]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("flags", [{}, {"canary": False, "always_canary": None}])
async def test_plain_write_is_tried(api, verified, way, flags):
    assert warnings(await write(api, way, b"new", **flags)) == ["canary_added"]
    assert holders(api, b"old") == PODS
    assert record(api).trying.is_implied
    await settle(api)
    assert holders(api, b"new") == PODS
    assert record(api).verified


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("flags", [{"canary": True}, {"always_canary": True}])
async def test_canary_that_a_user_asks_for_is_not_implied(api, verified, way, flags):
    await write(api, way, b"new", **flags)
    assert not record(api).trying.is_implied


@pytest.mark.parametrize("way", WAYS)
async def test_write_reaches_all_pods_once_no_workload_verifies(api, verified, way):
    await note_verified(api, verified=False)
    assert warnings(await write(api, way, b"new")) == []
    assert holders(api, b"new") == PODS


async def test_safe_control_must_ask_for_the_canary_which_is_still_implied(api, verified):
    log_in(api, CONTROL)
    assert (await write(api, "apply", b"new")).status == 409
    await write(api, "apply", b"new", canary=True)
    assert record(api).trying.is_implied


async def test_fact_changes_nothing_else_during_a_canary(api, plain):
    await write(api, "put", b"new", canary=True)
    await advance(api, "payments/api-0")
    before = (await api.call("GET", PATH)).json
    await note_verified(api)
    assert (await api.call("GET", PATH)).json == before | {"verified": True}


@pytest.mark.parametrize(
    "settings", [{"generate": {"key": "bytes:8"}}, {"generate": {"value": "bytes:8"}, "overlap": "1h"}]
)
async def test_settings_that_add_fields_are_tried_and_can_be_repeated(api, verified, settings):
    for _ in range(2):
        answer = await api.call("PATCH", PATH, settings | {"allow_suspicious": True})  # the file becomes a directory
        assert (answer.json["version"], warnings(answer)) == (2, ["canary_added"])
        assert holders(api, b"old") == PODS


async def test_settings_that_pods_do_not_see_are_not_tried(api, verified):
    answer = await api.call("PATCH", PATH, {"generate": {"value": "bytes:8"}, "rotate_every": "30d"})
    assert (answer.json["version"], warnings(answer)) == (1, [])


async def test_rotation_is_tried_unless_it_is_an_emergency(api, verified):
    await api.call("PATCH", PATH, {"generate": {"value": "bytes:8"}})
    assert warnings(await api.call("POST", f"{PATH}/rotate", {})) == ["canary_added"]
    assert holders(api, b"old") == PODS
    assert record(api).trying.is_implied
    assert warnings(await api.call("POST", f"{PATH}/rotate", {"now": True})) == []
    assert holders(api, b"old") == []


async def test_no_canary_and_a_rollback_reach_all_pods(api, verified):
    await write(api, "put", b"new", no_canary=True)
    assert holders(api, b"new") == PODS
    assert record(api).mark == "untried"
    await api.call("POST", f"{PATH}/rollback", {})
    assert holders(api, b"old") == PODS
    assert record(api).verified


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("setting", [None, True])
async def test_value_that_replaces_an_expired_one_reaches_all_pods(api, verified, way, setting):
    expired = {"expires_ms": api.node.clock.wall_ms() - 1, "allow_suspicious": True}
    await api.call("PATCH", PATH, expired | {"always_canary": setting})
    assert warnings(await write(api, way, b"new", expires_ms=None)) == []
    assert holders(api, b"new") == PODS


async def test_put_that_the_fact_overtakes_is_tried_once(api, plain, monkeypatch):
    propose = api.node.raft.propose

    async def propose_second(*arguments, **options):
        monkeypatch.setattr(api.node.raft, "propose", propose)
        await note_verified(api)
        return await propose(*arguments, **options)

    monkeypatch.setattr(api.node.raft, "propose", propose_second)
    request = body({"value": b"new"}, if_version=1)
    for _ in range(2):
        answer = await api.call("PUT", PATH, request, **{"Idempotency-Key": "0123456789abcdef"})
        assert (answer.json["version"], warnings(answer)) == (2, ["canary_added"])
        assert holders(api, b"old") == PODS


@pytest.mark.parametrize("way", WAYS)
async def test_way_out_lets_each_write_reach_all_pods(api, exempt, way):
    for value in (b"new", b"newer"):
        assert warnings(await write(api, way, value)) == []
        assert holders(api, value) == PODS


async def test_way_out_covers_rotations(api, exempt):
    await api.call("PATCH", PATH, {"generate": {"value": "bytes:8"}})
    await api.call("POST", f"{PATH}/rotate", {})
    assert holders(api, b"old") == []


@pytest.mark.parametrize("way", WAYS)
async def test_way_out_can_come_with_a_value_before_any_pod_verifies(api, plain, way):
    await write(api, way, b"new", **OFF)
    assert (await api.call("GET", PATH)).json["always_canary"] is False


@pytest.mark.parametrize("way", ["put", "patch"])
async def test_defaults_of_a_client_neither_open_nor_close_the_way_out(api, verified, way):
    assert (await write(api, way, b"new", **OFF)).status == 400
    await api.call("PATCH", PATH, OFF)
    await write(api, way, b"new", always_canary=None)
    assert record(api).attributes.always_canary is False


async def test_way_out_survives_the_undo_of_an_earlier_canary(api, verified):
    await write(api, "put", b"new")
    await api.call("PATCH", PATH, OFF)
    await api.call("POST", f"{PATH}/undo")
    assert record(api).attributes.always_canary is False


async def test_declaration_closes_the_way_out_and_is_tried(api, exempt):
    await write(api, "apply", b"new", always_canary=None)
    assert record(api).attributes.always_canary is None
    assert holders(api, b"old") == PODS


@pytest.mark.parametrize("target", ["empty", "recreated from Git"])
async def test_backup_has_the_way_out_but_not_the_fact(api, other, exempt, target):
    backup = await filled(api)
    if target != "empty":
        await write(other, "apply", b"old")
    await restored(other, backup)
    assert (record(other).attributes.always_canary, record(other).verified) == (False, False)


async def test_restore_reaches_all_pods_and_keeps_the_fact(api, plain):
    backup = await filled(api)
    await write(api, "put", b"new")
    await note_verified(api)
    await restored(api, backup, replace="true")
    assert holders(api, b"old") == PODS
    assert record(api).verified


@pytest.mark.level(Level.ALWAYS_CANARY)
@pytest.mark.parametrize("way", [*WAYS, "settings"])
@pytest.mark.parametrize("setting", [None, True])
async def test_previous_level_stores_false_as_the_previous_release_does(api, plain, way, setting):
    await api.call("PATCH", PATH, {"always_canary": setting})
    answer = await (api.call("PATCH", PATH, OFF) if way == "settings" else write(api, way, b"new", **OFF))
    is_refused = setting and way in ("put", "patch")
    assert answer.status == (400 if is_refused else 200)
    assert record(api).attributes.always_canary is (True if is_refused else None)


@pytest.mark.level(Level.ALWAYS_CANARY)
class TestPreviousLevel:
    @pytest.fixture(autouse=True)
    def presumed(self, api, plain):
        api.node.store.presume_verified(NAME.__eq__)

    @pytest.mark.parametrize("way", WAYS)
    async def test_plain_write_is_tried(self, api, way):
        assert warnings(await write(api, way, b"new")) == ["canary_added"]
        assert holders(api, b"old") == PODS

    async def test_way_out_that_would_not_last_is_refused(self, api):
        answer = await api.call("PATCH", PATH, OFF)
        assert answer.status == 503 and "--no-canary" in str(answer.json)

    async def test_way_out_of_a_declaration_applies_to_its_write(self, api):
        await write(api, "apply", b"new", **OFF)
        assert holders(api, b"new") == PODS
        again = await write(api, "apply", b"new", **OFF)
        assert again.json["secrets"][0]["result"] == "unchanged"
