"""Any value, name and field either survives a round trip or is rejected with the cause."""

import json

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.commands.seal import manifest
from raftsafe.cli.input import declaration, json_file
from raftsafe.cli.sealing import seal
from raftsafe.client.errors import ClientError
from raftsafe.install import manifests
from raftsafe.model.attributes import KEPT
from raftsafe.node.crypto.sealing import SealKey, new_seal_key
from raftsafe.sidecar.wire import names

pytestmark = pytest.mark.extended

KEY = SealKey(new_seal_key())
TYPED = st.sampled_from(
    [
        "",
        "null",
        "~",
        "yes",
        "n",
        "1e3",
        "0o7",
        "007",
        "1.10",
        "12:30",
        "a: b",
        "a #b",
        "\u00a0x",
        "“x”",
        "\r",
        "\x85",
        "'",
        "\\n",
    ]
)
TEXTS = st.one_of(TYPED, st.text(st.characters(exclude_categories=["Cs"]), max_size=12))
FIELDS = st.one_of(
    st.sampled_from(["n", "y", "null", "1e3", "0"]), st.from_regex(r"[A-Za-z0-9][A-Za-z0-9._-]{0,8}", fullmatch=True)
)
SECRETS = st.one_of(
    st.sampled_from(["n/y", "1e3/0o7", "on/null"]), st.from_regex(r"[a-z0-9]{1,3}/[a-z0-9.]{1,5}", fullmatch=True)
)
thorough = settings(max_examples=150)


def declared(text: str) -> tuple[str, dict[str, bytes]] | None:
    """The one secret of a file for `safe apply`; None if it is refused with a cause, or warned about."""
    notes: list[str] = []
    try:
        (secret,) = declaration.parse_secrets(text, lambda *_: b"", notes.append)
    except ClientError as error:
        assert error.message and error.hint
        return None
    if any("line break" in note for note in notes):
        return None
    return secret.name, secret.fields


@thorough
@given(SECRETS.filter(names.is_secret), FIELDS.filter(names.is_field), TEXTS)
def test_values_round_trip_through_a_declaration(name: str, field: str, text: str) -> None:
    document = {"secrets": {name: {"fields": {field: text}}}}
    wanted = (name, {field: text.encode()})
    assert declared(json.dumps(document)) == declared(json.dumps(document, ensure_ascii=False)) == wanted
    assert declared(manifests.render([document])) == wanted
    assert declared(yaml.safe_dump(document, allow_unicode=True)) in (wanted, None)
    plain = declared(f"secrets:\n  {name}:\n    fields:\n      {field}: {text}\n")
    read = yaml.load(f"a: {text}\n", yaml.BaseLoader)["a"] if plain else None  # what every reader of YAML makes of it
    assert plain is None or plain == (name, {field: read.encode()})


@thorough
@given(FIELDS.filter(names.is_field), TEXTS)
def test_values_round_trip_through_json_files(field: str, text: str) -> None:
    assert json_file.parse(json.dumps({field: text}).encode()) == [(field, text.encode())]


@thorough
@given(SECRETS.filter(names.is_secret), FIELDS.filter(names.is_field), st.binary(max_size=40))
def test_values_round_trip_through_a_sealed_manifest(name: str, field: str, value: bytes) -> None:
    text = manifests.render([manifest(name, seal(KEY.public, name, {field: value}), (), KEPT, "Delete")])
    document = yaml.load(text, yaml.BaseLoader)
    metadata = document["metadata"]
    assert f"{metadata['namespace']}/{metadata['name']}" == name
    assert KEY.open(name, field, document["spec"]["sealed"][field]) == value
