"""Runs a command, and converts its result or exception into an exit code.

Neither a traceback nor the message of an unexpected error is printed, because either may contain a secret value.
"""

import os
from collections.abc import Sequence
lazy import traceback

import click

from raftsafe.cli import option_forms
from raftsafe.cli.group import extra_of, safe
from raftsafe.cli.options import Changes
from raftsafe.cli.printing import print_error
from raftsafe.client.errors import DONE, INTERRUPTED, REFUSED, USAGE, ClientError, usage
from raftsafe.terminal import hints, output, reader, signals


def _internal_error(error: Exception) -> ClientError:
    """Describe an unexpected exception by its type and source line only."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    where = f"{os.path.basename(frame.filename)}:{frame.lineno}"
    hint = "this is a bug; please report it with this line"
    return ClientError(f"{type(error).__name__} at {where}", code="internal", exit_code=REFUSED, hint=hint)


def run(args: Sequence[str]) -> int:
    """Run `safe ARGS`, and return its exit code.

    It resets the state that modules keep for one command: the pipes that were read, and the options that hints repeat.
    If the command was stopped by SIGTERM or SIGHUP, the process ends with that signal instead of returning.
    """
    reader.reset()
    try:
        with signals.resending():
            return signals.exit_code(_run_and_report(args))
    finally:
        hints.select()


def _run_and_report(args: Sequence[str]) -> int:
    """Run the command, print any error, and return the exit code."""
    as_json = option_forms.wants_json(args)
    try:
        result = safe.main(args=list(args), prog_name="safe", standalone_mode=False)
        if not output.flush():
            return _report_lost_output()
        return result if isinstance(result, int) else DONE
    except ClientError as error:
        print_error(error, as_json=as_json)
        return error.exit_code
    except click.ClickException as error:
        if isinstance(error, getattr(click.exceptions, "NoArgsIsHelpError", ())):  # click 8.2 and newer
            error.show()
            return USAGE
        context = getattr(error, "ctx", None)
        where = context.command_path if context is not None else "safe"
        print_error(usage(error.format_message(), f"see `{where} --help`"), as_json=as_json)
        return USAGE
    except click.Abort:
        output.note("\nsafe: stopped")
        return INTERRUPTED
    except ModuleNotFoundError as missing:
        output.note(f"safe: the {missing.name} package is missing; install raftsafe[{extra_of(missing.name or '')}]")
        return REFUSED
    except MemoryError as error:
        error.__traceback__ = None  # frees what its frames hold
        hint = "split the input into smaller parts, or allow this process more memory"
        message = "the input is too large for the memory that this process may use"
        print_error(ClientError(message, code="too_large", exit_code=REFUSED, hint=hint), as_json=as_json)
        return REFUSED
    except Exception as error:
        # flush fails if click's own output was lost
        if isinstance(error, output.OutputLostError) or not output.flush():
            return _report_lost_output()
        print_error(_internal_error(error), as_json=as_json)
        return REFUSED


def _report_lost_output() -> int:
    """Report that standard output cannot be written, and return the exit code. An acknowledged change is still a
    success.
    """
    if Changes.acknowledged:
        output.note("safe: done; the result could not be written to standard output")
        return DONE
    output.note("safe: standard output cannot be written")
    return REFUSED
