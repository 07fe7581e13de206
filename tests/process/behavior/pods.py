"""Generates pods, and the LimitRanges and ResourceQuotas of their namespaces.

Amounts are integers in millicores or MiB. A quota has the room that the pods need without a sidecar, and a little more.
"""

import itertools
import json
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from ...model.pods import cases as annotated

Document = dict[str, Any]

UNITS: Final = {"cpu": "m", "memory": "Mi", "ephemeral-storage": "Mi"}
KINDS: Final = ("requests", "limits")
MODES: Final = ("native", "classic", "init")
SPARE: Final = (0, 1, 4, 5, 20, 32, 40, 63, 64, 100, 150, 250)
"""The room for a sidecar: around its default and its smallest amounts."""
WISHES: Final = ("limits.memory=64Mi", "limits.cpu=0", "requests.cpu=100m,limits.cpu=100m", "requests.memory=256Mi")
CLASS: Final = "special"
"""The name of a PriorityClass, and of a RuntimeClass with OVERHEAD."""
OVERHEAD: Final = {"cpu": 20, "memory": 20}
SCOPES: Final = (
    *({"scopes": [name]} for name in ("NotBestEffort", "NotTerminating", "Terminating")),
    {"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": [CLASS]}]}},
)


@dataclass(frozen=True)
class Case:
    """One pod in a namespace. `group` names its kind in the report."""

    group: str
    pod: Document
    policies: tuple[Document, ...] = ()
    """The status of a ResourceQuota says what other pods use."""
    replicas: int = 1

    def __str__(self) -> str:
        lines = [f"pod: {json.dumps(self.pod)}"]
        lines += (f"{each['kind']}: {json.dumps(each['spec'] | each.get('status', {}))}" for each in self.policies)
        return "\n".join(lines + [f"replicas: {self.replicas}"] * (self.replicas > 1))


def cases(seed: int, count: int) -> Iterator[Case]:
    """Yield the fixed cases, and then random ones in proportion to `count`."""
    yield from _with_our_names()
    yield from _with_replaced_secrets()
    yield from _under_one_quota()
    yield from _under_a_quota_with_a_scope()
    yield from _under_a_minimum_and_a_quota()
    dice = random.Random(seed)
    for _ in range(count):
        yield _under_random_policies(dice)
        yield _with_random_annotations(dice)


# -- fixed cases -----------------------------------------------------------------------------------------------------
def _with_our_names() -> Iterator[Case]:
    places = [("initContainers", {}), ("initContainers", {"restartPolicy": "Always"}), ("containers", {})]
    for name, (place, more), mode in itertools.product(("raftsafe-init", "raftsafe-sidecar"), places, MODES):
        spec = {"containers": [_container("web")]}
        spec.setdefault(place, []).append(_container(name) | more)
        yield Case(f"its own container is named {name}", _pod(spec, mode=mode, secrets="db"))
        if mode == "native":
            size = {"limits": quantities({"cpu": 100})}
            sized = {key: [each | {"resources": size} for each in containers] for key, containers in spec.items()}
            quota = _quota({"limits.cpu": _need(sized, "limits", "cpu")}, 1500)
            yield Case(f"its own container is named {name}, in a full quota", _pod(sized), (quota,))


def _with_replaced_secrets() -> Iterator[Case]:
    uses = [
        {"env": [{"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}]},
        {"envFrom": [{"secretRef": {"name": "db"}}]},
        {"volumeMounts": [{"name": "db", "mountPath": "/db"}]},
        {"volumeMounts": [{"name": "db", "mountPath": "/password", "subPath": "password"}]},
    ]
    for use, mode in itertools.product(uses, MODES):
        setup, web = (_container(name) | {"command": [name]} | use for name in ("setup", "web"))
        volumes = [{"name": "db", "secret": {"secretName": "db"}}] if "volumeMounts" in use else []
        spec = {"initContainers": [setup], "containers": [web], "volumes": volumes}
        yield Case("a replaced Secret", _pod(spec, mode=mode, **{"replace-secrets": "db"}))


def _under_one_quota() -> Iterator[Case]:
    for resource, kind, spare in itertools.product(UNITS, KINDS, (0, 4, 100)):
        group = f"a nearly full quota on {kind}.{resource}"
        request, limit = quantities({resource: 200}), quantities({resource: 500})
        sizes = [{"requests": request, "limits": limit}, *([{"requests": request}] if kind == "requests" else [])]
        specs = [{"containers": [_container("web", size)]} for size in sizes]
        if resource != "ephemeral-storage":
            specs.append({"containers": [_container("web")], "resources": sizes[0]})
        room = {f"{kind}.{resource}": _need(specs[0], kind, resource) + spare}
        for pod in (*map(_pod, specs), _pod(specs[0], mode="classic")):
            yield Case(group, pod, (_quota(room, 1500),))
        room = {key: 3 * amount for key, amount in room.items()}
        yield Case(f"replicas that fill a quota on {kind}.{resource}", _pod(specs[0]), (_quota(room, 0),), replicas=3)
    for scope, left in itertools.product(("BestEffort", "NotBestEffort"), (0, 1)):
        quota = _quota({"pods": left}, 2, {"scopes": [scope]})
        yield Case(f"a quota on {scope} pods", _pod({"containers": [_container("web")]}), (quota,))


def _under_a_quota_with_a_scope() -> Iterator[Case]:
    """The ratio forbids a sidecar without a limit, so one that yielded would get too little memory."""
    ratio = {"type": "Container", "default": quantities({"memory": 500}), "maxLimitRequestRatio": {"memory": "2"}}
    pod = _pod({"containers": [_container("web", {"limits": quantities({"memory": 500})})]})
    for scope in SCOPES:
        policies = {"kind": "LimitRange", "spec": {"limits": [ratio]}}, _quota({"limits.memory": 504}, 1500, scope)
        yield Case("a nearly full quota with a scope", pod, policies)


def _under_a_minimum_and_a_quota() -> Iterator[Case]:
    """No sidecar can take nothing here, so a first one that takes more than it used to leaves the last no room."""
    for resource, kind in itertools.product(UNITS, KINDS):
        pod = _pod({"containers": [_container("web", {"limits": quantities({resource: 100})})]})
        minimum = {"kind": "LimitRange", "spec": {"limits": [{"type": "Container", "min": quantities({resource: 10})}]}}
        for spare in (20, 100):
            quota = _quota({f"{kind}.{resource}": 2 * (100 + spare)}, 0)
            yield Case("replicas under a LimitRange's minimum and a quota", pod, (minimum, quota), replicas=2)


# -- random cases ----------------------------------------------------------------------------------------------------
def _under_random_policies(dice: random.Random) -> Case:
    resources = dice.sample(list(UNITS), dice.randint(1, 3))
    spec, replicas = _random_spec(dice, resources), dice.choice((1, 1, 1, 1, 3))
    policies = [_random_limit_range(dice, spec, resources)] if dice.random() < 0.4 else []
    for _ in range(dice.choice((1, 1, 2))):
        keys = [(kind, resource) for kind in KINDS for resource in resources if _need(spec, kind, resource)]
        chosen = dice.sample(keys, min(len(keys), dice.randint(1, 3)))
        room = {".".join(key): replicas * (_charge(spec, *key) + dice.choice(SPARE)) for key in chosen}
        if dice.random() < 0.2:  # the bare name of a resource means its requests
            room = {key.removeprefix("requests."): amount for key, amount in room.items()}
        # Kubernetes allows no scope for ephemeral storage.
        has_scope = "ephemeral-storage" not in str(room) and dice.random() < 0.4
        policies.append(_quota(room, dice.choice((0, 1500, 1500)), dice.choice(SCOPES) if has_scope else None))
    wish = {"resources": dice.choice(WISHES)} if dice.random() < 0.2 else {}
    pod = _pod(spec, mode=dice.choice(("native", *MODES)), **wish)
    return Case("random LimitRanges and quotas", pod, tuple(policies), replicas)


def _random_spec(dice: random.Random, resources: list[str]) -> Document:
    kinds, has_equal_amounts = dice.choice((KINDS, KINDS, KINDS, ["requests"], ["limits"])), dice.random() < 0.3

    def container(name: str) -> Document:
        limits = {resource: dice.choice((50, 200, 500)) for resource in resources}
        requests = {resource: amount // (1 if has_equal_amounts else 2) for resource, amount in limits.items()}
        size = {"requests": quantities(requests), "limits": quantities(limits)}
        return _container(name, {kind: size[kind] for kind in kinds})

    spec: Document = {"containers": [container(name) for name in ("web", "side")[: dice.choice((1, 1, 2))]]}
    if dice.random() < 0.3:
        spec["initContainers"] = [container("setup") | dice.choice(({}, {"restartPolicy": "Always"}))]
    shared = [resource for resource in resources if resource != "ephemeral-storage"]
    if shared and dice.random() < 0.3:
        totals = {each: max(_need(spec, kind, each) for kind in KINDS) + dice.choice(SPARE) for each in shared}
        spec["resources"] = {kind: quantities(totals) for kind in dice.choice((KINDS, ["requests"], ["limits"]))}
        if dice.random() < 0.5:
            spec["containers"] = [_container("web")]
    for key, value in (("activeDeadlineSeconds", 60), ("priorityClassName", CLASS), ("runtimeClassName", CLASS)):
        if dice.random() < 0.2:
            spec[key] = value
    return spec


def _random_limit_range(dice: random.Random, spec: Document, resources: list[str]) -> Document:
    resource = dice.choice(resources)
    total = max(_need(spec, kind, resource) for kind in KINDS)
    choices = [
        ("Container", "min", dice.choice((10, 25))),
        ("Container", "max", 500),
        ("Container", "default", dice.choice((20, 500))),
        ("Container", "defaultRequest", 20),
        ("Pod", "max", total + dice.choice(SPARE)),
    ]
    limit_type, key, amount = dice.choice(choices)
    item = {"type": limit_type, key: quantities({resource: amount})}
    if dice.random() < 0.25:
        item["maxLimitRequestRatio"] = {resource: "2"}
    return {"kind": "LimitRange", "spec": {"limits": [item]}}


def _with_random_annotations(dice: random.Random) -> Case:
    """Complete a pod of the model, so that an API server accepts it."""
    pod = annotated.case(dice.getrandbits(32)).pod()
    pod["metadata"]["ownerReferences"][0] |= {"apiVersion": "apps/v1", "uid": "1"}
    del pod["metadata"]["name"]
    pod["spec"]["containers"] = [_container(each["name"]) | each for each in pod["spec"]["containers"]]
    return Case("random annotations", pod)


# -- objects and amounts ---------------------------------------------------------------------------------------------
def _pod(spec: Document, **annotations: str) -> Document:
    annotations = {f"raftsafe.io/{key}": text for key, text in {"inject": "true", **annotations}.items()}
    return {"metadata": {"annotations": annotations}, "spec": spec}


def _container(name: str, resources: Document | None = None) -> Document:
    """The image identifies it, even if the webhook renames it."""
    return {"name": name, "image": f"own/{name}", **({"resources": resources} if resources else {})}


def _quota(room: dict[str, int], used: int, scope: Document | None = None) -> Document:
    hard = quantities({key: used + amount for key, amount in room.items()})
    status = {"hard": hard, "used": quantities(dict.fromkeys(room, used))}
    return {"kind": "ResourceQuota", "spec": {"hard": hard, **(scope or {})}, "status": status}


def quantities(amounts: dict[str, int]) -> dict[str, str]:
    return {key: f"{amount}{UNITS.get(key.rpartition('.')[2], '')}" for key, amount in amounts.items()}


def _need(spec: Document, kind: str, resource: str) -> int:
    """Return what the pod needs without a sidecar. This only chooses tight inputs; the API server gives the verdict."""

    def declared(owner: Document) -> int:
        size = owner.get("resources", {})
        return int(size.get(kind, size.get("limits", {})).get(resource, "0").rstrip("mMi"))

    inits = spec.get("initContainers", ())
    running = sum(map(declared, [*spec["containers"], *(each for each in inits if "restartPolicy" in each)]))
    return declared(spec) or max([running, *map(declared, inits)])


def _charge(spec: Document, kind: str, resource: str) -> int:
    return _need(spec, kind, resource) + (OVERHEAD.get(resource, 0) if "runtimeClassName" in spec else 0)
