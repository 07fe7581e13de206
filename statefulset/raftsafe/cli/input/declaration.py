"""Parses a YAML or JSON file that declares secrets, in our own format or as Kubernetes Secrets.

Every value is a string: 007 is not 7, and yes is not true. Errors name the position in the file, and never quote its
values.

`spec` is the mapping that declares one secret, and `written` is a field's value as the file has it: a string, or a
mapping such as {file: PATH}. A field is *blank* if its value is a YAML null. It must not replace a stored value.

A blank field that replaces no other value is stored as written, with a note. In a Kubernetes Secret it is always
refused. Times must be absolute, so that every run has the same result. In piped input, paths are relative to the
current directory. A dry run reads the stored values, which is audited. After a failure, --json sorts the secrets into
`secrets`, `not_applied` and `unknown`.
"""

import base64
import binascii
import contextlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from msgspec.structs import replace

from raftsafe.cli.arguments import FIELD_NAME_RULE, is_workload
from raftsafe.cli.input import files, kubernetes, times, tree
from raftsafe.client import attributes, timestamps
from raftsafe.client.errors import REFUSED, ClientError, usage
from raftsafe.model import patterns
from raftsafe.model.api.requests import Declared
from raftsafe.model.attributes import WINDOW_KEPT, Attributes, merge
from raftsafe.model.basic import MAX_GRANTS
from raftsafe.model.errors import Rejected
from raftsafe.sidecar.wire import names
from raftsafe.terminal import output
from raftsafe.terminal.yaml_reader import Document, ParseError

FORMAT_HINT: Final = "`safe apply --help` shows what a file looks like"
_OPTIONAL_KEYS: Final = ("for", *attributes.OPTION_NAMES.values(), "canary", "pause", "allow-suspicious")
# kubectl and Helm read YAML 1.1, which has these spellings of a boolean.
_TRUE: Final = ("true", "True", "TRUE", "yes", "Yes", "YES", "y", "Y", "on", "On", "ON")
_FALSE: Final = ("false", "False", "FALSE", "no", "No", "NO", "n", "N", "off", "Off", "OFF")

ReadFile = Callable[[str, str], bytes]
"""Returns the bytes of a file, given its path in the declaration and a label for errors. Raises ClientError."""
Note = Callable[[str], None]


def parse_secrets(
    text: str, read_file: ReadFile, note: Note, namespace: str = "", *, is_only_file: bool = True
) -> Iterator[Declared]:
    """Yield the secrets that the text declares, each validated as the store would validate it.

    `note` receives a line about whatever is skipped (kubernetes.py) or may be a mistake. `namespace` applies to
    Kubernetes Secrets that specify none. Among several files, one may have only other kinds of object. Raises
    ClientError, which names the secret by its name if that is valid, and otherwise by its number.
    """
    documents = _load_documents(text, note)
    del text  # frees memory: the string can be four times the size of the file
    declarations: list[tuple[str, Any]] = []
    for document, _, doubts in documents:
        if "sops" in document and not kubernetes.is_other_kind(document):
            raise usage("the file is encrypted by SOPS", "sops decrypt FILE | safe apply -f -")
        if kubernetes.is_object(document):
            continue
        if doubts:
            raise usage(*doubts[0])
        declarations += _declarations_in(document)
    objects = kubernetes.objects_in(filter(kubernetes.is_object, (document.value for document in documents)))
    imported, notes = kubernetes.to_declarations(objects.secrets, namespace)
    declarations += imported
    if not declarations and not notes and (is_only_file or not objects.others):
        raise usage("the file has no secret", objects.hint or FORMAT_HINT)
    if objects.others:
        note(f"only Secrets are imported, so these are skipped: {output.few(objects.others, 20)}")
    for line in notes:
        note(line)
    for number, (name, spec) in enumerate(declarations, start=1):
        secret = _parse_secret(number, name, spec, read_file, note)
        yield replace(secret, imported=number > len(declarations) - len(imported))


def _load_documents(text: str, note: Note) -> list[Document]:
    """Parse the text into documents, and pass on the parser's notes. Raises ClientError."""
    try:
        documents, notes = tree.load(text, kubernetes.is_other_kind)
    except ParseError as error:
        raise usage(f"the file cannot be parsed: {error}", error.hint or FORMAT_HINT) from None
    for line in notes:
        note(line)
    return documents


def _declarations_in(document: dict[str, Any]) -> list[tuple[str, Any]]:
    """Return the name and declaration of each secret in a document of our own format. Raises ClientError."""
    specs = document.get("secrets")
    if set(document) != {"secrets"} or not isinstance(specs, dict) or not specs:
        unknown = next(tree.unknown_keys(document, ("secrets",)), "")
        where = f": an unknown key {unknown}" if unknown else ""
        raise usage(f"the file has something other than `secrets`, a mapping of at least one name{where}", FORMAT_HINT)
    return list(specs.items())


def _check_keys(name: str, spec: Any) -> None:
    """Raise ClientError unless the declaration is a mapping of known keys, with either `fields` or `value`."""
    hint = f"`fields` or `value`, and optionally {', '.join(f'`{key}`' for key in _OPTIONAL_KEYS)}; {FORMAT_HINT}"
    if not isinstance(spec, dict):
        raise usage(f"{name} is not a mapping", hint)
    if unknown := next(tree.unknown_keys(spec, ("fields", "value", *_OPTIONAL_KEYS)), ""):
        raise usage(f"{name} has an unknown key {unknown}", hint)
    if ("fields" in spec) == ("value" in spec):
        raise usage(f"{name} must have exactly one of `fields` and `value`", hint)


def _parse_secret(number: int, name: str, spec: Any, read_file: ReadFile, note: Note) -> Declared:
    """Validate one declaration, and convert it to its request form. `number` is its position, for errors."""
    if not names.is_secret(name):
        raise usage(
            f"the name of secret number {number} is not NAMESPACE/NAME", "use lowercase, for example payments/db"
        )
    _check_keys(name, spec)
    fields = spec.get("fields", {names.PLAIN_FIELD: spec.get("value")})
    if not isinstance(fields, dict) or not fields or not all(map(names.is_field, fields)):
        raise usage(f"`fields` of {name} is not a mapping of field names", FIELD_NAME_RULE)
    generated_patterns = {field: str(each["generate"]) for field, each in fields.items() if _is_generated(each)}
    values = _parse_fields(
        name, {field: written for field, written in fields.items() if field not in generated_patterns}, read_file, note
    )
    grants = _parse_grants(name, spec["for"]) if "for" in spec else None
    canary = _parse_flag(name, spec, "canary")
    pause = _parse_flag(name, spec, "pause")
    if pause and not canary:
        raise usage(f"{name} has `pause` without a canary", "add `canary: true`")
    change = {key: _parse_attribute(name, key, spec) for key, word in attributes.OPTION_NAMES.items() if word in spec}
    declared = attributes.with_patterns(Attributes(**change), generated_patterns, canary)
    try:
        merge(WINDOW_KEPT, declared)  # only to validate the attributes as the store would
        patterns.parse_all(generated_patterns)
    except Rejected as error:
        raise _invalid_error(f"{name}: {attributes.with_option_names(error.message, '')}", error.hint) from None
    blank = tuple(field for field in values if _null_word(fields[field]) is not None)
    return Declared(
        name=name,
        fields=values,
        blank_fields=blank,
        grants=grants,
        canary=canary,
        pause=pause,
        allow_suspicious=_parse_flag(name, spec, "allow-suspicious"),
        **declared.given(),
    )


def _parse_flag(name: str, spec: dict[str, Any], key: str) -> bool:
    if spec.get(key, "false") not in (*_TRUE, *_FALSE):
        raise usage(f"`{key}` of {name} is neither true nor false", FORMAT_HINT)
    return spec.get(key) in _TRUE


def _null_word(written: Any) -> tree.Null | None:
    """Return the YAML null of a field that has no value, as an unset variable leaves it in a template; otherwise
    None.
    """
    word = written.get("base64") if isinstance(written, dict) else written
    return word if isinstance(word, tree.Null) else None


def _describe_blank(written: Any, word: tree.Null) -> str:
    """Describe what is stored for a field whose value is a YAML null.

    `word` is the null's spelling: "", `~` or `null`. Under `base64`, the word null happens to be valid base64.
    """
    if not word:
        return "has no value, so it is empty"
    if isinstance(written, dict):
        return f"is {word} without quotes, which is decoded as base64 to 3 bytes"
    return f"is {word} without quotes, which is read as that string"


def _is_generated(written: Any) -> bool:
    """Return whether a field is declared as {generate: PATTERN}."""
    return isinstance(written, dict) and set(written) == {"generate"} and isinstance(written["generate"], str)


def _invalid_error(message: str, hint: str) -> ClientError:
    """Return an `invalid` error, with the exit code that the store's refusal would give."""
    return ClientError(message, code="invalid", exit_code=REFUSED, hint=hint)


def _parse_fields(name: str, written_fields: Mapping[str, Any], read_file: ReadFile, note: Note) -> dict[str, bytes]:
    """Decode the values of a secret's fields, enforce its limits, and note values that look like mistakes."""
    if len(written_fields) > names.MAX_FIELDS:
        raise files.too_large(f"{name} has more than {names.MAX_FIELDS} fields", "use several secrets")
    values = {}
    size = 0
    for field, written in written_fields.items():
        label = f"the field {field} of {name}"
        data = _parse_value(label, written, read_file)
        if (size := size + len(data)) > files.MAX_VALUES_BYTES:
            raise files.too_large(f"the values of {name} exceed {files.MAX_VALUES_BYTES} bytes in total")
        if (word := _null_word(written)) is not None:
            description = _describe_blank(written, word)
            note(f"{label} {description}; use quotes if that is intended, and for a string that starts with #")
        values[field] = data
    return values


def _parse_grants(name: str, workloads: Any) -> tuple[str, ...]:
    """Validate the list under `for`, and return it without duplicates. Raises ClientError."""
    if not isinstance(workloads, list) or not all(
        isinstance(workload, str) and is_workload(workload) for workload in workloads
    ):
        raise usage(f"`for` of {name} is not a list of NAMESPACE/SERVICEACCOUNT", "[] for no workload; '*' in quotes")
    grants = tuple(dict.fromkeys(workloads))
    if any(".." in workload for workload in grants):
        raise _invalid_error(
            f"`for` of {name} has a service account with .. in its name", "Kubernetes does not allow such a name"
        )
    if len(grants) > MAX_GRANTS:
        raise files.too_large(f"{name} has more than {MAX_GRANTS} grants", "use * for the service account")
    return grants


def _parse_attribute(name: str, key: str, spec: dict[str, Any]) -> Any:
    """Parse the value of one attribute, such as `expires`. Raises ClientError."""
    is_time = attributes.is_time(key)
    word = attributes.OPTION_NAMES[key]
    text = spec[word]
    # A duration is refused as a time, because it would give a different time on each run.
    if isinstance(text, str) and not (is_time and times.is_duration(text)):
        with contextlib.suppress(ValueError):
            return times.parse_attribute(key, str(text), 0)
    if is_time and isinstance(text, str) and timestamps.lacks_zone(text):
        raise usage(f"`{word}` of {name} has no time zone", timestamps.ZONE_HINT)
    if is_time:
        raise usage(
            f"`{word}` of {name} {tree.place_of(spec, word)} is not a time",
            "write 2027-01-31, 2027-01-31T12:00:00Z or never; not a duration",
        )
    raise usage(f"`{word}` of {name} is not valid", FORMAT_HINT)


def _parse_value(label: str, written: Any, read_file: ReadFile) -> bytes:
    """Return the bytes of a value that is written as a string, {base64: TEXT} or {file: PATH}. Raises ClientError."""
    data: bytes | None = None
    if isinstance(written, str):
        with contextlib.suppress(UnicodeEncodeError):  # a lone surrogate, which JSON can express
            data = written.encode("utf-8")
    elif isinstance(written, dict) and set(written) == {"file"} and isinstance(written["file"], str):
        data = read_file(written["file"], label)
        if not data:
            raise usage(f"the file for {label} is empty", 'for an empty value, write ""')
    elif isinstance(written, dict) and set(written) == {"base64"} and isinstance(written["base64"], str):
        with contextlib.suppress(binascii.Error, ValueError):
            data = base64.b64decode("".join(written["base64"].split()), validate=True)
        if data is None:
            hint = "in a Kubernetes Secret, plain text belongs under stringData, not under data"
            raise usage(f"{label} is not base64", hint)
    if data is None:
        hint = "write a string, {file: path relative to this file}, or {base64: ...}"
        raise usage(f"the value of {label} is invalid", hint)
    if len(data) > files.MAX_VALUES_BYTES:
        raise usage(f"the value of {label} is larger than {files.MAX_VALUES_BYTES} bytes")
    return data
