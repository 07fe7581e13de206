"""Commands are checked against limits before encoding, and survive a round trip. Invalid bytes are rejected."""

from typing import Any

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec import UNSET

from raftsafe.model.basic import MAX_BATCH
from raftsafe.model.errors import Rejected, Retry
from raftsafe.model.levels import Level
from raftsafe.node.store import commands as c
from raftsafe.node.store.columns import MAX_SEALED_BYTES
from raftsafe.node.store.command_bytes import MAX_COMMAND_BYTES, decode, encode
from raftsafe.node.store.commands import MAX_ACTOR_CHARACTERS
from raftsafe.node.store.levels import NEWEST

from ....fakes.records import built

COMMON: dict[str, Any] = {"rid": bytes(16), "t": 5, "actor": "me"}
CONTENT: dict[str, Any] = {"fields": (("value", 3),), "generation": 1, "write_id": b"w", "sealed": b"CANARY"}


def put(**more: Any) -> c.Put:
    return built(c.Put, **{**COMMON, "name": "a/b", **CONTENT, **more})


def batch(**more: Any) -> c.Batch:
    return c.Batch(**{**COMMON, "expect": (("a/b", 3),), "changes": (put(),), **more})


EVERY: list[c.Command] = [
    put(),
    put(grants=(), if_version=0, not_before_ms=1, expires_ms=2),
    put(grants=["b/c", "*/*", "a/*", "*/x", "b/c"], fields=[("z", 0), ("A", 1 << 20)]),
    built(c.PatchMeta, **COMMON, name="a/b", expires_ms=None),
    built(c.PatchMeta, **COMMON, name="a/b", not_before_ms=7),
    c.Delete(**COMMON, name="a/b"),
    c.Delete(**COMMON, name="a/b", if_version=3),
    c.Undelete(**COMMON, name="a/b"),
    c.Purge(**COMMON, name="a/b", if_version=1),
    c.Grant(**COMMON, name="a/b", grants=("x/y",)),
    c.Revoke(**COMMON, name="a/b", grants=("x/y",)),
    c.Rollback(**COMMON, name="a/b", to=2, if_version=9),
    c.AddKey(**COMMON, generation=4, wrapped=b"k"),
    put(not_before_ms=UNSET, expires_ms=9),
    built(c.PatchMeta, **COMMON, name="a/b", expires_ms=None, if_version=2),
    c.Batch(
        **COMMON,
        expect=(("a/c", 7), ("a/b", 0)),
        changes=(
            put(expires_ms=UNSET),
            c.Grant(**COMMON, name="a/c", grants=("x/y",)),
            c.Revoke(**COMMON, name="a/c", grants=("x/z",)),
            built(c.PatchMeta, **COMMON, name="a/c", not_before_ms=None),
        ),
    ),
]


@pytest.mark.parametrize("command", EVERY, ids=lambda command: type(command).__name__)
def test_encoded_command_decodes_to_an_equal_command(command: c.Command) -> None:
    assert decode(encode(command)) == command
    assert encode(decode(encode(command))) == encode(command)


@pytest.mark.parametrize("more", [{}, {"grants": ()}, {"if_version": 0}, {"canary": True}, {"restore": True}])
def test_a_put_is_the_same_map_at_every_level_that_knows_it(more: dict[str, Any]) -> None:
    newest, older = (
        msgpack.unpackb(encode(put(**more), level), object_pairs_hook=list) for level in (NEWEST, Level.MARKS)
    )
    assert newest == older


@pytest.mark.parametrize("exempt", [False, True])
@pytest.mark.parametrize(
    "more", [{}, {"grants": ("x/y", "a/*")}, {"if_version": 0}, {"restore": True, "restored_ms": 7}]
)
def test_batch_of_puts_is_the_same_map_at_every_level_that_knows_it(more: dict[str, Any], exempt: bool) -> None:
    command = batch(expect=(("a/b", 3), ("a/c", 0)), changes=(put(**more), put(name="a/c")), exempt=exempt)
    assert msgpack.unpackb(encode(command, NEWEST)) == msgpack.unpackb(encode(command, NEWEST - 1))
    assert decode(encode(command, NEWEST)) == command


@pytest.mark.parametrize("more", [{}, {"expires_ms": 9}], ids=["plain", "with attributes"])
@pytest.mark.parametrize("own_time", [0, 77])
def test_restored_put_keeps_its_time_in_a_batch_from_its_level_on(more: dict[str, Any], own_time: int) -> None:
    changes = (put(restore=True), put(name="a/c", restore=True, t=own_time, **more))
    command = batch(expect=(("a/b", 0), ("a/c", 0)), changes=changes)
    assert decode(encode(command, Level.RESTORED_TIMES)) == command
    with pytest.raises(Retry, match=f"waits for level {Level.RESTORED_TIMES}"):
        encode(command, Level.RESTORED_TIMES - 1)


def test_other_put_with_its_own_time_in_a_batch_is_not_decoded() -> None:
    body = msgpack.unpackb(encode(batch(), NEWEST))
    body["changes"][0]["t"] = body["t"] + 1
    with pytest.raises(Rejected, match="time or actor of its own"):
        decode(msgpack.packb(body))


@pytest.mark.parametrize("key", ["op", "name", "fields", "generation", "write_id", "sealed"])
def test_put_in_a_batch_with_a_missing_key_is_rejected(key: str) -> None:
    body = msgpack.unpackb(encode(batch(), NEWEST))
    del body["changes"][0][key]
    with pytest.raises(Rejected):
        decode(msgpack.packb(body))


def test_fields_and_grants_are_kept_sorted() -> None:
    command = EVERY[2]
    assert isinstance(command, c.Put)
    assert command.fields == (("A", 1 << 20), ("z", 0)) and command.grants == ("*/*", "*/x", "a/*", "b/c")


def test_clearing_a_window_bound_differs_from_keeping_it() -> None:
    patch = decode(encode(built(c.PatchMeta, **COMMON, name="a/b", expires_ms=None)))
    assert (
        isinstance(patch, c.PatchMeta)
        and patch.attributes.expires_ms is None
        and patch.attributes.not_before_ms is UNSET
    )


@pytest.mark.parametrize(
    ("more", "code"),
    [
        ({"rid": bytes(15)}, "invalid"),
        ({"rid": "x" * 16}, "invalid"),
        ({"t": -1}, "invalid"),
        ({"t": 1.5}, "invalid"),
        ({"t": True}, "invalid"),
        ({"t": 1 << 53}, "invalid"),
        ({"actor": "a\nb"}, "invalid"),
        ({"actor": "\ud800"}, "invalid"),
        ({"actor": "x" * 513}, "invalid"),
        ({"name": "a"}, "invalid"),
        ({"name": "A/b"}, "invalid"),
        ({"name": "a/b/c"}, "invalid"),
        ({"name": "a/b..c"}, "invalid"),
        ({"name": "a/b\n"}, "invalid"),
        ({"name": 5}, "invalid"),
        ({"fields": ()}, "invalid"),
        ({"fields": (("value", 1), ("value", 2))}, "invalid"),
        ({"fields": (("..", 1),)}, "invalid"),
        ({"fields": (("value", -1),)}, "invalid"),
        ({"fields": tuple((f"f{n}", 0) for n in range(65))}, "too_large"),
        ({"fields": (("a", 1 << 20), ("b", 1))}, "too_large"),
        ({"grants": ("a",)}, "invalid"),
        ({"grants": "a/b"}, "invalid"),
        ({"grants": ("a/b*",)}, "invalid"),
        ({"grants": ("A/b",)}, "invalid"),
        ({"grants": ("*",)}, "invalid"),
        ({"grants": (1,)}, "invalid"),
        ({"grants": tuple(f"a/s{n}" for n in range(4097))}, "too_large"),
        ({"generation": -1}, "invalid"),
        ({"write_id": b""}, "invalid"),
        ({"write_id": bytes(65)}, "invalid"),
        ({"sealed": b""}, "invalid"),
        ({"sealed": "CANARY"}, "invalid"),
        ({"sealed": bytes(MAX_SEALED_BYTES + 1)}, "invalid"),
        ({"if_version": -1}, "invalid"),
        ({"not_before_ms": -1}, "invalid"),
        ({"expires_ms": "soon"}, "invalid"),
        ({"not_before_ms": 5, "expires_ms": 5}, "invalid"),
    ],
)
def test_a_put_that_breaks_a_limit_cannot_be_encoded(more: dict[str, Any], code: str) -> None:
    with pytest.raises(Rejected) as caught:
        encode(put(**more))
    assert caught.value.code == code and "CANARY" not in caught.value.message + caught.value.hint


@pytest.mark.parametrize(
    "build",
    [
        lambda: c.PatchMeta(**COMMON, name="a/b"),
        lambda: built(c.PatchMeta, **COMMON, name="a/b", not_before_ms=9, expires_ms=3),
        lambda: built(c.PatchMeta, **COMMON, name="a/b", expires_ms=3, if_version=0),
        lambda: batch(expect=()),
        lambda: batch(expect=(("a/b", 1), ("a/b", 2))),
        lambda: batch(expect=(("a/b", -1),)),
        lambda: batch(expect=(("b", 1),)),
        lambda: batch(expect=tuple((f"a/{number}", 0) for number in range(MAX_BATCH + 1))),
        lambda: batch(expect=(("a/c", 1),)),
        lambda: batch(changes=()),
        lambda: batch(changes=(put(),) * (4 * MAX_BATCH + 1)),
        lambda: batch(changes=(put(t=6),)),
        lambda: batch(changes=(put(actor="you"),)),
        lambda: batch(changes=(put(rid=b"x" * 16),)),
        lambda: batch(changes=(c.Delete(**COMMON, name="a/b"),)),
        lambda: batch(changes=(batch(),)),
        lambda: c.Delete(**COMMON, name="a/b", if_version=0),
        lambda: c.Purge(**COMMON, name="a/b", if_version="1"),
        lambda: c.Grant(**COMMON, name="a/b", grants=()),
        lambda: c.Revoke(**COMMON, name="a/b", grants=()),
        lambda: c.Rollback(**COMMON, name="a/b", to=0),
        lambda: c.Rollback(**COMMON, name="a/b", to=1, if_version=0),
        lambda: c.AddKey(**COMMON, generation=-1, wrapped=b"k"),
        lambda: c.AddKey(**COMMON, generation=1 << 31, wrapped=b"k"),
        lambda: c.AddKey(**COMMON, generation=1, wrapped=b""),
        lambda: c.AddKey(**COMMON, generation=1, wrapped=bytes(1025)),
    ],
)
def test_other_invalid_commands_cannot_be_encoded(build: Any) -> None:
    with pytest.raises(Rejected):
        encode(build(), 5)


@pytest.mark.parametrize(
    "change",
    [
        {"op": "nope"},
        {"op": 5},
        {"more": 1},
        {"name": None},
        {"t": "5"},
        {"fields": 7},
        {"fields": [["value"]]},
        {"fields": {"value": 1}},
        {"attributes": {}},
        {"CANARY": 1},
    ],
)
def test_map_with_an_invalid_value_is_rejected(change: dict[str, Any]) -> None:
    body = {**msgpack.unpackb(encode(put())), **change}
    with pytest.raises(Rejected) as caught:
        decode(msgpack.packb(body))
    assert "CANARY" not in caught.value.message and caught.value.__context__ is None


def test_map_with_a_missing_key_is_rejected() -> None:
    body = msgpack.unpackb(encode(put()))
    for key in body:
        with pytest.raises(Rejected):
            decode(msgpack.packb({name: value for name, value in body.items() if name != key}))


def test_largest_command_is_within_the_decoding_limit() -> None:
    grants = tuple(f"{'n' * 63}/{'s' * 248}-{n:04}" for n in range(4096))
    fields = tuple((f"{'f' * 250}-{n:02}", (1 << 20) // 64) for n in range(64))
    data = encode(put(grants=grants, fields=fields, sealed=bytes(MAX_SEALED_BYTES), actor="x" * MAX_ACTOR_CHARACTERS))
    assert len(data) < MAX_COMMAND_BYTES
    assert encode(decode(data)) == data
    with pytest.raises(Rejected):
        decode(bytes(MAX_COMMAND_BYTES + 1))


def test_a_batch_that_is_too_large_is_not_encoded() -> None:
    names = [f"a/{number}" for number in range(3)]
    changes = tuple(put(name=name, sealed=bytes(MAX_SEALED_BYTES)) for name in names)
    with pytest.raises(Rejected) as caught:
        encode(batch(expect=tuple((name, 0) for name in names), changes=changes))
    assert caught.value.code == "too_large" and caught.value.hint


@pytest.mark.parametrize(
    "part",
    [
        7,
        {"op": "put"},
        {"op": "purge", "name": "a/b"},
        {"op": "add_key", "generation": 1, "wrapped": b"k"},
        {"op": "grant", "name": "a/b", "grants": ["x/y"], "t": 6},
        {"op": "grant", "name": "a/c", "grants": ["x/y"]},
        {"op": "batch", "expect": [["a/b", 0]], "changes": []},
    ],
)
def test_batch_with_a_forbidden_change_is_not_decoded(part: Any) -> None:
    body = msgpack.unpackb(encode(batch()))
    good = {"op": "grant", "name": "a/b", "grants": ["x/y"]}
    assert decode(msgpack.packb({**body, "changes": [good]}))
    with pytest.raises(Rejected):
        decode(msgpack.packb({**body, "changes": [good, part]}))


JUNK = st.recursive(
    st.none() | st.booleans() | st.integers(-5, 1 << 60) | st.binary(max_size=20) | st.text(max_size=8) | st.floats(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text(max_size=5), inner, max_size=4),
    max_leaves=8,
)
KEYS = [
    "op",
    "rid",
    "t",
    "actor",
    "name",
    "fields",
    "generation",
    "write_id",
    "sealed",
    "grants",
    "if_version",
    "to",
    "changes",
    "expect",
]


@pytest.mark.extended
@given(st.binary(max_size=60))
@example(b"\x81\xa2op\xc1")
@example(b"\x91" * 5000)
def test_random_bytes_raise_only_rejected(data: bytes) -> None:
    with pytest.raises(Rejected):
        decode(data)


@pytest.mark.slow
@given(st.sampled_from(EVERY), st.dictionaries(st.sampled_from(KEYS), JUNK, max_size=3))
def test_map_with_random_values_is_rejected_or_decoded(command: c.Command, junk: dict[str, Any]) -> None:
    body = {**msgpack.unpackb(encode(command)), **junk}
    try:
        parsed = decode(msgpack.packb(body))
    except Rejected:
        return
    assert decode(encode(parsed)) == parsed
