"""Every documented option of a release keeps working, and errors lead to the right name."""

import json
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from raftsafe.cli import group
from raftsafe.cli.run import run

from .every_command import EVERY

ROOT = Path(__file__).parents[3]
RELEASED = json.loads((ROOT / "tests/vectors/options.json").read_text())
COMMANDS = {"safe": group.safe} | {" ".join(("safe", *path)): command for path, command in EVERY.items()}
UNDOCUMENTED = {
    "safe": {"-n=", "--namespace=", "--as-serviceaccount="},
    "safe seal": {"--key="},
    "safe audit verify": {"--key="},
    "safe audit exposure": {"--machine="},
    "safe backup verify": {"--key="},
    "safe backup restore": {"--key="},
    "safe rotate": {"--canary"},
    "safe rollout undo": {"--why="},
    "safe chaos local": {"--part"},
}
"""The options that releases accepted, but that neither the help nor the guides of 0.11.0 show."""


def declared(command: click.Command) -> set[str]:
    """Return a command's options in the notation of options.json, with one entry for each choice."""
    words = set()
    for option in (param for param in command.params if isinstance(param, click.Option)):
        suffixes = [""] if option.is_flag else [f"={choice}" for choice in getattr(option.type, "choices", [""])]
        words |= {name + suffix for name in option.opts for suffix in suffixes}
        if option.envvar:
            words.add(f"${option.envvar}")
    return words


def completions(line: str) -> list[str]:
    *words, incomplete = line.split(" ")[1:]
    completer = ShellComplete(group.safe, {}, "safe", "_SAFE_COMPLETE")
    return [item.value for item in completer.get_completions(words, incomplete)]


@pytest.mark.parametrize("release", RELEASED)
def test_released_options_choices_and_variables_still_exist(release):
    for path, words in RELEASED[release].items():
        expected = set()
        for word in words.split():
            name, equals, choices = word.partition("=")
            expected |= {name + equals + choice for choice in choices.split("|")}
        assert expected - declared(COMMANDS[path]) <= UNDOCUMENTED.get(path, set()), path


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("-n shop get db", "put it after the command, or name the store's own namespace with --store-namespace"),
        ("seal a/b -s f", "--sealing-key"),
        ("audit exposure --node= log", "Invalid value for '--node':"),
        ("audit exposure --node a --node b log", "--node is given more than once"),
        ("status -n other", "safe --store-namespace VALUE COMMAND"),
        ("status --as-service-account a/b", "safe --as-service-account VALUE COMMAND"),
    ],
)
def test_errors_name_the_right_option(capfd, line, message):
    assert run(line.split()) == 2
    assert message in capfd.readouterr().err


@pytest.mark.parametrize(("words", "verifies"), [(["--verify"], True), (["--prove"], True), ([], False)])
def test_the_backup_job_of_0_11_0_still_verifies(words, verifies):
    assert COMMANDS["safe backup save"].make_context("save", ["file", *words]).params["prove"] is verifies


def test_keys_retire_accepts_sealing_without_offering_it():
    retire = COMMANDS["safe keys retire"]
    context = retire.make_context("retire", ["sealing"])
    assert context.params["kind"] == "sealing" and "sealing" not in retire.get_usage(context)
    assert completions("safe keys retire s") == ["server-ca"]
