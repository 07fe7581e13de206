"""Describes a Kubernetes object from a manifest or from the cluster, and where its pod template is."""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

FieldPath = tuple[str | int, ...]
"""The keys and list positions that lead to a field."""
Key = tuple[str, str, str]
"""An object's kind, namespace and name."""

_HOOKS: Final = ("helm.sh/hook", "argocd.argoproj.io/hook")
_HOOK_WEIGHTS: Final = ("helm.sh/hook-weight", "argocd.argoproj.io/sync-wave")
_EARLY_HOOKS: Final = frozenset({"pre-install", "pre-upgrade", "PreSync"})


def dig(value: Any, *path: str | int) -> Any:
    """Return the field at this path of nested mappings, or None."""
    for key in path:
        value = value.get(key) if isinstance(value, dict) else None
    return value


@dataclass(frozen=True, eq=False, repr=False)
class Object:
    kind: str
    namespace: str
    name: str
    body: dict[str, Any]
    """Of a Secret, only the names of its `keys`."""
    locate: Callable[[FieldPath], str] | None = None
    """Returns the file and the line of a field. None for a live object."""

    @property
    def key(self) -> Key:
        return self.kind, self.namespace, self.name

    @property
    def is_live(self) -> bool:
        return self.locate is None

    @property
    def title(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}"

    def at(self, *path: str | int) -> str:
        """Name the object, and the line of this field if it comes from a manifest."""
        return f"{self.title} ({self.locate(path)})" if self.locate else self.title

    @property
    def annotations(self) -> Mapping[str, str]:
        return dig(self.body, "metadata", "annotations") or {}

    @functools.cached_property
    def template_path(self) -> FieldPath | None:
        """Where its pod template is, if it has one. Custom resources such as Argo Rollouts count too."""
        if self.kind == "Pod":
            return ()
        path = ("spec", "jobTemplate", "spec", "template") if self.kind == "CronJob" else ("spec", "template")
        return path if dig(self.body, *path, "spec", "containers") else None

    @property
    def template(self) -> dict[str, Any]:
        return {} if self.template_path is None else dig(self.body, *self.template_path)

    @functools.cached_property
    def hooks(self) -> set[str]:
        """The events on which Helm or Argo CD creates it."""
        return {event for key in _HOOKS for event in self.annotations.get(key, "").replace(",", " ").split()}

    @property
    def is_early_hook(self) -> bool:
        """Whether it will be created before the release's ordinary objects."""
        return not self.is_live and not _EARLY_HOOKS.isdisjoint(self.hooks)

    def exists_for(self, workload: Object) -> bool:
        """Return whether this object exists when the workload's pods start."""
        if self.is_live or not workload.is_early_hook:
            return True
        return self.is_early_hook and self._hook_order() < workload._hook_order()

    def _hook_order(self) -> tuple[int, str, bool]:
        """Helm creates hooks by weight and then by name, and waits for each Job."""
        weight = next((self.annotations[key] for key in _HOOK_WEIGHTS if key in self.annotations), "0")
        try:
            number = int(weight)
        except ValueError:
            number = 0
        return number, self.name if _HOOKS[0] in self.annotations else "", self.template_path is not None
