"""No command echoes an argument that it does not understand."""

import contextlib

import click
import pytest

from raftsafe.cli.help_sections import long_name
from raftsafe.cli.parsing import REPEATABLE_OPTIONS
from raftsafe.cli.run import run
from raftsafe.client.errors import ClientError

from .every_command import EVERY

CANARY = "hunter2canary"


def needed(command: click.Command) -> list[str]:
    """Words for the arguments that it cannot do without, so that it comes to the one too much."""
    arguments = [one for one in command.params if isinstance(one, click.Argument) and one.required]
    return ["a/b"] * len(arguments)


@pytest.mark.parametrize("path", EVERY, ids=" ".join)
def test_commands_do_not_quote_unknown_arguments(path: tuple[str, ...], capfd: pytest.CaptureFixture[str]) -> None:
    command = EVERY[path]
    typed = [[CANARY], ["-" + CANARY], ["--" + CANARY], [f"--{CANARY}=x"], [*needed(command), CANARY]]
    for one in command.params:
        if isinstance(one, click.Option) and isinstance(one.type, click.IntRange | click.FloatRange | click.Choice):
            typed.append([*needed(command), one.opts[0], CANARY])
    for words in typed:
        assert run([*path, *words]) == 2, words
        out, error = capfd.readouterr()
        assert CANARY not in out + error and "hint: " in error, (words, error)


@pytest.mark.parametrize("words", [[CANARY], ["--" + CANARY, "list"], ["--store-namespace", CANARY.upper(), "list"]])
def test_top_level_command_does_not_quote_unknown_arguments(
    words: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(words) == 2
    assert CANARY not in capfd.readouterr().err.lower()


def test_usage_error_suggests_what_was_meant(capfd: pytest.CaptureFixture[str]) -> None:
    for words, meant in (
        (["get", "a/b", "--revael"], "did you mean --reveal?"),
        (["rollout", "stats"], "did you mean `safe rollout status`?"),
        (["chaos", "local", "--nodes", "4"], "expected one of 3, 5"),
        (["audit", "verify"], "Missing argument"),
        (["install", "-n", "demo"], "did you mean --namespace?"),
        (["backup", "verify", "one.backup", "--key", "a.key"], "did you mean --recovery-key?"),
        (["list", "demo"], "for one namespace, use -n NAMESPACE"),
        (["status", "demo"], "usage: safe status [OPTIONS]"),
        (["history", "a/b", "3"], "usage: safe history [OPTIONS] NAMESPACE/NAME"),
    ):
        assert run(words) == 2
        assert meant in capfd.readouterr().err


def taken_once(command: click.Command) -> list[str]:
    return [
        long_name(one)
        for one in command.params
        if isinstance(one, click.Option) and not (one.multiple or one.is_flag or one.name in REPEATABLE_OPTIONS)
    ]


ONCE = [(*path, option) for path, command in EVERY.items() for option in taken_once(command)]


@pytest.mark.parametrize("words", [words for words in ONCE if words[-1] != "--file"], ids=" ".join)
def test_an_option_that_is_taken_once_and_given_twice_gets_a_note(
    words: tuple[str, ...], capfd: pytest.CaptureFixture[str]
) -> None:
    *path, option = words
    with contextlib.suppress(click.UsageError, ClientError):  # about the value, or what else is missing
        EVERY[tuple(path)].make_context("safe", [f"{option}=name", f"{option}=name"])
    assert f"{option} is given more than once; the last one is used" in capfd.readouterr().err


def test_repeated_option_uses_the_last_value(capfd: pytest.CaptureFixture[str]) -> None:
    assert run(["install", "--replicas", "3", "--replicas", "5"]) == 0
    assert "replicas: 5" in capfd.readouterr().out


def test_repeated_timeout_uses_the_last_value() -> None:
    assert EVERY["list",].make_context("list", ["--timeout", "2", "--timeout", "3"]).params["timeout"] == 3
