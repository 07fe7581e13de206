"""Lists and maps in a template are written as JSON, and never in Python's notation."""

import json
import shlex

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.render import template, values

MAP = '{"pin": "0042", "user": "app"}'
SECRETS = {"shop/db": {"user": b"app", "pin": b"0042"}}
SANDBOX = template.create_sandbox()
DATA = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner, max_size=3),
    max_leaves=8,
)


def write(expression, secrets=SECRETS):
    source = "{% set db = secrets.get('shop/db') %}{{ " + expression + " }}"
    return template.render_template(SANDBOX, source, template.Visible(secrets, ()), "shop").decode()


@pytest.mark.parametrize(
    "expression",
    [
        "db", "db|json", "db|yaml", "db|tojson", "db|string", "db|pprint", "db|trim", "db ~ ''", "'%s' % db",
        "'%s' % (db,)", "'%(a)s' % {'a': db}", "'%s'|format(db)", "'{}'.format(db)", "'{a}'.format(a=db)",
        "'{a}'.format_map({'a': db})", "'{0[0]}'.format([db])", "[db]|join", "[{'a': db}]|join(attribute='a')",
        "'x'|replace('x', db)", "[db]|map('string')|first", "{'user': 'app', 'pin': '0042'} ~ ''", "db.copy()",
    ],
)  # fmt: skip
def test_map_is_written_as_json(expression):
    assert write(expression) == MAP


@pytest.mark.parametrize(
    ("expression", "written"),
    [
        ("true|json", "true"), ("none|yaml", "null"), ("(1 > 2)|sh", "false"), ("(1, 'a')", '[1, "a"]'),
        ("db.keys()", '["pin", "user"]'), ("db.values()|json", '["0042", "app"]'), ("db|map('upper')", '["PIN", "USER"]'),
        ("db.keys()|tojson", '["pin", "user"]'), ("range(2)", "[0, 1]"), ("['a'.encode()]", '["a"]'),
        ("'[1.10]'|fromjson|json", "[1.10]"), ("{'a': 1}|properties", '{"a"\\: 1}'), ("{1: none}", '{"1": null}'),
        ("7 % 4", "3"), ("'%03d' % 7", "007"), ("1 ~ 'a'", "1a"), ("'a' if false", ""), ("db|join(',')", "pin,user"),
        ("db|urlencode", "pin=0042&user=app"), ("db|dictsort|urlencode", "pin=0042&user=app"),
    ],
)  # fmt: skip
def test_expression_is_written_as_expected(expression, written):
    assert write(expression) == written


@pytest.mark.parametrize("name", sorted(SANDBOX.filters))
def test_no_filter_writes_python_notation(name):
    for value in ("{'k': ['v']}", "[['v'], ['v']]", "['v'.encode()]", "db.items()"):
        try:
            written = write(f"{value}|{name}").lower()
        except Exception:
            continue
        assert not any(sign in written for sign in ("'v'", "&#39;", "%27", " object", "dict_")), (value, written)


@pytest.mark.parametrize("expression", ["secret", "db.items", "secret ~ ''", "[secret]|join", "namespace(a=1)"])
def test_object_that_is_not_data_is_an_error(expression):
    with pytest.raises(template.RenderError, match=values.NOT_DATA):
        write(expression)


@pytest.mark.extended
@settings(max_examples=40, deadline=None)
@given(st.lists(DATA, max_size=3))
def test_structure_is_read_back_by_the_parser_of_each_format(data):
    secrets = {"shop/data": {"value": json.dumps(data).encode()}}
    assert json.loads(write("secret('data')|fromjson", secrets)) == data
    assert json.loads(write("secret('data')|fromjson|json", secrets)) == data
    assert yaml.safe_load(write("secret('data')|fromjson|yaml", secrets)) == data
    assert [json.loads(word) for word in shlex.split(write("secret('data')|fromjson|sh", secrets))] == [data]
