"""Authors are bounded, cost no quota, and stay with their versions."""

from msgspec.structs import replace

from raftsafe.model.levels import Level
from raftsafe.node.store import command_bytes
from raftsafe.node.store import commands as c
from raftsafe.node.store.authors import MAX_AUTHOR_BYTES
from raftsafe.node.store.store import Store

from .log import Log

LONGEST_ACTOR = "\N{KEY}" * c.MAX_ACTOR_CHARACTERS


def authors(store, name="a/b"):
    record = store.get(name)
    return [version.author for version in (*record.history, record)]


def test_versions_that_the_store_writes_itself_name_no_user(log):
    log.version(replace(log.put(), actor="writer"))
    log.version(replace(log.put(canary=True), actor="node safe-0"))
    log.version(replace(log.make(c.Undo), actor="node safe-1"))
    log.version(replace(log.put(canary=True, defect="it has expired"), actor="writer"))
    assert authors(log.store) == ["user:writer", "schedule:", "undo:", "user:writer", "undo:"]


def test_long_authors_are_cut_and_have_no_weight_but_get_room_on_the_disk(log):
    older = Log(Level.PAUSES)
    for each in (log, older):
        for number in range(120):
            each.version(replace(each.put(f"a/{number % 10}"), actor=LONGEST_ACTOR))
    author = log.store.get("a/0").author
    assert len(author.encode()) <= MAX_AUTHOR_BYTES
    assert author.endswith("\N{KEY}...")
    assert log.store.usage == older.store.usage
    assert sum(map(len, log.store.capture())) <= log.store.snapshot_bytes()


def test_versions_share_their_author_in_memory_also_after_a_snapshot(log):
    log.version(log.put())
    log.version(log.put())
    loaded = Store()
    loaded.adopt(Store.load(log.store.capture()))
    assert authors(loaded) == authors(log.store)
    for store in (log.store, loaded):
        first, second = authors(store)
        assert first is second


def test_key_rotation_keeps_authors(log):
    log.do(log.key(2))
    for actor in ("first", "second"):
        log.version(replace(log.put(write_id=b"old"), actor=actor))
    values = tuple(("a/b", version, b"old", b"new", b"resealed") for version in (1, 2))
    assert log.version(c.Reseal(generation=2, values=values, **log.common())) == 2
    assert authors(log.store) == ["user:first", "user:second"]


def test_a_batch_that_fits_only_without_its_authors_is_accepted(log, monkeypatch):
    put = log.put()
    batch = c.Batch(rid=put.rid, t=put.t, actor=put.actor, expect=(("a/b", 0),), changes=(put,))
    plain = command_bytes.encode(batch, Level.AUTHORS)
    monkeypatch.setattr(command_bytes, "MAX_COMMAND_BYTES", len(plain))
    assert command_bytes.encode(c.with_author(batch, "user:writer"), Level.AUTHORS) == plain
