"""Reads the file of `safe install --kms`. install/kms_plugin.py validates its content."""

import json
from typing import Any

import yaml

from raftsafe.install import kms_plugin
from raftsafe.install.manifests import MAX_FILE_BYTES, ManifestError
from raftsafe.kube.files import loader
from raftsafe.sidecar.settings.saved_text import EncodingError
from raftsafe.terminal import output, reader, structure, yaml_diagnosis


def read(path: str) -> Any:
    """Return the plugin as JSON data, and warn about what YAML drops from it. Raises ManifestError."""
    text = _read_text(path)
    try:
        warnings = list(yaml_diagnosis.dropped(structure.yaml_events(text, MAX_FILE_BYTES)))
        # The round trip through JSON fails for values that a Kubernetes object cannot contain.
        plugin = json.loads(json.dumps(yaml.load(text, loader()))) or {}  # noqa: S506 - a SafeLoader
    except structure.TooComplexError as error:
        raise _invalid_error(str(error)) from None
    except yaml.YAMLError as error:
        raise _invalid_error(*yaml_diagnosis.explain(text, error)) from None
    except TypeError, ValueError, LookupError:
        raise _invalid_error("a tag or an alias in it gives a value that Kubernetes cannot represent") from None
    for warning in warnings:
        output.note(f"warning: the --kms file: {warning}")
    if plugin and (problem := kms_plugin.problem(plugin)) and (place := _locate_problem(text, problem)):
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


def _locate_problem(text: str, problem: kms_plugin.Problem) -> str:
    """Describe the line that causes a problem which `kms_plugin.problem` reported; "" if it cannot be found."""
    root: Any = yaml.compose(text, loader())
    if not isinstance(root, yaml.MappingNode):
        whitespace_problem = yaml_diagnosis.odd_whitespace(text, root.start_mark.line)
        return (
            whitespace_problem[0] if whitespace_problem else f"line {root.start_mark.line + 1} does not start a mapping"
        )
    for key, _ in root.value:
        line = key.start_mark.line
        if key.value not in (*kms_plugin.FIELDS, "<<"):  # `<<` is YAML's merge key
            whitespace_problem = yaml_diagnosis.odd_whitespace(text, line)
            return whitespace_problem[0] if whitespace_problem else f"line {line + 1} has an unknown key"
        if key.value == problem.key:
            return f"line {line + 1} has an invalid value"
    return ""
