"""Bodies, queries and headers are decoded strictly, and an error never quotes the rejected input."""

import base64
import functools
import gc
import json

import msgspec
import pytest
from aiohttp.test_utils import make_mocked_request
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model.api import queries, requests
from raftsafe.model.errors import Rejected
from raftsafe.node.api import decoding

CANARY = "c4nary-value-never-shown"
B64 = base64.b64encode(CANARY.encode()).decode()


put_body = functools.partial(decoding.body, requests.Put)


def refusal(function, *args) -> Rejected:
    with pytest.raises(Rejected) as caught:
        function(*args)
    return caught.value


def everything_of(error: BaseException) -> str:
    """All that a logger could find: text, repr, arguments, and the same of causes and contexts."""
    out, seen = [], set()
    todo: list[BaseException | None] = [error]
    while todo:
        one = todo.pop()
        if one is None or id(one) in seen:
            continue
        seen.add(id(one))
        out += [str(one), repr(one), repr(one.args), repr(vars(one))]
        todo += [one.__cause__, one.__context__]
    return "\n".join(out)


def test_put_with_all_keys_is_decoded():
    body = {"fields": {"value": B64, "e": ""}, "grants": ["a/b"], "if_version": 0, "not_before_ms": 1, "expires_ms": 2}
    put = put_body(json.dumps(body).encode())
    assert put.fields == {"value": CANARY.encode(), "e": b""}
    assert (put.grants, put.if_version, put.not_before_ms, put.expires_ms) == (("a/b",), 0, 1, 2)
    assert CANARY not in repr(put)


def test_null_is_the_same_as_absent():
    put = put_body(b'{"fields": {"value": ""}, "grants": null, "if_version": null}')
    assert (put.grants, put.if_version) == (None, None)


def test_empty_grants_are_not_absent_grants():
    assert put_body(b'{"fields": {"value": ""}, "grants": []}').grants == ()


@pytest.mark.extended
@given(
    st.dictionaries(
        st.from_regex(r"[A-Za-z0-9][A-Za-z0-9_-]{0,20}", fullmatch=True),
        st.binary(max_size=200),
        min_size=1,
        max_size=64,
    )
)
def test_values_are_decoded_byte_for_byte(fields: dict[str, bytes]):
    body = {"fields": {name: base64.b64encode(value).decode() for name, value in fields.items()}}
    assert put_body(json.dumps(body).encode()).fields == fields


@pytest.mark.parametrize(
    ("body", "names"),
    [
        (f"{CANARY}", "JSON"),
        (f'{{"fields": "{CANARY}', "JSON"),
        (f'"{CANARY}"', "object"),
        (f'["{CANARY}"]', "object"),
        (f'{{"fields": NaN, "x": "{CANARY}"}}', "JSON"),
        (f'{{"{CANARY}": 1, "fields": {{}}}}', "key that does not exist"),
        (f'{{"fields": {{"a": "{B64}", "a": "{B64}"}}}}', "duplicate key"),
        (f'{{"fields": {{}}, "fields": {{"a": "{B64}"}}}}', "duplicate key"),
        (f'{{"fields": "{CANARY}"}}', "fields"),
        (f'{{"fields": ["{CANARY}"]}}', "fields"),
        ('{"fields": {}}', "fields"),
        ("{}", "fields"),
        (f'{{"fields": {{"value": "{CANARY}!"}}}}', "fields.value"),
        (f'{{"fields": {{"value": ["{CANARY}"]}}}}', "fields.value"),
        (f'{{"fields": {{"value": "{B64}=="}}}}', "fields.value"),
        (f'{{"fields": {{"value": "{B64}\\n"}}}}', "fields.value"),
        ('{"fields": {"value": "QR=="}}', "fields.value"),
        ('{"fields": {"value": "QQ"}}', "fields.value"),
        ('{"fields": {"value": 1}}', "fields.value"),
        ('{"fields": {"value": null}}', "fields.value"),
        (f'{{"fields": {{"../{CANARY}": ""}}}}', "field number 1"),
        (f'{{"fields": {{"value": ""}}, "grants": "{CANARY}"}}', "grants"),
        ('{"fields": {"value": ""}, "grants": [1]}', "grants"),
        (f'{{"fields": {{"value": ""}}, "if_version": "{CANARY}"}}', "if_version"),
        ('{"fields": {"value": ""}, "if_version": true}', "if_version"),
        ('{"fields": {"value": ""}, "if_version": 1.5}', "if_version"),
        ('{"fields": {"value": ""}, "if_version": -1}', "if_version"),
        ('{"fields": {"value": ""}, "expires_ms": 9007199254740992}', "expires_ms"),
        ("[" * 100_000, "JSON"),
        ('{"fields": ' + '{"a":' * 50_000, "JSON"),
        ('{"if_version": ' + "9" * 5000 + "}", "JSON"),
    ],
)
def test_invalid_input_is_named_but_not_quoted(body: str, names: str):
    error = refusal(put_body, body.encode())
    assert error.code == "invalid" and names in error.message
    assert CANARY not in everything_of(error) and B64 not in everything_of(error)


def test_invalid_utf8_is_not_kept_in_the_error():
    error = refusal(put_body, b'{"fields": "' + CANARY.encode() + b'\xff"}')
    assert "UTF-8" in error.message
    gc.collect()
    assert CANARY not in everything_of(error)


def test_size_limits_are_enforced():
    one_mib = base64.b64encode(bytes(1 << 20)).decode()
    assert len(put_body(json.dumps({"fields": {"value": one_mib}}).encode()).fields["value"]) == 1 << 20
    for fields in ({"value": one_mib, "b": "QQ=="}, {f"f{i}": "" for i in range(65)}):
        assert refusal(put_body, json.dumps({"fields": fields}).encode()).code == "too_large"


def test_grants_body_is_validated():
    change = decoding.body(requests.Grants, b'{"add": ["a/b"], "remove": ["c/*"]}')
    assert change == requests.Grants(add=("a/b",), remove=("c/*",))
    for body in (b"{}", b'{"add": []}', b'{"add": ["a/b"], "remove": ["a/b"]}', b'{"add": "a/b"}', b'{"fields": {}}'):
        assert refusal(decoding.body, requests.Grants, body).code == "invalid"


def query(kind: type, text: str):
    return decoding.query(kind, make_mocked_request("GET", f"/x?{text}"))


def test_queries_are_decoded():
    found = query(queries.ListQuery, "limit=005&consistency=local&canary=true&prefix=12")
    assert found == queries.ListQuery(limit=5, consistency="local", canary=True, prefix="12")
    assert query(queries.ListQuery, "") == queries.ListQuery()
    assert query(requests.Ignored, "verbose&verbose") == requests.Ignored()
    assert len(query(queries.RestoreQuery, "only=" + "a" * 4096).only) == 4096


@pytest.mark.parametrize(
    ("text", "names"),
    [
        (f"{CANARY}=1", "the query has a key that does not exist"),
        ("limit=1&limit=2", "twice"),
        (f"prefix={CANARY * 20}", "too long"),
        (f"consistency={CANARY}", "consistency is neither linearizable nor local"),
        (f"namespace={CANARY}!", "namespace"),
        ("namespace=a%0A", "namespace"),
        *((f"canary={text}", "canary") for text in ("", "1", "TRUE", CANARY)),
        *((f"limit={text}", "limit") for text in ("", "0", "1001", "-1", "1.0", "1e1", "null", "٣", CANARY, "9" * 40)),
    ],
)
def test_a_refused_query_is_named_and_not_quoted(text: str, names: str):
    error = refusal(query, queries.ListQuery, text)
    assert error.code == "invalid" and names in error.message and error.hint
    assert CANARY not in everything_of(error)


def test_integer_can_have_a_decimal_point():
    assert decoding.body(requests.Rollback, b'{"to": 3.0}').to == 3
    for text in (b'{"to": 3.5}', b'{"to": 1e300}', b'{"to": 1e999}', b'{"to": true}'):
        assert refusal(decoding.body, requests.Rollback, text).code == "invalid"


@pytest.mark.parametrize(
    ("wrong", "code", "message"),
    [
        ({CANARY: 1}, "invalid", "expected an object with known keys"),
        ({"name": CANARY}, "invalid", "the name is invalid"),
        ({"fields": {"a": "QR=="}}, "invalid", "fields.a is not base64"),
        ({"fields": {f"f{n}": "" for n in range(65)}}, "too_large", "fields has more than 64 fields"),
        ({"grants": [*["a/b"] * 70, CANARY]}, "invalid", "grant number 71 is invalid"),
        ({"sealed": {"a": CANARY}}, "invalid", "fields and sealed are both set"),
        ({"not_before_ms": 2, "expires_ms": 2}, "invalid", "expires_ms is not after not_before_ms"),
    ],
)
def test_the_wrong_secret_of_an_apply_is_named_by_its_number(wrong: dict, code: str, message: str):
    secrets = [{"name": f"a/s{number}", "fields": {"a": B64}} for number in range(100)]
    secrets[69] |= wrong
    error = refusal(decoding.body, requests.Apply, json.dumps({"secrets": secrets}).encode())
    assert (error.code, error.message) == (code, f"secret number 70: {message}") and error.hint
    assert error.subcode == ("unknown_key" if CANARY in wrong else "")
    assert CANARY not in everything_of(error)


EXAMPLES = (
    requests.Put(fields={"a": b"1"}, grants=("a/b",), if_version=0, expires_ms=1, keep_window=True, canary=True),
    requests.Patch(fields={"a": b"1", "b": None}, if_version=1, not_before_ms=None),
    requests.Apply(secrets=(requests.Declared(name="a/b", sealed={"a": "x"}, grants=("a/b",)),)),
    requests.Rollback(to=1, with_grants=True),
    requests.Undo(why="x"),
    requests.Grants(add=("a/b",), remove=("a/c",)),
    requests.Size(size=3),
    requests.Recover(member="m", index=0, gone=("safe-0",)),
    requests.KeyChange(key="root", action="retire"),
)
HOSTILE = (None, True, -1, 0.5, 1 << 64, f"{CANARY}!\n", "\ud800", [], {}, [f"{CANARY}!"], {f"{CANARY}!": CANARY})


def mutations(value):
    """`value` with one thing replaced, added or removed, at any depth."""
    yield from HOSTILE
    if isinstance(value, list):
        yield from ([changed] for changed in mutations(value[0]))
    elif isinstance(value, dict):
        yield from (value | {key: ""} for key in (f"{CANARY}!", "\ud800"))
        for key, item in value.items():
            yield {other: value[other] for other in value if other != key}
            yield from (value | {key: changed} for changed in mutations(item))


@pytest.mark.parametrize("example", EXAMPLES, ids=repr)
def test_every_body_round_trips_and_any_fault_in_it_gets_a_specific_refusal(example):
    data = msgspec.json.encode(example)
    assert decoding.body(type(example), data) == example
    errors = []
    for value in mutations(json.loads(data)):
        try:
            decoding.body(type(example), json.dumps(value).encode())
        except Rejected as error:
            errors.append(error)
    assert len(errors) > len(HOSTILE)
    for error in errors:
        assert error.hint and not error.message.endswith("is not valid"), error.message
        assert CANARY not in everything_of(error) and error.message.isascii()


def test_a_reason_must_be_valid_unicode():
    assert "why" in refusal(decoding.body, requests.Undo, b'{"why": "\\ud800"}').message
