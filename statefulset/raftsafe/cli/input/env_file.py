r"""Parses .env files. The format has no specification, so the reference is dash, python-dotenv and Node's dotenv.

Input that all three read alike is accepted. Where they differ, a value that fills one line is read as below, with
a warning, if no comment follows it. Anything else is refused, because a guess could change a value.

    "a\nb", also \r and \t       a newline, a carriage return or a tab in place of the escape
    "pa\$s", also \" and \\      the character without the backslash
    'a\\b', '${NAME}'            as written
    a&b, also with ; | < > ( )   as written, without quotes; likewise a leading ~

No variable is substituted. No message quotes a line, name or value, because any of them may be a secret in the wrong
place.
"""

import re
from collections.abc import Iterator
from typing import Final

from raftsafe.cli.arguments import FIELD_NAME_RULE
from raftsafe.cli.input import files
from raftsafe.client.errors import ClientError, usage
from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import output, structure

MAX_ASSIGNMENTS: Final = 10_000
_MAX_ERRORS: Final = 64
_NAME: Final = r"(?:export[^\S\n]+)?(?P<name>[A-Za-z0-9._-]++)="
_QUOTED: Final = r"""'[^']*+'|"(?>[^"\\]++|\\.)*+\""""
_BLANK: Final = re.compile(r"(?>[ \t\r\n]++|#[^\n]*+)*+")
_ASSIGNMENT: Final = re.compile(
    rf"{_NAME}(?P<value>{_QUOTED}|(?!['\"])[^ \t\r\n]*+)(?P<comment>[ \t]++#[^\r\n]*+)?[ \t\r]*+(?:\n|\Z)", re.S
)
_EXPANDED: Final = r"\$[A-Za-z0-9_{(@*#?$!-]"
"""Matches a `$` that a shell would expand. Any other `$` is literal."""
_UNESCAPED: Final = r"(?<!\\)(?>\\\\)*+"
"""Matches before a character that no backslash escapes."""
_ESCAPES: Final = {"n": "\n", "r": "\r", "t": "\t", '"': '"', "\\": "\\", "$": "$"}
_DIFFERENCES: Final = {
    "": (
        (re.compile(rf"""['"\\#`]|{_EXPANDED}|\A\s|\s\Z"""), "a character that needs quotes"),
        (
            re.compile(r"[;&|<>()]|(?:\A|:)~[\w.-]*+(?:[/:]|\Z)"),
            "one of ; & | < > ( ) ~ without quotes, kept as text (a shell interprets it)",
        ),
    ),
    "'": (
        (re.compile(r"\\\\|\\\Z"), "a backslash in single quotes, kept as text (python-dotenv reads an escape)"),
        (
            re.compile(r"\A(?>.*?\$\{).*\}", re.S),
            "${...} in single quotes, kept as text (python-dotenv substitutes a variable)",
        ),
        (re.compile("\r"), "a carriage return, which is kept (dotenv libraries read a line feed)"),
    ),
    '"': (
        (re.compile(r'\\["\\$]'), 'one of \\$ \\" \\\\ in double quotes, stored without the backslash (Node keeps it)'),
        (
            re.compile(rf"{_UNESCAPED}\\[nrt]"),
            "one of \\n \\r \\t in double quotes, stored as that character (a shell keeps the text)",
        ),
        (re.compile(rf"`|{_UNESCAPED}(?:\\['abfv\n]|{_EXPANDED})"), "a substitution or an escape"),
        (re.compile("\r"), "a carriage return, which is kept (dotenv libraries read a line feed)"),
    ),
}
"""For each kind of quote around a value: patterns on which the three parsers differ, with their warnings."""
_TOLERATED: Final = {
    "": re.compile(r"""[^\s'"\\$#`]*+"""),
    "'": re.compile(r"[^\n]*+"),
    '"': re.compile(r'(?>[^\\$`\n]++|\\[nrt"\\$])*+'),
}
"""For each kind of quote: values that are accepted although the parsers differ, if no comment follows."""
_CHARACTER_NAMES: Final = {" ": "a space", "\t": "a tab", "'": "a quote", '"': "a quote", "\\": "a backslash"}
_UNRESOLVED: Final = {
    rf"`|{_EXPANDED}": "replace any variable or command with its result",
    r"\\": "replace any escape, such as the \\n that SOPS writes for a line break, with its character",
    "['\"]": "remove any quotes that are not part of it",
}
"""What another program may interpret in a value, and quoting would store as text, with what to do about it."""
_OWN_FILE_HINT: Final = "or put the value in its own file (--from-file)"


def parse(data: bytes) -> tuple[list[tuple[str, bytes]], list[str]]:
    """Return the fields and the warnings of a .env file. Raises ClientError (usage), naming the line.

    A *cause* is the text of a warning. Each is reported once, with the numbers of the lines that have it. `NAME=`
    without a value gives a `Blank`, which causes a warning if it replaces a stored value.
    """
    text = files.decode_text(data, "the .env file")
    if re.match(r"\s*\{", text):
        raise usage("the .env file is JSON", "use --from-json")
    if re.search(r"^sops_mac=", text, re.M):
        hint = "sops decrypt FILE | safe put NAMESPACE/NAME --from-env-file -"
        raise usage("the .env file is encrypted by SOPS", hint)
    fields: dict[str, bytes] = {}
    lines_by_cause: dict[str, list[str]] = {}
    # `start` is where the latest assignment begins, `line_number` is its line, and `position` is where it ends.
    start = 0
    position = 0
    line_number = 1
    for _ in range(MAX_ASSIGNMENTS + 1):
        # Skip what precedes the next assignment, and count the lines on the way.
        blank = _BLANK.match(text, position)
        assert blank is not None
        line_number += text.count("\n", start, blank.end())
        start = blank.end()
        if start == len(text):
            break
        assignment = _ASSIGNMENT.match(text, start)
        parsed = (
            None if assignment is None else _parse_value(assignment["value"], commented=bool(assignment["comment"]))
        )
        if assignment is None or parsed is None:
            raise _error_for_all(dict(_errors_from(text, start, line_number)))
        # `parsed` is the unquoted value and its causes for warnings.
        for cause in (*parsed[1], *_name_warnings(assignment["name"], repeated=assignment["name"] in fields)):
            lines_by_cause.setdefault(cause, []).append(str(line_number))
        fields[assignment["name"]] = parsed[0].encode() if assignment["value"] else files.Blank()
        position = assignment.end()
    else:
        raise usage(f"the .env file has more than {MAX_ASSIGNMENTS} assignments", "split it into several secrets")
    if not fields:
        raise usage("the .env file has no line NAME=VALUE", "comments and empty lines are ignored")
    notes = [f"line {output.few(lines, 5)} of the .env file has {cause}" for cause, lines in lines_by_cause.items()]
    return list(fields.items()), notes


def _errors_from(text: str, start: int, line_number: int) -> Iterator[tuple[int, ClientError]]:
    """Yield the line and the error of each refused assignment from `start` on, so that one edit can correct all."""
    errors = 0
    for _ in range(MAX_ASSIGNMENTS):
        assignment = _ASSIGNMENT.match(text, start)
        line_end = text.find("\n", start) + 1 or len(text)
        if assignment is None or _parse_value(assignment["value"], commented=bool(assignment["comment"])) is None:
            line = structure.line_of(text[start:line_end], 0).rstrip(" \t\r")
            yield line_number, _assignment_error(line_number, line, assignment)
            errors += 1
            has_open_quote = assignment is None and _opens_quote(line.partition("=")[2].lstrip())
            if has_open_quote or errors == _MAX_ERRORS:  # after an open quote, the next lines may be part of a value
                return
        blank = _BLANK.match(text, line_end if assignment is None else assignment.end())
        assert blank is not None
        line_number += text.count("\n", start, blank.end())
        start = blank.end()
        if start == len(text):
            return


def _opens_quote(value: str) -> bool:
    """Return whether the first line of a value starts with a quote, and leaves it open."""
    return value[:1] in ("'", '"') and value.count(value[0]) % 2 == 1


def _error_for_all(errors: dict[int, ClientError]) -> ClientError:
    """Return the first line's error. If there are more, its hint has the remedy for each line."""
    first = next(iter(errors.values()))
    if len(errors) == 1:
        return first
    lines_by_hint: dict[str, list[str]] = {}
    for number, error in errors.items():
        lines_by_hint.setdefault(error.hint, []).append(str(number))
    remedies = [f"line {', '.join(lines)}: {hint}" for hint, lines in lines_by_hint.items()]
    others = output.counted(len(errors) - 1, "later line is", "later lines are")
    return usage(f"{first.message}; {others} refused too", "; ".join(remedies))


def _parse_value(written: str, *, commented: bool) -> tuple[str, list[str]] | None:
    """Unquote a value, and return it with the causes for warnings. Return None if it is too ambiguous to accept.

    `commented` means that a comment follows the value on its line. Then no difference between the parsers is tolerated.
    """
    quote = written[0] if written[:1] in ("'", '"') else ""
    text = written[1:-1] if quote else written
    causes = [cause for pattern, cause in _DIFFERENCES[quote] if pattern.search(text)]
    if causes and (commented or not _TOLERATED[quote].fullmatch(text)):
        return None
    if quote == '"' and causes:
        text = re.sub(r"\\(.)", lambda escape: _ESCAPES[escape[1]], text)
    if not quote and (character := saved_text.doubtful(text)):  # an invisible character, or typographic quotes
        causes.append(f"{character} at the start or end of its value, which is part of the value")
    return text, causes


def _name_warnings(name: str, *, repeated: bool) -> list[str]:
    """Return the causes for warnings about a variable's name."""
    causes = ["a name that an earlier line also has; the last value is used"] if repeated else []
    return causes if name.isidentifier() else [*causes, "a name that dotenv libraries accept and a shell does not"]


def _assignment_error(number: int, line: str, assignment: re.Match[str] | None) -> ClientError:
    """Return the error that explains why an assignment is refused.

    `line` is its first line. `assignment` is its match if only the value is at fault, and otherwise None.
    """
    where = f"line {number} of the .env file"
    name, _, value = line.partition("=")
    if (
        assignment is not None
        and assignment["comment"]
        and _parse_value(assignment["value"], commented=False) is not None
    ):
        what = "a comment after a value, which parsers treat differently"
        return usage(f"{where} has {what}", f"put the comment on its own line, {_OWN_FILE_HINT}")
    for part, what in ((name, "name"), (value, "value")):
        if part[:1] not in ("'", '"') and (character := saved_text.hidden(part) or saved_text.doubtful(part)):
            hint = "remove the invisible character or typographic quotes, or quote the value to keep them"
            return usage(f"{where} has {character} in its {what}", hint)
    if "=" not in line:
        return usage(f"{where} has no =", "write NAME=VALUE; quote a value that has several lines")
    if name != name.rstrip() or value != value.lstrip():
        return usage(f"{where} has a space next to its =", _spacing_hint(name.rstrip(), value.lstrip()))
    if not re.match(_NAME, line):
        what = "characters that a field name cannot contain" if name.isascii() else "letters other than A to Z"
        return usage(f"{where} has a name with {what}", f"rename it there; {FIELD_NAME_RULE}")
    return _value_error(where, value, assignment)


def _spacing_hint(name: str, value: str) -> str:
    """Return the hint for spaces around the `=`, with the remedy for whatever would be refused without them."""
    hint = "remove the spaces around the =, or quote a value that starts with one"
    if value.startswith("#") or _opens_quote(value):  # a comment, or a value that continues on the next line
        return hint
    remedies = [error.hint for _, error in _errors_from(f"{name}={value}", 0, 1)]
    return "; then ".join([hint, *remedies])


def _value_error(where: str, value: str, assignment: re.Match[str] | None) -> ClientError:
    """Return the error for an assignment whose name is valid, and whose value is ambiguous or not closed.

    `where` names the line, and `value` is the text after its `=`. `assignment` is None if the line could not be
    matched.
    """
    if value[:1] not in ("'", '"'):
        value = re.sub(r"[ \t]#.*", "", value).rstrip()
        special = re.search(rf"""[\s'"\\#`]|{_EXPANDED}""", value) or re.search(r"\$", value)
        what = (
            "a special character"
            if special is None
            else _CHARACTER_NAMES.get(special[0]) or f"a {output.printable(special[0][0])}"
        )
        return usage(f"{where} has {what} in it without quotes, which parsers treat differently", _quoting_hint(value))
    if assignment is None and value[0] not in value[1:]:
        return usage(f"{where} has a quote that is not closed at the end of a line", f"close it, {_OWN_FILE_HINT}")
    inside = value[1:].removesuffix(value[0]) if assignment is None else assignment["value"][1:-1]
    return usage(f"{where} has a quoted value that parsers treat differently", _quoting_hint(inside))


def _quoting_hint(value: str) -> str:
    """Return a hint on how to write this value so that it is accepted, and is stored as it was meant."""
    steps = " and ".join(step for pattern, step in _UNRESOLVED.items() if re.search(pattern, value))
    return f"nothing is expanded, so {steps}; then {_literal_form(value)}" if steps else _literal_form(value)


def _literal_form(value: str) -> str:
    if _parse_value(f"'{value}'", commented=False) is not None and "'" not in value:
        return "put the value in single quotes"
    if "`" in value or "\n" in value:
        return "put the value in its own file (--from-file)"
    return 'put the value in double quotes, with a backslash before each \\, " and $'
