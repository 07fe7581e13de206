"""Reads the workloads, what surrounds them, and the metadata of their secrets. Each list may be refused separately."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from raftsafe.cli.doctor import commands
from raftsafe.cli.doctor.egress import Destination
from raftsafe.cli.doctor.facts import Facts, Unknown, why_unavailable
from raftsafe.cli.doctor.finding import node_statuses
from raftsafe.cli.doctor.moves import leftovers, prediction, supply
from raftsafe.cli.doctor.moves.gathering import admission, renderings, summary
from raftsafe.cli.doctor.moves.objects import Object, dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import LiveSecret, Scene
from raftsafe.cli.doctor.moves.startup import ENTRYPOINT, launch_failures
from raftsafe.cli.doctor.target import Target
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Client
from raftsafe.control.injector import restart
from raftsafe.control.injector.patch import INJECTED, InjectorSettings
from raftsafe.install import manifests
from raftsafe.install.installation import (
    CONTROL_SELECTOR,
    MUTATING,
    NODE_SELECTOR,
    WEBHOOK,
    delivery_address,
    is_release_sidecar,
)
from raftsafe.kube.budget import Budget, why_left_out
from raftsafe.kube.errors import CredentialsError, ForbiddenError, UnavailableError
from raftsafe.kube.secret_writers import writer_of, written_ms
from raftsafe.model.api import queries
from raftsafe.model.api.answers import Secret
from raftsafe.model.kube import kube_paths
lazy from raftsafe.kube.api import NAMES_ONLY

if TYPE_CHECKING:
    from raftsafe.kube.api import Api

_Stored = Mapping[str, Mapping[str, Secret] | Unknown]

_WORKLOADS: Final = {
    "Deployment": kube_paths.Resource("apps/v1", "deployments"),
    "StatefulSet": kube_paths.Resource("apps/v1", "statefulsets"),
    "DaemonSet": kube_paths.Resource("apps/v1", "daemonsets"),
    "CronJob": kube_paths.Resource("batch/v1", "cronjobs"),
    "Job": kube_paths.Resource("batch/v1", "jobs"),
}
_SURROUNDINGS: Final = {
    "ServiceAccount": kube_paths.SERVICE_ACCOUNTS,
    "LimitRange": kube_paths.LIMIT_RANGES,
    "ResourceQuota": kube_paths.RESOURCE_QUOTAS,
    "NetworkPolicy": kube_paths.NETWORK_POLICIES,
    "Ingress": kube_paths.Resource("networking.k8s.io/v1", "ingresses"),
    "SafeSecret": kube_paths.SAFE_SECRETS,
}
_KEDA: Final = {
    "ScaledObject": kube_paths.Resource("keda.sh/v1alpha1", "scaledobjects"),
    "TriggerAuthentication": kube_paths.Resource("keda.sh/v1alpha1", "triggerauthentications"),
}
_RESOURCES: Final = {
    **_KEDA,
    **_WORKLOADS,
    **_SURROUNDINGS,
    "Pod": kube_paths.PODS,
    "Secret": kube_paths.SECRETS,
    "Namespace": kube_paths.NAMESPACES,
    MUTATING: kube_paths.MUTATING_WEBHOOKS,
}
_ALL_OR_NONE: Final = frozenset({"ServiceAccount", "LimitRange", "ResourceQuota", "NetworkPolicy"})
"""A part of these would mislead: a policy that was left out may allow what the others deny."""
_RETRY_SECONDS: Final = 3.0
"""The timeout for one namespace's secrets, after a request has gone unanswered: the store may be down."""
_ALL: Final = ""
"""In place of a namespace."""


class Examined(NamedTuple):
    scene: Scene
    workloads: Sequence[Workload]


class _Cluster:
    """Reads from the API server, and records what it cannot read."""

    def __init__(self, target: Target) -> None:
        self._user = target.user
        self.outage = "" if target.user else target.why_no_api_access()
        """Why no further request is made."""
        self.unread: dict[tuple[str, str], str] = {}
        """Why the request for a (kind, namespace) failed."""
        self._budget = Budget()

    def gaps(self) -> dict[tuple[str, str], str]:
        """Return why each (kind, namespace) is incomplete: its request failed, or its objects are too large."""
        return {(kind, namespace): why_left_out(namespace) for kind, namespace in self._budget.left_out} | self.unread

    def outages(self) -> list[str]:
        """Return why the API server has stopped answering, if it was asked at all."""
        return [self.outage] if self._user and self.outage else []

    def _read[Item](self, kind: str, namespace: str, request: Callable[[Api, str], Iterable[Item]]) -> list[Item]:
        """Return the results of a request, which gets the path of the list. Return none if it fails."""
        resource = _RESOURCES[kind]
        is_scoped = namespace and kind != "Namespace"
        path = resource.within(namespace) if is_scoped else resource.everywhere()
        try:
            if self._user and not self.outage:
                return list(request(self._user.api, path))
        except (UnavailableError, CredentialsError) as error:
            self.outage = str(error)
        except ForbiddenError:
            pass
        what = f"the namespace {namespace}" if kind == "Namespace" and namespace else resource.plural
        self.unread[kind, namespace] = (
            self.outage or f"you may not read {what}{f' in {namespace}' if is_scoped else ''}"
        )
        return []

    def objects(self, kinds: Iterable[str], namespaces: Collection[str], **query: str) -> list[Object]:
        return [
            each for kind in kinds for namespace in sorted(namespaces) for each in self._list(kind, namespace, query)
        ]

    def _list(self, kind: str, namespace: str, query: Mapping[str, str]) -> list[Object]:
        def request(api: Api, path: str) -> Iterator[Object]:
            for body in api.items(path, **query):
                source = summary.of(kind, body)
                if _matters(source) and self._fits(source):
                    yield source

        kept = self._read(kind, namespace, request)
        return [
            each for each in kept if kind not in _ALL_OR_NONE or (kind, each.namespace) not in self._budget.left_out
        ]

    def _fits(self, source: Object) -> bool:
        """Of a SafeSecret, only the name is kept."""
        return source.kind == "SafeSecret" or self._budget.admits(source.kind, source.namespace, source.body)

    def own_pods(self, namespace: str, selector: str) -> list[dict[str, Any]]:
        """List whole pods of the installation, which no team can change."""
        return self._read("Pod", namespace, lambda api, path: api.items(path, labelSelector=selector))

    def namespace_labels(self, namespace: str) -> dict[str, Mapping[str, str]]:
        found = self._read(
            "Namespace",
            namespace,
            lambda api, path: [api.get(kube_paths.below(path, namespace))] if namespace else api.items(path),
        )
        return {each["metadata"]["name"]: each["metadata"].get("labels") or {} for each in found if each}

    def scalers(self, namespaces: Collection[str]) -> list[Object]:
        """List KEDA's objects if it is installed. Otherwise a team would be told that it may not read them."""
        group = kube_paths.root(_KEDA["ScaledObject"].api_version)
        is_installed = namespaces and any(self._read("ScaledObject", _ALL, lambda api, _: [api.get(group)]))
        return self.objects(_KEDA, namespaces) if is_installed else []

    def first_store(self) -> str:
        found = self._read(
            MUTATING, _ALL, lambda api, path: (api.get(kube_paths.below(path, WEBHOOK)) or {}).get("webhooks", ())
        )
        return next((dig(hook, "clientConfig", "service", "namespace") or "" for hook in found), "")

    def secrets(self, namespace: str, replaced: Collection[str]) -> dict[str, LiveSecret]:
        """List Secrets as a table, which has no annotations: `kubectl apply` copies the values into one.

        Metadata is requested only for replaced Secrets, and only who wrote it and when is kept.
        """

        def request(api: Api, path: str) -> Iterator[tuple[str, LiveSecret]]:
            for row in api.rows(path, fieldSelector="type!=helm.sh/release.v1"):
                name = f"{namespace}/{row['Name']}"
                selector = kube_paths.by_name(row["Name"])
                found = api.items(path, NAMES_ONLY, fieldSelector=selector) if name in replaced else ()
                metadata: Mapping[str, Any] = next((each["metadata"] for each in found), {})
                yield name, LiveSecret(row["Data"], writer_of(metadata), written_ms(metadata))

        return dict(self._read("Secret", namespace, request))


def _matters(source: Object) -> bool:
    """Return whether a live object can cause a finding. A large cluster's other pods would fill the memory."""
    if source.kind == "Pod" and INJECTED in (source.body["metadata"].get("labels") or ()):
        return bool(Workload(source).referenced or any(launch_failures(source)))
    return source.kind != "Job" or _is_active_job(source.body)


def _is_active_job(job: Mapping[str, Any]) -> bool:
    """Return whether a Job may still create pods, and has no CronJob that stands for it."""
    reached = {each["type"] for each in dig(job, "status", "conditions") or () if each["status"] == "True"}
    return reached.isdisjoint({"Complete", "Failed"}) and restart.owner(job["metadata"])[0] != "CronJob"


def for_manifests(target: Target, objects: Sequence[Object], timeout: float) -> Examined:
    """Read the namespaces of the manifests' workloads. Raises ClientError if the API server or the store is down."""
    cluster = _Cluster(target)
    namespaces = {each.namespace for each in objects if each.template_path is not None}
    live = list(cluster.objects(_WORKLOADS, namespaces))
    scene = replace(_installation(cluster, target), manifests=objects, live=live)

    def stored(wanted: Collection[str]) -> _Stored:
        return _list_stored(target, wanted, timeout)

    examined = _complete(cluster, scene, namespaces, stored)
    if cluster.outages():
        raise ClientError(cluster.outage, code="unavailable", exit_code=3, hint="nothing was checked; try again")
    changes = renderings.changes(target, *examined, timeout)
    return examined._replace(scene=replace(admission.complete(target, *examined), changes=changes))


def for_cluster(target: Target, namespace: str, facts: Facts, timeout: float) -> Examined | Unknown:
    """Read the live workloads of one namespace, or of all. A user who may not list all gets their context's."""

    def stored(wanted: Collection[str]) -> _Stored:
        if not isinstance(facts.secrets, Unknown):
            return _by_namespace(facts.secrets)
        if not isinstance(facts.nodes, Unknown) and not node_statuses(facts):
            return dict.fromkeys(wanted, facts.secrets)
        try:
            return _list_stored(target, wanted, min(timeout, _RETRY_SECONDS) if facts.outages else timeout)
        except ClientError as error:
            return dict.fromkeys(wanted, Unknown.of(error))

    if isinstance(facts.installed, Unknown):
        return facts.installed
    cluster = _Cluster(target)
    for scope in [namespace] if namespace else [_ALL, target.default_namespace]:
        cluster.unread.clear()
        live = cluster.objects(_WORKLOADS, [scope])
        if len(cluster.unread) < len(_WORKLOADS):
            scene = replace(_installation(cluster, target), live=live, only_namespace=scope)
            return _complete(cluster, scene, [scope], stored)
    if cluster.outage:
        return Unknown(cluster.outage, unavailable=True)
    return Unknown(f"you may not list workloads in {scope}; name your namespace with -n")


def for_references(target: Target, namespace: str) -> Scene:
    """Read only a namespace's workloads and pods, which is enough to find the users of a Secret."""
    cluster = _Cluster(target)
    store = target.cluster.namespace
    live = cluster.objects([*_WORKLOADS, "Pod"], [namespace])
    return Scene(Destination(store), _injector_settings((), store), 0, live=live, unread=cluster.gaps())


def _complete(
    cluster: _Cluster, scene: Scene, scopes: Collection[str], stored: Callable[[Collection[str]], _Stored]
) -> Examined:
    """Add what the webhook's decisions depend on, and then what those decisions make relevant."""
    labels = {name: found for scope in scopes for name, found in cluster.namespace_labels(scope).items()}
    scene = replace(scene, live=[*scene.live, *cluster.objects(_SURROUNDINGS, scopes)], namespace_labels=labels)
    workloads = prediction.predict(scene)
    replaced = leftovers.replaced_secrets(workloads)
    referenced = {name for workload in workloads for name in workload.referenced}
    needed = {name for workload in workloads for name in supply.needs(workload)}
    scene = replace(scene, stored=stored(_namespaces(replaced | referenced | needed) | (set(scopes) - {_ALL})))
    starting = (workload for workload in workloads if not workload.is_ready)
    if any(supply.seems_to_get_nothing(scene, workload) for workload in starting):
        scene = replace(scene, other_grants=_other_grants(scene, stored))
    moving = _namespaces(replaced | {name for name in referenced if leftovers.is_stored(scene, name)})
    listed = moving | (_namespaces(referenced) if scene.manifests else set())
    secrets = {name: each for namespace in listed for name, each in cluster.secrets(namespace, replaced).items()}
    live = [*scene.live, *_pods(cluster, scene, moving), *cluster.scalers(_namespaces(replaced))]
    outages = [*cluster.outages(), *why_unavailable(scene.stored.values())]
    return Examined(replace(scene, live=live, live_secrets=secrets, unread=cluster.gaps(), outages=outages), workloads)


def _other_grants(scene: Scene, stored: Callable[[Collection[str]], _Stored]) -> list[str] | Unknown:
    """Return the grants of the secrets that the scene lacks. Failing to read them does not change the exit code."""
    try:
        lists = stored([_ALL])
    except ClientError as error:
        return Unknown.of(error)
    found: set[str] = set()
    for listed in lists.values():
        if isinstance(listed, Unknown):
            return listed
        for secret in listed.values():
            if not secret.deleted and scene.secret(secret.name) is None:
                found.update(secret.grants)
    return sorted(found)


def _pods(cluster: _Cluster, scene: Scene, moving: set[str]) -> list[Object]:
    """List the pods that may differ from a template or fail to start. Injected pods are many, and rarely do."""
    live = (Workload(each) for each in scene.live if each.template_path)
    unsettled = {
        each.source.namespace
        for each in live
        if (each.is_moved or ENTRYPOINT in each.annotations) and not each.is_ready
    }
    if scene.manifests or scene.only_namespace:
        unsettled |= moving
    return cluster.objects(["Pod"], unsettled) + cluster.objects(
        ["Pod"], moving - unsettled, labelSelector=kube_paths.without_label(INJECTED)
    )


def _namespaces(names: Iterable[str]) -> set[str]:
    return {name.partition("/")[0] for name in names}


def _installation(cluster: _Cluster, target: Target) -> Scene:
    """Describe the store and its webhook from their pods, which every user of `safe` may list."""
    namespace = target.cluster.namespace
    nodes, control = (cluster.own_pods(namespace, selector) for selector in (NODE_SELECTOR, CONTROL_SELECTOR))
    store = Destination(namespace, cluster.namespace_labels(namespace).get(namespace))
    if nodes:
        addresses = [each["ip"] for pod in nodes for each in dig(pod, "status", "podIPs") or ()]
        store = store._replace(labels=nodes[0]["metadata"]["labels"], addresses=addresses)
    cluster.unread.pop(("Namespace", namespace), "")  # reported only if a policy depends on its labels
    why_unread = cluster.unread.pop(("Pod", namespace), "")
    return Scene(
        store,
        _injector_settings(control, namespace),
        int(time.time() * 1000),
        first_store=cluster.first_store(),
        control=Unknown(why_unread) if why_unread else control,
    )


def _injector_settings(control: Sequence[Mapping[str, Any]], namespace: str) -> InjectorSettings:
    newest = max(control, key=lambda pod: pod["metadata"].get("creationTimestamp", ""), default=None)
    image, vault_json, pull_secrets = (
        commands.env_value({"template": newest}, name) if newest else ""
        for name in (manifests.SIDECAR, "SAFE_VAULT_JSON", "SAFE_SIDECAR_PULL_SECRETS")
    )
    return InjectorSettings(
        image,
        delivery_address(namespace),
        vault_json=vault_json == "true",
        custom_image=not is_release_sidecar(image),
        pull_secrets=tuple(pull_secrets.replace(",", " ").split()),
    )


def _by_namespace(secrets: Iterable[Secret]) -> dict[str, dict[str, Secret]]:
    grouped: dict[str, dict[str, Secret]] = {}
    for secret in secrets:
        grouped.setdefault(secret.name.partition("/")[0], {})[secret.name] = secret
    return grouped


def _list_stored(target: Target, namespaces: Collection[str], timeout: float) -> _Stored:
    """List the store's secrets of these namespaces. Raises ClientError, unless a list is only forbidden."""
    stored: dict[str, Mapping[str, Secret] | Unknown] = {}
    if isinstance(target.store, ClientError):
        raise target.store
    with Client(target.store, timeout) as client:
        for namespace in sorted(namespaces):
            try:
                pages = client.pages(queries.ListQuery(namespace=namespace, limit=500))
                stored[namespace] = {secret.name: secret for page in pages for secret in page.data.secrets}
            except ClientError as error:
                if error.code != "forbidden":
                    raise
                stored[namespace] = Unknown(error.message, error.hint, refused=True)
    return stored
