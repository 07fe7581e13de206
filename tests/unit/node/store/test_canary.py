"""How each change to a secret affects its canary. The canary can always be undone."""

from typing import Any

import msgpack
import pytest
from msgspec.structs import replace

from raftsafe.model.errors import Fatal, Rejected, Retry
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.canary import MAX_PODS, POD_NUMBERS, Canary
from raftsafe.node.store.columns import columns
from raftsafe.node.store.command_bytes import decode, encode
from raftsafe.node.store.levels import RELEASES
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store

from ....fakes.plans import BOTH_FORMS, plan_of, released, version_in

NAME = "a/b"


@pytest.fixture
def tried(log: Any) -> Any:
    """A log whose secret has version 2 in a canary, and everybody version 1."""
    log.do(log.key(1))
    log.do(log.put(sealed=b"one", expires_ms=9000))
    assert log.version(log.put(sealed=b"two", canary=True, expires_ms=7000)) == 2
    return log


def record(log: Any) -> Record:
    found = log.store.get(NAME)
    assert found is not None
    return found


def admit(log: Any, wave: int, **more: Any) -> dict[str, Any]:
    """Apply a step that the leader of 0.11.0 or earlier has written to the log."""
    answer: dict[str, Any] = log.do(log.make(c.Admit, index=record(log).index, wave=wave, **more))
    return answer


def has(log: Any, pod: str) -> bytes:
    return version_in(record(log), pod).sealed


@pytest.mark.parametrize("store_level", BOTH_FORMS)
def test_version_on_trial_reaches_the_first_pods_and_then_all(tried: Any) -> None:
    pods = [f"a/web-{number}" for number in range(9)]
    assert {has(tried, pod) for pod in pods} == {b"one"}
    tried.version(tried.advancement(plan_of(pods[0])))
    assert [pod for pod in pods if has(tried, pod) == b"two"] == pods[:1]
    tried.version(tried.advancement(released(plan_of(pods[0]))))
    assert {has(tried, pod) for pod in pods} == {b"two"}
    assert record(tried).trying is not None, "they have it, and nobody knows yet how they are"
    assert tried.do(tried.settlement())["in_progress"] == {"canary": "finished"}
    assert record(tried).canary is None and record(tried).version == 2


def test_waves_of_an_old_log_are_replayed(tried: Any) -> None:
    first = admit(tried, 1, pod="a/web-0")["index"]
    second = admit(tried, 2, bound=POD_NUMBERS // 4)["index"]
    third = admit(tried, 3)["index"]
    canary = record(tried).trying
    assert (canary.pods, canary.second, canary.third) == ((("a/web-0", first),), second, third)
    assert canary.bound == POD_NUMBERS // 4
    assert admit(tried, 4)["ok"] and record(tried).canary is None and record(tried).version == 2


@pytest.mark.parametrize("store_level", BOTH_FORMS)
def test_join_in_an_old_log_is_replayed(tried: Any) -> None:
    admit(tried, 1, pod="a/web-0")
    assert tried.do(tried.put(sealed=b"three", canary=True, purpose="join"))["in_progress"] == {"canary": "joined"}
    canary = record(tried).trying
    assert (canary.version, canary.before, canary.named_pods) == (3, 1, ["a/web-0"])


def test_pods_outside_the_canary_keep_the_settled_version(tried: Any) -> None:
    former = record(tried).former()
    assert (former.version, former.sealed, former.attributes.expires_ms) == (1, b"one", 9000)
    assert former.grants is record(tried).grants and former.canary is None


def test_undo_writes_a_new_version_with_the_old_content_and_window(tried: Any) -> None:
    admit(tried, 1, pod="a/web-0")
    assert tried.version(tried.make(c.Undo, why="a/web-0: HTTP 500")) == 3
    now = record(tried)
    assert (now.sealed, now.attributes.expires_ms, now.trying) == (b"one", 9000, None)
    assert now.canary is not None and now.canary.undone
    assert (now.canary.version, now.canary.before, now.canary.why) == (2, 1, "a/web-0: HTTP 500")
    assert tried.store.canaries() == [now]
    tried.do(tried.make(c.Grant, grants=("a/x",)))
    assert record(tried).canary == now.canary, "it is shown until the value changes"
    tried.do(tried.put())
    assert record(tried).canary is None and tried.store.canaries() == []


def test_undo_without_a_canary_is_refused(log: Any) -> None:
    log.do(log.put())
    undo = log.do(log.make(c.Undo))
    assert undo["code"] == "conflict" and "safe rollback" in undo["hint"]
    assert log.code(log.make(c.Admit, index=record(log).index, wave=3)) == "conflict"


def test_new_or_deleted_secret_gets_no_canary(log: Any) -> None:
    log.do(log.put(canary=True))
    assert record(log).canary is None
    log.do(log.make(c.Delete))
    log.do(log.put(canary=True))
    assert record(log).canary is None, "nobody had the deleted one"


@pytest.mark.parametrize("kind", ["put", "rollback"])
def test_change_for_all_pods_ends_the_canary(tried: Any, kind: str) -> None:
    tried.do(tried.put() if kind == "put" else tried.make(c.Rollback, to=1))
    assert record(tried).canary is None and record(tried).version == 3


@pytest.mark.parametrize(("store_level", "after_last_wave"), [(Level.CANARIES, b"three"), (Level.PLANS - 1, b"one")])
def test_second_canary_of_an_old_log_takes_over_the_first_pod(tried: Any, after_last_wave: bytes) -> None:
    admit(tried, 1, pod="a/web-0")
    tried.do(tried.put(sealed=b"three", canary=True))
    assert record(tried).trying.named_pods == ["a/web-0"] and record(tried).former().sealed == b"one"
    assert record(tried).version == 3 and record(tried).former().attributes.expires_ms == 9000
    admit(tried, 3)
    tried.do(tried.put(sealed=b"four", canary=True))
    # From Level.MARKS, a canary that is replaced in its last wave is undone. Before, it counted as passed.
    assert record(tried).former().sealed == after_last_wave


@pytest.mark.parametrize("store_level", BOTH_FORMS)
def test_second_canary_first_undoes_a_version_that_a_pod_may_have(tried: Any) -> None:
    assert tried.version(tried.put(sealed=b"three", canary=True)) == 3
    tried.do(tried.advancement(plan_of("a/web-0")))
    assert tried.version(tried.put(sealed=b"four", canary=True)) == 5
    former = record(tried).former()
    assert (former.version, former.sealed, former.attributes.expires_ms) == (4, b"one", 9000)
    assert record(tried).trying.plan is None and has(tried, "a/web-0") == b"one"


def test_second_canary_also_undoes_one_that_has_continued_with_an_edit(tried: Any) -> None:
    tried.do(tried.advancement(plan_of("a/web-0")))
    put = tried.put(sealed=b"three", canary=True, purpose="continue")
    tried.do(c.Batch(expect=((NAME, record(tried).index),), changes=(put,), rid=put.rid, t=put.t, actor=put.actor))
    assert record(tried).trying.plan is None
    assert tried.version(tried.put(sealed=b"four", canary=True)) == 5
    assert record(tried).former().version == 4, "the pod with version 2 accepts no older one"


def test_settled_version_is_kept_beyond_the_history_limit(make_log: Any) -> None:
    log = make_log(history=2)
    for value in (b"0", b"1", b"2"):
        log.do(log.put(sealed=value))
    for value in (b"3", b"4", b"5", b"6"):
        log.do(log.put(sealed=value, canary=True))
    assert [old.sealed for old in record(log).history] == [b"2", b"4", b"5"]
    log.do(log.make(c.Undo))
    assert record(log).sealed == b"2" and len(record(log).history) == 2


def test_canary_continues_after_delete_and_undelete(tried: Any) -> None:
    tried.do(tried.advancement(plan_of("a/web-0")))
    before = record(tried).canary
    tried.do(tried.make(c.Delete))
    assert admit(tried, 3)["code"] == "deleted"
    assert tried.code(tried.advancement(released(before.plan))) == tried.code(tried.settlement()) == "deleted"
    tried.do(tried.make(c.Undelete))
    assert record(tried).canary == before
    tried.do(tried.make(c.Purge))
    assert tried.store.canaries() == []


def test_window_patch_applies_inside_and_outside_the_canary(tried: Any) -> None:
    tried.do(tried.make(c.PatchMeta, not_before_ms=5))
    assert (record(tried).attributes.not_before_ms, record(tried).attributes.expires_ms) == (5, 7000)
    assert (record(tried).former().attributes.not_before_ms, record(tried).former().attributes.expires_ms) == (5, 9000)
    index = record(tried).index
    assert tried.do(tried.make(c.PatchMeta, not_before_ms=5))["index"] == index, "nothing to change"


def test_reencryption_leaves_the_canary_unchanged(tried: Any) -> None:
    tried.do(tried.advancement(plan_of("a/web-0")))
    tried.do(tried.key(2))
    values = ((NAME, 1, b"w" * 16, b"x", b"one anew"), (NAME, 2, b"w" * 16, b"y", b"two anew"))
    before = record(tried).canary
    tried.do(c.Reseal(generation=2, values=values, **tried.common()))
    assert (has(tried, "a/web-0"), has(tried, "a/web-1")) == (b"two anew", b"one anew")
    assert record(tried).canary == before


def test_decision_about_an_outdated_state_is_refused(tried: Any) -> None:
    stale = record(tried).index
    admit(tried, 1, pod="a/web-0")
    assert tried.code(tried.make(c.Admit, index=stale, wave=1, pod="a/web-1")) == "conflict"
    admit(tried, 3)
    assert tried.code(tried.make(c.Admit, index=record(tried).index, wave=2, bound=5)) == "conflict"
    assert tried.code(tried.make(c.Undo, if_version=1)) == "conflict"


@pytest.mark.parametrize("store_level", BOTH_FORMS)
def test_plan_or_verdict_about_an_outdated_state_is_refused(tried: Any) -> None:
    stale = [tried.advancement(plan_of("a/web-1")), tried.settlement()]
    tried.do(tried.advancement(plan_of("a/web-0")))
    assert [tried.code(command) for command in stale] == ["conflict", "conflict"]


def test_admissions_by_name_are_limited(tried: Any) -> None:
    for pod in range(MAX_PODS):
        assert admit(tried, 1, pod=f"a/web-{pod}")["ok"]
    assert admit(tried, 1, pod="a/web-99")["code"] == "conflict"


def test_retried_command_gets_its_first_result(tried: Any) -> None:
    undo = tried.make(c.Undo)
    assert tried.do(undo) == tried.do(undo) and record(tried).version == 3


def test_undo_succeeds_in_a_full_store(make_log: Any) -> None:
    log = make_log(stored_bytes=1000, history=2)
    log.do(log.put(sealed=bytes(400)))
    log.do(log.put(sealed=bytes(300), canary=True))
    assert log.code(log.make(c.Rollback, to=1)) == "too_large"
    assert log.version(log.make(c.Undo)) == 3


@pytest.mark.level(Level.FIRST)
def test_snapshot_keeps_the_canary_and_level_3_is_unchanged(tried: Any) -> None:
    admit(tried, 1, pod="a/web-0")
    tried.do(c.RaiseLevel(level=Level.KEY_ROTATION, release=RELEASES[Level.KEY_ROTATION], **tried.common()))
    assert "canary" not in msgpack.unpackb(next(iter(tried.store.capture())))["columns"][0]
    tried.do(c.RaiseLevel(level=Level.CANARIES, release=RELEASES[Level.CANARIES], **tried.common()))
    chunks = list(tried.store.capture())
    other = Store()
    other.adopt(Store.load(chunks))
    assert other.get(NAME) == record(tried) and other.canaries() == tried.store.canaries()
    assert list(other.capture()) == chunks


@pytest.mark.parametrize(
    "wrong",
    [5, (), {"version": "x"}, {"why": 5}, {"undone": 1}, {"pods": 3}, {"pods": (("a/b", 1),) * 9}, {"before": 7}],
)
@pytest.mark.level(Level.CANARIES)
def test_malformed_canary_in_a_snapshot_is_reported_as_damage(tried: Any, wrong: Any) -> None:
    header, *chunks = [msgpack.unpackb(chunk, use_list=False) for chunk in tried.store.capture()]
    canary = record(tried).trying
    assert canary is not None
    broken = [one.get(replace(canary, **wrong)) for one in columns(Canary)] if isinstance(wrong, dict) else wrong
    at = header["columns"][0].index("canary") + 1
    rows = [(*row[:at], broken, *row[at + 1 :]) if row[0] == 2 else row for chunk in chunks for row in chunk]
    with pytest.raises(Fatal, match="damaged"):
        Store.load([msgpack.packb(header), msgpack.packb(rows)])


def test_store_below_level_4_refuses_a_canary(log: Any) -> None:
    put = log.put(canary=True)
    batch = c.Batch(expect=((NAME, 0),), changes=(put,), rid=put.rid, t=put.t, actor=put.actor)
    for command in (put, batch, log.make(c.Undo), log.make(c.Admit, index=1, wave=3)):
        with pytest.raises(Retry):
            encode(command, 3)
        assert decode(encode(command, 4)) == command
    plain = replace(put, canary=False)
    assert encode(plain, 3) == encode(plain, 4), "a put for everybody is what it was"


@pytest.mark.parametrize(
    ("kind", "more"),
    [
        (c.Put, {"canary": 1}),
        (c.Admit, {"index": 1, "wave": 1}),
        (c.Admit, {"index": 1, "wave": 1, "pod": "web"}),
        (c.Admit, {"index": 1, "wave": 2, "pod": "a/web"}),
        (c.Admit, {"index": 1, "wave": 5}),
        (c.Undo, {"why": "two\nlines"}),
        (c.Undo, {"why": "x" * 1025}),
    ],
)
def test_invalid_canary_command_cannot_be_encoded(log: Any, kind: Any, more: dict[str, Any]) -> None:
    with pytest.raises(Rejected):
        encode(log.put(**more) if kind is c.Put else log.make(kind, **more), 5)


@pytest.mark.parametrize("undone", [False, True])
@pytest.mark.level(Level.CANARIES)
def test_level_4_undo_falls_back_to_a_deleted_value_like_old_nodes(tried: Any, undone: bool) -> None:
    """Replicated, so it stays; node/raftsafe/node/store/proposing.py keeps such a command out of the log."""
    if undone:
        tried.do(tried.make(c.Undo))
    tried.do(tried.make(c.Delete))
    tried.do(tried.put(sealed=b"two", canary=True))
    assert record(tried).former().sealed == b"one"
