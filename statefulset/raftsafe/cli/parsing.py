"""Subclasses of click's commands and groups whose errors never quote a possible value.

click quotes every word that it refuses. A secret value that was typed in the wrong place would then appear on the
screen, in the log of a pipeline, and wherever else standard error goes. An unknown option is named only if another
command of `safe` has it.

click sets `resilient_parsing` during shell completion, when the command line is incomplete and nothing may be printed.
"""

from collections.abc import Callable, Iterator
from typing import Any

import click

from raftsafe.cli import arguments, global_options, help_sections, option_forms
from raftsafe.client.errors import ClientError, reading, usage
from raftsafe.terminal import output, reader

REPEATABLE_OPTIONS = ("timeout",)
"""Options that may be repeated without a note, so that a user can override the value in a shell alias."""
_NAMESPACE_OPTIONS = ("-n", "--namespace")
_DELIVERING_COMMANDS = ("put", "patch", "apply", "rotate", "rollback", "undelete", "grant", "promote", "undo")
"""The commands after which a user may want to wait for the pods."""

Parse = Callable[[click.Context, list[str]], list[str]]


def _parse_without_quoting(parse: Parse, ctx: click.Context, args: list[str], reminder: str) -> list[str]:
    """Call `parse`, and replace click's errors with ones that quote no argument. Raises click.UsageError.

    The new errors are raised outside the `except` blocks, so that click's exception is not chained to them. `reminder`
    is appended to the error for an unknown option that may be a value.
    """
    unknown_option = ""
    invalid_param = None
    reason = ""
    try:
        return parse(ctx, list(args))  # a copy, because click consumes the list
    except click.NoSuchOption as error:
        unknown_option = _describe_unknown_option(ctx, args, error, reminder)
    except click.MissingParameter:
        raise
    except click.BadParameter as error:
        reason = _describe_valid_values(error.param)
        if not reason:  # one of our own types, whose errors quote nothing
            raise
        invalid_param = error.param
    if unknown_option:
        raise click.UsageError(unknown_option, ctx)
    raise click.BadParameter(reason, ctx, invalid_param)


def _describe_unknown_option(ctx: click.Context, args: list[str], error: click.NoSuchOption, reminder: str) -> str:
    """Say which option is unknown, and what to type instead."""
    option = error.option_name
    is_whole_word = any(word.partition("=")[0] == option for word in args)  # and not the first letter of -VALUE
    # A word that is an option of some command of `safe` is no secret value.
    root = ctx.find_root()
    may_quote = is_whole_word and _has_option(root, root.command, option)
    if may_quote:
        problem = f"`{ctx.command_path}` has no option {option}"
        reminder = ""
    else:
        position = _describe_position(args, option, "the command" if ctx.parent else "`safe`")
        problem = f"`{ctx.command_path}` has no such option ({position} is not repeated here, in case it is a secret)"

    global_option = _misplaced_global_option(ctx, option)
    if global_option:
        return f"{problem}; an option that selects the store goes first: safe {global_option} VALUE COMMAND"
    if ctx.parent is None and option in _NAMESPACE_OPTIONS:
        return f"{problem}; put it after the command, or name the store's own namespace with --store-namespace"
    if may_quote and _has_option(ctx, ctx.command, option):  # click has refused it here, so it is a subcommand's
        return f"{problem}; put it after the command"
    if option == "--wait" and ctx.command.name in _DELIVERING_COMMANDS:
        return f"{problem}; run `safe rollout status NAME --wait` afterward"
    similar = " or ".join(_matching_long_options(ctx.command, option) or error.possibilities or ())
    if similar:
        return f"{problem} (did you mean {similar}?){reminder}"
    return f"{problem}{reminder}"


def _has_option(ctx: click.Context, command: click.Command, option: str) -> bool:
    """Return whether a command or any of its subcommands has this option. It may import them all."""
    if any(option in (*param.opts, *param.secondary_opts) for param in command.params):
        return True
    if not isinstance(command, click.Group):
        return False
    subcommands = (command.get_command(ctx, name) for name in command.list_commands(ctx))
    return any(_has_option(ctx, each, option) for each in subcommands if each is not None)


_ORDINALS = ("first", "second", "third")


def _describe_position(args: list[str], option: str, command: str) -> str:
    """Describe the position of an unknown option among the arguments of `command`, without quoting it."""
    for number, word in enumerate(args, start=1):
        # The option is a whole word, the part before `=`, or one letter in a group of short options such as -abc.
        if word.partition("=")[0] == option or (word[:2] != "--" and word[:1] == "-" and option[-1:] in word):
            return f"the {dict(enumerate(_ORDINALS, 1)).get(number, f'{number}th')} word after {command}"
    return f"a word after {command}"


def _misplaced_global_option(ctx: click.Context, word: str) -> str:
    """Return the global option that an unknown option after a command stands for; otherwise ""."""
    means_own_namespace = "--namespace" in _matching_long_options(ctx.command, word)
    if ctx.parent is None or means_own_namespace:
        return ""
    name = "--store-namespace" if word in _NAMESPACE_OPTIONS else word
    return name if name in global_options.OPTIONS.values() else ""


def _matching_long_options(command: click.Command, unknown: str) -> list[str]:
    """Return the long options that an unknown one abbreviates, such as --namespace for -n or --audit-key for --key."""
    names = [name for param in command.params if isinstance(param, click.Option) for name in param.opts]
    if len(unknown) == 2:
        return [name for name in names if name.startswith(f"-{unknown}")]
    return [name for name in names if name.endswith(unknown[1:])]


def _describe_valid_values(param: click.Parameter | None) -> str:
    """Describe the valid values of a parameter with one of click's own types; "" for any other type."""
    param_type = param.type if param is not None else None
    if isinstance(param_type, click.Choice):
        return f"expected one of {', '.join(map(str, param_type.choices))}"
    if isinstance(param_type, click.IntRange | click.FloatRange):
        bounds = (("least", param_type.min), ("most", param_type.max))
        return "it is not a number of " + " and ".join(
            f"at {word} {bound:g}" for word, bound in bounds if bound is not None
        )
    return ""


def _note_repeated(ctx: click.Context, args: list[str]) -> list[str]:
    """Name each single-value option that is given twice, because click silently keeps the last one.

    Raises ClientError for a second --file.

    It has the signature of `Parse`, so that its errors can be rewritten too, and returns the arguments that are left
    over.
    """
    _, rest, order = ctx.command.make_parser(ctx).parse_args(args)
    single_valued = [
        param
        for param in order
        if isinstance(param, click.Option) and not (param.multiple or param.is_flag or param.count)
    ]
    for param in dict.fromkeys(single_valued):
        if single_valued.count(param) > 1 and param.name not in REPEATABLE_OPTIONS:
            option = help_sections.long_name(param)
            if option == "--file":  # as with a certificate and its key, of which only one would be stored
                raise usage("--file is given more than once, but takes one file", f"see `{ctx.command_path} --help`")
            output.note(f"note: {option} is given more than once; the last one is used")
    return rest


class Command(click.Command):
    """A command that never quotes an argument in an error."""

    allow_extra_args = True  # `parse_args` refuses them, because click would print them
    reminder = ""
    """Appended to the error for an unknown option or an extra argument."""
    extra_argument_hint = ""
    """Appended to the error for an extra argument, if there is no reminder."""

    def __init__(self, *args: Any, sections: help_sections.Sections | None = None, **settings: Any) -> None:
        """Create a command. `sections` divides a long list of options on its help page."""
        super().__init__(*args, **settings)
        self.sections = sections or {}

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        help_sections.write_options(ctx, formatter, self.sections)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse the arguments. Refuse extra ones, and two inputs that would read the same pipe."""
        if not ctx.resilient_parsing:
            args = option_forms.translate(self, args)
            _parse_without_quoting(_note_repeated, ctx, list(args), self.reminder)
        rest = _parse_without_quoting(super().parse_args, ctx, args, self.reminder)
        if ctx.args and not ctx.resilient_parsing:
            synopsis = " ".join((ctx.command_path, *self.collect_usage_pieces(ctx)))
            advice = self.reminder or self.extra_argument_hint or f"; usage: {synopsis}"
            raise click.UsageError(f"unexpected argument{advice}", ctx)
        if not ctx.resilient_parsing:
            with reading(""):
                reader.require_distinct(list(self._input_paths(ctx)))
        return rest

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, and replace a hint about --local if the command has no such option.

        A node without a quorum suggests --local for every read, including one that a command makes before a change.
        """
        try:
            return super().invoke(ctx)
        except ClientError as error:
            has_local = any("--local" in param.opts for param in self.params)
            if error.code == "no_quorum" and "--local" in error.hint and not has_local:
                error.hint = "this works again when a majority of the nodes is back; `safe status` shows each node"
            raise

    def _input_paths(self, ctx: click.Context) -> Iterator[tuple[reader.Source, str]]:
        """Yield each path that the command will read, with the option or argument that names it."""
        for param in self.params:
            value = ctx.params.get(param.name or "")
            if value is not None and (param.type is arguments.PATH or isinstance(param.type, arguments.FieldFile)):
                label = help_sections.long_name(param) if isinstance(param, click.Option) else f"the {param.name}"
                for item in value if param.multiple or param.nargs < 0 else [value]:
                    # An item is a path, or (field, path) for FIELD=PATH.
                    yield item[1] if isinstance(item, tuple) else item, label


class ValueCommand(Command):
    """A command that takes secret values. An extra argument to it is most likely the value itself."""

    reminder = "; a value is never an argument: give it at the prompt, with --file, or on standard input"


class Group(click.Group):
    """A group that, like its commands, never quotes an argument in an error."""

    command_class = Command

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if not ctx.resilient_parsing:
            _parse_without_quoting(_note_repeated, ctx, list(args), "")
        return _parse_without_quoting(super().parse_args, ctx, args, "")

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find a command. Raises click.UsageError for an unknown one, with click's suggestions but without the word."""
        known = self.list_commands(ctx)
        if args[0] not in known and not ctx.resilient_parsing:
            similar = click.NoSuchCommand(args[0], possibilities=known).possibilities or ()
            suggestions = " or ".join(f"`{ctx.command_path} {name}`" for name in similar)
            advice = f"; did you mean {suggestions}?" if suggestions else ""
            raise click.UsageError(f"there is no such command{advice}", ctx)
        return super().resolve_command(ctx, args)


def command(
    name: str | None = None, *, extra_argument_hint: str = "", **settings: Any
) -> Callable[[Callable[..., Any]], Command]:
    """Work like `click.command`, and create a `Command` with this `extra_argument_hint`."""

    def decorate(function: Callable[..., Any]) -> Command:
        created = click.command(name, cls=Command, **settings)(function)
        created.extra_argument_hint = extra_argument_hint
        return created

    return decorate
