"""Every option of an earlier release keeps working, and only its current spelling is shown."""

import json
import re
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete

from raftsafe.cli import group, spellings
from raftsafe.cli.run import run

from .every_command import EVERY

ROOT = Path(__file__).parents[3]
RELEASED = json.loads((ROOT / "tests/vectors/options.json").read_text())
COMMANDS = {"safe": group.safe} | {" ".join(("safe", *path)): command for path, command in EVERY.items()}
RENAMES = [
    # The command, the old and the new spelling, and arguments in which OPTION stands for either.
    ("safe", "-n", "--store-namespace", "OPTION other install"),
    ("safe", "--namespace", "--store-namespace", "OPTION=other install"),
    ("safe", "--as-serviceaccount", "--as-service-account", "OPTION ci/deployer install"),
    ("safe seal", "--key", "--sealing-key", "a/b OPTION missing"),
    ("safe audit verify", "--key", "--audit-key", "audit.log OPTION missing OPTION other"),
    ("safe audit exposure", "--machine", "--node", "OPTION node/worker-3 --offline missing"),
    ("safe backup verify", "--key", "--recovery-key", "- OPTION -"),
    ("safe backup restore", "--key", "--recovery-key", "missing OPTION=key"),
    ("safe backup save", "--prove", "--verify", "- OPTION"),
    ("safe rollout undo", "--why", "--reason", "a/b OPTION -oyaml"),
    ("safe chaos local", "--part", "--partition", "OPTION --force"),
]
each_rename = pytest.mark.parametrize(("path", "old", "new", "arguments"), RENAMES)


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
        assert expected - declared(COMMANDS[path]) == set(), path


def test_every_rename_is_tested_and_documented():
    renames = {(path, *pair) for path, command in COMMANDS.items() for pair in spellings.renames(command).items()}
    assert renames == {row[:3] for row in RENAMES}
    page = (ROOT / "docs/internals/rare-cases.md").read_text()
    for _, old, new in renames:
        assert re.search(rf"`{old}`.* \| `{new}` \|", page), old


@each_rename
def test_old_and_new_spelling_give_the_same_parameters_output_and_exit_code(capfd, path, old, new, arguments):
    def outcome(spelling):
        words = arguments.replace("OPTION", spelling).split()
        parameters = COMMANDS[path].make_context(path, list(words), resilient_parsing=True).params
        return parameters, run([*path.split()[1:], *words]), *capfd.readouterr()

    with_old = outcome(old)
    assert with_old == outcome(new)
    assert not re.search("has no option|unknown option|-o takes|internal", with_old[-1])


@each_rename
def test_help_and_completion_show_only_the_new_spelling(capfd, path, old, new, arguments):
    assert run([*path.split()[1:], "--help"]) == 0
    for shown in (re.findall(r"-[\w-]+", capfd.readouterr().out), completions(f"{path} -")):
        assert new in shown and old not in shown


def test_completion_continues_after_an_old_spelling():
    assert completions("safe -n other --as-serviceaccount a/b rev") == ["revoke"]
    assert completions("safe backup save --prove --ke") == ["--keep"]
    assert completions("safe backup save --prove --ver") == []


def test_spellings_of_a_repeatable_option_can_be_mixed():
    context = COMMANDS["safe audit verify"].make_context("verify", ["log", "--key", "a", "--audit-key", "b"])
    assert context.params["key_files"] == (Path("a"), Path("b"))


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("backup save f --prov", "did you mean --verify?"),
        ("seal a/b -k f", "did you mean --sealing-key?"),
        ("audit exposure --machine= log", "Invalid value for '--node':"),
        ("audit exposure --machine a --node b log", "--node is given more than once"),
        ("status -n other", "safe --store-namespace VALUE COMMAND"),
        ("status --as-serviceaccount a/b", "safe --as-service-account VALUE COMMAND"),
    ],
)
def test_errors_name_the_new_spelling(capfd, line, message):
    assert run(line.split()) == 2
    assert message in capfd.readouterr().err


def test_keys_retire_accepts_sealing_without_offering_it():
    retire = COMMANDS["safe keys retire"]
    context = retire.make_context("retire", ["sealing"])
    assert context.params["kind"] == "sealing" and "sealing" not in retire.get_usage(context)
    assert completions("safe keys retire s") == ["server-ca"]
