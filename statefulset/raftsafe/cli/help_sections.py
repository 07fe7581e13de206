"""Divides the options of a command into the sections of its help page."""

from collections.abc import Mapping, Sequence
from typing import Final

import click

Sections = Mapping[str, Sequence[str]]
"""Maps the title of each section to the long names of its options."""

_COMMON_TITLE: Final = "Common options"
_COMMON_OPTIONS: Final = ("--json", "--no-headers", "--timeout", "--help")


def write_options(ctx: click.Context, formatter: click.HelpFormatter, sections: Sections) -> None:
    """Write the command's `sections`, then its remaining options, then those that most commands have."""
    default_title = "Other options" if sections else "Options"
    titles = {name: title for title, names in sections.items() for name in names}
    rows: dict[str, list[tuple[str, str]]] = {title: [] for title in (*sections, default_title, _COMMON_TITLE)}
    for param in ctx.command.get_params(ctx):
        if isinstance(param, click.Option) and (row := param.get_help_record(ctx)):
            title = _COMMON_TITLE if _is_common(param) else titles.get(long_name(param), default_title)
            rows[title].append(row)
    for title, section_rows in rows.items():
        if section_rows:
            with formatter.section(title):
                formatter.write_dl(section_rows)


def long_name(option: click.Option) -> str:
    """Return the name by which messages and sections refer to an option."""
    return next((name for name in option.opts if name.startswith("--")), option.opts[0])


def _is_common(option: click.Option) -> bool:
    """Return whether most commands have this option. The --output of `safe images` is a directory, not a format."""
    name = long_name(option)
    return name in _COMMON_OPTIONS or (name == "--output" and isinstance(option.type, click.Choice))
