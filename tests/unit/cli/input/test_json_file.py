"""What --from-json accepts. Errors never quote the input."""

import json

import pytest

from raftsafe.cli.input import json_file
from raftsafe.client.errors import ClientError

METADATA = {"created_time": "2027-01-31T12:00:00Z", "destroyed": False, "version": 1}


def vault(data: object) -> str:
    return json.dumps({"request_id": "1", "lease_id": "", "renewable": False, "data": data, "warnings": None})


def test_string_members_become_fields():
    data = b'{"user": "me", "pw": "\\u00e4\\n\\"", "empty": "", "pasted": "-----BEGIN\n\tx", "user": "again"}'
    fields = [("user", b"me"), ("pw", b'\xc3\xa4\n"'), ("empty", b""), ("pasted", b"-----BEGIN\n\tx")]
    assert json_file.parse(data) == [*fields, ("user", b"again")]


@pytest.mark.parametrize(
    "word", ["5432", "-0", "1.10", "1E400", "9" * 5000, "true", "false"], ids=lambda word: word[:9]
)
def test_numbers_and_booleans_are_stored_as_written(word):
    assert json_file.parse(f'{{"a": {word}}}'.encode()) == [("a", word.encode())]


def test_commas_in_a_text_do_not_count_as_values():
    assert json_file.parse(json.dumps({"a": '",[' * 20_000}).encode()) == [("a", b'",[' * 20_000)]


def test_quotes_inside_a_string_are_part_of_the_value():
    assert json_file.parse(b'{"a": "\\"two words\\""}') == [("a", b'"two words"')]


@pytest.mark.parametrize("fields", [{"user": "app", "data": "x"}, {"data": "x", "metadata": "y"}])
def test_a_response_of_vault_gives_all_fields_of_its_secret(fields):
    wanted = [(name, value.encode()) for name, value in fields.items()]
    for data in (fields, {"data": fields, "metadata": METADATA}):
        assert json_file.parse(vault(data).encode()) == wanted


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (" ", "it is empty"),
        ("{}", "is empty"),
        ("[]", "not a JSON object"),
        ('"hunter2"', "not a JSON object"),
        ("hunter2", "not a JSON object"),
        ('{"a": {"b": "hunter2"}}', "member number 1 of the JSON object is an object"),
        ('{"a": "x", "hunter2": []}', "member number 2 of the JSON object is a list"),
        ('{"a": null}', "is null"),
        ('{"a": NaN}', "NaN"),
        ('{"a": "\\ud800hunter2"}', "not Unicode"),
        ("[" * 9999, "nested too deeply"),
        ("[" + "[]," * 5001 + "[]]", "more than 10000 values"),
        ('{"a":\u00a0"x"}', "line 1 has a no-break space"),
        ('{\n“a”: "x"}', "line 2 has a typographic"),
        ('{\n"a": "x",\n}', "has a comma after the last"),
        ("{'a': 'x'}", "line 1 has single quotes"),
        ('{\n// x\n"a": "x"}', "line 2 has a comment"),
        ('{"a": "x"', "line 1 has its end, where something is not closed"),
        ('{a: "x"}', "line 1 has a name without double quotes"),
        ('{"a": "ENC[hunter2]", "sops": {}}', "encrypted by SOPS"),
        (vault({"data": None, "metadata": METADATA}), "deleted in Vault"),
        (vault({"user": "app", "data": {"region": "north"}}), "member number 2 of the JSON object is an object"),
    ],
    ids=lambda text: text[:30],
)
def test_invalid_json_input_is_refused(text, cause):
    with pytest.raises(ClientError, match=cause) as caught:
        json_file.parse(text.encode())
    error = caught.value
    assert error.exit_code == 2 and error.hint and "hunter2" not in error.message + error.hint
    assert error.__cause__ is None and (error.__context__ is None or error.__suppress_context__)
