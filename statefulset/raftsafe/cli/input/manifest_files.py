"""Reads the Kubernetes manifests of `safe doctor -f`. No error quotes them, and no body holds a Secret's values."""

import base64
import contextlib
import functools
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from raftsafe.cli.doctor.moves.objects import HOOK_ANNOTATIONS, FieldPath, Object, Operation, Rendering
from raftsafe.cli.input import apply_files, files, helm_output, manifest_shapes, tree
from raftsafe.cli.input.manifest_shapes import ShapeError
from raftsafe.client.errors import ClientError, reading, usage
from raftsafe.sidecar.wire import names
from raftsafe.terminal import reader, yaml_reader

_HINT: Final = "-f takes rendered manifests, as `helm upgrade --dry-run=server` or `kubectl kustomize` prints them"
_SOURCE: Final = re.compile(r"# Source: ([\w./@+-]{1,200})\s*")
_HELM_PREAMBLE: Final = {"Pulled", "Digest"}
"""What Helm prints before a chart from an OCI registry."""


class _Document(NamedTuple):
    title: str
    """Its file and its number."""
    source: yaml_reader.Document | None = None
    """JSON has none, because it has no lines."""
    template: str = ""
    """The chart's file that it was rendered from."""
    inputs: bytes | None = None
    """See `Rendering`."""
    operation: Operation = ""

    def __repr__(self) -> str:
        return "_Document()"

    def locate(self, prefix: FieldPath, path: FieldPath) -> str:
        """Describe where a field is, or else the nearest field that would contain it."""
        if self.source is None:
            return self.title
        node, line, _ = self.source
        for part in (*prefix, *path):
            try:
                line = node.lines[part]
            except AttributeError, LookupError, TypeError:
                break
            node = node[part]
        return f"{self.title}, line {line}" + (f", from {self.template}" if self.template else "")


def read_objects(paths: Sequence[Path], namespace: str) -> list[Object]:
    """Return the objects of files, directories and pipes. Raises ClientError, also if one of them has none."""
    objects = []
    for path in paths:
        found = [each for file in apply_files.list_files(path) for each in _read_file(file, namespace)]
        if not found:
            raise usage(f"{_title(path)} has no manifests", "if a command should have printed them, see its error")
        objects += found
    return objects


def _title(path: Path) -> str:
    """A path that does not exist is never printed, because it may be a misplaced value."""
    return "standard input" if str(path) == reader.STDIN else str(path) if os.path.exists(path) else "the file of -f"


def _read_file(path: Path, namespace: str) -> list[Object]:
    with reading("-f takes a file, a directory, or - for standard input"):
        data = reader.read(path, apply_files.MAX_FILE_BYTES, _title(path))
    return parse(files.decode_text(data, _title(path)), _title(path), namespace)


def parse(text: str, file: str, namespace: str) -> list[Object]:
    """Return the objects in YAML, JSON or Helm's output. Those without a namespace get that of their Helm release, or
    else `namespace`. Raises ClientError.
    """
    text = helm_output.without_preamble(text)
    if release := helm_output.from_text(text, file):
        return _of_release(release, helm_output.operation(text), file)
    try:
        documents = _yaml_documents(text, file)
    except ClientError:
        if not (documents := _json_documents(text, file)):
            raise
    objects = []
    for document, value in documents:
        release = helm_output.from_document(value, file)
        objects += (
            _of_release(release, helm_output.operation(value), file)
            if release
            else _objects(document, value, (), namespace)
        )
    return objects


def _of_release(release: helm_output.Release, operation: Operation, file: str) -> list[Object]:
    """Raises ClientError."""
    return [
        each
        for document, value in _yaml_documents(release.manifests, file)
        for each in _objects(
            document._replace(inputs=release.inputs, operation=operation), value, (), release.namespace
        )
    ]


def _yaml_documents(text: str, file: str) -> list[tuple[_Document, Any]]:
    sources = []
    try:
        for source in yaml_reader.documents(text, tree.MAX_NODES):
            sources.append(source)
    except yaml_reader.ParseError as error:
        raise usage(f"{file}, document {len(sources) + 1}: {error}", error.hint or _HINT) from None
    lines = text.splitlines()
    return [
        (_Document(f"{file}, document {number}", source, _template(lines, source.line - 1)), source.value)
        for number, source in enumerate(sources, start=1)
    ]


def _template(lines: Sequence[str], start: int) -> str:
    """Return the file that Helm names in a comment above the document that starts in this line."""
    for number in reversed(range(min(start, len(lines)))):
        if source := _SOURCE.fullmatch(lines[number]):
            return source[1]
        if lines[number].startswith("---"):
            break
    return ""


def _json_documents(text: str, file: str) -> list[tuple[_Document, Any]]:
    """Parse JSON that is not YAML, such as several objects in a row. Return none for anything else."""
    try:
        values = tree.json_values(text)
    except yaml_reader.ParseError:
        return []
    return [(_Document(f"{file}, document {number}"), value) for number, value in enumerate(values, start=1)]


def _objects(document: _Document, value: Any, path: FieldPath, namespace: str) -> list[Object]:
    """Return a document's object, or the items of a List. Raises ClientError."""
    fields = value if isinstance(value, dict) else {}
    if value is None or (value is fields and fields.keys() <= _HELM_PREAMBLE):
        return []
    kind = fields.get("kind")
    items = fields.get("items", "") or []
    try:
        if isinstance(kind, str) and kind.endswith("List") and "items" in fields and isinstance(items, list):
            # The items of a DeploymentList, for example, have no kind of their own.
            implied = {"apiVersion": fields.get("apiVersion"), "kind": kind.removesuffix("List") or None}
            typed = enumerate(implied | item if isinstance(item, dict) else item for item in items)
            return [each for n, item in typed for each in _objects(document, item, (*path, "items", n), namespace)]
        return _object(document, value, path, namespace)
    except ShapeError as error:
        raise usage(f"{document.locate(path, error.path)}: {error}", _HINT) from None
    except RecursionError:
        raise usage(f"{document.title}: it is nested too deeply", _HINT) from None


def _object(document: _Document, value: Any, path: FieldPath, namespace: str) -> list[Object]:
    """Return the object, once for each pod template of a custom resource. Raises ShapeError."""
    body = manifest_shapes.normalize(value)
    kind = body["kind"]
    metadata = body["metadata"]
    name = metadata["name"] = metadata.get("name") or metadata.get("generateName")
    if not name:
        raise ShapeError(("metadata",), "`metadata` must have `name`")
    namespace = name if kind == "Namespace" else metadata.get("namespace") or namespace
    if not names.is_namespace(namespace):
        raise ShapeError(("metadata", "namespace"), "the name of the namespace is not valid")
    if kind != "Secret":
        locate = functools.partial(document.locate, path)
        nested = manifest_shapes.nested_templates(body)
        orders = [(*nested[first:], *nested[:first]) for first in range(len(nested))]
        return [
            Object(kind, namespace, name, body, locate, order, operation=document.operation) for order in orders or [()]
        ]
    values = {key: value for key, value in _values(body).items() if names.is_field(key)}
    place = document.locate(path, ())
    rendering = Rendering(values, document.inputs)
    # Other annotations can hold the values.
    hooks = {key: text for key, text in (metadata.get("annotations") or {}).items() if key in HOOK_ANNOTATIONS}
    body = {"metadata": {"name": name, "annotations": hooks}, "keys": sorted(values), "type": body.get("type")}
    return [Object(kind, namespace, name, body, lambda _: place, rendering=rendering, operation=document.operation)]


def _values(secret: dict[str, Any]) -> dict[str, bytes]:
    """Return a Secret's values as the API server would store them. Those that it would refuse stay as they are."""

    def encoded(value: object) -> bytes:
        return str(value).encode(errors="replace")

    values = {key: encoded(text) for key, text in secret.get("data", {}).items()}
    for key, text in values.items():
        with contextlib.suppress(ValueError):
            values[key] = base64.b64decode(text)
    return values | {key: encoded(text) for key, text in secret.get("stringData", {}).items()}
