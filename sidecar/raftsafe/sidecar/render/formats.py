r"""Renders the built-in file formats, each with its own quoting rules. Pure.

    env         what a POSIX shell, python-dotenv and Node.js all read alike; any other value is refused
    docker-env  `docker run --env-file`: it has no quoting, so a multi-line value is refused
    json        RFC 8259, ASCII; values are strings
    yaml        every key and value in double quotes, so that `no`, `1e3` or `~` stay strings in YAML 1.1 and 1.2
    properties  java.util.Properties.load, ASCII with \uXXXX, valid for both its byte and its character form
    environ     like /proc/PID/environ, with a NUL after each variable; internal, see settings/render_rules.py

A quoting mistake causes an outage, so the tests check the output with real parsers. Nothing is guessed: a value that is
not UTF-8 requires `base64` (which applies to the whole file), and duplicate keys and missing secrets are errors. A
RenderError never contains a secret value.

For `environ`, `rule.variables` has the items of SAFE_ENV: `SECRET`, `SECRET:*` for all fields under their own names, or
`SECRET:FIELD as NAME`.
"""

import binascii
import contextlib
import json
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from typing import Any, Final

from raftsafe.sidecar.settings import keys as key_names
from raftsafe.sidecar.settings import render_rules
from raftsafe.sidecar.settings.render_rules import ALL_FIELDS, ENVIRON, MAX_VARIABLE_BYTES, NOT_IN_PLACE, RenderRule
from raftsafe.sidecar.wire import names

MAX_RENDERED_BYTES: Final = 1 << 20
"""The limit for one rendered file, the same as for one secret. It is below Linux's limit for all variables of a
program, which is a quarter of the stack limit, usually 2 MiB.
"""
_SHELL_VARIABLE_NAMES: Final = (
    "BASHOPTS BASHPID BASH_ARGC BASH_ARGV BASH_COMMAND BASH_ENV BASH_LINENO BASH_SOURCE BASH_SUBSHELL BASH_VERSINFO "
    "CDPATH DIRSTACK EPOCHREALTIME EPOCHSECONDS EUID GROUPS HISTCMD IFS LINENO OLDPWD OPTIND PPID PWD RANDOM SECONDS "
    "SHELLOPTS SRANDOM UID _"
)
_SHELL_VARIABLES: Final = frozenset(_SHELL_VARIABLE_NAMES.split())
"""Variables that a shell ignores, overwrites, or needs itself to find programs and files."""
_USABLE_VALUES: Final = {
    "HOME": re.compile(r"/.*", re.DOTALL),
    "PATH": re.compile(r"(.*:)?/[^:]*bin/?(:.*)?", re.DOTALL),
}
"""The values that a shell can work with: HOME must be an absolute path, and PATH must include a bin directory."""
_SH_PLAIN: Final = re.compile(r"[A-Za-z0-9_./:@%+,=-]*")
_CHANGED_IN_ANY_QUOTES: Final = re.compile(r"\r|\\\\|\\\Z|\$\{(?:(?!\$\{)[^}:])*+(?:\}|:-)")
"""Dotenv libraries turn a carriage return into a line feed, and python-dotenv also reads escapes and variables in
single quotes. No escape helps, because Node.js would keep it.
"""
_CHANGED_IN_DOUBLE_QUOTES: Final = re.compile(r"""["`]|\\['$abfnrtv\n]|\$[^\s'%&,./:;=]""")

Fields = Mapping[str, bytes]
Secrets = Mapping[str, Fields]
"""namespace/name -> field -> value."""


class RenderError(Exception):
    """A file cannot be rendered. The message has names and locations, but never a value."""


class RemovedSecretError(RenderError):
    """A file depends on a secret that the node has removed, so its previous content must be deleted too."""

    def __init__(self, path: str, name: str) -> None:
        super().__init__(f"{path} was removed: it depends on {name}, which is no longer delivered")


def qualified(name: str, own_namespace: str) -> str:
    """Prefix a secret's name with the pod's namespace, unless it has a namespace."""
    return name if "/" in name else f"{own_namespace}/{name}"


def needed_secrets(
    rule: RenderRule, own_namespace: str, present: Iterable[str], removed: Container[str] = ()
) -> list[str]:
    """Return the full names of the secrets that a file uses: those in its rule, or else all that are `present`.

    Raises RenderError if one is missing and not optional, or RemovedSecretError if that one is in `removed`.
    """
    if not rule.secrets:
        return sorted(present)
    wanted = [qualified(name, own_namespace) for name in rule.secrets]
    available = set(present)
    absent_optional = rule.optional_secrets - available
    wanted = [name for name in wanted if name not in absent_optional]
    for name in wanted:
        if name in removed and name not in available:
            raise RemovedSecretError(rule.title, name)
    for name in wanted:
        if name not in available:
            raise RenderError(f"{rule.title}: {name} {NOT_IN_PLACE}")
    return list(dict.fromkeys(wanted))


def render(rule: RenderRule, secrets: Secrets, own_namespace: str) -> bytes:
    """Render a file in a built-in format from exactly these secrets. Raises RenderError, also if it is too large."""
    data = render_unlimited(rule, secrets, own_namespace)
    if len(data) > MAX_RENDERED_BYTES:
        raise RenderError(f"{rule.path}: it is too large, the limit is {MAX_RENDERED_BYTES} bytes")
    return data


def render_unlimited(rule: RenderRule, secrets: Secrets, own_namespace: str) -> bytes:
    """Render a file in a built-in format without checking its size. Raises RenderError."""
    try:
        if rule.format == ENVIRON:
            return _format_environ(_container_variables(rule, secrets, own_namespace, [])).encode("utf-8")
        values = list(_keyed_values(rule, secrets, own_namespace))
        text = _FORMATS[rule.format](values)
        if rule.format == "env" and not rule.secrets:
            # Anyone may grant a large value to a pod that takes all its secrets. Unset such variables under `set -a`,
            # so that `set -a; . FILE; exec app` still works.
            text += "".join(f"case $- in *a*) unset {key} ;; esac\n" for key in _oversized(_variables(values)))
    except RenderError as error:
        raise RenderError(f"{rule.path}: {error}") from None
    return text.encode("utf-8")


def keys(rule: RenderRule, secrets: Secrets, own_namespace: str) -> list[tuple[str, ...]]:
    """Return the keys that these secrets get in the file. Raises RenderError.

    A key is a path, outermost part first. In a flat format it has one part.
    """
    paths = [path for path, _ in _keyed_values(rule, secrets, own_namespace)]
    if rule.format in ("json", "yaml"):
        return paths
    return [
        (".".join(path) if rule.format == "properties" else key_names.variable_name("_".join(path)),) for path in paths
    ]


def warnings(rule: RenderRule, secrets: Secrets, own_namespace: str) -> Iterator[str]:
    """Yield warnings about variables in a rendered file that may not work as expected. They never contain a value."""
    if rule.variables:
        notes: list[str] = []
        # Only the notes about skipped fields are needed here, not the variables.
        _container_variables(rule, secrets, own_namespace, notes)
        yield from (f"{rule.path}: {note}" for note in notes)
    if rule.format not in ("env", "docker-env"):
        return
    variables = _variables(list(_keyed_values(rule, secrets, own_namespace)))
    for key in _oversized(variables):
        unset = ", so `set -a` leaves it unset" if rule.format == "env" and not rule.secrets else ""
        yield f"{rule.path}: {_too_large_message(key)}{unset}; read it from its own file"
    for key, text in variables.items():
        if rule.format == "env" and (key in _SHELL_VARIABLES or _breaks_shell(key, text)):
            yield (
                f"{rule.path}: {key} is a shell variable, so a shell that sources this file may ignore the value or "
                "fail; rename the field, or name the variable in a template"
            )


def renderable_secrets(rule: RenderRule, secrets: Secrets, own_namespace: str) -> Secrets:
    """Return the secrets that the format can render when each is rendered alone."""
    renderable = {}
    for name, fields in secrets.items():
        with contextlib.suppress(RenderError):
            render(rule, {name: fields}, own_namespace)
            renderable[name] = fields
    return renderable


Value = tuple[tuple[str, ...], str]
"""The path of a key, outermost first, and its value."""


def _keyed_values(rule: RenderRule, secrets: Secrets, own_namespace: str) -> Iterable[Value]:
    """Yield the key path and the text of each field. Raises RenderError for a value that is not text."""
    for name in sorted(secrets):
        fields = secrets[name]
        for field in sorted(fields):
            text = as_text(fields[field], rule.base64, f"{name} field {field}")
            yield key_names.path(rule, name, field, fields, own_namespace), text


def as_text(data: bytes, base64: bool, description: str) -> str:
    """Return a value as base64 or as UTF-8 text. Raises RenderError, which names `description`, for invalid UTF-8."""
    if base64:
        return binascii.b2a_base64(data, newline=False).decode("ascii")
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        raise RenderError(
            f"{description} is not UTF-8 text; read it from its own file, or as base64 from a rendered one"
        ) from None


# -- quoting one value -----------------------------------------------------------------------------------------------


def quoted_shell(text: str) -> str:
    """Quote text as one word for a POSIX shell. Raises RenderError for NUL, which no shell can hold."""
    if "\0" in text:
        raise RenderError("a value with a NUL byte cannot be an environment variable")
    if _SH_PLAIN.fullmatch(text):
        return text
    return "'" + text.replace("'", "'\\''") + "'"


def _quoted_env(key: str, text: str) -> str:
    """Quote the value of the variable `key` for both shells and dotenv libraries. Raises RenderError."""
    if _CHANGED_IN_ANY_QUOTES.search(text):
        cause = "a carriage return, ${...}, two backslashes in a row, or a backslash at its end"
    elif "'" not in text or "\0" in text:
        return quoted_shell(text)
    elif _CHANGED_IN_DOUBLE_QUOTES.search(text):
        cause = 'a single quote together with ", `, $ or a backslash'
    else:
        return f'"{text}"'
    raise RenderError(
        f"{key} has {cause}, which shells and dotenv libraries read differently; "
        "use the format json, or for a shell a template with the filter sh"
    )


def quoted_json(text: str) -> str:
    """Quote text as an ASCII-only JSON string."""
    return json.dumps(text)


_YAML_ESCAPES: Final = {'"': '\\"', "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t"}


def _escape_yaml_char(char: str) -> str:
    """Return a character as it appears in a double-quoted YAML scalar, escaped unless it is printable ASCII."""
    code = ord(char)
    if char in _YAML_ESCAPES:
        return _YAML_ESCAPES[char]
    if 0x20 <= code < 0x7F:
        return char
    if code < 0x100:
        return f"\\x{code:02x}"
    return f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}"


def quoted_yaml(text: str) -> str:
    """Quote text as an ASCII-only scalar, which YAML 1.1 and 1.2 always read as a string (YAML 1.2.2, 7.3.1)."""
    return '"' + "".join(map(_escape_yaml_char, text)) + '"'


_PROPERTIES_ESCAPES: Final = {"\\": "\\\\", "\n": "\\n", "\r": "\\r", "\t": "\\t", "\f": "\\f"} | {
    char: "\\" + char for char in "=:#!"
}


def _escape_properties_char(char: str) -> str:
    """Return a character as it appears in a Java properties file, escaped if it is special or not printable ASCII."""
    if char in _PROPERTIES_ESCAPES:
        return _PROPERTIES_ESCAPES[char]
    if 0x20 <= ord(char) < 0x7F:
        return char
    units = char.encode("utf-16-be")  # Java escapes UTF-16 code units, so a character above U+FFFF needs two
    return "".join(f"\\u{units[at]:02x}{units[at + 1]:02x}" for at in range(0, len(units), 2))


def escaped_property(text: str) -> str:
    """Escape text as java.util.Properties.store does, including a leading space, which a reader would skip."""
    escaped = "".join(map(_escape_properties_char, text))
    return "\\" + escaped if escaped.startswith(" ") else escaped


# -- whole files -----------------------------------------------------------------------------------------------------


def _variables(values: list[Value]) -> dict[str, str]:
    """Map the values to environment variable names. Raises RenderError if two get the same name."""
    return _flatten(values, lambda path: key_names.variable_name("_".join(path)))


def _oversized(variables: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that are too large for Linux to pass to a program."""
    return [key for key, text in variables.items() if len(f"{key}={text}\0".encode()) > MAX_VARIABLE_BYTES]


def _too_large_message(key: str) -> str:
    return f"{key} exceeds {MAX_VARIABLE_BYTES} bytes, and Linux cannot start a program with such a variable"


def _flatten(values: list[Value], key_of: Callable[[tuple[str, ...]], str]) -> dict[str, str]:
    """Map the values to flat keys, which `key_of` builds from their paths. Raises RenderError for a duplicate key."""
    flat: dict[str, str] = {}
    for path, text in values:
        key = key_of(path)
        if key in flat:
            raise RenderError(
                f"two values would have the name {key}; list the secrets for this file, or use a template"
            )
        flat[key] = text
    return flat


def _format_env(values: list[Value]) -> str:
    return "".join(f"{key}={_quoted_env(key, text)}\n" for key, text in _variables(values).items())


def _format_docker_env(values: list[Value]) -> str:
    """Format values as unquoted `NAME=value` lines. Raises RenderError for a value that needs more than a line."""
    lines = _variables(values)
    for key, text in lines.items():
        if any(char in text for char in "\n\r\0"):
            raise RenderError(f"{key} has more than one line, or a NUL byte, which this format cannot represent")
    return "".join(f"{key}={text}\n" for key, text in lines.items())


def _breaks_shell(key: str, text: str) -> bool:
    """Return whether this sets HOME or PATH to a value that a shell cannot work with."""
    return key in _USABLE_VALUES and not _USABLE_VALUES[key].fullmatch(text)


def _container_variables(rule: RenderRule, secrets: Secrets, own_namespace: str, notes: list[str]) -> dict[str, str]:
    """Return a container's variables, and add a warning to `notes` for each field of a `SECRET:*` that is skipped.

    From highest precedence to lowest: a single field, a secret without a field, and `*`. Among equals the last one
    wins, as in envFrom.
    """
    try:
        render_rules.check_foreign_fields(rule, own_namespace)
    except ValueError as error:
        raise RenderError(str(error)) from None
    variables = _whole_secret_variables(rule, secrets, own_namespace)
    items = [(qualified(item.secret, own_namespace), item) for item in rule.variables]
    chosen: dict[str, tuple[str, str]] = {}  # variable -> secret and field
    for name, item in items:
        if not item.name:
            continue
        if item.field not in secrets[name]:
            raise RenderError(f"{name} has no field {item.field} for the variable {item.name}")
        chosen[item.name] = name, item.field
    # Then add the fields of each `SECRET:*`. The first to claim a name keeps it, so start with the last item.
    explicit_names = set(chosen)
    wildcard_secrets = dict.fromkeys(name for name, item in reversed(items) if item.field == ALL_FIELDS)
    for name in wildcard_secrets:
        for field in sorted(secrets[name].keys() - explicit_names):
            if field in chosen or field in variables:
                notes.append(f"{field} of {name} is not set, because another secret has a field with that name")
            else:
                chosen[field] = name, field
    for key, (name, field) in chosen.items():
        variables[key] = as_text(secrets[name][field], False, f"{name} field {field}")
    return variables


def _whole_secret_variables(rule: RenderRule, secrets: Secrets, own_namespace: str) -> dict[str, str]:
    """Return the variables of the secrets that are listed without a field, named as in the format `env`.

    Items with a field do not affect these names.
    """
    if rule.variables:
        rule = rule._replace(secrets=tuple(item.secret for item in rule.variables if not item.field))
        secrets = {name: secrets[name] for name in names.qualified(rule.secrets, own_namespace)}
    variables = _variables(list(_keyed_values(rule, secrets, own_namespace)))
    for key, text in variables.items():
        if _breaks_shell(key, text):
            raise RenderError(f"{key} is not a usable variable name; rename the field")
    return variables


def _format_environ(variables: Mapping[str, str]) -> str:
    """Format variables with a NUL after each. Raises RenderError for one that Linux cannot pass to a program."""
    for key, text in variables.items():
        check_variable(key, text.encode())
    return "".join(f"{key}={text}\0" for key, text in variables.items())


def check_variable(name: str, value: bytes, remedy: str = "read it from its own file") -> None:
    """Raise RenderError if Linux cannot pass this variable to a program."""
    if len(f"{name}=\0".encode()) + len(value) > MAX_VARIABLE_BYTES:
        raise RenderError(f"{_too_large_message(name)}; {remedy}")
    if b"\0" in value:
        raise RenderError(f"{name} has a NUL byte, which an environment variable cannot contain; {remedy}")


def _format_properties(values: list[Value]) -> str:
    lines = _flatten(values, ".".join)
    return "".join(f"{escaped_property(key)}={escaped_property(text)}\n" for key, text in lines.items())


def _nest(values: list[Value]) -> dict[str, Any]:
    """Build nested dictionaries from the key paths. Raises RenderError if two keys conflict."""
    root: dict[str, Any] = {}
    for path, text in values:
        group = root
        for part in path[:-1]:
            group = group.setdefault(part, {})
            if not isinstance(group, dict):
                raise RenderError(f"{part} would be both a value and a group; list the secrets for this file")
        if path[-1] in group:
            raise RenderError(
                f"two values would have the name {'.'.join(path)}; list the secrets for this file, or use a template"
            )
        group[path[-1]] = text
    return root


def _format_json(values: list[Value]) -> str:
    return json.dumps(_nest(values), indent=2) + "\n"


def _format_yaml(values: list[Value]) -> str:
    return _yaml_lines(_nest(values), "") or "{}\n"


def _yaml_lines(group: Mapping[str, Any], indent: str) -> str:
    """Write nested dictionaries as an indented YAML mapping, with every key and value quoted."""
    lines = []
    for key, value in group.items():
        if isinstance(value, str):
            lines.append(f"{indent}{quoted_yaml(key)}: {quoted_yaml(value)}\n")
        else:
            lines.append(f"{indent}{quoted_yaml(key)}:\n{_yaml_lines(value, indent + '  ')}")
    return "".join(lines)


_FORMATS: Final[Mapping[str, Callable[[list[Value]], str]]] = {
    "env": _format_env,
    "docker-env": _format_docker_env,
    "json": _format_json,
    "yaml": _format_yaml,
    "properties": _format_properties,
}
