"""Durations: the forms that are accepted, the form that is stored, and the schemas that describe them."""

import re
from pathlib import Path

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model import durations
from raftsafe.model.basic import milliseconds
from raftsafe.node import settings as node_settings
from raftsafe.sidecar.settings import duration, environment

from ..node.environment import GOOD as NODE
from ..sidecar.settings.environment import GOOD as SIDECAR

READ_BY_0_3_0 = re.compile(r"[1-9][0-9]{0,5}[smhdw]")


@pytest.mark.parametrize(
    ("text", "stored"),
    [
        ("720h", "720h"),
        ("2w", "2w"),
        ("720h0m0s", "30d"),
        ("1h30m", "90m"),
        ("1.5h", "90m"),
        ("0.1h", "6m"),
        ("0h5m", "5m"),
        ("2d3h", "51h"),
        ("2y45d", "775d"),
        ("2592000s", "30d"),
        ("1m0.5s", "61s"),
        ("30d1s", "43201m"),
    ],
)
def test_duration_is_converted_to_the_stored_form(text, stored):
    assert durations.to_stored(text) == stored
    assert re.fullmatch(duration.POSITIVE, text)


@pytest.mark.parametrize("text", ["", "30", "0s", "0h0m0s", "500ms", "-1h", "1h30", "1 h", "1M", "1..5h", "1h\n", "٣d"])
def test_invalid_duration_is_refused_by_the_parser_and_the_schema(text):
    with pytest.raises(ValueError, match="expected a duration"):
        durations.to_stored(text)
    assert not re.fullmatch(duration.POSITIVE, text)


@given(st.integers(1, 10**10))
def test_stored_form_is_readable_by_older_nodes_and_never_shorter(seconds):
    stored = durations.to_stored(f"{seconds // 3600}h{seconds // 60 % 60}m{seconds % 60}s")
    assert READ_BY_0_3_0.fullmatch(stored) and durations.to_stored(stored) == stored
    assert seconds <= milliseconds(stored) / 1000 <= seconds * 1.0001


@given(st.text("0123456789.smhdwyn-µ", max_size=70))
def test_any_text_is_converted_or_refused(text):
    try:
        assert READ_BY_0_3_0.fullmatch(durations.to_stored(text))
    except ValueError as error:
        assert str(error) == durations.EXPECTED


def test_crd_uses_the_shared_expression():
    crd = yaml.safe_load((Path(__file__).parents[3] / "statefulset/base/crd.yaml").read_text())
    spec = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]
    assert spec["rotateEvery"]["pattern"] == spec["overlap"]["pattern"] == f"^{duration.POSITIVE}$"


def test_node_settings_accept_durations():
    loaded = node_settings.load(NODE | {"SAFE_LEVEL_AFTER": "1h30m", "SAFE_ELECTION": "300ms:1s"})
    assert (loaded.level_after, loaded.election_min, loaded.election_max) == (5400, 0.3, 1)


def test_sidecar_settings_accept_durations():
    variables = {
        "SAFE_DEADLINE": "1m30s",
        "SAFE_NOTIFY": "signal HUP nginx debounce=500ms",
        "SAFE_VERIFY": "http GET http://127.0.0.1/ within=2m0s",
    }
    loaded = environment.load(SIDECAR | variables)
    assert (loaded.deadline, loaded.notify.debounce, loaded.verify.within) == (90, 0.5, 120)
