"""Reads the fields of a .env file with python-dotenv's parser.

The format has no specification, so a line is refused if the common readers disagree on it. The environment is never
read: `${NAME}` is the value of an earlier line, or an error.

No message quotes a line, name or value, because any of them may be a secret in the wrong place.
"""

import io
import re
from collections.abc import Iterator, Mapping
from typing import Final

lazy from dotenv.parser import Binding, parse_stream

from raftsafe.cli.arguments import FIELD_NAME_RULE
from raftsafe.cli.input import files
from raftsafe.client.errors import usage
from raftsafe.sidecar.settings import saved_text
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output

MAX_BYTES: Final = 2 * names.MAX_SECRET_BYTES
"""The parser needs about 150 bytes of memory for each character of a quoted value."""
MAX_STATEMENTS: Final = 10_000

_OWN_FILE: Final = "or give the value with --from-file"
_AS_TEXT: Final = f"write the value itself in single quotes, without escapes, {_OWN_FILE}"
_ONE_ASSIGNMENT: Final = f"write NAME=VALUE; put quotes around a value of several lines, {_OWN_FILE}"
_DISPUTED: Final = {
    "": {"#": "a # without quotes", r"\A`": "a backtick before its value", r"\\\$": "a backslash before $"},
    "'": {r"\\[\\']": "a backslash before a backslash or a quote"},
    '"': {r"""\\[\\'"$abftv]""": "an escape other than \\n and \\r"},
}
"""For each kind of quote: what the common readers read differently, and its description."""
_REFERENCE: Final = re.compile(r"\$\{(?:([\w.-]++)\})?")
"""Matches `${NAME}`, or only the start of another form, such as `${NAME:-default}`."""
_BARE_REFERENCE: Final = re.compile(r"\$([A-Za-z_]\w*+)")
_SHELL_PLACEHOLDER: Final = re.compile(r"(?<![\w$])\$(?:[A-Z][A-Z0-9_]{2,}+(?![\w$])|\([A-Za-z][^()]*+\))")
"""Matches `$NAME` and `$(command)`, but not the `$` inside a password or between the parts of a hash."""
_BASE64_RUN: Final = re.compile(r"[A-Za-z0-9+/_-]*")
_BASE64_WIDTHS: Final = (64, 76)
"""The columns at which openssl and base64 wrap their output."""
_BEFORE_ONE_PAD: Final = "AEIMQUYcgkosw048"
"""The only base64 digits that can precede a single `=`."""


class _LineError(Exception):
    """A line is refused. The message continues a sentence that starts with the line's number."""

    def __init__(self, cause: str, hint: str) -> None:
        super().__init__(cause)
        self.hint = hint


def parse(data: bytes) -> list[tuple[str, bytes]]:
    """Return the fields of a .env file. Raises ClientError, which names each refused line."""
    values: dict[str, str] = {}
    errors: dict[int, _LineError] = {}
    previous = ""
    size = 0
    for binding in _assignments(_text_of(data)):
        try:
            name, value = _field(binding, previous, values)
        except _LineError as error:
            errors[_line_number(binding)] = error
            name = binding.key or ""
            value = ""  # a reference to this line is no further mistake
        values[name] = value
        previous = binding.value or ""
        size += len(value)
        _check_size(size)
    if errors:
        (number, first), *others = errors.items()
        more = f"; also correct line {output.few([str(line) for line, _ in others], 20)}" if others else ""
        raise usage(f"line {number} of the .env file {first}", first.hint + more)
    if not values:
        raise usage("the .env file has no line NAME=VALUE", "comments and empty lines are ignored")
    return [(name, value.encode()) for name, value in values.items()]


def _text_of(data: bytes) -> str:
    """Decode the file. Raises ClientError (usage), also if it is in another format."""
    text = files.decode_text(data, "the .env file")
    if re.match(r"\s*\{", text):
        raise usage("the .env file is JSON", "use --from-json")
    if re.search(r"^sops_mac=", text, re.M):
        hint = "sops decrypt FILE | safe put NAMESPACE/NAME --from-env-file -"
        raise usage("the .env file is encrypted by SOPS", hint)
    return text


def _assignments(text: str) -> Iterator[Binding]:
    """Yield each statement that is not a comment, also if it cannot be parsed. Raises ClientError (usage)."""
    # With newline=None, a carriage return ends a line, as in a file that python-dotenv opens itself.
    for count, binding in enumerate(parse_stream(io.StringIO(text, newline=None)), start=1):
        if count > MAX_STATEMENTS:
            raise usage(f"the .env file has more than {MAX_STATEMENTS} lines", "is it the right file?")
        if binding.error or binding.key is not None:
            yield binding


def _line_number(binding: Binding) -> int:
    """Return the line on which a statement starts. The parser counts the empty lines before it as its part."""
    text = binding.original.string
    return binding.original.line + text.count("\n", 0, len(text) - len(text.lstrip()))


def _field(binding: Binding, previous: str, earlier: Mapping[str, str]) -> tuple[str, str]:
    """Return the name and value of an assignment. `previous` is the value before it. Raises _LineError."""
    if binding.key is None:
        hint = f"write NAME=VALUE; a quoted value ends at its closing quote, so use the other kind of quote {_OWN_FILE}"
        raise _LineError("is not a valid assignment", hint)
    if binding.value is None:
        raise _LineError("has no =", _ONE_ASSIGNMENT)

    written = binding.original.string.partition("=")[2].strip()
    quote = written[0] if written.startswith(("'", '"')) else ""
    if not quote and _ends_wrapped_key(previous, binding.key, binding.value):
        hint = f'join the lines of the key, {_OWN_FILE}; if this line is an assignment, quote its value, as in NAME=""'
        raise _LineError("looks like the end of a base64 key that is wrapped", hint)
    if not names.is_field(binding.key):
        cause = saved_text.hidden(binding.key) or "a character that a field name cannot contain"
        raise _LineError(f"has {cause} in its name", f"{FIELD_NAME_RULE}; quote a value of several lines")

    # The parser has removed the escapes of a quoted value, so look for them in the text up to the closing quote.
    _check_spelling(_inside_quotes(written) if quote else binding.value, quote)
    value = _expanded(binding.value, quote, earlier)
    if earlier.get(binding.key, value) != value:
        raise _LineError("gives another value to the name of an earlier line", "remove one of the two lines")
    return binding.key, value


def _inside_quotes(written: str) -> str:
    """Return the text between the opening quote and the next quote of its kind.

    If that one is escaped, it is included, so that the escape is found.
    """
    inside, quote, _ = written[1:].partition(written[0])
    return inside + quote if inside.endswith("\\") else inside


def _check_spelling(written: str, quote: str) -> None:
    """Raise _LineError if readers disagree on a value that is written like this, or if it has a pasted character."""
    for pattern, what in _DISPUTED[quote].items():
        if re.search(pattern, written):
            raise _LineError(f"has {what}, which the readers of .env files treat differently", _AS_TEXT)
    if not quote and (character := saved_text.doubtful(written)):
        raise _LineError(f"has {character} at an end of its value", "remove it, or quote the value to keep it")


def _ends_wrapped_key(previous: str, name: str, value: str) -> bool:
    """Return whether an assignment is the last line of base64 text, whose padding the parser took for its `=`."""
    if value:
        return not value.strip("=")
    # An empty value is common, so the name must complete the base64 text at the end of the previous value.
    run = _BASE64_RUN.match(previous[::-1])
    start = run[0] if run else ""
    length = len(start) + len(name)
    if length < 32 or length % 4 != 3:
        return False
    is_full_line = len(start) in _BASE64_WIDTHS and _has_both_cases(start)
    if _has_both_cases(name):
        return is_full_line or name[-1] in _BEFORE_ONE_PAD
    return is_full_line and name[-1] in _BEFORE_ONE_PAD and "_" not in name


def _has_both_cases(text: str) -> bool:
    return text not in (text.lower(), text.upper())


def _expanded(value: str, quote: str, earlier: Mapping[str, str]) -> str:
    """Replace each `${NAME}` with an earlier value. Raises _LineError for any other variable, and ClientError."""
    if quote != "'" and _has_shell_variable(value, earlier):
        hint = f"write its result, or ${{NAME}} for the value of an earlier line; if it is text, {_AS_TEXT}"
        raise _LineError("has a $NAME or $(COMMAND), which only some readers replace", hint)
    last_brace = value.rfind("}")
    size = len(value)

    def replacement(reference: re.Match[str]) -> str:
        nonlocal size
        if reference.start() > last_brace:
            return reference[0]  # every reader keeps a `${` that is not closed
        if quote == "'":
            hint = f"use double quotes for the value of an earlier line, {_OWN_FILE} if it is text"
            raise _LineError("has ${...} in single quotes, which only some readers replace", hint)
        if reference[1] not in earlier:
            hint = f"only ${{NAME}} from an earlier line is replaced; write the value in its place, {_OWN_FILE}"
            raise _LineError("has a ${...} that is not filled in", hint)
        size += len(earlier[reference[1]])
        _check_size(size)
        return earlier[reference[1]]

    return _REFERENCE.sub(replacement, value)


def _has_shell_variable(value: str, earlier: Mapping[str, str]) -> bool:
    """Return whether the value has a variable without braces, or a command, as opposed to a `$` that is text."""
    refers_to_line = any(reference[1] in earlier for reference in _BARE_REFERENCE.finditer(value))
    return refers_to_line or _SHELL_PLACEHOLDER.search(value) is not None


def _check_size(characters: int) -> None:
    """Raise ClientError if the values have outgrown a secret, as a few lines of references can make them."""
    if characters > files.MAX_VALUES_BYTES:
        raise files.too_large(f"the values exceed {files.MAX_VALUES_BYTES} bytes in total")
