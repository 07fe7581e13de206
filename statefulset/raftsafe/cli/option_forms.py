"""Translates the forms of options that click cannot parse: `-o json`, --dry-run=MODE, and an omitted value.

click's own optional values would take the next word, which may be the secret's name.
"""

import re
from collections.abc import Sequence
from typing import Final

import click

from raftsafe.sidecar.wire import names

SWITCH_WORDS: Final = {"yes": True, "true": True, "no": False, "false": False, "never": False}
"""The values of --always-canary, and what each means."""
_ATTACHED_FORMAT: Final = re.compile(r"(?:-o=?|--output=)(\w+)")


def translate(command: click.Command, args: list[str]) -> list[str]:
    """Return a command's arguments in the form that click parses. Raises click.UsageError for an unsupported -o."""
    options = [param for param in command.params if isinstance(param, click.Option)]
    value_options = _options_with_values(options)
    has_json = any(option.name == "as_json" for option in options)
    has_namespace = any(word.startswith(("-n", "--namespace")) for word in args)
    words: list[str] = []
    remaining = list(args)
    while remaining and remaining[0] != "--":
        word = remaining.pop(0)
        is_output_option = word in ("-o", "--output")
        output_format = remaining[0] if is_output_option and remaining else _attached_format(word)
        if word in ("--dry-run=client", "--dry-run=server"):
            words.append(_dry_run_flag(word, options))
        elif has_json and output_format:
            words.append(_output_argument(output_format, options, args))
            if is_output_option:
                remaining.pop(0)
        elif word not in value_options:
            words.append(word)
        elif complete := _with_default_value(word, remaining, has_namespace):
            words.append(complete)
        else:
            # The option's value is copied as it is, even if it looks like one of the forms above.
            words += [word, *remaining[:1]]
            del remaining[:1]
    return words + remaining


def _options_with_values(options: Sequence[click.Option]) -> set[str]:
    """Return every spelling of the options that take a value."""
    return {spelling for option in options if not (option.is_flag or option.count) for spelling in option.opts}


def _with_default_value(option: str, remaining: Sequence[str], has_namespace: bool) -> str:
    """Return what stands for an option whose value is omitted, or "". The next word may be the secret's name."""
    next_word = remaining[0] if remaining else ""
    if option == "--generate" and (not remaining or _is_option_or_secret(next_word, has_namespace)):
        return "--generate-default"
    if option == "--always-canary" and next_word.lower() not in SWITCH_WORDS:
        return "--always-canary=yes"
    return ""


def _dry_run_flag(word: str, options: Sequence[click.Option]) -> str:
    """Translate --dry-run=MODE into the command's hidden flag for that mode, or into --dry-run if it has none."""
    flag = word.replace("=", "-")
    return flag if any(flag in option.opts for option in options) else "--dry-run"


def _output_argument(output_format: str, options: Sequence[click.Option], args: Sequence[str]) -> str:
    """Translate `-o FORMAT` into one argument that click accepts. Raises click.UsageError."""
    formats = next((getattr(option.type, "choices", ()) for option in options if "-o" in option.opts), ["json"])
    if output_format not in formats:
        raise click.UsageError(f"-o takes {' or '.join(formats)}; YAML parsers also read the output of --json")
    if output_format in ("name", "secret") and wants_json(args):
        raise click.UsageError(f"-o {output_format} and --json cannot be combined")
    return "--json" if output_format == "json" else f"--output={output_format}"


def _is_option_or_secret(word: str, has_namespace: bool) -> bool:
    """Return whether the word after --generate is an option or a secret's name. A pattern with a `[` is neither.

    `has_namespace` means that -n was given, so a bare name counts too. It is validated with a placeholder namespace.
    """
    if "[" in word:
        return False
    return word.startswith("-") or names.is_secret(f"any/{word}" if has_namespace and "/" not in word else word)


def wants_json(args: Sequence[str]) -> bool:
    """Return whether a command line requests JSON, so that errors can be JSON too."""
    if "--" in args:  # the rest may be the command line of another program
        args = args[: args.index("--")]
    next_words = [*args[1:], ""]
    return "--json" in args or any(
        _attached_format(word) == "json" or (word in ("-o", "--output") and next_word == "json")
        for word, next_word in zip(args, next_words, strict=False)
    )


def _attached_format(word: str) -> str:
    """Return the format in `-oFORMAT`, `-o=FORMAT` or `--output=FORMAT`; "" for any other word."""
    match = _ATTACHED_FORMAT.fullmatch(word)
    return match[1] if match else ""
