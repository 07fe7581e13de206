"""Help pages group their commands and options, and leave none out."""

import re

import click
import pytest

from raftsafe.cli import help_sections
from raftsafe.cli.run import run

from .every_command import EVERY

COMMANDS = {path: command for path, command in EVERY.items() if not isinstance(command, click.Group)}
MAX_OPTIONS_IN_SECTION = 8


def sections(page: str) -> dict[str, list[str]]:
    """Return the long names of the options under each title of a help page."""
    blocks = re.findall(r"^(\w[\w ,]*):\n((?:  .*\n)+)", page, re.MULTILINE)
    return {title: re.findall(r"^  (?:-\w, )?(--[\w-]+)", body, re.MULTILINE) for title, body in blocks}


def test_top_level_help_lists_grouped_commands_before_the_options(capfd):
    assert run(["--help"]) == 0
    titles = list(sections(capfd.readouterr().out))
    assert titles == ["Secrets", "Access", "Delivery", "Operations", "Development", "Options, before the command"]


@pytest.mark.parametrize("path", COMMANDS, ids=" ".join)
def test_help_lists_each_visible_option_once_in_a_short_section(capfd, path):
    assert run([*path, "--help"]) == 0
    shown = sections(capfd.readouterr().out)
    visible = [param for param in COMMANDS[path].params if isinstance(param, click.Option) and not param.hidden]
    expected = ["--help", *map(help_sections.long_name, visible)]
    assert sorted(name for names in shown.values() for name in names) == sorted(expected)
    assert max(map(len, shown.values())) <= MAX_OPTIONS_IN_SECTION
    assert {"--json", "--timeout", "--no-headers"} & set(expected) <= set(shown["Common options"])


def test_output_is_a_common_option_only_if_it_selects_a_format(capfd):
    for command, title in (("list", "Common options"), ("images", "Options")):
        run([command, "--help"])
        assert "--output" in sections(capfd.readouterr().out)[title]
