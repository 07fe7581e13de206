"""Reads and edits a file of Helm values. The user's other values, comments and layout stay."""

import contextlib
import re
import textwrap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import yaml

from raftsafe.cli.input import files
from raftsafe.client.errors import usage
from raftsafe.control.injector.annotations import PREFIX
from raftsafe.terminal import yaml_reader

_HEADER: Final = "# Written by `safe move`, which keeps your edits. Give it to every `helm upgrade`, as the last -f.\n"
_COPIED: Final = "# Copied from a shared file. Delete this line once each upgrade of the release uses this copy."
_HINT: Final = "correct it, or name another file with -f"
_OWNER: Final = re.compile(r"^[ \t]*# Release: ([a-z0-9-]+/[a-z0-9.-]+)(?=\s|$)", re.MULTILINE)

Values = dict[str, Any]
LeafPath = tuple[Any, ...]
"""The keys and list positions that lead to a value."""


@dataclass(frozen=True, order=True)
class _Edit:
    """Replaces `text[start:end]`. PyYAML drops comments when it writes a document, so we edit the text instead."""

    start: int
    end: int
    replacement: str


class ValuesFile:
    """The file as it was when the command began. It need not exist. All methods raise ClientError."""

    def __init__(self, path: Path) -> None:
        if not _is_usable(path):
            raise usage("-f takes a regular file, or a new one in an existing directory", "omit it for raftsafe.yaml")
        self.path = path
        self._saved_text = ""
        self._mode = 0o666
        if path.exists():
            data = files.read(path, str(path))
            self._saved_text = files.decode_text(data, str(path))
            self._mode = path.stat().st_mode
        self._text = self._saved_text or _HEADER
        try:
            self.values = _load(self._text)
        except yaml_reader.ParseError as error:
            raise usage(f"{path} cannot be read: {error}", error.hint or _HINT) from None

    @property
    def owner(self) -> str:
        """The release that it names, as NAMESPACE/NAME. Empty if it names none."""
        line = _OWNER.search(self._text)
        return line[1] if line else ""

    @property
    def is_generated(self) -> bool:
        """Whether an earlier run has created it."""
        return _HEADER.strip() in self._saved_text

    @property
    def is_only_for_moves(self) -> bool:
        """Unlike the user's general values, such a file can be copied. A formatter may have removed its header."""
        return self.is_generated or all(str(path[-1]).startswith(PREFIX) for path in leaves(self.values))

    @property
    def is_unconfirmed_copy(self) -> bool:
        """Whether its release may still be deployed with the file that it was copied from."""
        return _COPIED in self._text

    def assign_to(self, release: str) -> None:
        """Name this release in the next write. That takes a comment, because a chart's schema can forbid other keys."""
        line = f"# Release: {release}"
        if self.owner:
            self._text = _OWNER.sub(line, self._text)
        else:
            self._text = f"{line}\n{self._text}"

    def start_from(self, other: ValuesFile) -> None:
        """Take over another file's content and permissions, for the next write."""
        self._text = f"{_COPIED}\n{other._text}"
        self._mode = other._mode
        self.values = other.values

    def text_with(self, additions: Values) -> str:
        """Return the text for a dry run. If it cannot be edited in place, it loses its comments and layout."""
        edited = self._edited(additions)
        if edited:
            return edited
        return _block_style(_merged(self.values, additions), column=0)

    def is_up_to_date(self, additions: Values) -> bool:
        return self._edited(additions) == self._saved_text

    def has_values(self, additions: Values) -> bool:
        """Like is_up_to_date(), but comments do not count."""
        return bool(self._saved_text) and _merged(self.values, additions) == self.values

    def write(self, additions: Values) -> bool:
        """Replace the file atomically, and return whether it has changed."""
        if self.is_up_to_date(additions):
            return False
        text = self._edited(additions)
        if text is None:
            raise usage(f"{self.path} cannot be edited in place", "write its annotations without anchors or aliases")
        path = self.path.resolve()  # a symbolic link stays, and its target is replaced
        partial = path.with_name(f".{path.name}.part")
        try:
            partial.touch(self._mode)
            partial.write_text(text, "utf-8")
            partial.replace(path)
        except OSError as error:
            raise usage(f"{self.path} cannot be written: {error.strerror}", "correct that, and repeat this") from None
        return True

    def _edited(self, additions: Values) -> str | None:
        """Return the text with the additions, or None if that would change other values too, as through an alias."""
        text = self._text
        root = yaml.compose(text, yaml.SafeLoader)
        if isinstance(root, yaml.MappingNode):
            edits = set(_edits(root, additions))  # two aliases of one mapping can yield the same edit
            for edit in sorted(edits, reverse=True):  # from the end, so that the other positions stay valid
                text = text[: edit.start] + edit.replacement + text[edit.end :]
        elif additions:  # the file has no values yet
            text = f"{text.rstrip()}\n{_block_style(additions, column=0)}"
        try:
            return text if _load(text) == _merged(self.values, additions) else None
        except yaml_reader.ParseError:
            return None


def _is_usable(path: Path) -> bool:
    if str(path) == "-":  # Helm would read standard input
        return False
    if path.exists():
        return path.is_file()
    return path.parent.is_dir()


def leaves(value: object, *path: Any, with_empty: bool = False) -> dict[LeafPath, object]:
    """Return the scalars in nested mappings and lists, by their paths. `with_empty` includes null, {} and []."""
    if value in (None, {}, []):
        return {path: value} if with_empty else {}
    if isinstance(value, dict):
        children = value
    elif isinstance(value, list):
        children = dict(enumerate(value))
    else:
        return {path: value}
    found = {}
    for key, child in children.items():
        found.update(leaves(child, *path, key, with_empty=with_empty))
    return found


def nested(by_path: Mapping[tuple[str, ...], object]) -> Values:
    """Turn {("a", "b"): 1} into {"a": {"b": 1}}."""
    values: Values = {}
    for path, value in by_path.items():
        branch = value
        for key in reversed(path):
            branch = {key: branch}
        values = _merged(values, branch)
    return values


def _merged(old: Any, new: Any) -> Any:
    """As between Helm's values files, mappings are merged, and anything else is replaced."""
    if not (isinstance(old, dict) and isinstance(new, dict)):
        return new
    merged = dict(old)
    for key, value in new.items():
        merged[key] = _merged(old.get(key), value)
    return merged


def _load(text: str) -> Values:
    """Return the values of a file. Raises ParseError."""
    for document in yaml_reader.documents(text, yaml_reader.MAX_ENTRIES):
        if document.doubts:
            raise yaml_reader.ParseError(*document.doubts[0])
    # Now the text is within the limits. The values are written again by PyYAML, so they must be read by it too.
    with contextlib.suppress(yaml.YAMLError, ValueError, LookupError):  # its messages quote the text
        values = yaml.safe_load(text) or {}
        if isinstance(values, dict):
            return values
    raise yaml_reader.ParseError("it is not one YAML mapping")


def _block_style(values: Values, column: int) -> str:
    """Return YAML with one key on each line, indented to this column."""
    text = yaml.safe_dump(values, sort_keys=False, width=float("inf"))
    return textwrap.indent(text, " " * column)


def _flow_style(value: object) -> str:
    """Return YAML on one line, such as {"a": "b"}, which is valid at any indentation."""
    text: str = yaml.safe_dump(value, default_flow_style=True, default_style='"', width=float("inf"))
    return text.strip()


def _edits(mapping: yaml.MappingNode, additions: Values) -> Iterator[_Edit]:
    """Yield the edits that merge the additions into this mapping."""
    nodes = {key_node.value: (key_node, value_node) for key_node, value_node in mapping.value}
    missing = {}
    for key, value in additions.items():
        if key not in nodes:
            missing[key] = value
            continue
        key_node, value_node = nodes[key]
        if isinstance(value_node, yaml.MappingNode) and isinstance(value, dict):
            yield from _edits(value_node, value)
        elif not _is_same_string(value_node, value):
            yield _replacement(key_node, value_node, value)
    if missing:
        yield _insertion(mapping, missing)


def _is_same_string(node: yaml.Node, value: object) -> bool:
    """Kubernetes takes only strings as annotations, so an unquoted `true` is not the same as "true"."""
    return bool(node.value == value and node.tag.endswith(":str"))


def _replacement(key_node: yaml.Node, value_node: yaml.Node, value: object) -> _Edit:
    # A value that starts with | or > includes its last line break, which the next key still needs.
    is_block_scalar = isinstance(value_node, yaml.ScalarNode) and value_node.style in ("|", ">")
    line_break = "\n" if is_block_scalar else ""
    return _Edit(key_node.end_mark.index, value_node.end_mark.index, f": {_flow_style(value)}{line_break}")


def _insertion(mapping: yaml.MappingNode, entries: Values) -> _Edit:
    """Insert the entries before the mapping's first key, in the mapping's own style."""
    without_braces = _flow_style(entries)[1:-1]
    if not mapping.value:  # it is written as {}
        closing_brace = mapping.end_mark.index - 1
        return _Edit(closing_brace, closing_brace, without_braces)

    first_key, _ = mapping.value[0]
    start = first_key.start_mark
    if mapping.flow_style:
        text = f"{without_braces}, "
    else:
        # Our first line takes over the first key's indentation, so that key must be indented again.
        text = _block_style(entries, start.column).lstrip() + " " * start.column
    return _Edit(start.index, start.index, text)
