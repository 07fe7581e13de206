"""Which passwords an applier is given, across an upgrade, the history limit and the end of an overlap."""

import pytest

from raftsafe.model.levels import Level
from raftsafe.node.delivery import policy
from raftsafe.node.store import commands, proposing
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.store import Store
from raftsafe.node.writes.generated.steps import due_step

from ....fakes.plans import plan_of

NAME = "shop/db"
PATH = f"/v1/secrets/{NAME}"
LATER_MS = 4_000_000_000_000
SETTINGS = {"generate": {"password": "[a-z]{20}"}, "overlap": "1h", "applier": "shop/applier", "grants": ["shop/*"]}


class Database:
    """Changes the secret through the API, and reads it as pods get it."""

    def __init__(self, api, node):
        self.api, self.node = api, node

    @property
    def record(self):
        return Store.load(self.node.store.capture()).records[NAME]

    def files(self, account):
        due = policy.version_for(self.record, "shop", account, self.node.clock.wall_ms(), on_trial=False)
        return self.node.keyring.open_value(NAME, due.generation, due.write_id, due.sealed)

    @property
    def accepted(self):
        return set(self.files("applier").values())

    def origin(self):
        return commands.node_origin(self.node.clock, "safe-0")

    async def commit(self, command):
        await self.node.raft.propose(encode(command, self.node.store.level), 1.0)

    async def send(self, method, suffix, body):
        answer = await self.api.call(method, PATH + suffix, body)
        assert answer.status == 200, answer.json
        return self.files("applier")["password"]

    async def put(self, *, confirmed=True, **more):
        password = await self.send("PUT", "", SETTINGS | more)
        if confirmed:
            await self.confirm()
        return password

    async def confirm(self):
        at = {"index": self.record.index, "version": self.record.version}
        await self.commit(commands.NoteApplier(**self.origin(), name=NAME, outcome="confirmed", **at))

    async def admit_pod(self):
        await self.commit(
            proposing.advancement(self.record, plan_of("shop/web-0"), self.origin(), self.node.store.level)
        )

    async def step(self):
        keyring = self.node.keyring
        await self.commit(due_step(keyring, keyring, self.node.clock, self.origin(), self.record).command)


@pytest.fixture
def db(api, node):
    return Database(api, node)


@pytest.mark.level(Level.RESTORED_TIMES)
@pytest.mark.usefixtures("older_writer")
async def test_wait_continues_after_an_upgrade(db):
    old, new = await db.put(), await db.put(confirmed=False)
    await db.node.raft.raise_level()
    assert (db.files("web")["password"], db.accepted) == (old, {old, new})
    await db.confirm()
    assert db.files("web")["password"] == new


@pytest.mark.level(Level.RESTORED_TIMES)
@pytest.mark.usefixtures("older_writer")
async def test_value_that_was_refused_before_an_upgrade_can_be_corrected(db):
    in_use = {await db.put(), await db.put()}
    await db.put(confirmed=False)
    await db.node.raft.raise_level()
    assert in_use | {await db.put(confirmed=False)} == db.accepted


@pytest.mark.level(Level.RESTORED_TIMES)
@pytest.mark.usefixtures("older_writer")
async def test_value_that_leaked_before_an_upgrade_does_not_return(db):
    await db.put()
    await db.send("POST", "/rotate", {"now": True})
    await db.node.raft.raise_level()
    for _ in range(2):
        assert {await db.put(confirmed=False)} == db.accepted


async def test_passwords_inside_and_outside_a_canary_outlast_the_history_limit(db):
    in_use = {await db.put(), await db.put(canary=True)}
    await db.admit_pod()
    for _ in range(12):
        assert in_use | {await db.put(confirmed=False)} == db.accepted


async def test_unused_password_is_retired_while_pods_still_hold_up_a_later_change(db):
    unused, in_use = await db.put(), await db.put()
    await db.step()  # all pods have the second password
    deadline = db.record.rotation.timed_ms(NAME, db.record.attributes)
    newest = await db.put()
    assert db.accepted == {unused, in_use, newest}
    assert deadline and db.record.rotation.timed_ms(NAME, db.record.attributes) == deadline
    await db.step()
    assert db.accepted == {in_use, newest}
    assert db.record.rotation.waits_for_pods


@pytest.mark.parametrize(("released", "waiting"), [(LATER_MS, None), (None, LATER_MS), (LATER_MS, LATER_MS + 1)])
@pytest.mark.parametrize("canary", [False, True])
async def test_put_keeps_an_expiry_that_waits_for_the_applier(db, released, waiting, canary):
    await db.put(expires_ms=released)
    await db.put(confirmed=False, expires_ms=waiting)
    await db.put(canary=canary)
    assert db.record.attributes.expires_ms == waiting


async def test_put_discards_the_window_of_a_scheduled_version_that_waits_for_the_applier(db):
    await db.put(expires_ms=LATER_MS)
    await db.put(confirmed=False, not_before_ms=LATER_MS, expires_ms=None)
    password = await db.put()
    assert (db.files("web")["password"], db.record.attributes.window) == (password, (None, LATER_MS))


async def test_force_makes_room_for_a_fourth_password(db):
    in_use = [await db.put() for _ in range(3)]
    assert "no room for another value" in str((await db.api.call("PUT", PATH, SETTINGS)).json)
    assert db.accepted == set(in_use)
    await db.send("POST", "/rotate", {"force": True})
    assert {*in_use[1:], await db.put()} == db.accepted


async def test_refusal_says_how_to_list_pods_that_the_leader_has_not_recorded(db):
    await db.put()
    await db.put()
    await db.put(confirmed=False)
    refusal = await db.api.call("PUT", PATH, SETTINGS | {"canary": True})
    assert f"pods that `safe history {NAME} --pods` lists" in str(refusal.json)


@pytest.mark.parametrize("write", [None, "patch", "put", "rotate --now", "rollback"])
async def test_undo_is_reported_beyond_its_cleanup_until_a_user_writes(db, write):
    async def reported():
        canary = (await db.api.call("GET", PATH)).json["canary"]
        listed = (await db.api.call("GET", "/v1/secrets?canary=true")).json["secrets"]
        is_counted = b'raftsafe_canaries{state="undone"} 1.0' in (await db.api.call("GET", "/metrics")).body
        assert bool(listed) == is_counted == bool(canary)
        return canary and tuple(canary[key] for key in ("state", "version", "before", "since_ms"))

    old, tried = await db.put(), await db.put(canary=True)
    await db.admit_pod()
    await db.send("POST", "/undo", {})
    undo = await reported()
    assert undo[:3] == ("undone", 2, 1) and db.accepted == {old, tried}
    match write:
        case "patch":
            await db.send("PATCH", "", {"fields": {"host": "ZGI="}})
        case "put":
            await db.put(confirmed=False)
        case "rotate --now":
            await db.send("POST", "/rotate", {"now": True})
        case "rollback":
            await db.send("POST", "/rollback", {"to": 1})
    await db.confirm()
    while db.record.rotation.step:
        await db.step()
    assert tried not in db.accepted
    assert await reported() == (None if write else undo)


async def test_undo_names_no_tried_version_as_the_one_before_it(db):
    await db.put()
    for _ in range(10):
        await db.put(canary=True)
    await db.admit_pod()
    await db.send("POST", "/undo", {})
    await db.confirm()
    while db.record.rotation.step:
        await db.step()
    assert db.record.find(1) is None and (await db.api.call("GET", PATH)).json["canary"] is None
