"""Hides the pods of other namespaces from a caller who has permissions only in the namespace of a secret.

A hidden pod keeps its entry, because clients merge the nodes' responses by pod name. Its names are replaced by
*pseudonyms*, which are the same on every node but differ between secrets. The messages that it reported are omitted.

A hidden pod has the namespace `(other)`. Real names need the permission to list sidecars, or that namespace's secrets.
The same applies to a service account of another namespace that the history shows as an author.
"""

import functools
import hashlib
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from raftsafe.model.api import routes
from raftsafe.model.api.answers import (
    HIDDEN,
    NOTIFY_DETAIL,
    Author,
    Canary,
    CanaryVerdict,
    CanaryWorkload,
    FirstPod,
    Pause,
    PausedWorkload,
    Secret,
    Standing,
)
from raftsafe.model.api.answers_consumers import HIDDEN_NOT_REPLACED, Consumer
from raftsafe.model.kube.workload import JOB_KINDS, RESTARTABLE_KINDS
from raftsafe.node.api import auth, canary_views, context, views
from raftsafe.node.api.interfaces import Services
from raftsafe.node.store import verdict_lookup
from raftsafe.node.store.records import Record

MAX_REVIEWED_NAMESPACES: Final = 32
"""The number of other namespaces for which one request makes an access review. The pods of any further ones are hidden,
unless the caller may see all pods.
"""
HIDDEN_UNDO_REASON: Final = "because of a pod in another namespace"
HIDDEN_HEALTH_REASON: Final = "the reason is visible in its own namespace"


class PodFilter:
    """Removes the details of hidden pods from responses, for one caller."""

    def __init__(self, services: Services, visible: Collection[str] = (), *, shows_all: bool = False) -> None:
        """Hide every pod outside a secret's own namespace and the `visible` ones, unless `shows_all` is set."""
        self._services = services
        self._visible = frozenset(visible)
        self._shows_all = shows_all

    @functools.cached_property
    def _key(self) -> bytes:
        """The hash key for pseudonyms, which is the same on every up-to-date node."""
        return self._services.key_metadata.stand_in_key()

    def _hides(self, secret: str, namespace: str) -> bool:
        """Return whether the pods of `namespace` are hidden for `secret`. An empty namespace means no pod."""
        if self._shows_all or not namespace:
            return False
        return namespace != secret.partition("/")[0] and namespace not in self._visible

    def _pseudonym(self, *names: str) -> str:
        """Return a short keyed hash of the names."""
        return hashlib.blake2b("/".join(names).encode(), key=self._key, digest_size=6).hexdigest()

    def pod(self, secret: str, pod: Standing) -> Standing:
        """Return a pod's status for `secret`, with its names and messages removed if the pod is hidden."""
        if not self._hides(secret, pod.namespace):
            return pod
        return replace(
            pod,
            namespace=HIDDEN,
            pod=self._pseudonym(secret, pod.namespace, pod.pod),
            serviceaccount=self._pseudonym(secret, pod.namespace, pod.pod, pod.serviceaccount),
            detail=f"{NOTIFY_DETAIL}failed" if pod.notification_failed else "",
            unwell=HIDDEN_HEALTH_REASON if pod.unwell else "",
            held=HIDDEN_HEALTH_REASON if pod.held else "",
        )

    def consumer(self, secret: str, consumer: Consumer) -> Consumer:
        """Return a consumer of `secret`, with its names removed if it is hidden."""
        if not self._hides(secret, consumer.namespace):
            return consumer
        return replace(
            consumer,
            namespace=HIDDEN,
            pod=consumer.pod and self._pseudonym(secret, consumer.namespace, consumer.pod),
            serviceaccount=consumer.serviceaccount
            and self._pseudonym(secret, consumer.namespace, consumer.pod, consumer.serviceaccount),
            kind=consumer.kind if consumer.kind in (*RESTARTABLE_KINDS, *JOB_KINDS) else "Pod",
            workload=self._pseudonym(secret, consumer.namespace, consumer.kind, consumer.workload),
            not_replaced=consumer.not_replaced and HIDDEN_NOT_REPLACED,
        )

    def canary(self, record: Record) -> Canary | None:
        """Return the secret's canary, if any, without the names and failure reasons of hidden pods."""
        if (canary := canary_views.canary(record)) is None:
            return None
        verdict = canary_views.latest_verdict(record)
        is_reason_hidden = verdict is not None and self._hides(record.name, verdict.namespace)
        return replace(
            canary,
            pod=self._pod_name(record.name, canary.pod),
            first_pods=tuple(self._first_pod(record.name, first) for first in canary.first_pods),
            behind=HIDDEN if self._hides(record.name, canary.behind.partition("/")[0]) else canary.behind,
            why=HIDDEN_UNDO_REASON if is_reason_hidden else canary.why,
        )

    def verdict(self, secret: str, verdict: CanaryVerdict | None) -> CanaryVerdict | UnsetType:
        """Return a verdict without the names and failure reasons of hidden pods, or UNSET for None."""
        if verdict is None:
            return UNSET
        proofs = (
            replace(proof, workload=self._pod_name(secret, proof.workload), pod=self._pod_name(secret, proof.pod))
            for proof in verdict.proofs
        )
        return replace(
            verdict,
            proofs=tuple(proofs),
            gaps=self.workloads(secret, verdict.gaps),
            pod=self._pod_name(secret, verdict.pod),
            detail=HIDDEN_HEALTH_REASON if self._hides(secret, verdict.namespace) else verdict.detail,
            by=self.author(secret, _user(verdict)).name,
        )

    def secret(self, record: Record, wall_ms: int) -> Secret:
        """Return the secret's metadata, without the names of hidden pods in its canary and its rotation."""
        if (rotation := views.rotation(record, wall_ms)) is not None and rotation.waiting:
            waiting = (replace(holdup, pod=self._pod_name(record.name, holdup.pod)) for holdup in rotation.waiting)
            rotation = replace(rotation, waiting=tuple(waiting))
        if verdict_lookup.has_no_trace(record):
            return views.secret(record, None, rotation, wall_ms)
        secret = views.secret(record, self.canary(record), rotation, wall_ms)
        verdict = canary_views.latest_verdict(record)
        gaps = canary_views.gaps(record)
        if verdict is None and not gaps:
            return secret
        skipped = self.workloads(record.name, gaps) or UNSET
        return replace(secret, verdict=self.verdict(record.name, verdict), skipped=skipped)

    def workloads(self, secret: str, workloads: Iterable[CanaryWorkload]) -> tuple[CanaryWorkload, ...]:
        """Return the workloads, with pseudonyms for those that are hidden."""
        return tuple(replace(entry, workload=self._pod_name(secret, entry.workload)) for entry in workloads)

    def pause(self, secret: str, pause: Pause) -> Pause:
        """Return the pods of a pause, with pseudonyms for those that are hidden."""
        pods = tuple(self._pod_name(secret, pod) for pod in pause.pods)
        workloads = tuple(self._paused_workload(secret, each) for each in pause.workloads)
        return replace(pause, pods=pods, workloads=workloads)

    def _paused_workload(self, secret: str, entry: PausedWorkload) -> PausedWorkload:
        if not self._hides(secret, entry.namespace):
            return entry
        return PausedWorkload(workload=self._pod_name(secret, entry.workload), pod=self._pod_name(secret, entry.pod))

    def author(self, secret: str, author: Author) -> Author:
        """Return the author of a version, with a pseudonym if it is a service account whose pods are hidden."""
        if not self._hides(secret, author.namespace):
            return author
        return replace(author, name=f"system:serviceaccount:{HIDDEN}:{self._pseudonym(secret, author.name)}")

    def _first_pod(self, secret: str, first: FirstPod) -> FirstPod:
        if not self._hides(secret, first.namespace):
            return first
        workload = self._pod_name(secret, first.workload)
        pod = self._pod_name(secret, first.pod)
        nameless = replace(first, workload=workload, pod=pod, uid="", blocking_pod="")
        return replace(nameless, restart_generation=0, replaced_uid="")

    def _pod_name(self, secret: str, pod: str) -> str:
        """Return `pod` (namespace/name), or its pseudonym if it is hidden."""
        return f"{HIDDEN}/{self._pseudonym(secret, pod)}" if self._hides(secret, pod.partition("/")[0]) else pod


def _user(verdict: CanaryVerdict) -> Author:
    return Author(kind="user", name=verdict.by)


def _namespaces_in(verdict: CanaryVerdict) -> set[str]:
    namespaces = {verdict.namespace, _user(verdict).namespace}
    return namespaces.union((proof.namespace for proof in verdict.proofs), (gap.namespace for gap in verdict.gaps))


async def filter_for(
    services: Services,
    records: Sequence[Record],
    pods: Iterable[Standing | Consumer | CanaryWorkload | Author] = (),
    verdicts: Iterable[CanaryVerdict] = (),
) -> PodFilter:
    """Return the filter for a response that contains `pods`, `verdicts`, and the canaries and rotations of `records`.

    The records must all be in one namespace, unless the caller may list all namespaces. The permission to list sidecars
    reveals all pods, and the permission to list a namespace's secrets reveals the pods of that namespace.
    """
    own_namespaces = {record.name.partition("/")[0] for record in records}
    named = {pod.namespace for pod in pods}
    named.update(*map(_namespaces_in, verdicts))
    others = _other_namespaces(records, named, own_namespaces)
    if not others:
        return PodFilter(services, own_namespaces)
    for need in (routes.LIST_SIDECARS, routes.LIST):
        if await auth.has_optional_permission(services, need):
            return PodFilter(services, shows_all=True)
    visible = []
    for namespace in others[:MAX_REVIEWED_NAMESPACES]:
        # Stop making reviews when only a quarter of the deadline is left. The remaining namespaces stay hidden.
        has_time = context.current().remaining_seconds() > services.deadline / 4
        if has_time and await auth.has_optional_permission(services, routes.LIST, namespace):
            visible.append(namespace)
    return PodFilter(services, visible)


def _other_namespaces(records: Iterable[Record], of_pods: set[str], own_namespaces: set[str]) -> list[str]:
    """Return the other namespaces whose pods a response would name, starting with those that have a grant.

    The order matters because only the first MAX_REVIEWED_NAMESPACES are reviewed.
    """
    excluded = own_namespaces | {""}
    named = set(of_pods)
    granted: set[str] = set()
    for record in records:
        if record.rotation is None and not (named - excluded) and verdict_lookup.has_no_trace(record):
            continue
        if (canary := canary_views.canary(record)) is not None:
            named.add(canary.behind.partition("/")[0])
            named.update(first.namespace for first in canary.first_pods)
        if (verdict := canary_views.latest_verdict(record)) is not None:
            named |= _namespaces_in(verdict)
        if record.rotation is not None:
            named.update(pod.partition("/")[0] for pod, _ in record.rotation.waiting)
        named.update(entry.namespace for entry in canary_views.gaps(record))
        if named - excluded:
            granted.update(grant.partition("/")[0] for grant in record.grants)
    return sorted(named - excluded, key=lambda namespace: (namespace not in granted, namespace))
