"""SAFE_REPLACE is read back as the webhook wrote it, and nothing in it can name a path outside the volume."""

import contextlib
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.sidecar.settings.replacement import (
    Item,
    Replacement,
    VariableSource,
    Volume,
    VolumeSource,
    parse,
    unparse,
)

KEYS = st.sampled_from(["a", "tls.crt", ".hidden"])
SECRETS = st.sampled_from(["shop/db", "shop/app.tls"])
PATHS = st.sampled_from(["a", "dir/a b", "é"])
MODES = st.integers(0, 0o777)
NAMES = st.sampled_from(["web", "data-1"])
JSON = st.recursive(
    st.none() | st.integers() | SECRETS | KEYS | st.just("/files"),
    lambda inner: st.lists(inner, max_size=5) | st.dictionaries(NAMES, inner),
)


def tuples(items, **sizes):
    return st.lists(items, max_size=2, **sizes).map(tuple)


SOURCES = st.builds(VolumeSource, SECRETS, MODES, st.booleans(), tuples(st.builds(Item, KEYS, PATHS, MODES)))
VOLUMES = st.builds(Volume, tuples(SOURCES, min_size=1), st.booleans(), tuples(PATHS), tuples(PATHS))
VARIABLES = tuples(st.builds(VariableSource, st.integers(0, 10**6), KEYS, SECRETS, KEYS, st.booleans(), st.text()))


@given(tuples(SECRETS), st.dictionaries(NAMES, VOLUMES), st.dictionaries(NAMES, VARIABLES))
def test_round_trip(private, volumes, containers):
    plan = Replacement("/files", private, volumes, containers)
    assert parse(unparse(plan)) == plan


@given(st.tuples(st.just("/files"), JSON, JSON, JSON))
def test_other_json_raises_only_value_errors(document):
    with contextlib.suppress(ValueError):
        assert parse(unparse(parse(json.dumps(document)))).files == "/files"


@pytest.mark.parametrize(
    ("name", "path"), [("..", "a"), ("v", "../a"), ("v", "/a"), ("v", "a/../../b"), ("v", "..data")]
)
def test_a_path_outside_the_volume_is_refused(name, path):
    volume = Volume((VolumeSource("shop/db", 0o644, items=(Item("key", path, 0o644),)),))
    with pytest.raises(ValueError, match="is not valid"):
        parse(unparse(Replacement("/files", (), {name: volume}, {})))
