"""Reads and edits a file of Helm values. The user's other values, comments and layout stay."""

from __future__ import annotations

import contextlib
import textwrap
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import yaml

from statefulset import structure
from statefulset.cli.input import files
from statefulset.client.errors import usage

_HEADER: Final = "# Written by `safe move`, which keeps your edits. Give it to every `helm upgrade`, as the last -f.\n"
Values = dict[str, Any]


class ValuesFile:
    """All methods raise ClientError."""

    def __init__(self, path: Path) -> None:
        if str(path) == "-" or not (path.is_file() if path.exists() else path.parent.is_dir()):
            raise usage("-f takes a regular file, or a new one in an existing directory", "omit it for raftsafe.yaml")
        self.path = path
        self._text = files.decode_text(files.read(path, str(path)), str(path)) if path.exists() else _HEADER
        self.values = _load(self._text)
        if not isinstance(self.values, dict):
            raise usage(f"{path} is not one YAML mapping of ordinary size", "correct it, or name another file with -f")

    def text_with(self, additions: Values) -> str:
        return self._edited(additions) or _block(_merged(self.values, additions), 0)

    def _edited(self, additions: Values) -> str | None:
        """Return None if an edit would change other values too, as through an alias."""
        text = self._text
        if isinstance(root := yaml.compose(text, yaml.SafeLoader), yaml.MappingNode):
            for start, end, new in sorted(set(_edits(root, additions)), reverse=True):
                text = text[:start] + new + text[end:]
        elif additions:
            text = f"{text.rstrip()}\n{_block(additions, 0)}"
        return text if _load(text) == _merged(self.values, additions) else None

    def write(self, additions: Values) -> bool:
        """Replace the file atomically, and return whether it has changed."""
        text = self._edited(additions)
        path = self.path.resolve()
        if text is None:
            raise usage(f"{self.path} cannot be edited in place", "write its annotations without anchors or aliases")
        if text == self._text and path.exists():
            return False
        partial = path.with_name(f".{path.name}.part")
        try:
            partial.touch(path.stat().st_mode if path.exists() else 0o666)
            partial.write_text(text, "utf-8")
            partial.replace(path)
        except OSError as error:
            raise usage(f"{self.path} cannot be written: {error.strerror}", "correct that, and repeat this") from None
        return True


def leaves(value: object, *path: Any, with_empty: bool = False) -> dict[tuple[Any, ...], object]:
    """Return the scalars in nested mappings and lists, by their paths."""
    if not (value and isinstance(value, dict | list)):
        return {path: value} if with_empty or value not in (None, {}, []) else {}
    items = value.items() if isinstance(value, dict) else enumerate(value)
    return {at: leaf for key, item in items for at, leaf in leaves(item, *path, key, with_empty=with_empty).items()}


def nested(by_path: Mapping[tuple[str, ...], object]) -> Values:
    values: Values = {}
    for path, value in by_path.items():
        values = _merged(values, {path[0]: nested({path[1:]: value}) if path[1:] else value})
    return values


def _merged(old: Any, new: Any) -> Any:
    are_mappings = isinstance(old, dict) and isinstance(new, dict)
    return old | {key: _merged(old.get(key), value) for key, value in new.items()} if are_mappings else new


def _load(text: str) -> Any:
    with contextlib.suppress(yaml.YAMLError, ValueError, structure.TooComplexError):
        list(structure.yaml_events(text, structure.MAX_ENTRIES))  # a few aliases can stand for any number of values
        return yaml.safe_load(text) or {}
    return None


def _block(values: Values, column: int) -> str:
    return textwrap.indent(yaml.safe_dump(values, sort_keys=False, width=float("inf")), " " * column)


def _flow(value: object) -> str:
    return str(yaml.safe_dump(value, default_flow_style=True, default_style='"', width=float("inf"))).strip()


def _edits(mapping: yaml.MappingNode, additions: Values) -> Iterator[tuple[int, int, str]]:
    """Yield the start, the end and the replacement of each part of the text that must change."""
    pairs = {key.value: (key, value) for key, value in mapping.value}
    for name in additions.keys() & pairs.keys():
        (key, old) = pairs[name]
        new = additions[name]
        if isinstance(old, yaml.MappingNode) and isinstance(new, dict):
            yield from _edits(old, new)
        elif old.value != new or not old.tag.endswith(":str"):
            line_break = "\n" if getattr(old, "style", None) in ("|", ">") else ""
            yield key.end_mark.index, old.end_mark.index, f": {_flow(new)}{line_break}"
    if added := {name: value for name, value in additions.items() if name not in pairs}:
        first = mapping.value[0][0].start_mark if pairs else mapping.end_mark
        in_flow = _flow(added)[1:-1] + (", " if pairs else "")
        in_block = _block(added, first.column).lstrip() + " " * first.column
        start = first.index if pairs else first.index - 1
        yield start, start, in_flow if mapping.flow_style else in_block
