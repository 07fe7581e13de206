"""Reads the file of `safe install --kms`. install/kms_plugin.py validates its content."""

import json
from typing import Any

from raftsafe.install import kms_plugin
from raftsafe.install.manifests import MAX_FILE_BYTES, ManifestError
from raftsafe.sidecar.settings.saved_text import EncodingError
from raftsafe.terminal import reader, structure, yaml_reader


def read(path: str) -> Any:
    """Return the plugin as JSON data. Raises ManifestError."""
    text = _read_text(path)
    try:
        documents = [each for each in yaml_reader.documents(text, MAX_FILE_BYTES) if each.value is not None]
    except yaml_reader.ParseError as error:
        raise _invalid_error(str(error), error.hint) from None
    if not documents:
        return {}
    document, *others = documents
    if others:
        raise _invalid_error(f"line {others[0].line} starts another document")
    if document.doubts:
        raise _invalid_error(*document.doubts[0])
    plugin = json.loads(json.dumps(document.value)) or {}  # without the lines, and with a copy for each alias
    if plugin and (problem := kms_plugin.problem(plugin)) and (place := _locate_problem(text, document, problem)):
        raise ManifestError(f"the --kms file is not valid: {place}; {problem.message}")
    return plugin


def _read_text(path: str) -> str:
    """Read and decode the file. Raises ManifestError."""
    try:
        return structure.text_of(reader.read(path, MAX_FILE_BYTES, "the --kms file"))
    except reader.ReadError as error:
        raise ManifestError(str(error)) from None
    except EncodingError as error:
        raise ManifestError(f"the --kms file {error}; {error.hint}") from None
    except structure.TooComplexError as error:
        raise _invalid_error(str(error)) from None


def _invalid_error(cause: str, remedy: str = "") -> ManifestError:
    return ManifestError(f"the --kms file is not valid: {cause}; {remedy or 'it must be one YAML object'}")


def _locate_problem(text: str, document: yaml_reader.Document, problem: kms_plugin.Problem) -> str:
    """Describe the line that causes a problem which `kms_plugin.problem` reported; "" if it cannot be found."""
    if not isinstance(document.value, yaml_reader.LocatedMapping):
        return str(yaml_reader.mistake_in_line(text, document.line) or f"line {document.line} does not start a mapping")
    for key, line in document.value.lines.items():
        if key not in kms_plugin.FIELDS:
            return str(yaml_reader.mistake_in_line(text, line) or f"line {line} has an unknown key")
        if key == problem.key:
            return f"line {line} has an invalid value"
    return ""
