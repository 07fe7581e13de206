"""Reads the values of a secret, byte for byte, from standard input, files, a directory or a hidden prompt.

A value is never taken from the command line, where the shell's history and every process list would show it. Errors
quote nothing that could be a misplaced value, including file names.
"""

import os
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from raftsafe.cli.arguments import FIELD_NAME_RULE
from raftsafe.client.errors import REFUSED, ClientError, reading, usage
from raftsafe.sidecar.settings import saved_text
from raftsafe.sidecar.wire import names
from raftsafe.terminal import reader
lazy from raftsafe.terminal import structure

MAX_VALUES_BYTES: Final = names.MAX_SECRET_BYTES
MAX_FIELDS_FILE_BYTES: Final = 8 << 20
"""The limit for a JSON file. Escapes make it larger than its values."""
MAX_KEY_FILE_BYTES: Final = 64 << 10
"""The limit for a file with one key and comments."""
SKIPPED_FILES_REASON: Final = (
    "because names that start with a dot, and Windows system files, usually belong to other programs; to include "
    "one, use --from-file FIELD=PATH"
)
_WINDOWS_SYSTEM_FILES: Final = ("desktop.ini", "thumbs.db")
_PATH_HINT: Final = "--file, --from-file and similar options take the path of a file; pass a value on standard input"


def gather(
    fields: Sequence[str],
    from_files: Sequence[tuple[str, Path]],
    file: Path | None,
    ask: Callable[[str], str] | None,
    others: Sequence[tuple[str, bytes]] = (),
) -> dict[str, bytes]:
    """Read the values from all sources, and return them by field name.

    `fields` are read from `file` if it is given, else with `ask` (given if standard input is a terminal), else from
    standard input. `others` are fields whose values are already known. If no source names a field, the only field is
    `value`.

    Raises ClientError if the sources conflict (exit code 2) or the values are too large (exit code 1).
    """
    # Without --field, `value` is read if there is a --file, or if there is no other source at all.
    fields_to_read = list(fields) or ([names.PLAIN_FIELD] if file is not None or not (from_files or others) else [])
    all_fields = [*fields_to_read, *(field for field, _ in from_files), *(field for field, _ in others)]
    if len(set(all_fields)) != len(all_fields):
        raise usage("a field is given twice", "each field has one source; `safe put --help` lists them")
    for field in all_fields:
        if not names.is_field(field):
            raise usage("a field name is invalid", f"{FIELD_NAME_RULE}, as in tls.crt or password")
    if len(all_fields) > names.MAX_FIELDS:
        raise usage(f"more than {names.MAX_FIELDS} fields", "split them into several secrets")
    if len(fields_to_read) > 1 and (file is not None or ask is None):
        raise usage("one source cannot fill several fields", "give the others with --from-file FIELD=PATH")
    values: dict[str, bytes] = {}
    for field in fields_to_read:
        if file is None and ask is not None:
            values[field] = ask(field).encode("utf-8", "surrogateescape")
        else:
            values[field] = read(file or Path(reader.STDIN), f"the input for the field {field}")
    for field, path in from_files:
        values[field] = read(path, f"the input for the field {field}")
    values |= dict(others)
    check_size(values.values())
    return values


def check_size(values: Iterable[bytes]) -> None:
    """Raise ClientError if the values together exceed the size limit of a secret."""
    if sum(map(len, values)) > MAX_VALUES_BYTES:
        raise too_large(f"the values exceed {MAX_VALUES_BYTES} bytes in total")


def too_large(message: str, hint: str = "") -> ClientError:
    """Return a `too_large` error, with the exit code that the store's refusal would give."""
    default_hint = (
        "a secret is for keys and credentials; encrypt larger data with a key from the store and keep it elsewhere"
    )
    return ClientError(message, code="too_large", exit_code=REFUSED, hint=hint or default_hint)


def read(path: Path, what: str, limit: int = MAX_VALUES_BYTES) -> bytes:
    """Read at most `limit` bytes from a file or pipe, which errors call `what`. Raises ClientError, also if it has
    more.
    """
    with reading(_PATH_HINT):
        try:
            return reader.read(path, limit, what)
        except reader.TooLargeError as error:
            raise too_large(str(error)) from None


def read_key_text(path: Path, what: str, option: str) -> str:
    """Read the text of the key file that `option` names. Raises ClientError (usage)."""
    with reading(f"{option} takes the path of the key file; - is standard input"):
        return decode_text(reader.read(path, MAX_KEY_FILE_BYTES, what), what)


def decode_text(data: bytes, what: str) -> str:
    """Decode a text file, which must be UTF-8. Raises ClientError (usage)."""
    try:
        return structure.text_of(data)
    except saved_text.EncodingError as error:
        cause = str(error)
        hint = error.hint
    except structure.TooComplexError as error:
        cause = f"is too large: {error}"
        hint = "is it the right file?"
    raise usage(f"{what} {cause}", hint)


def from_folder(folder: Path) -> tuple[list[tuple[str, bytes]], list[str]]:
    """Return one field for each file in a directory, and a note if files were skipped. Raises ClientError.

    Names that start with a dot, and Windows system files, are skipped.
    """
    try:
        # A mounted Secret has `..data` and a timestamped directory, to which its files are links.
        entries = sorted(name for name in os.listdir(folder) if not name.startswith(".."))
    except OSError as error:
        raise usage(
            f"the directory cannot be read: {error.strerror}", "--from-dir takes the path of a directory"
        ) from None
    included = [name for name in entries if not name.startswith(".") and name.lower() not in _WINDOWS_SYSTEM_FILES]
    if not included:
        raise usage("the directory has no files", "one file for each field; names that start with a dot are skipped")
    if not all(names.is_field(name) and os.path.isfile(folder / name) for name in included):
        raise usage(
            "the directory has an entry that is not a file, or whose name is not a valid field name",
            f"{FIELD_NAME_RULE}; subdirectories and pipes are not read",
        )
    if len(included) > names.MAX_FIELDS:
        raise usage(f"more than {names.MAX_FIELDS} fields", "split them into several secrets")
    fields = [(name, read(folder.absolute() / name, f"the input for the field {name}")) for name in included]
    skipped = len(entries) - len(included)
    return fields, [f"files skipped in the directory: {skipped}, {SKIPPED_FILES_REASON}"] if skipped else []
