"""Describes the state of a cluster as text, for debugging a failure. It never includes a Secret."""

from collections.abc import Callable, Iterator
from typing import Any, Final

import yaml

from raftsafe.kube import pod_status
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError

Document = dict[str, Any]

LINES: Final = "150"
"""Of each container's log, from its end."""
EVENTS: Final = 150
"""The newest of a namespace."""
SETS: Final = ("apps/v1:statefulsets", "apps/v1:deployments", "apps/v1:replicasets", "batch/v1:jobs")


def everything(api: Api, namespaces: list[str]) -> str:
    """Machines, storage, then each namespace: sets, pods, events, logs of all containers with those before."""
    out: list[str] = []
    parts: list[tuple[str, Callable[[], Iterator[str]]]] = [
        ("machines", lambda: machines(api)),
        ("storage", lambda: storage(api)),
        ("pods of kube-system", lambda: brief(api, "kube-system")),
        ("webhook", lambda: webhook(api)),
    ]
    for each in namespaces:
        parts += [
            (f"{each}: sets", lambda each=each: sets(api, each)),
            (f"{each}: pods", lambda each=each: pods(api, each)),
        ]
    parts += [(f"{each}: events", lambda each=each: events(api, each)) for each in (*namespaces, "default")]
    parts += [(f"{each}: logs", lambda each=each: logs(api, each)) for each in namespaces]
    for title, part in parts:
        out.append(f"\n=== {title}")
        try:
            out += part()
        except (UnavailableError, ForbiddenError, LookupError, TypeError) as error:
            out.append(f"cannot be shown: {type(error).__name__}: {error}")
    return "\n".join(out)


def machines(api: Api) -> Iterator[str]:
    for node in api.items("/api/v1/nodes"):
        status, spec = node["status"], node["spec"]
        yield f"{node['metadata']['name']}: {status.get('nodeInfo')}"
        yield f"  takes {status.get('allocatable')}, taints {spec.get('taints')}"
        yield from (f"  {each['type']} {each['status']}: {each.get('message')}" for each in status["conditions"])


def storage(api: Api) -> Iterator[str]:
    for each in api.items("/apis/storage.k8s.io/v1/storageclasses"):
        yield f"class {each['metadata']['name']}: {each['provisioner']}, {each.get('volumeBindingMode')}"
    for each in api.items("/api/v1/persistentvolumes"):
        claim, spec = each["spec"].get("claimRef") or {}, dict(each["spec"])
        spec.pop("claimRef", None)
        yield f"volume {each['metadata']['name']}: {(each.get('status') or {}).get('phase')}, {claim.get('name')}: {spec}"
    for each in api.items("/api/v1/persistentvolumeclaims"):
        name = f"{each['metadata']['namespace']}/{each['metadata']['name']}"
        yield f"claim {name}: {(each.get('status') or {}).get('phase')}, {each['spec']}"


def brief(api: Api, namespace: str) -> Iterator[str]:
    for pod in api.items(f"/api/v1/namespaces/{namespace}/pods"):
        ready = "ready" if pod_status.is_serving(pod) else "not ready"
        yield f"{pod['metadata']['name']}: {ready}, started again {pod_status.restarts(pod)} {pod_status.problem(pod)}"


def webhook(api: Api) -> Iterator[str]:
    found = api.get("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/raftsafe")
    for each in (found or {}).get("webhooks") or ():
        yield f"{each['name']}: caBundle {'set' if each['clientConfig'].get('caBundle') else 'missing'}"


def sets(api: Api, namespace: str) -> Iterator[str]:
    for kind in SETS:
        group, _, plural = kind.partition(":")
        for each in api.items(f"/apis/{group}/namespaces/{namespace}/{plural}"):
            yield f"{plural} {each['metadata']['name']}: {each.get('status')}"


def pods(api: Api, namespace: str) -> Iterator[str]:
    for each in api.items(f"/api/v1/namespaces/{namespace}/pods"):
        yield f"{each['metadata']['name']}:\n{yaml.safe_dump(each.get('status'))}"


def when(event: Document) -> str:
    return str(event.get("lastTimestamp") or event.get("eventTime") or event["metadata"].get("creationTimestamp"))


def events(api: Api, namespace: str) -> Iterator[str]:
    for each in sorted(api.items(f"/api/v1/namespaces/{namespace}/events"), key=when)[-EVENTS:]:
        about = each.get("involvedObject") or {}
        count = each.get("count") or (each.get("series") or {}).get("count") or 1
        yield f"{when(each)} {about.get('kind')} {about.get('name')}: {each.get('reason')} x{count}: {each.get('message')}"


def logs(api: Api, namespace: str) -> Iterator[str]:
    """A container that was started again has said before why."""
    for pod in api.items(f"/api/v1/namespaces/{namespace}/pods"):
        name, again = pod["metadata"]["name"], pod_status.restarts(pod)
        for container in (*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]):
            for previous in ("true", "false") if again.get(container["name"]) else ("false",):
                query = {"container": container["name"], "tailLines": LINES, "previous": previous}
                yield f"--- {name} {container['name']}{' before it was started again' if previous == 'true' else ''}"
                try:
                    yield api.text(f"/api/v1/namespaces/{namespace}/pods/{name}/log", **query)
                except (UnavailableError, ForbiddenError) as error:
                    yield f"cannot be read: {error}"
