"""The names and values of a container's variables."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.render import formats
from raftsafe.sidecar.render.formats import RenderError
from raftsafe.sidecar.settings import render_rules

SECRETS = {
    "shop/tf": {"TF_VAR_api_token": b"a", "https_proxy": b"b", "es.user": b"c"},
    "shop/proxy": {"HTTP_PROXY": b"upper", "http_proxy": b"lower"},
    "shop/db": {"url": b"pg://", "USER": b"db"},
    "shop/mail": {"USER": b"mail"},
    "shop/key": {"value": b"k"},
    "shop/own": {"LD_PRELOAD": b"/own.so"},
    "shop/tls": {"password": b"p", "store": b"\xffcanary", "nul": b"\0canary", "large": b"canary" * (32 << 10)},
    "other/api": {"USER": b"other", "LD_PRELOAD": b"/x.so", "PATH": b"/x/bin", "NODE_OPTIONS": b"-r x"},
}


def environment(text, secrets=SECRETS):
    """(variables, warnings)."""
    rule = render_rules.parse_env(text)[""]
    given = {name: secrets[name] for name in formats.needed_secrets(rule, "shop", secrets)}
    pairs = [each.split("=", 1) for each in formats.render(rule, given, "shop").decode().split("\0")[:-1]]
    assert len(dict(pairs)) == len(pairs)
    return dict(pairs), list(formats.warnings(rule, given, "shop"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("tf:*", {"TF_VAR_api_token": "a", "https_proxy": "b", "es.user": "c"}),
        ("proxy:*, db:*", {"HTTP_PROXY": "upper", "http_proxy": "lower", "url": "pg://", "USER": "db"}),
        ("db:url as DATABASE_URL", {"DATABASE_URL": "pg://"}),
        ("db:url, shop/db:url as again, db:url", {"url": "pg://", "again": "pg://"}),
        ("key as api.key", {"api.key": "k"}),
        ("tls:password as P", {"P": "p"}),
        ("db", {"URL": "pg://", "USER": "db"}),
        ("db, key as K", {"URL": "pg://", "USER": "db", "K": "k"}),
        ("db, key", {"DB_URL": "pg://", "DB_USER": "db", "KEY": "k"}),
        ("key as USER, mail:*, db", {"URL": "pg://", "USER": "k"}),
        ("db:*, shop/db:*", {"url": "pg://", "USER": "db"}),
        ("own:*", {"LD_PRELOAD": "/own.so"}),
        ("other/api:PATH", {"PATH": "/x/bin"}),
    ],
)
def test_variables_get_the_expected_names(text, expected):
    assert environment(text) == (expected, [])


@pytest.mark.parametrize(
    ("text", "winner", "loser"),
    [
        ("db:*, mail:*", "mail", "shop/db"),
        ("mail:*, db:*", "db", "shop/mail"),
        ("db, mail:*", "db", "shop/mail"),
    ],
)
def test_skipped_duplicate_field_causes_a_warning(text, winner, loser):
    variables, warnings = environment(text)
    assert variables["USER"] == winner and any(f"USER of {loser} is not set" in each for each in warnings)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("db:uri as U", "shop/db has no field uri for the variable U"),
        ("other/api:*", "list each field"),
        ("other/api", "list each field"),
        ("db as U", "shop/db has no field value"),
        ("tls:store", "field store is not UTF-8"),
        ("tls:*", "field store is not UTF-8"),
        ("tls:nul as N", "N has a NUL byte"),
        ("tls:large as L", "L exceeds"),
    ],
)
def test_error_names_an_invalid_variable_without_its_value(text, cause):
    with pytest.raises(RenderError, match=cause) as caught:
        environment(text)
    assert "canary" not in str(caught.value)


FIELDS = st.dictionaries(st.from_regex(r"[a-cA-C0_][a-cA-C._-]{0,2}", fullmatch=True), st.just(b"v"), min_size=1)


@pytest.mark.extended
@settings(max_examples=40)
@given(first=FIELDS, second=FIELDS, added=st.sampled_from(["b:*", "key", "key as X"]))
def test_adding_a_secret_renames_nothing(first, second, added):
    secrets = {**SECRETS, "shop/a": first, "shop/b": second}
    before = environment("a:*, db:url as DATABASE_URL", secrets)[0]
    assert before.keys() == {*first, "DATABASE_URL"}
    assert before.items() <= environment(f"a:*, db:url as DATABASE_URL, {added}", secrets)[0].items()
