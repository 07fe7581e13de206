"""Describes a Kubernetes object from a manifest or from the cluster, and where its pod template is."""

import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from raftsafe.kube import secret_references
from raftsafe.model.kube.workload import template_path

FieldPath = secret_references.FieldPath
dig = secret_references.dig
Key = tuple[str, str, str]
"""An object's kind, namespace and name."""
Operation = Literal["install", "upgrade", ""]
"""What Helm does with a release, or "" if the input does not say how it is deployed."""

_HOOKS: Final = ("helm.sh/hook", "argocd.argoproj.io/hook")
_HOOK_WEIGHTS: Final = ("helm.sh/hook-weight", "argocd.argoproj.io/sync-wave")
HOOK_ANNOTATIONS: Final = (*_HOOKS, *_HOOK_WEIGHTS)
_EARLY_HOOKS: Final = frozenset({"pre-install", "pre-upgrade", "PreSync"})
_PHASES: Final = (_EARLY_HOOKS, frozenset({"Sync"}), frozenset({"post-install", "post-upgrade", "PostSync"}))
"""The events of an upgrade, in their order. Ordinary objects belong to the second."""
_BEFORE_WORKLOADS: Final = frozenset({"NetworkPolicy", "ResourceQuota", "LimitRange", "ServiceAccount", "Secret"})
"""Of the kinds that the checks read, those that Helm orders before workloads. Kinds that it does not know come last."""


def dig_list(value: Any, *path: str | int) -> list[Any]:
    """Return the list at this path, or an empty one if anything else is there."""
    found = dig(value, *path)
    return found if isinstance(found, list) else []


@dataclass(frozen=True, eq=False, repr=False)
class Rendering:
    """The values of a Secret among the manifests. They are only compared."""

    values: Mapping[str, bytes]
    inputs: bytes | None = None
    """The chart and the values from which Helm has rendered it, if the input has them."""


@dataclass(frozen=True, eq=False, repr=False)
class Object:
    kind: str
    namespace: str
    name: str
    body: dict[str, Any]
    """Of a Secret, only the names of its `keys`."""
    locate: Callable[[FieldPath], str] | None = None
    """Returns the file and the line of a field. None for a live object."""
    nested_templates: tuple[FieldPath, ...] = ()
    """The pod templates of a custom resource. It is one Object for each, which has that template first."""
    rendering: Rendering | None = None
    operation: Operation = ""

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
        if self.nested_templates:
            return self.nested_templates[0]
        path = template_path(self.kind)
        return path if dig(self.body, *path, "spec", "containers") else None

    @property
    def template(self) -> dict[str, Any]:
        return {} if self.template_path is None else dig(self.body, *self.template_path)

    @property
    def as_workload(self) -> dict[str, Any]:
        """Its body, with a nested pod template where a Deployment has it."""
        return (
            {"metadata": self.body["metadata"], "spec": {"template": self.template}}
            if self.nested_templates
            else self.body
        )

    @functools.cached_property
    def hooks(self) -> set[str]:
        """The events on which Helm or Argo CD creates it."""
        keys = _HOOKS[:1] if self.operation else _HOOKS
        return {event for key in keys for event in self.annotations.get(key, "").replace(",", " ").split()}

    @functools.cached_property
    def _due_hooks(self) -> set[str]:
        """Those of its events that this deployment has."""
        events = {f"pre-{self.operation}", f"post-{self.operation}"} if self.operation else set().union(*_PHASES)
        return self.hooks & events

    @property
    def is_idle_hook(self) -> bool:
        """Whether it is a hook that this deployment does not create, such as a test."""
        return not self.is_live and bool(self.hooks) and not self._due_hooks

    @property
    def is_early_hook(self) -> bool:
        """Whether it will be created before the release's ordinary objects."""
        return not self.is_live and not _EARLY_HOOKS.isdisjoint(self._due_hooks)

    @property
    def is_test(self) -> bool:
        """Whether only `helm test` creates it."""
        return bool(self.hooks) and all(event.startswith("test") for event in self.hooks)

    def exists_for(self, workload: Object) -> bool:
        """Return whether this object exists when the workload's pods start."""
        if self.is_live or workload.is_live:
            return not self.is_idle_hook
        own = self._phase()
        other = workload._phase()
        if own != other or not (self.hooks and workload.hooks):
            return own <= other
        return self._hook_order() < workload._hook_order()

    def _phase(self) -> int:
        """Return when it is first created. Tests and other hooks come after the upgrade."""
        events = self._due_hooks if self.hooks else _PHASES[1]
        return next((number for number, phase in enumerate(_PHASES) if phase & events), len(_PHASES))

    def _hook_order(self) -> tuple[int, str, int]:
        """Helm creates hooks by weight, name and kind, and waits for each Job. Argo CD applies a wave at once."""
        weight = next((self.annotations[key] for key in _HOOK_WEIGHTS if key in self.annotations), "0")
        try:
            number = int(weight)
        except ValueError:
            number = 0
        if _HOOKS[0] not in self.annotations:
            return number, "", self.template_path is not None
        return number, self.name, 0 if self.kind in _BEFORE_WORKLOADS else 1 if self.template_path is not None else 2
