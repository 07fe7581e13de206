"""Keeps the old spellings of renamed options working, while help, completion and errors show only the new ones."""

import copy
from collections.abc import Sequence
from typing import Any

import click
from click.shell_completion import CompletionItem


class RenamedOption(click.Option):
    """An option that also accepts the spellings of earlier releases.

    All spellings belong to one parameter, so they have the same value, callback and variable, and can be mixed.
    """

    def __init__(self, declarations: Sequence[str], *, old_spellings: Sequence[str], **settings: Any) -> None:
        super().__init__(declarations, **settings)
        self.old_spellings = old_spellings
        self.opts = [*self.opts, *old_spellings]

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        without_old_spellings = copy.copy(self)
        without_old_spellings.opts = [name for name in self.opts if name not in self.old_spellings]
        return click.Option.get_help_record(without_old_spellings, ctx)

    def get_error_hint(self, ctx: click.Context | None) -> str:
        return f"'{long_name(self)}'"


def long_name(option: click.Option) -> str:
    """Return the name by which messages refer to an option: its first long spelling, which is never an old one."""
    return next((name for name in option.opts if name.startswith("--")), option.opts[0])


def renames(command: click.Command) -> dict[str, str]:
    """Map each old spelling of a command's options to the current one."""
    renamed = (param for param in command.params if isinstance(param, RenamedOption))
    return {old: long_name(option) for option in renamed for old in option.old_spellings}


def complete_options(ctx: click.Context, incomplete: str) -> list[CompletionItem]:
    """Suggest the command's options that start with `incomplete`, without their old spellings."""
    old_spellings = renames(ctx.command)
    suggestions = click.Command.shell_complete(ctx.command, ctx, incomplete)
    return [item for item in suggestions if item.value not in old_spellings]
