"""Every reader of a user's YAML names the line and the cause, quotes no value, and reports what it drops."""

import contextlib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.input import declaration, tree
from raftsafe.cli.run import run
from raftsafe.kube import files
from raftsafe.kube.errors import ForbiddenError

READERS = {
    "apply": ["apply", "-f", "file"],
    "kms": ["install", "--kms", "file"],
    "kubeconfig": ["--context", "any", "list"],
}
SECRET = "kind: Secret\nmetadata: {name: db, namespace: a}\ndata: {user: eA==}\n"


@pytest.fixture
def stderr_of(capsys, monkeypatch):
    def read(reader: str, data: bytes, code: int = 2) -> str:
        Path("file").write_bytes(data)
        monkeypatch.setenv("KUBECONFIG", "file" if reader == "kubeconfig" else "/dev/null")
        assert run(READERS[reader]) == code
        return capsys.readouterr().err

    return read


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"a:\n\t- hunter2\n", "line 2 is indented with a tab"),
        (b"a:\n  - hunter2\n - b\n", "line 3 is not valid YAML: it is indented differently"),
        (b"a: b\nc: hunter2: d\n", "line 2 is not valid YAML: it is indented too far, has a second ': '"),
        (b"a: b\nc: 'hunter2\nd: e\n", "the quote in line 2 is not closed"),
        (b"a: b\nc: [hunter2\nd: e\n", "in line 2 is not closed"),
        (b"a: b\nhunter2\nd: e\n", "the key in line 2 has no ': '"),
        (b"a: b\nc: @hunter2\n", "line 2 is not valid YAML: a value starts with a reserved character"),
        (b"a: b\nc: *hunter2\n", "alias"),
        (b"a: b\nc: !hunter2 d\n", "tag"),
        (b"a: b\nc: hunter2\x1b\n", "line 2 has a control character (U+001B)"),
        (b"a: hunter2\n# caf\xe9\n", "is not UTF-8 (line 2)"),
        (b"a:\xc2\xa0hunter2\nb: c\n", "line 1 has a no-break space"),
    ],
)
def test_a_syntax_error_names_its_line_and_cause(stderr_of, reader, data, cause):
    error = stderr_of(reader, data)
    assert cause in error and "hunter2" not in error


@pytest.mark.parametrize(
    ("reader", "data", "code", "message"),
    [
        ("kms", b"image: a\nargs: [hunter2]\nargs: [b]\n", 0, "line 3 repeats the key of line 2"),
        ("kms", b"image: a\nagrs: [hunter2]\n", 2, "line 2 has an unknown key"),
        ("kubeconfig", b"users:\n- name: a\n  user: {token: hunter2,\n    token: b}\n", 2, "line 4 repeats the key of line 3"),
        ("kubeconfig", b'{"kind": "hunter2",\n"kind": "Config"}', 2, "line 2 repeats the key of line 1"),
        ("kubeconfig", b"kind: Config\n---\nkind: hunter2\n", 2, "line 3 starts another document"),
        ("apply", b'{"secrets": {"a/b": {"value": "hunter2",\n"value": "b"}}}', 2, "line 2 has a duplicate key"),
        ("apply", b"secrets:\n  a/b:\n    value: x\n    hunter2:\n", 2, "a/b has an unknown key in line 4"),
    ],
)  # fmt: skip
def test_what_a_reader_would_drop_is_named_by_its_line(stderr_of, reader, data, code, message):
    error = stderr_of(reader, data, code)
    assert message in error and "hunter2" not in error


def test_equal_values_and_keys_of_different_mappings_are_no_repeats(stderr_of):
    assert not stderr_of("kms", b"image: args\nargs: [a, b, a]\nenv: [{name: a, value: name}, {name: b}]\n", 0)


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (SECRET + "stringdata: {password: hunter2}\n", "line 4 (`stringdata`; did you mean `stringData`?)"),
        (SECRET + "hunter2: x\n", "a/db has an unknown key in line 4"),
        (SECRET.replace("a}", "a, stringData: {x: hunter2}}"), "the metadata of a/db has an unknown key in line 2"),
        (SECRET + "stringData: {user: hunter2}\n", "user in both data and stringData"),
        (SECRET + "---\nkind: List\nitem: [hunter2]\n", "the list has an unknown key in line 6"),
    ],
)
def test_a_kubernetes_secret_is_accepted_with_a_note_about_what_is_ignored(text, note):
    notes: list[str] = []
    (secret,) = declaration.parse_secrets(text, lambda *_: b"", notes.append)
    assert list(secret.fields) == ["user"] and len(notes) == 1 and note in notes[0] and "hunter2" not in notes[0]


@settings(max_examples=300, deadline=None)
@given(st.lists(st.sampled_from(["hunter2", ": ", "\n", " ", "- ", "---\n", *"\t'\"[]{},&*!|%?\\#"]), max_size=12))
def test_any_text_is_parsed_or_refused_without_being_quoted(parts):
    text, messages = "".join(parts), []
    with contextlib.suppress(ForbiddenError):
        files.parsed(text, messages.extend)
    for parse in (files.parsed, tree.load):
        try:
            parse(text)
        except (ForbiddenError, tree.TreeError) as error:
            messages.append(str(error))
    assert "hunter2" not in "".join(messages)
