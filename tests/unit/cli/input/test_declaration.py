"""Files that declare secrets: scalars are read as literal text, and errors never quote them."""

import base64
import json

import pytest

from raftsafe.cli.input import declaration, files
from raftsafe.client.decoding import encode
from raftsafe.client.errors import ClientError

CANARY = "hunter2canary"


def read_file(path: str, _: str) -> bytes:
    return {"pw": b"from a file\n"}[path]


def read(text: str):
    notes = []
    decoded = files.decode_text(text.encode("utf-8", "surrogateescape"), "the file")
    return json.loads(encode(list(declaration.parse_secrets(decoded, read_file, notes.append)))), notes


def body(text: str):
    return read(text)[0]


def fields(secret) -> dict[str, bytes]:
    return {name: base64.b64decode(value) for name, value in secret["fields"].items()}


def test_declaration_file_is_parsed():
    one, two = body(
        """
        secrets:
          payments/db:
            fields:
              user: app
              port: 5432
              octal: 007
              word: yes
              nothing: "~"
              null: 'null'
              empty: ""
              text: "ä\\n"
              block: |
                -----BEGIN-----
                x
              password: {file: pw}
              key: {base64: "AP8 ="}
            for: [payments/api, 'payments/*', payments/api]
            not-before: 2027-01-31T12:00:00Z
            expires: never
          payments/token:
            value: s3cret
            for: []
        """
    )
    assert fields(one) == {
        "user": b"app",
        "port": b"5432",
        "octal": b"007",
        "word": b"yes",
        "nothing": b"~",
        "null": b"null",
        "empty": b"",
        "text": "ä\n".encode(),
        "block": b"-----BEGIN-----\nx\n",
        "password": b"from a file\n",
        "key": b"\0\xff",
    }
    assert one["name"] == "payments/db" and one["grants"] == ["payments/api", "payments/*"]
    assert (one["not_before_ms"], one["expires_ms"]) == (1_801_396_800_000, None)
    assert two == {"name": "payments/token", "fields": {"value": "czNjcmV0"}, "grants": []}


@pytest.mark.parametrize(
    ("written", "value", "note"),
    [
        ("", "", "x of a/b has no value"),
        ("#1pass", "", "starts with #"),
        ("|", "", "has no value"),
        ("{base64: }", "", "has no value"),
        ("~", "~", "is ~ without quotes"),
        ("NULL", "NULL", "is NULL without quotes"),
        ("|-\n        null", "null", ""),
        (">-\n        ~", "~", ""),
        ("«word»", "«word»", "line 4 has a typographic quote"),
        ("x\u200b", "x\u200b", "line 4 has an invisible character"),
        ("'x\u0085y'", "x y", "line 4 has a next-line character"),
        ("'x\ry'", "x y", "line 4 has a carriage return"),
        (f"&{CANARY} y", "y", ""),
    ],
)
def test_ambiguous_value_is_stored_as_in_0_1_0_with_a_note(written, value, note):
    (secret,), notes = read(f"secrets:\n  a/b:\n    fields:\n      x: {written}\n")
    assert fields(secret) == {"x": value.encode()}
    assert any(note in line for line in notes) if note else not notes
    assert CANARY not in "".join(notes)


def test_secrets_can_share_values_and_settings():
    one, two = body("secrets:\n  a/b: &all {value: &pw x, for: [a/web]}\n  a/c: {<<: *all, value: *pw, for: []}\n")
    assert fields(one) == fields(two) == {"value": b"x"}
    assert (one["grants"], two["grants"]) == (["a/web"], [])


def test_a_block_at_the_end_of_the_file_gains_no_line_break():
    assert fields(body("secrets:\n  a/b:\n    value: |\n      x")[0]) == {"value": b"x"}


def test_json_null_is_stored_as_text_with_a_note():
    (secret,), (note,) = read('{"secrets": {"a/b": {"value": null}}}')
    assert fields(secret) == {"value": b"null"} and "is null without quotes" in note


@pytest.mark.parametrize(
    ("keys", "code"),
    [
        ({"fields": {f"f{number}": "x" for number in range(65)}}, "too_large"),
        ({"fields": {"a": "x" * (1 << 20), "b": "x"}}, "too_large"),
        ({"value": "x", "for": [f"a/n{number}" for number in range(4097)]}, "too_large"),
        ({"value": "x", "for": ["a/b..c"]}, "invalid"),
        ({"value": "x", "not-before": "2030-01-01T00:00:00Z", "expires": "2030-01-01T00:00:00Z"}, "invalid"),
    ],
)
def test_invalid_secret_is_refused_locally_by_name(keys, code):
    with pytest.raises(ClientError, match="a/b") as caught:
        body(json.dumps({"secrets": {"a/b": keys}}))
    assert (caught.value.code, caught.value.exit_code) == (code, 1)


@pytest.mark.parametrize("value", ['""', "''", '{base64: ""}'])
def test_quoted_empty_string_is_accepted(value):
    assert fields(body(f"secrets: {{a/b: {{value: {value}}}}}")[0]) == {"value": b""}


def test_json_is_read_as_json():
    """YAML 1.1 refuses the first text and makes a space of the second."""
    text = '{\n\t"secrets": {"a/b": {"fields": {"a": "\\ud83d\\ude00", "b": "x\u0085\u2028y", "c": 5.10, "d": true}}}}'
    assert fields(body(text)[0]) == {"a": "😀".encode(), "b": "x\u0085\u2028y".encode(), "c": b"5.10", "d": b"true"}


def test_a_key_pasted_into_json_keeps_its_lines():
    """YAML makes a space of a line end."""
    assert fields(body('{"secrets": {"a/b": {"value": "-----BEGIN\n\tx"}}}')[0]) == {"value": b"-----BEGIN\n\tx"}


@pytest.mark.parametrize(
    ("text", "cause", "remedy"),
    [
        ("secrets:\n\ta/b: {value: x}", "line 2 is indented with a tab", "spaces"),
        ("secrets:\n\u00a0 a/b: {value: x}", "line 2 has a no-break space", "quotes"),
        ("secrets:\n  a/b:\n    value: x\n    expires: 31.01.2030", "in line 4 is not a time", "2027-01-31"),
        ("- x", "it is not a mapping", "--help"),
        ("secrets: [" + "x," * 100_001 + "]", "more than 100000 entries", "split"),
        ("secrets: " + "[" * 200, "nested more than 100 levels", "split"),
        ('{"secrets": [' + "[]," * 500_001 + "[]]}", "more than 1000000 values", "split"),
        ('{"a": ' + "1" * 5000 + ', "b": "x"', "line 1 has its end", "--help"),
        ("secrets:\n  a/b:\n    value: @x", "line 3 is not valid YAML", "quotes"),
        ('{"secrets": {\n// x\n"a/b": {"value": "x"}}}', "line 2 has a comment, which JSON does not allow", "--help"),
        ('// x\n{"secrets": {"a/b": {"value": "x"}}}', "line 1 has a comment, which JSON does not allow", "--help"),
        (
            'secrets:\n  a/b:\n    value: "C:\\Users"',
            "line 3 is not valid YAML",
            "single quotes",
        ),
        ("secrets:\n  a/b: {value: x}\n---\na: b", "something other than `secrets`", "--help"),
        (
            "secrets:\n  a/b:\n    value: {{ .Values.db.pw }}\n",
            r"line 3 has the placeholder {{ \.Values\.db\.pw }}",
            "helm",
        ),
        ("secrets:\n  a/b:\n    value: {{ .x }}suffix\n", r"line 3 has the placeholder {{ \.x }}", "helm"),
        ("{{- if .Values.x }}\nsecrets: {a/b: {value: x}}\n{{ end }}", "line 1 has a placeholder in {{ }}", "helm"),
        ("secrets:\n  a/b:\n    value: x\n  {{- with .Values.x }}\n", "line 4 has a placeholder", "helm"),
    ],
    ids=lambda text: text[:40],
)
def test_error_names_the_cause_and_the_remedy(text, cause, remedy):
    with pytest.raises(ClientError, match=cause) as caught:
        body(text)
    assert remedy in caught.value.hint


def test_json_declaration_is_accepted():
    assert body('{"secrets": {"a/b": {"value": "\\u00e4\\/\\"x"}}}') == [
        {"name": "a/b", "fields": {"value": base64.b64encode('ä/"x'.encode()).decode()}}
    ]


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        "secrets: []",
        "secrets: {}",
        f"secrets: {CANARY}",
        f"{CANARY}: 1\nsecrets: {{a/b: {{value: x}}}}",
        f"secrets: {{{CANARY}: {{value: x}}}}",
        f"secrets: {{a/b: {CANARY}}}",
        f"secrets: {{a/b: {{{CANARY}: x}}}}",
        f"secrets: {{a/b: {{value: {CANARY}, fields: {{x: y}}}}}}",
        "secrets: {a/b: {for: []}}",
        "secrets: {a/b: {fields: {}}}",
        f"secrets: {{a/b: {{fields: [{CANARY}]}}}}",
        f"secrets: {{a/b: {{fields: {{'{CANARY}/': x}}}}}}",
        f"secrets: {{a/b: {{value: [{CANARY}]}}}}",
        f"secrets: {{a/b: {{value: {{base64: '{CANARY}!'}}}}}}",
        f"secrets: {{a/b: {{value: {{file: pw, base64: {CANARY}}}}}}}",
        f"secrets: {{a/b: {{value: x, for: {CANARY}}}}}",
        f"secrets: {{a/b: {{value: x, for: [{CANARY}]}}}}",
        f"secrets: {{a/b: {{value: x, expires: {CANARY}}}}}",
        "secrets: {a/b: {value: x, expires: 30d}}",
        "secrets: {a/b: {value: x, expires: 2027-02-30}}",
        f"secrets: {{a/b: {{value: {CANARY}}}, a/b: {{value: x}}}}",
        f"secrets: {{a/b: {{value: {CANARY}, value: x}}}}",
        f"secrets: {{a/b: {{value: *{CANARY}}}}}",
        f"secrets: {{a/b: {{<<: {CANARY}}}}}",
        "secrets: {a/b: {value: !!binary /w==}}",
        f"secrets: {{a/b: {{value: !{CANARY} x}}}}",
        f"secrets:\n  a/b: {{value: '{CANARY}\n",
        f"secrets: {{a/b: {{value: x}}}}\n---\n{CANARY}: 1",
        "{? [a] : x}",
        f"secrets: {{a/b: {{value: {{{{ {CANARY} }}}}}}}}",
        "[" * 3000,
        "secrets: {a/b: {value: x}}\n--- x",
        '{"secrets": {"a/b": {"value": "x"}, "a/b": {"value": "y"}}}',
        '{"secrets": {"a/b": {"value": "\\ud83d"}}}',
        '{"a":' * 30_000,
        "\udcff",
        "a: \x01",
    ],
)
def test_invalid_declaration_is_refused(text):
    with pytest.raises(ClientError) as caught:
        body(text)
    error = caught.value
    assert error.exit_code == 2 and error.hint and CANARY not in error.message + error.hint
    assert error.__cause__ is None and (error.__context__ is None or error.__suppress_context__)


def test_error_names_the_line():
    with pytest.raises(ClientError, match="line 2"):
        body("secrets:\n  a/b: c: d\n")


@pytest.mark.parametrize(
    ("value", "told"),
    [
        ("pass #1", True),
        ("ä pass \t#1", True),
        ("pass # why", False),
        ("'pass #1'", False),
        ("pass#1", False),
        ("|\n    a #1", False),
    ],
)
def test_password_cut_off_by_a_yaml_comment_gets_a_note(value, told):
    _, notes = read(f"secrets:\n a/b:\n  value: {value}\n")
    assert [note.startswith("line 3 has a comment directly after") for note in notes] == [True] * told


def test_json_has_no_comments():
    assert read('{"secrets": {"a/b": {"value": "\\ud83d\\ude00 #1"}}}')[1] == []
