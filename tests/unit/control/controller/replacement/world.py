"""An in-memory cluster for the real Replacer. It models the StatefulSet controller, PVC protection, kubelets, a
scheduler that picks the worst allowed node, and the store's quorum, and enforces the manifests' RBAC.
"""

import contextlib
import copy
import datetime
import itertools
from typing import Any

from msgspec.structs import replace

from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.control.controller.replacement.act import Replacer
from raftsafe.control.controller.replacement.decide import manually
from raftsafe.control.controller.replacement.report import Replacements
from raftsafe.install import installation, manifests
from raftsafe.kube import scheduling
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.api.answers_cluster import Sized, Status

from .....fakes.answers import made
from .....fakes.apiserver import parse_path
from .....fakes.cluster import Cluster, matching, merge, selected

WAIT = 900.0
HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
DOCUMENTS = manifests.load()
RIGHTS = Cluster([each for each in DOCUMENTS if "Role" in each["kind"]])
(OWNER,) = (each for each in DOCUMENTS if each["kind"] == "StatefulSet")
EMPTY = made(Status)


class Crash(Exception):
    """The process ends before a request."""


def stamp(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def only(key: str, *values: str) -> dict[str, Any]:
    return {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}]}


class World:
    """`volumes`: local, zonal, network or none. Member N begins on machine mN; machines are in the zones z0 and z1 by
    turns, unless `zones` has a letter for each, or "-" for no label. `dead`: machines that run nothing, with the time
    at which they stopped."""

    def __init__(self, members: int = 3, machines: int = 4, volumes: str = "local", zones: str = "") -> None:
        self.now, self.volumes, self._serial = 1_800_000_000.0, volumes, itertools.count(1)
        self.objects: dict[str, dict[str, Any]] = {}
        self.dead: dict[str, float] = {}
        self.deleted: list[str] = []
        self.stale_scheduler = False
        """It still sees the old, bound PVC, so it assigns a pod without having the new one bound."""
        self.requests_left: float = float("inf")
        self.index, self.size, self.commits = 1, members, True
        self.written: tuple[float, set[str]] = (0.0, set())
        self.owner = self.add("statefulsets", "safe", spec=copy.deepcopy(OWNER["spec"]), status={})
        self.owner["spec"]["replicas"] = members
        self.template = self.owner["spec"]["template"]["spec"]
        if volumes == "none":
            del self.owner["spec"]["volumeClaimTemplates"]
        default = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        self.storage = self.add(
            "storageclasses", "disks", default, provisioner="disks.example", volumeBindingMode="WaitForFirstConsumer"
        )
        for number, zone in enumerate(zones or [f"z{number % 2}" for number in range(machines)]):
            self.add_machine(f"m{number}", zone)
        for number, name in enumerate(self.names):
            self._create(name)
            self._bind(name, f"m{number}")
        self.voters = {name: self.disk(name) for name in self.names}
        self.kubernetes()

    # -- objects -----------------------------------------------------------------------------------------------------
    def add(self, plural: str, name: str, about: dict[str, Any] | None = None, **parts: Any) -> dict[str, Any]:
        metadata = {"name": name, "namespace": "raftsafe", "uid": f"u{next(self._serial)}", "resourceVersion": "1"}
        metadata |= {"creationTimestamp": stamp(self.now), "labels": {}, **(about or {})}
        self.objects.setdefault(plural, {})[name] = document = {"metadata": metadata, **parts}
        return document

    def all(self, plural: str) -> dict[str, Any]:
        return self.objects.setdefault(plural, {})

    def add_machine(self, name: str, zone: str) -> None:
        room = {"cpu": "2", "memory": "4Gi", "pods": "110"}
        labels = {HOST: name} if zone == "-" else {HOST: name, ZONE: zone}
        self.add("nodes", name, {"labels": labels}, spec={"taints": []}, status={"allocatable": room})
        self.on(name)

    @property
    def names(self) -> tuple[str, ...]:
        return installation.pod_names(self.owner["spec"]["replicas"])

    def machine(self, name: str) -> str:
        return self.all("pods").get(name, {"spec": {}})["spec"].get("nodeName", "")

    def zone(self, machine: str) -> str:
        return self.all("nodes").get(machine, {"metadata": {"labels": {}}})["metadata"]["labels"].get(ZONE, "")

    def claim(self, name: str) -> Any:
        return self.all("persistentvolumeclaims").get(f"data-{name}")

    def disk(self, name: str) -> str:
        holder = self.all("pods").get(name) if self.volumes == "none" else self.claim(name)
        return holder["metadata"]["uid"] if holder else ""

    def note(self, name: str) -> str:
        return self.all("configmaps").get(installation.REPLACEMENT, {"data": {}})["data"].get(name, "")

    # -- what happens to machines ------------------------------------------------------------------------------------
    def ready(self, machine: str, status: str) -> None:
        condition = {"type": "Ready", "status": status, "lastTransitionTime": stamp(self.now)}
        self.all("nodes")[machine]["status"]["conditions"] = [condition]

    def off(self, machine: str) -> None:
        self.dead[machine] = self.now
        self.ready(machine, "Unknown")

    def on(self, machine: str) -> None:
        self.dead.pop(machine, None)
        spec = self.all("nodes")[machine]["spec"]
        spec["taints"] = [each for each in spec["taints"] if each["key"] != scheduling.OUT_OF_SERVICE]
        self.ready(machine, "True")

    def taint(self, machine: str, key: str, effect: str = "NoSchedule") -> None:
        self.all("nodes")[machine]["spec"]["taints"].append(
            {"key": key, "effect": effect, "timeAdded": stamp(self.now)}
        )

    def cordon(self, machine: str) -> None:
        self.all("nodes")[machine]["spec"]["unschedulable"] = True
        self.taint(machine, "node.kubernetes.io/unschedulable")

    def uncordon(self, machine: str) -> None:
        spec = self.all("nodes")[machine]["spec"]
        spec["unschedulable"] = False
        spec["taints"] = [each for each in spec["taints"] if each["key"] != "node.kubernetes.io/unschedulable"]

    def drain(self, machine: str) -> None:
        self.cordon(machine)
        for name in self.names:
            if self.machine(name) == machine:
                self.all("pods")[name]["metadata"]["deletionTimestamp"] = stamp(self.now + 30)
        self.kubernetes()

    # -- Kubernetes --------------------------------------------------------------------------------------------------
    def kubernetes(self, *, stale_cache: bool = False) -> None:
        """One round of its controllers. `stale_cache`: the StatefulSet's does not see that a claim is terminating."""
        pods = self.all("pods")
        for name in self.names:
            stopped = name in pods and "deletionTimestamp" in pods[name]["metadata"]
            if stopped and self.machine(name) not in self.dead:
                del pods[name]
            claim = self.claim(name)
            terminating = claim is not None and "deletionTimestamp" in claim["metadata"]
            if name not in pods and (stale_cache or not terminating):
                self._create(name)
            if terminating and not self.machine(name):
                del self.all("persistentvolumeclaims")[f"data-{name}"]
            elif name in pods and not self.machine(name) and self._scheduler_sees_claim(name):
                self._schedule(name)
        if self.has_majority():
            self.voters = {name: self.disk(name) if self.runs(name) else self.voters.get(name) for name in self.names}
        for name, pod in pods.items():
            ready = self.has_majority() and name in self.up() and self.is_ready(self.machine(name))
            pod["status"] = {"conditions": [{"type": "Ready", "status": str(ready)}]}

    def is_ready(self, machine: str) -> bool:
        return (
            machine in self.all("nodes") and self.all("nodes")[machine]["status"]["conditions"][0]["status"] == "True"
        )

    def _create(self, name: str) -> None:
        if self.volumes != "none" and self.claim(name) is None:
            self.add("persistentvolumeclaims", f"data-{name}", spec={})
        self.add("pods", name, {"labels": dict(installation.NODE_LABELS)}, spec={"containers": []})

    def _scheduler_sees_claim(self, name: str) -> bool:
        return bool(self.claim(name)) or self.volumes == "none" or self.stale_scheduler

    def _schedule(self, name: str) -> None:
        volume = self.all("persistentvolumes").get((self.claim(name) or {"spec": {}})["spec"].get("volumeName"))
        able = [
            machine
            for machine, node in self.all("nodes").items()
            if self.is_ready(machine) and not node["spec"]["taints"] and self.allows(name, machine)
            if volume is None or volume["at"] in (None, machine, self.zone(machine))
        ]
        if able:
            self._bind(name, max(able, key=self._crowding))

    def _crowding(self, machine: str) -> tuple[int, int]:
        placed = [each for each in map(self.machine, self.names) if each]
        return machine in placed, sum(self.zone(each) == self.zone(machine) for each in placed)

    def allows(self, name: str, machine: str) -> bool:
        """Check the template's required anti-affinity and spread, without the product's code for that."""

        def domain(of: str, key: str) -> str | None:
            return self.all("nodes")[of]["metadata"]["labels"].get(key) if of in self.all("nodes") else None

        def matching(rule: dict[str, Any]) -> list[Any]:
            labels = rule["labelSelector"]["matchLabels"].items()
            pods = (pod for other, pod in self.all("pods").items() if other != name and self.machine(other))
            return [pod for pod in pods if labels <= pod["metadata"]["labels"].items()]

        for term in self.template["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]:
            key = term["topologyKey"]
            if domain(machine, key) in {domain(pod["spec"]["nodeName"], key) for pod in matching(term)} - {None}:
                return False
        for rule in self.template["topologySpreadConstraints"]:
            if rule["whenUnsatisfiable"] == "DoNotSchedule":
                key = rule["topologyKey"]
                pods = [pod for pod in matching(rule) if "deletionTimestamp" not in pod["metadata"]]
                used = [domain(pod["spec"]["nodeName"], key) for pod in pods]
                counts = {each: used.count(each) for each in {domain(m, key) for m in self.all("nodes")} - {None}}
                if (
                    domain(machine, key) is None
                    or counts[domain(machine, key)] - min(counts.values()) >= rule["maxSkew"]
                ):
                    return False
        return True

    def _bind(self, name: str, machine: str) -> None:
        self.all("pods")[name]["spec"]["nodeName"] = machine
        if (claim := self.claim(name)) and not claim["spec"] and not self.stale_scheduler:
            zone = self.zone(machine)
            key, at = {"local": (HOST, machine), "zonal": (ZONE, zone)}.get(self.volumes, ("", None))
            claim["spec"]["volumeName"] = volume = f"pv-{claim['metadata']['uid']}"
            self.add(
                "persistentvolumes", volume, spec={"nodeAffinity": {"required": only(key, at)}} if at else {}, at=at
            )

    # -- the store, as Store has it ----------------------------------------------------------------------------------
    def runs(self, name: str) -> bool:
        return bool(self.machine(name)) and self.machine(name) not in self.dead and self.has_volume(name)

    def has_volume(self, name: str) -> bool:
        return self.volumes == "none" or bool((self.claim(name) or {}).get("spec"))

    def up(self) -> list[str]:
        return [name for name, disk in self.voters.items() if self.runs(name) and disk == self.disk(name)]

    def has_majority(self) -> bool:
        return 2 * len(self.up()) > len(self.voters)

    def statuses(self, names: list[str]) -> dict[str, Any]:
        up, quorum = self.up(), self.has_majority()
        shared = {"term": 1, "quorum": quorum, "disk_ok": True, "applied": self.index, "size": self.size}
        shared |= {"leader": up[0] if quorum else None}
        shared |= {"voters": list(self.voters), "learners": [], "connected": list(filter(self.runs, self.names))}
        states = dict.fromkeys(up, "follower") | dict.fromkeys(up[:1] if quorum else (), "leader")
        return {
            name: replace(EMPTY, name=name, state=states.get(name, "blank"), **shared)
            for name in names
            if self.runs(name)
        }

    def send_to(self, node: str, route: Any, body: Any) -> Any:
        assert body.size == self.size
        if not (self.commits and self.has_majority()):
            raise ClientError("no quorum", code="no_quorum", exit_code=UNAVAILABLE)
        self.index += 1
        self.written = self.now, set(self.up())
        return Sized(size=self.size, index=self.index)

    # -- the API server, as Api has it -------------------------------------------------------------------------------
    def _request(self, verb: str, path: str) -> tuple[dict[str, Any], str, str]:
        self.requests_left -= 1
        if self.requests_left < 0:
            raise Crash
        group, namespace, plural, name, part = parse_path(path)
        resource = f"{plural}/{part}" if part else plural
        if not RIGHTS.allowed("raftsafe/safe-control", verb, group, resource, namespace, name):
            raise ForbiddenError(f"{verb} {path}")
        return self.all(plural), plural, name

    def get(self, path: str) -> Any:
        objects, _, name = self._request("get", path)
        found = objects.get(name)
        return found if found is self.owner else copy.deepcopy(found)

    def items(self, path: str, labelSelector: str = "", fieldSelector: str = "") -> Any:
        found = self._request("list", path)[0].values()
        return copy.deepcopy(
            [each for each in found if selected(each, labelSelector) and matching(each, fieldSelector)]
        )

    def create(self, path: str, body: Any) -> Any:
        objects, plural, _ = self._request("create", path)
        name, parts = body["metadata"]["name"], {key: part for key, part in body.items() if key != "metadata"}
        return None if name in objects else self.add(plural, name, body["metadata"], **parts)

    def replace(self, path: str, body: Any) -> Any:
        objects, _, name = self._request("update", path)
        if objects[name]["metadata"]["resourceVersion"] != body["metadata"]["resourceVersion"]:
            return None
        objects[name] = merge(body, {"metadata": {"resourceVersion": str(next(self._serial))}})
        return objects[name]

    def patch(self, path: str, body: Any) -> Any:
        objects, _, name = self._request("patch", path)
        if name in objects:
            objects[name] = merge(objects[name], body)
        return objects.get(name)

    def delete(self, path: str, grace: int | None = None, uid: str = "") -> bool:
        objects, plural, name = self._request("delete", path)
        assert uid, f"{path} is deleted without a precondition"
        if name not in objects or objects[name]["metadata"]["uid"] != uid:
            return False
        self.deleting(name, grace)
        self.deleted.append(name)
        if plural == "pods" and (grace == 0 or not self.machine(name)):
            del objects[name]
        else:
            objects[name]["metadata"].setdefault("deletionTimestamp", stamp(self.now + 30))
        return True

    def deleting(self, name: str, grace: int | None) -> None:
        """For a test that judges each deletion."""

    # -- who acts ----------------------------------------------------------------------------------------------------
    def replacer(self) -> Replacer:
        return Replacer(self, self, "raftsafe", lambda: self.now)

    def control(self, after: float | None = WAIT, crash_after: float = float("inf")) -> None:
        """One pass of a safe-control that has just started."""
        self.requests_left = crash_after
        with contextlib.suppress(Crash):
            Replacements(self, self.replacer(), after).look()
        self.requests_left = float("inf")

    def command(self, name: str) -> Any:
        """One pass of `safe replace`; its last decision."""
        return [decision for _, decision in self.replacer().steps(lambda facts: manually(facts, name, self.now))][-1]

    def run(self, seconds: float = WAIT, rounds: int = 5, after: float | None = WAIT) -> None:
        """safe-control looks, so much time passes, and it and Kubernetes take turns."""
        self.kubernetes()
        self.control(after)
        self.now += seconds
        for _ in range(rounds):
            self.control(after)
            self.kubernetes()
            self.now += 3
