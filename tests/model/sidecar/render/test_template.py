"""For any value in a template, each filter's output parses back to that value, or the value is rejected."""

import base64
import json
import shlex
from urllib.parse import unquote_to_bytes

import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftsafe.sidecar.render.template import NOT_TEXT, render_all

READERS = {
    "json": lambda made: json.loads(made).encode(),
    "yaml": lambda made: yaml.safe_load(made).encode(),
    "sh": lambda made: "".join(shlex.split(made.decode())).encode(),
    "tojson": lambda made: json.loads(made).encode(),
    "string": bytes,
    "b64encode": lambda made: base64.b64decode(made, validate=True),
    "b64encode|b64decode|bytes": bytes,
    "percentencode": unquote_to_bytes,
    "bytes": bytes,
}
TAKE_ALL = {"b64encode", "b64encode|b64decode|bytes", "percentencode", "bytes"}
TEXTS = [(name, "{{ secret('b')|" + name + " }}", ["a/b"]) for name in READERS]


@settings(max_examples=60, deadline=None)
@given(st.binary(max_size=20) | st.text(st.characters(exclude_categories=["Cs"]), max_size=20).map(str.encode))
@example(b"")
@example(b"gr\xfcn")
@example(b"\xed\xa0\x80")
@example(b'it\'s "$HOME"\r\n</script>\\')
def test_a_value_comes_back_or_is_refused(data):
    found, _, failed = render_all("a", {"a/b": {"value": data}}, TEXTS)
    try:
        is_text = data.decode() is not None
    except UnicodeDecodeError:
        is_text = False
    holding = set(READERS) - ({"sh"} if b"\0" in data else set()) if is_text else TAKE_ALL
    assert found.keys() == holding and failed.keys() == READERS.keys() - holding
    assert {name: READERS[name](made) for name, made in found.items()} == dict.fromkeys(found, data)
    assert is_text or all(NOT_TEXT in why for why in failed.values())
