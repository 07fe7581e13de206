"""Records the rendered files of the next generation, and what becomes of one that fails."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from raftsafe.sidecar.files.generations import RenderedFile

OUTDATED_CHECKSUM: Final = 0
"""The checksum of a file that is kept although it is outdated, so that the next plan renders it again."""


@dataclass(slots=True)
class RenderPlan:
    """The rendered files of the next generation, and the templates that still have to be rendered for it."""

    existing: frozenset[str] = frozenset()
    """The paths of the rendered files in the current generation."""
    removed: frozenset[str] = frozenset()
    """The secrets that the node has removed."""
    warnings: tuple[str, ...] = ()
    rendered: dict[str, RenderedFile] = field(default_factory=dict)
    """The files of the next generation, by path."""
    templates: list[tuple[str, str, list[str]]] = field(default_factory=list)
    """(path, template text, visible secrets) for each template that still has to be rendered."""
    secrets: dict[str, Mapping[str, bytes]] = field(default_factory=dict, repr=False)
    """The fields of the secrets that the files need."""
    failures: dict[str, str] = field(default_factory=dict)
    """The error for each file that could not be rendered."""
    dropped: dict[str, str] = field(default_factory=dict)
    """The reason for each file that is absent from the next generation."""
    may_hold_removed: set[str] = field(default_factory=set)
    """The files that may contain a removed secret, and so are dropped if rendering fails."""
    incomplete: dict[str, set[str]] = field(default_factory=dict)
    """For each failed file that is written with the secrets that it can hold, the secrets that it lacks."""
    outdated_if_failed: dict[str, set[str]] = field(default_factory=dict)
    """For each file, the secrets that it lacks or has outdated values for if rendering fails."""
    withdrawn: frozenset[str] = frozenset()
    """The secrets of which this update withdraws a value: that of one field, or all."""
    variables: frozenset[str] = frozenset()
    """The paths of the files that hold containers' variables."""
    template_checksums: dict[str, int] = field(default_factory=dict)
    """For each template that is attempted or keeps its failure, the checksum of its rule and text."""

    def record_failure(self, path: str, error: str) -> None:
        """Record that a file could not be rendered. Its current content stays, unless that may hold a removed
        secret.
        """
        self.rendered.pop(path, None)
        self.failures[path] = error
        if path in self.variables:
            self.dropped[path] = error
        elif path in self.may_hold_removed:
            self.dropped[path] = (
                f"{error}; {path} was removed, because it may contain a secret that is no longer delivered"
            )
        elif path in self.existing:
            self.rendered[path] = RenderedFile(OUTDATED_CHECKSUM)
        else:
            self.dropped[path] = error

    @property
    def allows_start(self) -> bool:
        """Whether an application can start with these files, because each file is at least partly written."""
        return self.failures.keys() <= self.incomplete.keys() and not self.dropped
