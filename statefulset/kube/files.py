"""Kubeconfig files: read, merged and chosen from as kubectl does it, without what they mean.

https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/#merging-kubeconfig-files
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Mapping
from typing import Any

from sidecar.settings import saved_text
from statefulset import reader, structure
from statefulset.kube.errors import ForbiddenError
from statefulset.kube.plain_yaml import UnusualError, parse, why_not

MAX_FILE = 16 << 20
"""Bytes; a file with a thousand clusters has some MiB."""
MAX_NODES = 300_000
"""Keys and values; a cluster with its user and context has about 40."""
SECTIONS = {"clusters": "cluster", "users": "user", "contexts": "context"}


class Entry:
    """What one name stands for, and the folder that its paths begin at."""

    def __init__(self, values: Mapping[str, Any], folder: str) -> None:
        self.values, self.folder = values, folder

    def text(self, key: str) -> str:
        """ "" if it is not there. Raises ForbiddenError for what is no text."""
        found = self.values.get(key)
        if found is None or isinstance(found, str):
            return found or ""
        raise ForbiddenError(f"the kubeconfig cannot be used: {key} is no text")

    def data(self, key: str) -> bytes:
        """The contents of `key`-data, else of the file that `key` names; b"" for neither. Raises ForbiddenError."""
        if inline := self.text(f"{key}-data"):
            import binascii

            try:
                return binascii.a2b_base64(inline)
            except ValueError:
                raise ForbiddenError(f"the kubeconfig cannot be used: {key}-data is no base64") from None
        return self.file(key)

    def file(self, key: str) -> bytes:
        """The contents of the file that `key` names, b"" for none; in UTF-8 if a mark says what else they are. Raises
        ForbiddenError."""
        if not (path := self.text(key)):
            return b""
        try:
            data = reader.setting(os.path.join(self.folder, path), MAX_FILE, f"the {key} it names")
        except reader.ReadError as error:
            raise ForbiddenError(f"the kubeconfig cannot be used: {error}") from None
        with contextlib.suppress(saved_text.EncodingError):  # a certificate may have a name in any encoding beside it
            data = saved_text.decode(data).encode()
        return data


class Merged:
    """`clusters`, `users`, `contexts`: by name. `current`: the current context, "" for none."""

    def __init__(self) -> None:
        self.current = ""
        self.clusters: dict[str, Entry] = {}
        self.users: dict[str, Entry] = {}
        self.contexts: dict[str, Entry] = {}

    def add(self, document: object, folder: str) -> None:
        """What an earlier file has said stands. Raises ForbiddenError."""
        if document is None:
            return
        if not isinstance(document, dict):
            raise ForbiddenError("the kubeconfig cannot be used: it is no mapping")
        self.current = self.current or str(document.get("current-context") or "")
        for section, key in SECTIONS.items():
            known: dict[str, Entry] = getattr(self, section)
            entries = document.get(section) or []
            if not isinstance(entries, list) or not all(isinstance(each, dict) and "name" in each for each in entries):
                raise ForbiddenError(f"the kubeconfig cannot be used: {section} is no list of named entries")
            for each in entries:
                values = each.get(key) or {}
                if not isinstance(values, dict):
                    raise ForbiddenError(f"the kubeconfig cannot be used: an entry of {section} is no mapping")
                known.setdefault(str(each["name"]), Entry(values, folder))

    def chosen(self, context: str) -> tuple[str, str, Entry, Entry]:
        """Of a context, or of the current one: its name, the user's name, cluster and user. Raises ForbiddenError."""
        name = context or self.current
        if not name:
            raise ForbiddenError("the kubeconfig cannot be used: it has no current context")
        if name not in self.contexts:
            raise ForbiddenError(f"the kubeconfig cannot be used: it has no context {name}")
        found = self.contexts[name]
        cluster, user = found.text("cluster"), found.text("user")
        if cluster not in self.clusters:
            raise ForbiddenError(f"the kubeconfig cannot be used: it has no cluster {cluster}, which {name} names")
        return name, user, self.clusters[cluster], self.users.get(user) or Entry({}, "")


def load(paths: str) -> Merged:
    """`paths`: as in KUBECONFIG, several with the system's separator; those that are not there count for nothing.
    Raises ForbiddenError."""
    merged = Merged()
    for path in map(os.path.expanduser, filter(None, paths.split(os.pathsep))):
        try:
            data = reader.setting(path, MAX_FILE, "the kubeconfig")
        except reader.MissingError:
            continue
        except reader.ReadError as error:
            raise ForbiddenError(str(error)) from None
        merged.add(_parsed(data), os.path.dirname(os.path.abspath(path)))
    return merged


def _parsed(data: bytes) -> object:
    text = _decoded(data)
    with contextlib.suppress(UnusualError, RecursionError):
        return parse(text)
    import yaml

    why = "it is no YAML"
    try:
        for _ in structure.yaml_events(text, MAX_NODES):
            pass
        return yaml.load(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506 - both are safe ones
    except structure.TooComplexError as error:
        why = str(error)
    except yaml.MarkedYAMLError as error:
        if error.problem_mark is not None:
            why = "; ".join(filter(None, why_not(text, error.problem_mark.line)))
    except (yaml.YAMLError, ValueError, RecursionError):
        pass
    raise ForbiddenError(f"the kubeconfig cannot be read: {why}")  # the error itself would quote it


def _decoded(data: bytes) -> str:
    """What somebody saved as a file (sidecar/settings/saved_text.py). Raises ForbiddenError."""
    try:
        return structure.text_of(data)
    except saved_text.EncodingError as error:
        why = f"it {error}; {error.hint}"
    except structure.TooComplexError as error:
        why = str(error)
    raise ForbiddenError(f"the kubeconfig cannot be used: {why}")
