"""Renders Jinja2 templates in a child process: `python -m raftsafe.sidecar.render.template`.

Jinja2 would permanently cost the sidecar 4 MiB, and a template can loop or grow without end. A separate process has
limits on time and memory, can be killed at any moment, and blocks nothing. A template cannot open files.

Errors never contain a part of a secret value. A failed lookup repeats no name that the template has computed
(literals.py), and a message from Jinja2 is repeated only if each of its words occurs in the template or is its own.

The process reads msgpack [own namespace, {name: {field: bytes}}, [[path, template, [names]]], [removed names]] from
stdin, and writes the result of render_all() to stdout.

A secret is *removed* if the pod had it, and the store no longer delivers it. A file that needs one is *dropped*: it is
deleted instead of keeping its old content. `printable` and `Binary` (values.py) wrap values so that Python's own
notation, such as `b'...'`, never reaches a file.

Rendering may use 4 s of CPU time, and up to 60 s on a busy CPU. Until it ends, none of the pod's files is updated. The
webhook checks the templates that are in the annotation itself, up to 32 KiB per pod.
"""

import binascii
import contextlib
import functools
import json
import operator
import os
import re
import resource
import sys
from collections.abc import Callable, Container, Mapping
from typing import Any, Final

import msgpack

from raftsafe.sidecar import memory
from raftsafe.sidecar.render import formats, headroom, literals, pod_memory, preload
from raftsafe.sidecar.render import inputs as template_inputs
from raftsafe.sidecar.render.formats import MAX_RENDERED_BYTES, RenderError
from raftsafe.sidecar.render.values import (
    NOT_DATA,
    NOT_SCALAR,
    NOT_TEXT,
    Binary,
    Number,
    Verbatim,
    is_scalar,
    printable,
    text,
    to_json,
)
from raftsafe.sidecar.wire import names

MAX_CPU_SECONDS: Final = 4
"""The CPU limit for all templates together."""
_MAX_CPU_SECONDS_WITH_RETRIES: Final = 30
"""The limit that includes the attempts that are repeated with more memory."""
MAX_MEMORY_BYTES: Final = 128 << 20
"""The address space limit, to which six times the input size is added. Python with Jinja2 maps about 50 MiB."""
_WORDS: Final = (
    "a access an and argument arguments attribute be bool bytes callable called dict element encountered end "
    "expected field filter for from function got has have int is it list Mapping missing named no None not number "
    "object of on or parse positional required resolved return safely secret str "
    "raftsafe.sidecar.render.template.Visible StrictUndefined string tag takes template test than that the there to "
    "too tuple type undefined unexpected unknown unsafe was which with you"
)
_JINJA_WORDS: Final = frozenset(_WORDS.split())
"""The words of Jinja2's own error messages, which are safe to repeat."""
_MESSAGE_WORD: Final = re.compile(r"""['"(]?(.*?)(?:\(\))?['")]?[.,:;]?""")
"""Matches one word of a message, and captures it without the punctuation that Jinja2 puts around it."""

_PLAIN_FIELD: Final = literals.Literal(names.PLAIN_FIELD)
NO_BASE64: Final = "a value is not base64"
NO_JSON: Final = "a value is not JSON"
UNRESERVED: Final = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~")

TEXT_FILTERS: Final = (
    "capitalize", "center", "e", "escape", "forceescape", "format", "join", "lower", "replace", "safe", "string",
    "striptags", "title", "trim", "upper", "urlencode", "urlize", "xmlattr",
)  # fmt: skip
"""The filters of Jinja2 that apply `str` to their arguments, or to parts of them."""

Source = tuple[str, str, list[str]]
"""The path of a file, the text of its template, and the full names of the secrets that the template may see."""


class TooLargeError(Exception):
    """A template's output exceeds the size limit of a rendered file."""


class SecretFunction:
    """The template function `secret("db", "password")`. The field defaults to `value`."""

    def __init__(self, secrets: Visible, own_namespace: str) -> None:
        self._secrets = secrets
        self._own_namespace = own_namespace

    def __call__(self, name: str, field: str = _PLAIN_FIELD) -> str | Binary:
        """Return a field's value. A name without a namespace is in the pod's. Raises RenderError if it is missing."""
        fields: dict[str, str | Binary] | None = self._secrets.get(formats.qualified(str(name), self._own_namespace))
        if fields is not None and field in fields:
            return fields[field]
        if not (isinstance(name, literals.Literal) and (fields is None or isinstance(field, literals.Literal))):
            raise RenderError(literals.COMPUTED_NAME)
        raise RenderError(f"there is no secret {name}" if fields is None else f"{name} has no field {field}")


class Visible(dict[str, dict[str, str | Binary]]):
    """The template variable `secrets`, which maps name -> field -> value.

    It remembers the first removed secret that the template requests. Any later failure is attributed to that secret and
    drops the file, because deleting a revoked value matters more than keeping a file.
    """

    def __init__(self, secrets: formats.Secrets, removed: Container[str]) -> None:
        super().__init__()
        for name, fields in sorted(secrets.items()):
            self[name] = {field: text_or_binary(data) for field, data in sorted(fields.items())}
        self._removed = removed
        self._requested_removed = ""

    def __missing__(self, name: str) -> dict[str, str | Binary]:
        self._record_request(name)
        raise KeyError(name)

    def get(self, name: str, default: Any = None) -> Any:
        if name not in self:
            self._record_request(name)
        return super().get(name, default)

    def _record_request(self, name: str) -> None:
        """Remember `name` if it is the first removed secret that the template requests."""
        if not self._requested_removed and name in self._removed:
            self._requested_removed = name


def requested_removed_secret(visible: Visible) -> str:
    """Return the first removed secret that the template requested, or ""."""
    return visible._requested_removed  # private, so that the sandbox hides it from templates


def text_or_binary(data: bytes) -> str | Binary:
    """Decode a value as UTF-8. Other values stay bytes, for filters such as b64encode."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        return Binary(data)


def quoting_filter(quote: Callable[[str], str]) -> Callable[[object], str]:
    """Builds the filter for a format that has only text. Other values are quoted as JSON text."""
    return lambda value: quote(text(value) if is_scalar(value) else to_json(value))


def structured_filter(quote: Callable[[str], str]) -> Callable[[object], str]:
    """Builds the filter for JSON or YAML. Text and numbers are quoted, and other values keep their type."""
    return lambda value: quote(text(value)) if is_scalar(value) else to_json(value, quote)


def with_printable_arguments(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a filter of Jinja2, so that it writes lists and maps as JSON."""
    first_value = 1 if hasattr(function, "jinja_pass_arg") else 0  # Jinja2 passes its context before the values

    @functools.wraps(function)
    def filtered(*arguments: Any, **named: Any) -> Any:
        values = map(printable, arguments[first_value:])
        return function(*arguments[:first_value], *values, **{key: printable(item) for key, item in named.items()})

    return filtered


def percent(left: Any, right: Any) -> Any:
    """Implements the operator `%`, which formats its right operand if the left one is text."""
    if not isinstance(left, str | bytes):
        return left % right
    return left % (tuple(map(printable, right)) if isinstance(right, tuple) else printable(right))


def parse(sandbox: Any, template: str) -> Any:
    """Parses a template, and passes each operand of `~` through the filter `string`: Jinja2 has no hook for `~`."""
    from jinja2 import nodes

    tree = sandbox.parse(template)
    for concat in list(tree.find_all(nodes.Concat)):
        concat.nodes = [nodes.Filter(node, "string", [], [], None, None, lineno=node.lineno) for node in concat.nodes]
    literals.mark(tree)
    return tree.set_environment(sandbox)


def wrap_bytes(value: object) -> object:
    """Wrap plain bytes in Binary, so that they are never written as b'...'."""
    return Binary(value) if type(value) is bytes else value


def with_text_arguments(function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a filter, so that it receives Binary arguments as text."""

    @functools.wraps(function)
    def filtered(*arguments: Any, **named: Any) -> Any:
        return function(
            *(str(argument) if isinstance(argument, Binary) else argument for argument in arguments), **named
        )

    return filtered


def to_bytes(value: object) -> bytes:
    """Return bytes unchanged, and text or a number encoded as UTF-8."""
    return value if isinstance(value, bytes) else text(value).encode("utf-8")


def b64encode(value: object) -> str:
    return formats.as_text(to_bytes(value), True, "")


def b64decode(value: object) -> str | Binary:
    """Decode standard or URL-safe base64, with or without whitespace and padding (RFC 4648)."""
    unpadded = re.sub(r"\s", "", text(value)).replace("-", "+").replace("_", "/").rstrip("=")
    try:
        return text_or_binary(binascii.a2b_base64(unpadded + "=" * (-len(unpadded) % 4), strict_mode=True))
    except ValueError:
        raise RenderError(NO_BASE64) from None


def fromjson(value: object) -> Any:
    """Parse JSON, keeping the spelling of decimal numbers."""
    try:
        return json.loads(text(value), parse_float=Number)
    except ValueError, RecursionError:
        raise RenderError(NO_JSON) from None


def percentencode(value: object) -> str:
    """Percent-encode all but the unreserved characters of RFC 3986, so that any value is one component of a URL."""
    return "".join(chr(byte) if chr(byte) in UNRESERVED else f"%{byte:02X}" for byte in to_bytes(value))


def is_safe_to_show(message: str, template: str) -> bool:
    """Return whether a message is safe to show, because each word is Jinja2's own or occurs in the template."""
    parts = (_MESSAGE_WORD.fullmatch(part) for part in message.split())
    return all(part is not None and (part[1] in _JINJA_WORDS or part[1] in template) for part in parts)


def create_sandbox() -> Any:
    """Builds the sandbox. Raises ImportError without jinja2."""
    import jinja2
    from jinja2.filters import do_attr
    from jinja2.sandbox import ImmutableSandboxedEnvironment

    class Sandbox(ImmutableSandboxedEnvironment):
        # Jinja2 then looks up `%` in `binop_table`, where it is replaced below.
        intercepted_binops = frozenset({"%"})
        code_generator_class = literals.code_generator()
        literal = literals.Literal

        def getattr(self, obj: Any, attribute: str) -> Any:
            return literals.without_computed_name(super().getattr(obj, attribute), attribute)

        def getitem(self, obj: Any, argument: Any) -> Any:
            return literals.without_computed_name(super().getitem(obj, argument), argument)

        def call(self, context: Any, function: Any, /, *arguments: Any, **named: Any) -> Any:
            """Call a function or method from a template, and wrap the values that it formats or returns for safe
            output.
            """
            if not isinstance(function, jinja2.Undefined) and getattr(function, "__name__", "") in (
                "format",
                "format_map",
            ):
                function = with_printable_arguments(function)
            result = super().call(context, function, *arguments, **named)
            # Methods such as split() return several pieces of bytes, each of which needs wrapping.
            if isinstance(result, list | tuple):
                return type(result)(map(wrap_bytes, result)) if bytes in map(type, result) else result
            return wrap_bytes(result)

    sandbox = Sandbox(
        undefined=jinja2.StrictUndefined, autoescape=False, keep_trailing_newline=True, finalize=printable
    )
    sandbox.binop_table["%"] = percent
    filters: dict[str, Callable[..., Any]] = {
        "sh": quoting_filter(formats.quoted_shell),
        "json": structured_filter(formats.quoted_json),
        "yaml": structured_filter(formats.quoted_yaml),
        "properties": quoting_filter(formats.escaped_property),
        "pprint": to_json,
        "attr": lambda value, name: literals.without_computed_name(do_attr(sandbox, value, name), None),
        "b64encode": b64encode,
        "b64decode": b64decode,
        "fromjson": fromjson,
        "percentencode": percentencode,
        "bytes": lambda value: Verbatim(to_bytes(value)),
    }
    sandbox.filters.update(filters)
    for name in ("join", "urlencode", "wordwrap"):  # these would treat bytes as a list of numbers
        sandbox.filters[name] = with_text_arguments(sandbox.filters[name])
    for name in TEXT_FILTERS:
        sandbox.filters[name] = with_printable_arguments(sandbox.filters[name])
    # Let Jinja2's own filter `tojson` write values that the json module does not know, such as Binary.
    sandbox.policies["json.dumps_kwargs"] = {"sort_keys": True, "default": lambda value: json.loads(to_json(value))}
    return sandbox


def line_prefix(error: BaseException) -> str:
    """Return "line N: " for the template line that caused an error, or "" if that is unknown."""
    # A syntax error has its own line number. For other errors, the innermost frame of the template has it.
    lines = [getattr(error, "lineno", None)]
    traceback = error.__traceback__
    while traceback is not None:
        if traceback.tb_frame.f_code.co_filename == "<template>":
            lines.append(traceback.tb_lineno)
        traceback = traceback.tb_next
    return next((f"line {line}: " for line in reversed(lines) if isinstance(line, int)), "")


def describe_error(error: Exception, template: str) -> str:
    """Describe a template's error in one line that contains no secret value."""
    import jinja2
    from jinja2.exceptions import SecurityError

    if isinstance(error, MemoryError):
        return "it needs too much memory"
    if isinstance(error, RecursionError):
        return "it recurses without end"
    location = line_prefix(error)
    try:
        message = str(error)
    except RenderError as decode_error:  # the message contains a value that is not UTF-8
        message = str(decode_error)
    if isinstance(error, jinja2.TemplateSyntaxError):  # safe to repeat, because it is raised before any value is read
        return f"{location}syntax: {error.message}"
    if isinstance(error, SecurityError):
        summary = "the sandbox forbids it"
    elif isinstance(error, jinja2.UndefinedError):
        summary = "something is undefined"
    elif isinstance(error, RenderError):
        summary = "a value is missing or has the wrong type"
    else:
        return f"{location}{type(error).__name__}"
    is_safe = is_safe_to_show(message, template) or message in CONSTANT_MESSAGES
    return f"{location}{summary}: {message}" if is_safe else f"{location}{summary}"


CONSTANT_MESSAGES: Final = frozenset(
    {
        NOT_TEXT,
        NOT_DATA,
        NOT_SCALAR,
        NO_BASE64,
        NO_JSON,
        literals.COMPUTED_NAME,
        "a value with a NUL byte cannot be an environment variable",
    }
)
"""The sidecar's own error messages that have no variable part, and so are always safe to show."""


def render_template(sandbox: Any, template: str, visible: Visible, own_namespace: str) -> bytes:
    """Render one template. Raises TooLargeError, or whatever the template raises."""
    parts = []
    size = 0
    compiled = sandbox.from_string(parse(sandbox, template))
    for part in compiled.generate(secret=SecretFunction(visible, own_namespace), secrets=visible):
        data = part.encode("utf-8", "surrogateescape")
        size += len(data)
        if size > MAX_RENDERED_BYTES:
            raise TooLargeError
        parts.append(data)
    return b"".join(parts)


def render_all(
    own_namespace: str,
    secrets: formats.Secrets,
    templates: list[Source],
    removed: Container[str] = (),
    run: Callable[[Callable[[], bytes]], bytes] = operator.call,
) -> tuple[dict[str, bytes], dict[str, str], dict[str, str]]:
    """Render the templates, and return three maps by path: contents, dropped files and errors.

    A file is dropped if its template failed after requesting one of the `removed` secrets. It maps to that secret's
    name. `run` calls the function that renders one template.
    """
    try:
        sandbox = create_sandbox()
    except ModuleNotFoundError:
        message = "templates require jinja2, which is not installed: install raftsafe[template]"
        return {}, {}, {path: f"{path}: {message}" for path, _, _ in templates}
    contents: dict[str, bytes] = {}
    dropped: dict[str, str] = {}
    failed: dict[str, str] = {}
    for path, template, visible_names in templates:
        inputs = {name: secrets[name] for name in visible_names}
        visible = Visible(inputs, removed)
        try:
            contents[path] = run(functools.partial(render_template, sandbox, template, visible, own_namespace))
        except TooLargeError:
            failed[path] = f"{path}: its output exceeds {MAX_RENDERED_BYTES} bytes"
        except Exception as error:  # a template can raise anything, and its author has to fix it
            if requested_removed_secret(visible):
                dropped[path] = requested_removed_secret(visible)
            else:
                advice = template_inputs.advice(inputs) if isinstance(error, MemoryError) else ""
                failed[path] = f"{path}: {describe_error(error, template)}{advice}"
    return contents, dropped, failed


def confine(input_bytes: int, prepare: Callable[[], None] = lambda: None) -> None:
    """Limit this process's CPU time and memory, forbid writing files, and make it the OOM killer's first choice.

    `prepare` is called when the process is protected, but has no limits yet.
    """
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w", encoding="ascii") as file:
        file.write("1000")  # first, because block_inspection() makes root the owner of /proc/self
    memory.block_inspection()
    prepare()
    data_bytes = headroom.data_limit(input_bytes, os.environ)
    resource.setrlimit(resource.RLIMIT_CPU, (MAX_CPU_SECONDS, _MAX_CPU_SECONDS_WITH_RETRIES))
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES + 6 * input_bytes,) * 2)
    if data_bytes is not None:
        resource.setrlimit(resource.RLIMIT_DATA, (data_bytes, data_bytes))
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))


def main() -> None:
    """Render the templates that stdin describes, and write the result to stdout."""
    data = sys.stdin.buffer.read()
    confine(len(data), prepare=lambda: preload.import_for(data))
    request: tuple[str, Mapping[str, Mapping[str, bytes]], list[Source], list[str]] = msgpack.unpackb(data)
    sys.stdout.buffer.write(msgpack.packb(render_all(*request, run=pod_memory.run)))
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
