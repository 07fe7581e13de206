"""Asks the API server which pods exist that may use a secret, whether or not they are connected."""

import contextlib
import functools
import itertools
import logging
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from typing import Any, Final, NamedTuple, Protocol

from raftsafe.model.errors import describe_unexpected
from raftsafe.model.grants import cover
from raftsafe.model.kube import field_reads, kube_paths, pods, short_verify, weight
from raftsafe.model.kube import pod as kube_pod
from raftsafe.model.kube.workload import JOB_KINDS, MAX_WORKLOAD_CHARACTERS, Metadata, Workload
from raftsafe.node.base.clock import Clock
from raftsafe.node.kube import health, object_list
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.kube.object_list import ObjectList, Turns, path_of
from raftsafe.node.kube.probes import ProbeTimes
from raftsafe.node.kube.shared_lists import SharedLists
from raftsafe.sidecar.settings.notify_rule import RECHECK_SECONDS, ContainerRule, VerifyRule, parse_verify
from raftsafe.sidecar.wire import names

log = logging.getLogger("node.rotation")

PODS_PER_PAGE: Final = 100
MAX_PAGE_BYTES: Final = object_list.MAX_PAGE_BYTES
MAX_LISTED_NAMESPACES: Final = 8
"""For a secret that is granted to more namespaces, all pods of the cluster are listed at once."""
LIVE_PODS_SELECTOR: Final = "status.phase!=Succeeded,status.phase!=Failed"
_OWNER: Final = re.compile(r"[A-Za-z0-9.-]+/[a-z0-9.-]{1,253}")
_OTHER_SECRETS: Final = "(others)"
Scope = tuple[str, str]
"""A namespace and a service account; either may be *."""


class _Secret(Protocol):
    """What the census needs of a secret's record."""

    @property
    def name(self) -> str: ...

    @property
    def grants(self) -> Iterable[str]: ...


class Pod(NamedTuple):
    """A pod with a raftsafe sidecar, as the API server lists it."""

    namespace: str
    serviceaccount: str
    name: str
    created_ms: int
    sidecars: list[pods.Request]
    """The mode of each sidecar, and the secrets that it requests."""
    variables: frozenset[str] = frozenset()
    """The secrets that the application gets as environment variables."""
    verifies: bool = False
    """It has a `verify` check."""
    uid: str = ""
    scheduled: bool = True
    """A pod that is not scheduled has no files yet."""
    restarts: bool = False
    """It has `notify: restart`."""
    workload: str = ""
    """Kind/name of the workload that would replace it, or ""."""
    status: health.Health | None = None
    notify_kind: str = "none"
    owner: str = ""
    """Kind/name of its controller, or ""."""
    has_probe: bool = False
    """Its application has a readiness or startup probe."""
    group: str = ""
    """namespace/Kind/name of its workload of any kind, or of the pod itself if it has none."""
    revision: str = ""
    """Identifies the template that it was created from."""
    has_started: bool = True
    """Its init containers have finished, so it has had all the secrets that it names."""
    probes_only_port: bool = False
    rereads: bool = False
    """It has an explicit `notify: none`."""
    reads: field_reads.FieldReads = field_reads.FieldReads()
    """Which fields of its secrets the application gets."""
    probes: ProbeTimes = ProbeTimes()
    """How long its probes can take to show a wrong value."""
    holds: bool = False
    """Its check has `hold=yes`, or is an init container."""
    check_container: str = ""
    """The init container that is its check, or ""."""
    check_seconds: float = 0.0
    """For how long after its containers are ready its check may still fail."""
    watch_seconds: float | None = None
    """The option `watch` of its check."""
    check_target: str = ""
    """The port and path in the short form of its check."""

    @property
    def kind(self) -> str:
        """The kind in `group`."""
        return self.group.partition("/")[2].partition("/")[0]

    @property
    def has_optional_check(self) -> bool:
        """Whether its sidecar asks the application only if that listens. Then only a failure says anything."""
        return bool(self.check_seconds) and not self.verifies

    @property
    def is_job(self) -> bool:
        return self.kind in JOB_KINDS

    @property
    def key(self) -> tuple[str, str, str]:
        """Identifies the pod in the same way as `Receipt.key`."""
        return self.namespace, self.serviceaccount, self.name

    @property
    def full_name(self) -> str:
        return f"{self.namespace}/{self.name}"

    @property
    def account(self) -> str:
        return f"{self.namespace}/{self.serviceaccount}"


class _HeavyPod(Pod):
    """Stands for a pod that names too much to be kept. It is read again for each secret."""

    __slots__ = ()


def _is_heavy(pod: Pod) -> bool:
    reads = (pod.reads.referenced, pod.reads.private)
    return weight.is_heavy((pod.sidecars, pod.variables, reads))


def _reduced_to(secret: str, pod: Pod) -> Pod:
    """Return a pod that names at most this secret and a placeholder, and gives the same answers about the secret."""

    def reduced(secrets: frozenset[str]) -> frozenset[str]:
        return (secrets & {secret} or frozenset({_OTHER_SECRETS})) if secrets else secrets

    requests = (
        each._replace(named=reduced(each.named), excluded=each.excluded & {secret}, rendered=each.rendered & {secret})
        for each in pod.sidecars
    )
    return pod._replace(
        sidecars=list(dict.fromkeys(requests)), variables=reduced(pod.variables), reads=pod.reads.reduced_to(secret)
    )


def names_secret(pod: Pod, secret: str) -> bool:
    """Return whether the pod's spec names a secret, in its list, its variables or the rule of a rendered file."""
    is_referenced = secret in pod.reads.referenced
    return is_referenced or secret in pod.variables or any(secret in sidecar[1] for sidecar in pod.sidecars)


def may_check(pod: Pod, secret: str) -> bool:
    """Return whether a check says anything about a secret: the pod names it, or names none and is its owner's."""
    if not pod.verifies or names_secret(pod, secret):
        return pod.verifies
    # A file of all secrets, or a template that is not in the spec, may use any.
    may_use_any = names.EVERY in pod.reads.referenced or not (pod.variables or pod.reads.referenced)
    return may_use_any and secret.startswith(f"{pod.namespace}/")


def scopes(grants: Iterable[str]) -> list[Scope]:
    """Return a few scopes whose pod lists together include every pod with one of these grants.

    There is one scope for each namespace, which covers all its service accounts if the grants name more than one.
    """
    accounts: dict[str, str] = {}
    for namespace, _, account in (grant.partition("/") for grant in grants):
        accounts[namespace] = account if accounts.get(namespace, account) == account else "*"
    if len(accounts) > MAX_LISTED_NAMESPACES or accounts.get("*") == "*":
        return [("*", "*")]
    return sorted(accounts.items())


def pods_using(record: _Secret, listed: Iterable[Pod]) -> list[Pod]:
    """Return the pods that are granted the secret and request it, each once."""
    grants = frozenset(record.grants)
    granted = (pod for pod in listed if cover(grants, pod.account))
    return list({pod.key: pod for pod in granted if pods.mode_for(pod.sidecars, record.name)}.values())


async def list_objects[Item](
    api: KubeApi,
    group: str,
    plural: str,
    namespace: str,
    parse: Callable[[Mapping[str, Any]], Item | None],
    selector: str = "",
) -> list[Item]:
    """List a resource page by page, in all namespaces for *, and keep what `parse` returns. Raises ApiUnavailable."""
    objects = ObjectList(api, path_of(group, plural, namespace), parse, selector, PODS_PER_PAGE)
    await objects.read()
    return objects.items


def revision_of(metadata: Metadata) -> str:
    """Return `Pod.revision`. A label has at most 63 characters."""
    return metadata.labels.get("pod-template-hash") or metadata.labels.get("controller-revision-hash") or ""


def _checks(pod: kube_pod.Pod, store: str) -> Iterator[VerifyRule | ContainerRule]:
    for env in pods.environments(pod, store):
        with contextlib.suppress(ValueError):  # the sidecar refuses it too, and never starts
            if rule := parse_verify(env.get("SAFE_VERIFY", ""), holds=env.get("SAFE_HOLD") == "true"):
                yield rule


def _runs_after_files(pod: kube_pod.Pod, name: str) -> bool:
    """Return whether an init container of this name starts after the first files, and ends before the application."""
    inits = pod.spec.init_containers
    later = itertools.dropwhile(lambda each: not each.is_ours, inits)
    return any(each.name == name and not (each.is_ours or each.is_native_sidecar) for each in later)


def group_of(metadata: Metadata) -> str:
    """Return `Pod.group`. A pod can name any owner, so one with an impossible name counts as none."""
    owner = metadata.canary_workload.kind_and_name
    group = f"{metadata.namespace}/{owner}"
    if len(group) <= MAX_WORKLOAD_CHARACTERS and _OWNER.fullmatch(owner):
        return group
    return f"{metadata.namespace}/Pod/{metadata.name}"


def _short_name(workload: Workload | None) -> str:
    return weight.shortened(workload.kind_and_name) if workload else ""


class Census:
    """Lists the pods that use a secret. `store` is the store's own namespace, or "" outside Kubernetes.

    With `keeps_lists`, a later call may read only the changes.
    """

    def __init__(self, api: KubeApi, store: str, clock: Clock, *, keeps_lists: bool = True) -> None:
        self._api = api
        self._store = store
        self._clock = clock
        self.turns = Turns()
        new_list = functools.partial(self._new_list, self._parse_to_keep)
        self._lists = SharedLists(new_list, clock, self.turns, keeps_lists=keeps_lists)

    async def of(self, record: _Secret, *, with_unscheduled: bool = False) -> list[Pod]:
        """Return the pods that use the secret, as of a time after this call. Raises ApiUnavailable."""
        listed = await self._lists.items(scopes(record.grants))
        using = pods_using(record, listed)
        if heavy := {pod.key for pod in using if isinstance(pod, _HeavyPod)}:
            reread = await self._reread(record.name, heavy)
            using = pods_using(record, [*(pod for pod in using if pod.key not in heavy), *reread])
        return [pod for pod in using if pod.scheduled or with_unscheduled]

    async def served_checks(self, namespace: str) -> frozenset[str]:
        """Return each `check_target` that a pod of a namespace serves, whatever it uses. Raises ApiUnavailable."""
        listed = await self._lists.items([(namespace, "*")])
        return frozenset(pod.check_target for pod in listed if pod.verifies and pod.check_target)

    async def _reread(self, secret: str, keys: Set[tuple[str, str, str]]) -> list[Pod]:
        """Read these pods again, and keep only what they say about one secret."""

        def parse(listed: Mapping[str, Any]) -> Pod | None:
            pod = self._parse_pod(listed)
            return _reduced_to(secret, pod) if pod is not None and pod.key in keys else None

        found: list[Pod] = []
        for scope in scopes(f"{namespace}/{account}" for namespace, account, _ in keys):
            objects = self._new_list(parse, scope)
            await objects.refresh(self._clock, self.turns)
            found += objects.items
        return found

    def _new_list(self, parse: Callable[[Mapping[str, Any]], Pod | None], scope: Scope) -> ObjectList[Pod]:
        namespace, account = scope
        selector = ",".join([LIVE_PODS_SELECTOR] + ([] if account == "*" else [kube_paths.by_account(account)]))
        return ObjectList(self._api, kube_paths.PODS.matching(namespace), parse, selector, PODS_PER_PAGE)

    def _parse_to_keep(self, listed: Mapping[str, Any]) -> Pod | None:
        pod = self._parse_pod(listed)
        if pod is None or not _is_heavy(pod):
            return pod
        return _HeavyPod(*pod.key, pod.created_ms, sidecars=[pods.Request("run", frozenset())])

    def _parse_pod(self, listed: Mapping[str, Any]) -> Pod | None:
        """Convert a Pod object of the API server. Return None if it has no sidecar of this store."""
        pod = kube_pod.decode(listed)
        if not (sidecars := pods.requests(pod, self._store)):
            return None
        metadata = pod.metadata
        known = Pod(
            namespace=metadata.namespace,
            serviceaccount=pod.spec.account,
            name=metadata.name,
            created_ms=pod.created_ms,
            sidecars=sidecars,
            uid=metadata.uid,
            scheduled=bool(pod.spec.node_name),
            group=f"{metadata.namespace}/Pod/{metadata.name}",
        )
        try:
            return self._with_details(known, pod)
        except Exception as error:  # it must neither hide the other pods, nor vanish from the users of its secrets
            log.error("pod %s is read only in part: internal error: %s", known.full_name, describe_unexpected(error))
            return known

    def _with_details(self, known: Pod, pod: kube_pod.Pod) -> Pod:
        metadata = pod.metadata
        checks = list(_checks(pod, self._store))
        restarts = pods.restarts(pod, self._store)
        named = next((rule.name for rule in checks if isinstance(rule, ContainerRule)), "")
        check_container = named if restarts and _runs_after_files(pod, named) else ""
        requests = (rule for rule in checks if isinstance(rule, VerifyRule))
        # The time for one whole further check counts too, if that is longer.
        check_seconds = (max(rule.within, RECHECK_SECONDS + rule.timeout) for rule in requests)
        return known._replace(
            variables=pods.variables(pod, self._store),
            verifies=pods.verifies(pod, self._store) and named == check_container,
            restarts=restarts,
            workload=_short_name(metadata.restartable_workload),
            status=health.of(pod),
            notify_kind=weight.shortened(pods.notify_kind(pod, self._store)),
            owner=_short_name(metadata.controller),
            has_probe=pods.has_probe(pod),
            probes_only_port=pods.probes_only_port(pod),
            group=group_of(metadata),
            revision=revision_of(metadata),
            has_started=pod.status.phase != "Pending",
            rereads=pods.rereads(pod, self._store),
            reads=field_reads.parse(pod, self._store),
            probes=health.probe_times(pod),
            holds=pods.holds(pod, self._store) or bool(check_container),
            check_container=check_container,
            check_seconds=max(check_seconds, default=0.0),
            watch_seconds=max((rule.watch for rule in checks if rule.watch is not None), default=None),
            check_target=weight.shortened(short_verify.target(pod)),
        )
