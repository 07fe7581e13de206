"""Reads the Kubernetes manifests of `safe doctor -f`. No error quotes them, and no body holds a Secret's values."""

import base64
import contextlib
import functools
import json
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from raftsafe.cli.doctor.moves.objects import HOOK_ANNOTATIONS, FieldPath, Object, Operation, Rendering
from raftsafe.cli.input import apply_files, files, helm_output, manifest_shapes
from raftsafe.cli.input.manifest_shapes import ShapeError
from raftsafe.cli.input.tree import MAX_NODES
from raftsafe.client.errors import ClientError, reading, usage
from raftsafe.sidecar.wire import names
from raftsafe.terminal import reader, structure, yaml_diagnosis

_HINT: Final = "-f takes rendered manifests, as `helm upgrade --dry-run=server` or `kubectl kustomize` prints them"
_SOURCE: Final = re.compile(r"# Source: ([\w./@+-]{1,200})\s*")
_HELM_PREAMBLE: Final = {"Pulled", "Digest"}
"""What Helm prints before a chart from an OCI registry."""
_NOT_SPACE: Final = re.compile(r"\S")
_TAG: Final = "tag:yaml.org,2002:"
_COMPOSER: Final[Any] = yaml.composer.Composer


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """Reads YAML as kubectl does: dates, `=` and 12:30 are strings, 0o440 and 1e+06 are numbers, an unknown tag is
    ignored, and an anchor may be defined again, which libyaml's own composer refuses.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.anchors: dict[str, yaml.Node] = {}

    check_node = _COMPOSER.check_node
    get_node = _COMPOSER.get_node
    compose_document = _COMPOSER.compose_document
    compose_scalar_node = _COMPOSER.compose_scalar_node
    compose_sequence_node = _COMPOSER.compose_sequence_node
    compose_mapping_node = _COMPOSER.compose_mapping_node

    def compose_node(self, parent: yaml.Node | None, index: object) -> Any:
        if not isinstance(event := self.peek_event(), yaml.AliasEvent):
            self.anchors.pop(event.anchor, None)
        return _COMPOSER.compose_node(self, parent, index)

    def untagged(self, node: yaml.Node) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node)
        return self.construct_sequence(node) if isinstance(node, yaml.SequenceNode) else node.value

    def number(self, node: yaml.ScalarNode) -> Any:
        return node.value if ":" in node.value else yaml.SafeLoader.yaml_constructors[node.tag](self, node)


_Loader.add_implicit_resolver(_TAG + "int", re.compile(r"0o[0-7]+$"), ["0"])
_Loader.add_implicit_resolver(_TAG + "float", re.compile(r"-?[0-9]+(\.[0-9]+)?e\+?[0-9]{1,2}$"), list("-0123456789"))
_Loader.add_constructor(None, _Loader.untagged)
_Loader.add_constructor(_TAG + "int", _Loader.number)
_Loader.add_constructor(_TAG + "float", _Loader.number)
_Loader.add_constructor(_TAG + "timestamp", _Loader.construct_yaml_str)
_Loader.add_constructor(_TAG + "value", _Loader.construct_yaml_str)


class _Document(NamedTuple):
    title: str
    """Its file and its number."""
    node: yaml.Node | None = None
    template: str = ""
    """The chart's file that it was rendered from."""
    inputs: bytes | None = None
    """See `Rendering`."""
    operation: Operation = ""

    def __repr__(self) -> str:
        return "_Document()"

    def locate(self, prefix: FieldPath, path: FieldPath) -> str:
        """Describe where a field is, or else the nearest field that would contain it."""
        if (node := self.node) is None:
            return self.title
        line = node.start_mark.line
        for part in (*prefix, *path):
            if isinstance(node, yaml.SequenceNode) and isinstance(part, int):
                start = node = node.value[part]
            elif isinstance(node, yaml.MappingNode) and (pairs := [p for p in node.value if p[0].value == part]):
                start, node = pairs[-1]
            else:
                break
            line = start.start_mark.line
        return f"{self.title}, line {line + 1}" + (f", from {self.template}" if self.template else "")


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
    documents = []
    number = 1
    hint = ""
    try:
        for event in structure.yaml_events(text, MAX_NODES):
            number += isinstance(event, yaml.DocumentEndEvent)
        loader = _Loader(text)
        lines = text.splitlines()
        number = 1
        while loader.check_node():
            node = loader.get_node()
            document = _Document(f"{file}, document {number}", node, _template(lines, node.start_mark.line))
            documents.append((document, loader.construct_document(node)))
            number += 1
        return documents
    except structure.TooComplexError as error:
        cause = str(error)
    except (yaml.YAMLError, ValueError, LookupError, TypeError, RecursionError) as error:
        cause, hint = yaml_diagnosis.explain(text, error)
    raise usage(f"{file}, document {number}: {cause}", hint or _HINT)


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
    documents: list[tuple[_Document, Any]] = []
    try:
        structure.check_json(text, MAX_NODES)
        end = 0
        while start := _NOT_SPACE.search(text, end):
            value, end = json.JSONDecoder().raw_decode(text, start.start())
            documents.append((_Document(f"{file}, document {len(documents) + 1}"), value))
    except ValueError, RecursionError, structure.TooComplexError:
        return []
    return documents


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
        return value if isinstance(value, bytes) else str(value).encode(errors="replace")

    values = {key: encoded(text) for key, text in secret.get("data", {}).items()}
    for key, text in values.items():
        with contextlib.suppress(ValueError):
            values[key] = base64.b64decode(text)
    return values | {key: encoded(text) for key, text in secret.get("stringData", {}).items()}
