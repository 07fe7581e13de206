"""How `safe put` parses its arguments, before it sends anything."""

import click
import pytest

from raftsafe.cli.commands.put import put


def parsed(*args: str):
    return put.make_context("put", list(args)).params


def test_put_has_the_expected_options():
    params = parsed(
        "a/b", "--field", "x", "--from-file", "y=/p", "--for", "a/c", "--for", "a/*", "--if-version", "0", "--json", "--timeout", "2"
    )  # fmt: skip
    assert params["name"] == "a/b" and params["fields"] == ("x",) and params["grants"] == ("a/c", "a/*")
    assert params["from_files"][0][0] == "y" and params["if_version"] == 0
    assert params["as_json"] is True and params["timeout"] == 2.0


def test_value_after_an_equals_sign_gets_a_hint():
    with pytest.raises(click.UsageError, match="a value is never an argument: give it at the prompt") as caught:
        parsed("a/b", "--value=hunter2")
    assert "hunter2" not in caught.value.format_message()


@pytest.mark.parametrize(
    "args", [["hunter2"], ["--hunter2"], ["--if-version", "hunter2"], ["--fil=hunter2"], ["--", "-hunter2"]]
)
def test_extra_argument_is_not_quoted(args):
    with pytest.raises(click.UsageError) as caught:
        parsed("a/b", *args)
    assert "hunter2" not in caught.value.format_message()
    assert caught.value.ctx is not None


def test_mistyped_option_gets_a_suggestion():
    with pytest.raises(click.UsageError, match="--if-version"):
        parsed("a/b", "--if-versoin", "3")
