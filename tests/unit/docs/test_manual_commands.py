"""Every `safe` command and option that the manual shows exists."""

import re
from pathlib import Path

import click
import pytest

from raftsafe.cli import group

from .manual import FENCE, PAGES, ROOT

CALL = re.compile(r"(?:^|[ (]|\.venv/bin/)safe ([^|#;&<>)\n]*)", re.MULTILINE)


def calls(text: str) -> list[list[str]]:
    """The arguments of each `safe` in a shell block, at a console prompt or in backticks."""
    typed = re.findall(r"^ *```sh\n(.*?)^ *```", text.replace("\\\n", ""), re.MULTILINE | re.DOTALL)
    typed += re.findall(r"^\$ (.*)", text, re.MULTILINE)
    typed += re.findall(r"`([^`]+)`", FENCE.sub("", text))
    return [call.split() for each in typed for call in CALL.findall(re.sub(r" # .*", "", each))]


def unknown(words: list[str]) -> list[str]:
    """Subcommands and options that `safe` does not have, and hidden ones. Upper-case words are placeholders."""
    command: click.Command = group.safe
    wrong, rest = [], iter(words)
    for word in rest:
        if word == "--":  # the rest is another program's
            break
        context = click.Context(command)
        if re.match("--?[a-z]", word):
            options = {
                name: each for each in command.get_params(context) for name in (*each.opts, *each.secondary_opts)
            }
            option = options.get(word.partition("=")[0])
            if option is None or option.hidden:
                wrong.append(word)
            elif isinstance(command, click.Group) and not option.is_flag:
                next(rest, None)
        elif isinstance(command, click.Group) and word.islower():
            below = command.get_command(context, word)
            if below is None:
                return [*wrong, word]
            command = below
    return wrong


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_page_shows_only_commands_and_options_that_exist(page: Path) -> None:
    assert [(words, unknown(words)) for words in calls(page.read_text("utf-8")) if unknown(words)] == []


def test_a_wrong_command_or_option_is_found() -> None:
    text = "`safe --context x lists` `safe seal --key f`\n```sh\na | safe backup save f --proof --local  # safe nothing\n```\n$ safe keys turn\n"
    assert sorted(word for words in calls(text) for word in unknown(words)) == ["--key", "--proof", "lists", "turn"]
