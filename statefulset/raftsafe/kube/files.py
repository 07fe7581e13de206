"""Kubeconfig files: reading, merging and selecting a context as kubectl does. kube/kubeconfig.py interprets the fields.

https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/#merging-kubeconfig-files
"""

import binascii
import contextlib
import functools
import itertools
import json
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any

from raftsafe.kube.endpoint import MAX_FILE_BYTES, warn
from raftsafe.kube.errors import ForbiddenError
from raftsafe.sidecar.settings import saved_text
from raftsafe.terminal import reader, structure
lazy from raftsafe.terminal import yaml_reader

MAX_NODES = 300_000
"""Keys and values; a cluster with its user and context has about 40."""
MAX_WARNINGS = 5
"""Repeated keys and ignored documents that are reported for one file."""
SECTIONS = {"clusters": "cluster", "users": "user", "contexts": "context"}
"""The lists of a kubeconfig, each with the key under which an entry has its settings."""
_FLAGS = {"true": True, "false": False, "": False}


def unusable(why: str) -> ForbiddenError:
    return ForbiddenError(f"the kubeconfig cannot be used: {why}")


class ConfigMapping:
    """A mapping in a kubeconfig, with typed access. A wrong type raises ForbiddenError, which never quotes the value.
    Relative paths are resolved against the directory of the file `source`.
    """

    def __init__(self, values: Mapping[str, Any], source: str) -> None:
        self.values = values
        self.source = source

    def text(self, key: str) -> str:
        """Return a string, or "" if the field is missing."""
        value = self.values.get(key)
        if value is None or isinstance(value, str):
            return value or ""
        raise unusable(f"{key} is not a string")

    def flag(self, key: str) -> bool:
        """Return a boolean, or False if the field is missing."""
        value = _FLAGS.get(str(self.values.get(key) or "").lower())
        if value is None:
            raise unusable(f"{key} is not a boolean")
        return value

    def texts(self, key: str) -> list[str]:
        """Return a list of strings. Numbers are accepted, because a plugin's arguments are often not quoted."""
        items = self.values.get(key) or []
        if not isinstance(items, list) or not all(isinstance(item, str | int | float) for item in items):
            raise unusable(f"{key} is not a list of strings")
        return [str(item) for item in items]

    def part(self, key: str) -> ConfigMapping:
        """Return a nested mapping, which is empty if the field is missing."""
        mapping = self.values.get(key) or {}
        if not isinstance(mapping, dict):
            raise unusable(f"{key} is not a mapping")
        return ConfigMapping(mapping, self.source)

    def named(self, key: str) -> list[tuple[str, ConfigMapping]]:
        """Return the name and contents of each mapping in a list."""
        items = self.values.get(key) or []
        if not isinstance(items, list) or not all(isinstance(item, dict) and "name" in item for item in items):
            raise unusable(f"{key} is not a list of named entries")
        return [(str(item["name"]), ConfigMapping(item, self.source)) for item in items]

    def path(self, key: str) -> str:
        """Return the path in a field, resolved against the directory of the kubeconfig file."""
        return os.path.normpath(os.path.join(os.path.dirname(self.source), self.text(key)))

    def data(self, key: str) -> bytes:
        """Return the contents of the field `key`-data, or else of the file that `key` names, or else b""."""
        if inline := self.text(f"{key}-data"):
            try:
                return binascii.a2b_base64(inline)
            except ValueError:
                raise unusable(f"{key}-data is not base64") from None
        return self.file(key)

    def file(self, key: str) -> bytes:
        """Return the contents of the file that `key` names, or b"". A file with a byte-order mark is converted to
        UTF-8.
        """
        if not self.text(key):
            return b""
        try:
            data = reader.setting(self.path(key), MAX_FILE_BYTES, f"the {key} it names")
        except reader.ReadError as error:
            raise unusable(str(error)) from None
        with contextlib.suppress(saved_text.EncodingError):  # text beside a certificate may be in any encoding
            data = saved_text.decode(data).encode()
        return data

    def warn_of_others(self, known: Collection[str], where: str) -> None:
        """Warn about each unknown field. kubectl ignores them silently, which hides misspellings."""
        for key in self.values:
            if key not in known:
                # Show only what looks like a field name. If the space after the colon is missing, YAML reads all of
                # `token:value` as a key, and the warning would reveal the token.
                name = str(key)
                shown = name if len(name) <= 40 and name.replace("-", "").replace("_", "").isalnum() else "(not shown)"
                warn(f"kubeconfig: the unknown field {shown} of {where} is ignored")


class MergedConfig:
    """The clusters, users and contexts of several kubeconfig files, by name."""

    def __init__(self) -> None:
        self.current = ""
        """The current context, or ""."""
        self.clusters: dict[str, ConfigMapping] = {}
        self.users: dict[str, ConfigMapping] = {}
        self.contexts: dict[str, ConfigMapping] = {}

    def add(self, document: object, source: str) -> None:
        """Merge one parsed file. The first file to define a name wins, with its whole entry. Raise ForbiddenError."""
        if document is None:
            return
        if not isinstance(document, dict):
            raise unusable("it is not a mapping")
        top = ConfigMapping(document, source)
        top.warn_of_others(("apiVersion", "kind", "current-context", "preferences", "extensions", *SECTIONS), source)
        self.current = self.current or str(document.get("current-context") or "")
        for section, key in SECTIONS.items():
            merged: dict[str, ConfigMapping] = getattr(self, section)
            names_in_file = set()
            for name, entry in top.named(section):
                if name in names_in_file:
                    warn(f"kubeconfig: {source} has two {section} named {name}; the first is used")
                names_in_file.add(name)
                merged.setdefault(name, entry.part(key))

    def chosen(self, context: str) -> tuple[str, str, ConfigMapping, ConfigMapping]:
        """Return the name, user name, cluster and user of a context, or of the current one. Raise ForbiddenError."""
        name = context or self.current
        if not name:
            raise unusable("it has no current context")
        if name not in self.contexts:
            raise unusable(f"it has no context {name}")
        entry = self.contexts[name]
        entry.warn_of_others(("cluster", "user", "namespace", "extensions"), f"context {name}")
        cluster = entry.text("cluster")
        user = entry.text("user")
        if cluster not in self.clusters:
            raise unusable(f"it has no cluster {cluster}, which {name} names")
        return name, user, self.clusters[cluster], self.users.get(user) or ConfigMapping({}, "")


def load(paths: str) -> MergedConfig:
    """Read and merge the files in a list like KUBECONFIG. Missing files are skipped. Raise ForbiddenError."""
    merged = MergedConfig()
    for path in dict.fromkeys(map(os.path.expanduser, filter(None, paths.split(os.pathsep)))):
        with contextlib.suppress(reader.MissingError):
            merged.add(parsed(read(path), functools.partial(_warn_of_dropped, path)), os.path.abspath(path))
    return merged


def read(path: str) -> str:
    """Return the decoded text of a kubeconfig. Raise reader.MissingError or ForbiddenError."""
    try:
        return structure.text_of(reader.setting(path, MAX_FILE_BYTES, "the kubeconfig"))
    except reader.MissingError:
        raise
    except reader.ReadError as error:
        raise ForbiddenError(str(error)) from None
    except saved_text.EncodingError as error:
        raise unusable(f"it {error}; {error.hint}") from None
    except structure.TooComplexError as error:
        raise unusable(str(error)) from None


def _warn_of_dropped(path: str, dropped: Iterable[str]) -> None:
    """Print the first few descriptions of what parsing ignores in a file: repeated keys and later documents."""
    for description in itertools.islice(dropped, MAX_WARNINGS):
        warn(f"kubeconfig: {path}: {description}")


def parsed(text: str, report_dropped: Callable[[Iterable[str]], None] = lambda _: None) -> Any:
    """Parse JSON, or the first document of a YAML stream. Raise ForbiddenError.

    Text that starts like JSON but cannot be parsed as JSON is tried as YAML. `report_dropped` receives descriptions of
    what the parser ignores: the earlier values of repeated keys, and later documents.
    """
    with contextlib.suppress(ValueError, RecursionError, structure.TooComplexError):
        if text.startswith("{"):
            structure.check_json(text, MAX_NODES)
            document = json.loads(text)
            report_dropped(structure.repeated_json_keys(text))
            return document

    try:
        documents = list(yaml_reader.documents(text, MAX_NODES))
    except yaml_reader.ParseError as error:
        why = "; ".join(filter(None, (str(error), error.hint)))
        raise ForbiddenError(f"the kubeconfig cannot be read: {why}") from None
    if not documents:
        return None
    first, *others = documents
    # kubectl works with such a file, so a refusal would lock its user out.
    report_dropped(doubt.cause for doubt in first.doubts)
    report_dropped(f"line {each.line} starts another document, which is ignored" for each in others if each.value)
    return first.value
