"""Every reader of a user's YAML names the line and the cause, quotes no value, and reports what it drops."""

import contextlib
from pathlib import Path

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.cli.input import tree
from raftsafe.cli.run import run
from raftsafe.kube import files
from raftsafe.kube.errors import ForbiddenError
from raftsafe.terminal import yaml_reader

READERS = {
    "apply": ["apply", "-f", "file"],
    "kms": ["install", "--kms", "file"],
    "kubeconfig": ["--context", "any", "list"],
}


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
        (b"a:\n  - hunter2\n - b\n", "line 3 is not valid YAML"),
        (b"a: b\nc: hunter2: d\n", "line 2 is not valid YAML: mapping values are not allowed"),
        (b"a: b\nc: 'hunter2\nd: e\n", "starts in line 2"),
        (b"a: b\nc: [hunter2\nd: e\n", "starts in line 2"),
        (b"a: b\nhunter2\nd: e\n", "starts in line 2"),
        (b"a: b\nc: @hunter2\n", "line 2 is not valid YAML"),
        (b"a: b\nc: *hunter2\n", "alias"),
        (b"a: b\nc: !hunter2 d\n", "tag"),
        (b"a: b\nc: hunter2\x1b\n", "line 2 has a control character (U+001B)"),
        (b"a: hunter2\n# caf\xe9\n", "is not UTF-8 text (line 2)"),
        (b"a:\xc2\xa0hunter2\nb: c\n", "line 1 has a no-break space"),
    ],
)
def test_a_syntax_error_names_its_line_and_cause(stderr_of, reader, data, cause):
    error = stderr_of(reader, data)
    assert cause in error and "hunter2" not in error


@pytest.mark.parametrize(
    ("reader", "data", "code", "message"),
    [
        ("kms", b"image: a\nargs: [hunter2]\nargs: [b]\n", 2, "line 3 repeats the key of line 2"),
        ("kms", b"image: a\nagrs: [hunter2]\n", 2, "line 2 has an unknown key"),
        ("kubeconfig", b"users:\n- name: a\n  user: {token: hunter2,\n    token: b}\n", 2, "line 4 repeats the key of line 3"),
        ("kubeconfig", b'{"kind": "hunter2",\n"kind": "Config"}', 2, "line 2 repeats the key of line 1"),
        ("kubeconfig", b"kind: Config\n---\nkind: hunter2\n", 2, "line 3 starts another document"),
        ("apply", b'{"secrets": {"a/b": {"value": "hunter2",\n"value": "b"}}}', 2, "line 2 repeats the key of line 1"),
        ("apply", b"secrets:\n  a/b:\n    value: x\n    hunter2:\n", 2, "a/b has an unknown key in line 4"),
    ],
)  # fmt: skip
def test_what_a_reader_would_drop_is_named_by_its_line(stderr_of, reader, data, code, message):
    error = stderr_of(reader, data, code)
    assert message in error and "hunter2" not in error


def test_equal_values_and_keys_of_different_mappings_are_no_repeats(stderr_of):
    assert not stderr_of("kms", b"image: args\nargs: [a, b, a]\nenv: [{name: a, value: name}, {name: b}]\n", 0)


KEYS = st.text("ab1 :#", max_size=3)
TREES = st.recursive(
    st.none() | st.booleans() | st.integers(-999, 999) | st.text("ab \n:#'*&!ä", max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
)


@settings(max_examples=100, deadline=None)
@given(TREES, st.sampled_from([True, False, None]))
def test_whatever_pyyaml_writes_is_read_back(value, flow_style):
    written = [value, {"again": value}]  # a list or a mapping is written with an alias
    (document,) = yaml_reader.documents(yaml.safe_dump(written, default_flow_style=flow_style), 10_000)
    assert document.value == written and not document.doubts


@settings(max_examples=300, deadline=None)
@given(st.lists(st.sampled_from(["hunter2", ": ", "\n", " ", "- ", "---\n", *"\t'\"[]{},&*!|%?\\#"]), max_size=12))
def test_any_text_is_parsed_or_refused_without_being_quoted(parts):
    text, messages = "".join(parts), []
    with contextlib.suppress(ForbiddenError):
        files.parsed(text, messages.extend)
    for parse in (files.parsed, tree.load):
        try:
            parse(text)
        except (ForbiddenError, yaml_reader.ParseError) as error:
            messages.append(str(error))
    assert "hunter2" not in "".join(messages)
