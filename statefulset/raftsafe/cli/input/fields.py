"""Defines the options from which `put`, `patch` and `seal` take values, and reads those values.

A value is never an argument. No message quotes a value or a file name, which may be a value in the wrong place.

An empty value in a .env or JSON file is sent, and the store refuses it if it would replace a value. --from-json stores
numbers and booleans as written, and rejects lists, objects and null. --from-dir skips dotfiles, desktop.ini and
Thumbs.db. A text file must be UTF-8, because guessing the encoding could change a password.
"""

import dataclasses
import functools
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import click

from raftsafe.cli import arguments, effects, options, printing
from raftsafe.cli.input import files
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import reading, usage
from raftsafe.model.api.answers_changes import Written
from raftsafe.model.errors import Rejected
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output, reader
lazy from raftsafe.cli.input import env_file, json_file, prompt
lazy from raftsafe.model import patterns

source_options = options.combine(
    click.option(
        "--field",
        "fields",
        multiple=True,
        metavar="FIELD",
        help="Name the field (default: value). Repeatable at a terminal.",
    ),
    click.option(
        "--file",
        type=arguments.PATH,
        metavar="PATH",
        help="Read the value from this file, byte for byte; - is standard input.",
    ),
    click.option(
        "--from-file",
        "from_files",
        multiple=True,
        type=arguments.FieldFile(),
        metavar="FIELD=PATH",
        help="Add a field from a file. Repeatable.",
    ),
    click.option(
        "--from-dir",
        "from_dirs",
        multiple=True,
        type=arguments.FOLDER_OR_CURRENT,
        metavar="FOLDER",
        help="Add a field from each file in a directory, named after the file. Repeatable.",
    ),
    click.option(
        "--from-env-file",
        "from_envs",
        multiple=True,
        type=arguments.PATH,
        metavar="PATH",
        help="Add fields from the NAME=VALUE lines of a .env file; - is standard input. Repeatable.",
    ),
    click.option(
        "--from-json",
        "from_jsons",
        multiple=True,
        type=arguments.PATH,
        metavar="PATH",
        help="Add fields from a JSON object, a Kubernetes Secret as JSON, `safe get --reveal --json` or `vault kv get "
        "-format=json`; - is standard input. Repeatable.",
    ),
    click.option(
        "--generate",
        multiple=True,
        type=arguments.FieldPattern(),
        metavar="[FIELD=PATTERN]",
        help="Generate a random value: 32 letters and digits, for each --field if there is one. With a pattern such as "
        "'pin=[0-9]{20}', key=bytes:32 or key=base64:32, add that field. Repeatable.",
    ),
    click.option("--generate-default", is_flag=True, hidden=True),  # --generate alone, see option_forms.py
    click.option("--show-generated", is_flag=True, help="Print each generated value as FIELD=VALUE."),
    click.option("--allow-empty", is_flag=True, help="Accept an empty value."),
)
VALUE_SECTIONS = {
    "Values": ("--field", "--file", "--from-file", "--from-dir", "--from-env-file", "--from-json"),
    "Checks": ("--allow-empty", "--allow-suspicious"),
    "Generated values and rotation": ("--generate", "--show-generated", "--rotate-every", "--overlap"),
    "Delivery": ("--for", "--not-before", "--expires", "--applier"),
    "Canaries": ("--always-canary", "--canary", "--no-canary", "--pause"),
}
"""The sections of the help pages of the commands that take values."""
NAMING_OPTIONS = ("fields", "from_files", "from_dirs", "from_envs", "from_jsons", "generate")
"""The source options that name the field of a value."""


@dataclasses.dataclass(frozen=True, slots=True)
class Sources:
    """The values of `source_options` on one command line."""

    fields: tuple[str, ...]
    """--field: the fields whose values come from --file, a prompt or standard input."""
    file: Path | None
    from_files: tuple[tuple[str, Path], ...]
    """--from-file: each field with its path."""
    from_dirs: tuple[Path, ...]
    from_envs: tuple[Path, ...]
    from_jsons: tuple[Path, ...]
    generate: tuple[tuple[str, str], ...]
    """--generate FIELD=PATTERN: each field with the pattern of its random value."""
    generate_default: bool
    """Whether --generate was given without a pattern."""
    show_generated: bool
    allow_empty: bool


def _with_default_patterns(sources: Sources) -> Sources:
    """Rewrite a --generate without a pattern as --generate FIELD=PATTERN for each --field, or for the field `value`."""
    if not sources.generate_default:
        return sources
    if sources.file is not None:
        raise usage("--generate and --file both give the value", "add a file with --from-file FIELD=PATH")
    defaults = tuple((field, patterns.DEFAULT) for field in sources.fields or [names.PLAIN_FIELD])
    return dataclasses.replace(sources, fields=(), generate=sources.generate + defaults, generate_default=False)


def _read_values(sources: Sources, generated: list[tuple[str, bytes]]) -> dict[str, bytes]:
    """Read all sources, and return their values together with the `generated` ones, by field. Raises ClientError."""
    known = list(generated)
    known += _merge_sources("--from-env-file", sources.from_envs, _from_env)
    known += _merge_sources("--from-json", sources.from_jsons, _from_json)
    may_be_empty = {field for field, _ in known}  # an empty value in the sources so far is not refused
    known += _merge_sources("--from-dir", sources.from_dirs, files.from_folder)
    ask = _terminal_prompt(sources.allow_empty)
    values = files.gather(sources.fields, sources.from_files, sources.file, ask, known)
    if not sources.allow_empty:
        _require_values(values, exempt=may_be_empty)
    return values


class FieldValues:
    """Reads the field values of one command from its sources. Raises ClientError.

    With `in_store`, the fields of --generate get no value here: the store receives their patterns, and generates them.
    """

    def __init__(self, sources: Sources, *, in_store: bool) -> None:
        if sources.show_generated and printing.only_names():
            raise usage("--show-generated and -o name cannot be combined", "use --json to get both")
        sources = _with_default_patterns(sources)
        if sources.fields and sources.file is None:
            _require_stdin_unused((*sources.from_envs, *sources.from_jsons, *dict(sources.from_files).values()))
        # With `in_store` these are placeholders of the right sizes, so that the limits and the summary include them.
        generated = _generate_values(sources.generate, in_store, sources.show_generated)
        values = _read_values(sources, generated)
        if generated and reader.ignores_stdin():
            hint = "nothing was sent; to store the input, omit --generate; to ignore it, add </dev/null"
            raise usage("standard input has data, but --generate makes a random value", hint)

        self.generated = {} if in_store else dict(generated)
        """The values that were generated here, by field."""
        self.given_patterns = dict(sources.generate)
        """The patterns of --generate, by field."""
        self.patterns = self.given_patterns if in_store else {}
        """The patterns of the fields that the store will generate."""
        self.data = {field: bytes(value) for field, value in values.items() if field not in self.patterns}
        """The values to send, by field, as plain bytes and without the placeholders."""
        self.sizes = {field: len(value) for field, value in values.items()}
        """The size of each field, including those that the store will generate."""
        self.summary = describe_sizes(values)
        """The sizes of the values, for the user."""
        self.blank = () if sources.allow_empty else tuple(field for field, value in self.data.items() if not value)
        """The empty fields that must not replace a stored value, because a variable may be unset."""
        self.values_to_show = (
            {field: value.decode() for field, value in self.generated.items()} if sources.show_generated else {}
        )
        """The generated values to print, for --show-generated."""

    def show(self, answer: Written, text: str, as_json: bool) -> None:
        """Print the result of the write and any requested generated values."""
        if as_json:
            output.say_json(to_json(answer) | ({"generated": self.values_to_show} if self.values_to_show else {}))
            return
        output.say(answer.name if printing.only_names() else text)
        for field, value in self.values_to_show.items():
            output.say(f"{field}={value}")
        effects.note(answer)


def _terminal_prompt(allow_empty: bool) -> Callable[[str], str] | None:
    """Return a function that prompts for a field's value, or None if standard input is not a terminal."""
    if sys.stdin is None or not sys.stdin.isatty():
        return None
    return functools.partial(_prompt_for_value, allow_empty=allow_empty)


def _require_stdin_unused(paths: Sequence[Path]) -> None:
    """Raise ClientError if one of these paths is standard input, which --field needs for its value."""
    other_inputs = [(path, "another option") for path in paths]
    with reading(""):
        reader.require_distinct([(reader.STDIN, "--field"), *other_inputs])


def _require_values(data: Mapping[str, bytes], *, exempt: set[str]) -> None:
    """Raise ClientError if a field is empty and not exempt. An empty value usually comes from a failed command."""
    for field, value in data.items():
        if not value and field not in exempt:
            _refuse_empty(field)


def _generate_values(generate: Sequence[tuple[str, str]], in_store: bool, show: bool) -> list[tuple[str, bytes]]:
    """Return a random value for each (field, pattern). Raises ClientError.

    With `in_store`, return placeholders of the right sizes instead, because the store generates the values.

    `show` is --show-generated.
    """
    if in_store and not generate:
        raise usage("only generated fields can be rotated", "add --generate FIELD=PATTERN")
    if in_store and show:
        raise usage("the store generates these values, and does not show them", "omit --show-generated")
    if show and any(patterns.is_binary(pattern) for _, pattern in generate):
        raise usage("random bytes cannot be shown", "use a pattern such as base64:32, or `safe get --reveal`")
    try:
        if in_store:
            return [(field, bytes(len(patterns.parse_all({field: text})[field]))) for field, text in generate]
        return [(field, patterns.make(pattern)) for field, pattern in generate]
    except Rejected as error:
        raise usage(error.message, error.hint) from None


ParsedFields = tuple[list[tuple[str, bytes]], list[str]]
"""Fields, and notes about them."""


def _from_env(path: Path) -> ParsedFields:
    return env_file.parse(files.read(path, "the .env file", env_file.MAX_BYTES)), []


def _from_json(path: Path) -> ParsedFields:
    return json_file.parse(files.read(path, "the JSON", files.MAX_FIELDS_FILE_BYTES)), []


def _merge_sources(
    option: str, paths: Sequence[Path], parse: Callable[[Path], ParsedFields]
) -> list[tuple[str, bytes]]:
    """Parse each use of one option, and merge the fields. If two uses name the same field, the later one wins."""
    merged: list[tuple[str, bytes]] = []
    for number, path in enumerate(paths, start=1):
        prefix = f"{option} number {number}: " if len(paths) > 1 else ""
        fields, notes = parse(path)
        replacements = dict(fields)
        kept = [pair for pair in merged if pair[0] not in replacements]
        for note in notes:
            output.note(f"note: {prefix}{note}")
        merged = kept + fields
        files.check_size(value for _, value in merged)
    return merged


def _refuse_empty(field: str) -> None:
    what = "the value" if field == names.PLAIN_FIELD else f"the value of the field {field}"
    raise usage(f"{what} is empty", "nothing was sent; pipe the value in or type it, or use --allow-empty")


def _prompt_for_value(field: str, *, allow_empty: bool) -> str:
    """Prompt twice for a field's value, without showing it."""

    def check(text: str) -> None:
        if not text and not allow_empty:
            _refuse_empty(field)

    return prompt.ask("Value" if field == names.PLAIN_FIELD else f"Value of {field}", check)


def describe_sizes(data: Mapping[str, bytes]) -> str:
    """Describe the size of each value. The field's name is omitted if there is only one."""
    if len(data) == 1:
        return "".join(output.size(len(value)) for value in data.values())
    return ", ".join(f"{field}: {output.size(len(value))}" for field, value in data.items())
