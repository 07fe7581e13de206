"""Declares what the checks of workloads examine: the cluster as it will be once the manifests are applied."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.facts import Unknown
from raftsafe.cli.doctor.moves.charges import Charge, LivePod
from raftsafe.cli.doctor.moves.objects import Key, Object
from raftsafe.control.injector.entrypoint import Entrypoint
from raftsafe.control.injector.patch import InjectorSettings
from raftsafe.kube.secret_writers import Writer
from raftsafe.model.api.answers import Secret

Change = Literal["changed", "removed", "generated", "unconfirmed"]
"""How a key of a Secret differs from its previous rendering. A generated one is random each time. An unconfirmed one
has changed, and the store may have its new value."""


class LiveSecret(NamedTuple):
    """All that is kept of a Kubernetes Secret."""

    key_count: int
    writer: Writer | None = None
    written_ms: int = 0


class Answer(NamedTuple):
    """What the API server says to the dry run of a pod."""

    denial: str = ""
    """Empty if the pod is admitted, or if only a full quota is in its way."""
    warnings: Sequence[str] = ()
    charge: Charge | None = None
    """That of the admitted pod, if the API server has returned it."""
    has_sidecar: bool = False


class Trial(NamedTuple):
    """The dry runs of a workload's pod, and of the same pod without raftsafe's annotations and label."""

    moved: Answer
    twin: Answer


@dataclass(frozen=True)
class Scene:
    store: Destination
    injector: InjectorSettings
    now_ms: int
    manifests: Sequence[Object] = ()
    """Empty if the live workloads are checked."""
    live: Sequence[Object] = ()
    unread: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """Why the objects of a (kind, namespace) could not be listed. The namespace "" stands for all."""
    namespace_labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The labels of the namespaces that could be read."""
    first_store: str = ""
    """The store for namespaces whose label names none, if that is known."""
    control: Sequence[Mapping[str, Any]] | Unknown = ()
    stored: Mapping[str, Mapping[str, Secret] | Unknown] = field(default_factory=dict)
    """The metadata of the store's secrets, by namespace and full name."""
    live_secrets: Mapping[str, LiveSecret] = field(default_factory=dict)
    """The Kubernetes Secrets, by "namespace/name"."""
    only_namespace: str = ""
    """The namespace to which the check of live workloads is limited, if any."""
    changes: Mapping[str, Mapping[str, Change] | Unknown] = field(default_factory=dict)
    """For each replaced Secret among the manifests, the keys that pods read and that differ from its live form."""
    trials: Mapping[Object, Trial | Unknown] = field(default_factory=dict)
    """For each workload among the manifests that the webhook is predicted to admit."""
    new_policies: Sequence[Object] = ()
    """The manifests that change how pods are admitted, which a dry run does not see."""
    live_pods: Mapping[str, Sequence[LivePod] | Unknown] = field(default_factory=dict)
    """The pods of each namespace that has a quota and a moved workload among the manifests."""
    daemon_counts: Mapping[Object, int | Unknown] = field(default_factory=dict)
    """How many pods each DaemonSet among the manifests of those namespaces has."""
    outages: Sequence[str] = ()
    """Why requests to the store or the API server went unanswered. The checks that needed them have not passed."""
    entrypoints: Mapping[str, Entrypoint] = field(default_factory=dict)
    """What each image runs, if that has been read."""
    unchangeable: Sequence[Object] = ()
    """The Jobs and Pods among the manifests that already exist, with other annotations of raftsafe."""
    other_grants: Sequence[str] | Unknown = ()
    """The grants of the secrets that `stored` lacks. They are read only if a workload seems to get no secret."""

    @functools.cached_property
    def objects(self) -> Mapping[Key, Object]:
        """All objects. A manifest overrides the live object of its name, unless it is a hook that is not run."""
        return {each.key: each for each in (*self.live, *self.manifests) if not each.is_idle_hook}

    @property
    def effective(self) -> list[Object]:
        """Like `objects`, but with each of the hooks that share a name, and each pod template of a custom resource."""
        shared = (each for each in self.manifests if each.hooks or each.nested_templates)
        return [*self.objects.values(), *(each for each in shared if self.objects.get(each.key) is not each)]

    @functools.cached_property
    def live_objects(self) -> Mapping[Key, Object]:
        return {each.key: each for each in self.live}

    @functools.cached_property
    def _by_kind(self) -> Mapping[tuple[str, str], list[Object]]:
        groups: dict[tuple[str, str], list[Object]] = {}
        for each in (*self.live, *self.manifests):
            groups.setdefault((each.kind, each.namespace), []).append(each)
        return groups

    def seen_by(self, workload: Object, kind: str, namespace: str = "") -> dict[str, Object]:
        """Return, by name, the objects of a kind that exist when the workload's pods start."""
        candidates = self._by_kind.get((kind, namespace or workload.namespace), ())
        return {each.name: each for each in candidates if each.exists_for(workload)}

    def new_policies_for(self, workload: Object) -> list[Object]:
        return [
            each
            for each in self.new_policies
            if each.exists_for(workload)
            and (each.namespace == workload.namespace or each.kind not in ("Namespace", "LimitRange"))
        ]

    def why_unread(self, kind: str, namespace: str) -> str:
        return self.unread.get((kind, namespace)) or self.unread.get((kind, ""), "")

    def secret(self, name: str) -> Secret | Unknown | None:
        """Return the store's secret of this full name."""
        listed = self.stored.get(name.partition("/")[0], {})
        return listed if isinstance(listed, Unknown) else listed.get(name)

    def all_secrets(self) -> Iterator[Secret]:
        """Yield the store's secrets that were listed and are not deleted."""
        for listed in self.stored.values():
            yield from () if isinstance(listed, Unknown) else (each for each in listed.values() if not each.deleted)

    def secret_object(self, kind: str, name: str) -> Object | None:
        """Return the Secret or SafeSecret of this full name."""
        namespace, _, short_name = name.partition("/")
        return self.objects.get((kind, namespace, short_name))

    def has_kubernetes_secret(self, name: str) -> bool | None:
        """Return whether the cluster or the manifests have this Secret, or None if that is unknown."""
        if name in self.live_secrets or self.secret_object("Secret", name):
            return True
        return None if self.why_unread("Secret", name.partition("/")[0]) else False
