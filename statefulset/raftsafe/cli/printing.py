"""Prints tables and errors, honoring `-o name` and `--no-headers`. option_forms.py handles `-o json`."""

import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import click

from raftsafe.client.errors import ClientError
from raftsafe.terminal import hints, output, tables

_FORMAT_KEY: Final = "raftsafe.output"
_NO_HEADERS_KEY: Final = "raftsafe.no_headers"


def _store_in_context(key: str) -> Callable[[click.Context, click.Parameter, Any], None]:
    """Return an option callback that stores the value in click's context, so that commands need no parameter for it."""

    def keep(ctx: click.Context, _: click.Parameter, value: Any) -> None:
        ctx.meta[key] = value

    return keep


def _from_context(key: str) -> Any:
    """Return the value that an option stored in click's context, or None."""
    ctx = click.get_current_context(silent=True)
    return None if ctx is None else ctx.meta.get(key)


def output_option(help_text: str, *extra_formats: str) -> Callable[[Any], Any]:
    """Return the -o option, which accepts json, name and `extra_formats`."""
    formats = click.Choice(["json", "name", *extra_formats])
    return click.option(
        "-o", "--output", type=formats, expose_value=False, callback=_store_in_context(_FORMAT_KEY), help=help_text
    )


name_option = output_option("name: print only NAMESPACE/NAME, one per line.")
headers_option = click.option(
    "--no-headers",
    is_flag=True,
    expose_value=False,
    callback=_store_in_context(_NO_HEADERS_KEY),
    help="Print only the table's rows on standard output.",
)


def output_format() -> str:
    """Return the value of -o, or "" if it was not given."""
    return str(_from_context(_FORMAT_KEY) or "")


def only_names() -> bool:
    """Return whether `-o name` was given."""
    return output_format() == "name"


def only_rows() -> bool:
    """Return whether --no-headers was given."""
    return bool(_from_context(_NO_HEADERS_KEY))


def table(head: Sequence[str], rows: Sequence[Sequence[str]], names: Iterable[str] | None = None) -> None:
    """Print the table, only its rows, or only `names` (default: the first column), as the options request."""
    if only_names():
        text = "\n".join((row[0] for row in rows) if names is None else names)
    else:
        text = tables.plain(head, rows).partition("\n")[2] if only_rows() else output.table(head, rows)
    if text:
        output.say(text)


def caption(text: str) -> None:
    """Print text that accompanies a table. It goes to standard error if a script reads the rows or the names."""
    (output.note if only_names() or only_rows() else output.advise)(text)


def print_error(error: ClientError, *, as_json: bool, **more: str) -> None:
    """Print an error and its hint to standard error. `more` adds keys to the JSON form.

    Lines are wrapped only on a terminal, so scripts and logs get the error on one line.
    """
    if as_json:
        error.hint = error.hint and hints.for_selected_store(error.hint)
        output.note_json(error.as_json() | more)
        return
    on_screen = sys.stderr is not None and sys.stderr.isatty()
    for line in filter(None, (f"safe: {error.message} ({error.code})", error.hint and f"hint: {error.hint}")):
        output.note(output.wrapped(line) if on_screen else line)
