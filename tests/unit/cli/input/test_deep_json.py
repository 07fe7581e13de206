"""Deeply nested JSON is refused alike by every version of Python, although their parsers' limits differ."""

import json
import sys

import pytest

from raftsafe.terminal import structure


@pytest.mark.parametrize("depth", [1200, 9000])
@pytest.mark.parametrize("command", ["apply -f -", "put a/b --from-json -"])
def test_deep_nesting_is_named(safe, command, depth) -> None:
    text = '{"apiVersion": "v1", "kind": "Secret", "metadata": ' + '{"a": ' * depth + "1" + "}" * (depth + 1)
    result = safe(*command.split(), stdin=text.encode())
    assert result.code == 2 and "it is nested" in result.error


def test_nesting_that_earlier_releases_read_is_accepted(safe, server) -> None:
    metadata = {"name": "b", "namespace": "a", "managedFields": json.loads("[" * 200 + "]" * 200)}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"k": "v"}}
    assert safe("apply", "-f", "-", stdin=json.dumps(secret).encode()).code == 0
    assert server.node.value("a/b") == {"k": b"v"}


def test_only_open_brackets_outside_strings_count() -> None:
    wide = json.dumps([{"a": '"[{' * 200}] * 200)
    deepest = "[" * (sys.getrecursionlimit() - 2) + wide + "]" * (sys.getrecursionlimit() - 2)
    structure.check_json(deepest, 10_000)
    with pytest.raises(RecursionError):
        structure.check_json(f"[{deepest}]", 10_000)
