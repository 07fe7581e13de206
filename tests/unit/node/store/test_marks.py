"""Level 5: a value that was deleted or only tried is never the fallback, and a restore can be undone."""

import msgpack
import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.model.errors import Fatal, Retry
from raftsafe.model.levels import Level
from raftsafe.node.api import canary_views
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import OVER, Wave
from raftsafe.node.store.command_bytes import decode, encode
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Access
from raftsafe.node.store.store import Store

NAME = "a/b"


def begin(log):
    """All pods have version 1, and version 2 is on trial."""
    log.do(log.put(sealed=b"one", expires_ms=9000, grants=("a/web",)))
    log.do(log.put(sealed=b"two", canary=True, expires_ms=20_000))
    return log


@pytest.fixture(params=[Level.MARKS, NEWEST])
def tried(make_log, request):
    return begin(make_log(level=request.param))


def record(log):
    return log.store.get(NAME)


def admit(log, wave, **more):
    return log.do(log.make(c.Admit, index=record(log).index, wave=wave, **more))


def marks(log):
    return {one.version: one.mark for one in (*record(log).history, record(log).content()) if one.mark}


@pytest.mark.parametrize("undone", [False, True])
def test_a_canary_on_a_deleted_secret_has_no_fallback(tried, undone):
    admit(tried, 1, pod="a/web-0")
    if undone:
        tried.do(tried.make(c.Undo))
    tried.do(tried.make(c.Delete))
    tried.do(tried.put(sealed=b"three", canary=True))
    assert record(tried).former().deleted and canary_views.canary(record(tried)).absent
    assert record(tried).trying.pods == ()
    assert tried.do(tried.make(c.Undo))["deleted"] and record(tried).deleted
    tried.do(tried.put(sealed=b"three", canary=True))
    assert record(tried).trying is not None and record(tried).former().deleted


def test_canary_during_the_last_wave_of_another_falls_back_to_the_settled_version(tried):
    admit(tried, Wave.ALL_PODS)
    assert tried.version(tried.put(sealed=b"three", canary=True)) == 4
    former = record(tried).former()
    assert (former.version, former.sealed, former.attributes.expires_ms) == (3, b"one", 9000), (
        "newer than what the pods have"
    )
    assert record(tried).trying.wave == 1 and marks(tried) == {2: "undone"}


def test_history_marks_how_each_version_ended(tried):
    tried.do(tried.put(canary=True))
    tried.do(tried.make(c.Undo))
    tried.do(tried.put(canary=True))
    admit(tried, OVER, untried=True)
    tried.do(tried.put())
    tried.do(tried.make(c.Delete))
    assert tried.do(tried.put(canary=True))["untried"]
    assert marks(tried) == {2: "superseded", 3: "undone", 5: "untried", 6: "deleted", 7: "untried"}


def test_patch_cannot_end_the_settled_window_before_it_begins(tried):
    assert tried.code(tried.make(c.PatchMeta, not_before_ms=10_000)) == "invalid"
    assert tried.do(tried.make(c.PatchMeta, not_before_ms=10_000, expires_ms=20_000))["ok"]


def test_canary_waves_do_not_count_as_edits(tried):
    edited = record(tried).index
    for wave in (Wave.ALL_PODS, OVER):
        admit(tried, wave)
        assert record(tried).edited == edited < record(tried).index
    assert tried.do(tried.make(c.Grant, grants=("a/x",)))["index"] == record(tried).edited


def test_a_rollback_with_grants_undoes_a_restore(tried):
    assert tried.code(tried.make(c.Rollback, to=1, with_grants=True)) == "conflict"
    tried.do(tried.put(sealed=b"saved", grants=("a/revoked",), restore=True))
    tried.do(tried.make(c.Rollback, to=1, with_grants=True))
    assert (record(tried).sealed, record(tried).access) == (b"one", Access(("a/web",), replace(NONE, expires_ms=9000)))


@pytest.mark.parametrize(
    ("kind", "more", "stays_open"),
    [(c.Grant, {"grants": ("a/y",)}, True), (c.Revoke, {"grants": ("a/x",)}, False), (c.Put, {"grants": ()}, False)],
)
def test_grants_are_open_until_somebody_sets_or_revokes_them(tried, kind, more, stays_open):
    tried.do(tried.put("a/new"))
    tried.do(tried.make(c.Grant, "a/new", grants=("a/x",)))
    tried.do(tried.put("a/new", **more) if kind is c.Put else tried.make(kind, "a/new", **more))
    assert tried.store.get("a/new").open_grants == stays_open


@pytest.mark.parametrize("level", [Level.CANARIES, Level.MARKS, NEWEST])
def test_snapshot_preserves_all_state_from_the_log(make_log, level):
    log = begin(make_log(level=level))
    admit(log, 1, pod="a/web-0")
    log.do(log.put("a/open", canary=True))
    log.do(log.put("a/again"))
    log.do(log.make(c.Delete, "a/again"))
    log.do(log.put("a/again", grants=("a/x",), restore=level >= Level.MARKS))
    other = Store()
    other.adopt(Store.load(log.store.capture()))
    assert other.list() == log.store.list() and other.stored_bytes == log.store.stored_bytes


@pytest.mark.parametrize(
    ("kind", "column", "wrong"),
    [
        (2, "mark", "other"),
        (2, "open_grants", 1),
        (2, "waves", (1,)),
        (3, "mark", ()),
        (3, "access", (("x",), None, None)),
    ],
)
def test_malformed_column_is_reported_as_damage(tried, kind, column, wrong):
    header, *chunks = [msgpack.unpackb(chunk, use_list=False) for chunk in tried.store.capture()]
    at = header["columns"][kind - 2].index(column) + 1
    rows = [(*row[:at], wrong, *row[at + 1 :]) if row[0] == kind else row for chunk in chunks for row in chunk]
    with pytest.raises(Fatal, match="damaged"):
        Store.load([msgpack.packb(header), msgpack.packb(rows)])


def test_store_below_level_5_refuses_the_fields_of_level_5(log):
    for command in (
        log.put(restore=True),
        log.put(held_back=True),
        log.make(c.Rollback, to=1, with_grants=True),
        log.make(c.Admit, index=1, wave=OVER, untried=True),
    ):
        with pytest.raises(Retry):
            encode(command, 4)
        assert decode(encode(command, Level.MARKS)) == command


def test_dry_run_accumulates_usage_and_changes_nothing(make_log):
    log = make_log(secrets=2)
    rehearsal, commands = log.store.rehearsal(), [log.put(f"a/n{number}") for number in range(3)]
    predicted = [msgpack.unpackb(rehearsal.answer(command)).get("code") for command in commands]
    assert len(log.store) == 0 and rehearsal.room()["secrets"] == 0
    assert predicted == [log.do(command).get("code") for command in commands] == [None, None, "too_large"]


def test_a_version_that_a_restore_held_back_is_delivered_only_by_its_number(tried):
    tried.do(tried.put("a/held", restore=True, held_back=True))
    assert tried.code(tried.make(c.Undelete, "a/held")) == "conflict"
    assert tried.version(tried.make(c.Rollback, "a/held", to=1)) == 1 and not tried.store.get("a/held").deleted


@pytest.mark.parametrize(("level", "revoked"), [(Level.APPLICATIONS - 1, ()), (Level.APPLICATIONS, ("a/x",))])
def test_revoke_of_a_missing_grant_is_recorded_only_from_level_10(make_log, level, revoked):
    log = begin(make_log(level=level))
    created = log.do(log.put("a/new"))["index"]
    answer = log.do(log.make(c.Revoke, "a/new", grants=("a/x",)))
    assert log.store.get("a/new").revoked == revoked and (answer["index"] > created) == bool(revoked)
    assert log.do(log.make(c.Revoke, "a/new", grants=("a/x",)))["index"] == answer["index"]
