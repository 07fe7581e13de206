"""A store with pods as Kubernetes lists them: real drivers, observer, census and subscribers, and a fake API server."""

import asyncio
import dataclasses
import itertools
import json
import re
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import Any

from raftsafe.node.api import views
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, CanaryDriver
from raftsafe.node.canaries.observer import PodObserver
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.delivery.subscriber import Subscriber, Subscription
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.store import commands as c
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import names

from .world import NAME, NODES, World

PROBE = {"periodSeconds": 1}


def timestamp(seconds: float) -> str:
    return datetime.fromtimestamp(int(seconds), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class Pod:
    """A Pod object, and its sidecar once it has started."""

    def __init__(self, cluster: Cluster, name: str, account: str, kind: str, restart: bool, probe: Any) -> None:
        self.cluster, self.name, self.account, self.restart = cluster, name, account, restart
        self.uid, self.node = f"uid-{next(cluster.uids)}", NODES[len(cluster.listed) % len(NODES)]
        self.sidecar: Subscriber | None = None
        self.report: dict[str, Any] = {}
        self.versions: list[int] = []
        owner = name.rpartition("-")[0] + ("-5d8f" if kind == "ReplicaSet" else "")
        env = [{"name": "SAFE_TARGET", "value": "/s"}, {"name": "SAFE_NOTIFY", "value": "restart" if restart else ""}]
        self.container: dict[str, Any] = {"name": "app", "restartCount": 0, "ready": False, "state": {"waiting": {}}}
        self.condition = {"type": "Ready", "status": "False", "lastTransitionTime": timestamp(cluster.now)}
        self.object: dict[str, Any] = {
            "metadata": {
                "namespace": "shop",
                "name": name,
                "uid": self.uid,
                "creationTimestamp": timestamp(cluster.now),
                "labels": {"pod-template-hash": "5d8f"},
                "ownerReferences": [{"controller": True, "kind": kind, "name": owner}] if kind else [],
            },
            "spec": {
                "serviceAccountName": account,
                "initContainers": [{"name": "safe", "restartPolicy": "Always", "env": env}],
                "containers": [{"name": "app", "readinessProbe": probe}],
            },
            "status": {"conditions": [self.condition], "containerStatuses": [self.container]},
        }

    def start(self, ready: bool = True, tries: bool = True, notify: str = "http", verifies: bool = False) -> Pod:
        self.object["spec"]["nodeName"] = "worker"
        namespace = self.object["metadata"]["namespace"]
        want = frozenset({NAME, *self.cluster.other_secrets})
        asked = Subscription(namespace, self.account, self.name, self.uid, want=want, pod_uid=self.uid)
        asked = dataclasses.replace(asked, notify_kind="restart" if self.restart else notify, verifies=verifies)
        if self.restart:
            asked = dataclasses.replace(asked, pinned=frozenset(names.ALL_PINNED), tries_at_startup=tries)
        self.sidecar = Subscriber(1, dataclasses.replace(asked, is_new=True), {}, 1, False)
        self.receipt()
        self.container["state"] = {"running": {"startedAt": timestamp(self.cluster.now)}}
        if ready:
            self.set_ready(True)
        return self

    def receipt(self) -> Receipt:
        sidecar, record, wall_ms = self.sidecar, self.cluster.record, int(self.cluster.now * 1000)
        assert sidecar is not None
        version = max(sidecar.version_due(record, wall_ms).version, sidecar.versions.get(NAME, 0))
        if version not in self.versions:
            self.versions.append(version)
        others = [self.cluster.store.get(name) for name in self.cluster.other_secrets]
        other_versions = {other.name: sidecar.version_due(other, wall_ms).version for other in others}
        sidecar.versions = sidecar.placed = {NAME: version, **other_versions}
        index = max(each.index for each in (record, *others))
        sidecar.is_new, sidecar.index, sidecar.at_ms = False, index, wall_ms
        sidecar.report = m.Report(**{"told": index, **self.report})
        return sidecar.receipt(self.node)

    def add_init_container(self, **spec: str) -> dict[str, Any]:
        """Add a running init container to the application, and return its status."""
        status = {"name": "proxy", "ready": True, "state": {"running": {"startedAt": timestamp(self.cluster.now)}}}
        self.object["spec"]["initContainers"].append({"name": "proxy", **spec})
        self.object["status"]["initContainerStatuses"] = [status]
        return status

    def set_ready(self, ready: bool) -> None:
        self.container["ready"] = ready
        self.condition.update(status=str(ready), lastTransitionTime=timestamp(self.cluster.now))

    def crash(self, reason: str = "Error") -> None:
        """The kubelet has restarted the container already."""
        self.container["restartCount"] += 1
        ended = {"exitCode": 1, "reason": reason, "finishedAt": timestamp(self.cluster.now)}
        self.container["lastState"] = {"terminated": ended}

    def terminate(self) -> None:
        self.object["metadata"]["deletionTimestamp"] = timestamp(self.cluster.now)
        self.set_ready(False)

    def disconnect(self, goodbye: bool) -> None:
        self.cluster.departed.append(self.receipt().departed(int(self.cluster.now * 1000), goodbye))
        self.sidecar = None

    def delete(self, goodbye: bool = True) -> None:
        self.disconnect(goodbye)
        self.cluster.listed.remove(self)


class Cluster(World):
    grants: tuple[str, ...] = ("shop/web", "shop/api")
    other_secrets: tuple[str, ...] = ()
    """What all pods use besides NAME."""

    def __init__(self, level: int = NEWEST) -> None:
        self.listed: list[Pod] = []
        self.uids = itertools.count()
        self.api_is_up, self.restarts_allowed = True, True
        self.evictions_allowed = False
        self.budgets: list[dict[str, Any]] = []
        self.workloads: dict[str, Any] = {}
        """The spec of each workload in the namespace shop, by plural/name."""
        self.workload_status, self.may_list_workloads = 200, True
        super().__init__(level)
        self.put(b"one")
        self.step(FIRST_REPORT_DELAY_SECONDS)

    def put(self, value: bytes, canary: bool = False, pause: bool = False, name: str = NAME) -> None:
        content = {"fields": (("value", 1),), "generation": 1, "write_id": value, "sealed": value}
        self.do(c.Put, name=name, grants=self.grants, canary=canary, pause=pause, **content)

    def do(self, kind: Any, **more: Any) -> dict[str, Any]:
        return super().do(kind, **{"t": int(self.now * 1000), **more})

    def create(
        self, name: str, account: str = "web", kind: str = "ReplicaSet", restart: bool = True, probe: Any = PROBE
    ) -> Pod:
        """Create a Pending pod. Its workload has the name up to the last hyphen."""
        self.listed.append(Pod(self, name, account, kind, restart, probe))
        return self.listed[-1]

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.step()

    def finish(self) -> str:
        """Run until the canary ends, for at most 15 minutes, and return its outcome."""
        for _ in range(300):
            if self.outcome == "running":
                self.step(3)
        return self.outcome

    def step(self, seconds: float = 1.0) -> None:
        async def all_drivers() -> None:
            for driver in self.drivers.values():
                await self.look(driver)
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)

        self.now += seconds
        asyncio.run(all_drivers())
        for pod in self.listed:
            if pod.sidecar is not None:
                pod.receipt()

    def driver(self, name: str) -> CanaryDriver:
        async def receipts(record: Record) -> list[Receipt]:
            return [pod.receipt() for pod in self.listed if pod.sidecar and pod.node == name]

        async def connected(record: Record) -> list[Any]:
            return [
                standing_of(record, one, int(self.now * 1000), False, record.index) for one in await receipts(record)
            ]

        driver = super().driver(name)
        api: Any = SimpleNamespace(request=self._list, may_restart=self._may_restart, may_evict=self._may_evict)
        driver._connected, driver._receipts = connected, receipts
        driver._observer = PodObserver(api, "raftsafe", driver._clock)
        return driver

    async def _list(self, method: str, path: str, most: int) -> tuple[int, dict[str, str], bytes]:
        if not self.api_is_up:
            raise ApiUnavailable("it cannot be reached")
        if "/poddisruptionbudgets?" in path:
            return 200, {}, json.dumps({"metadata": {}, "items": self.budgets}).encode()
        if listed := re.match(r"/apis/apps/v1/namespaces/shop/(\w+)\?", path):
            return self._list_workloads(listed[1])
        if (workload := path.removeprefix("/apis/apps/v1/namespaces/shop/")) != path:
            if workload not in self.workloads:
                return 404, {}, b"{}"
            return self.workload_status, {}, json.dumps({"spec": self.workloads[workload]}).encode()
        items = [pod.object for pod in self.listed if f"%21%3D{pod.object['status'].get('phase')}" not in path]
        return 200, {}, json.dumps({"metadata": {}, "items": items}).encode()

    def _list_workloads(self, plural: str) -> tuple[int, dict[str, str], bytes]:
        items = [
            {"metadata": {"namespace": "shop", "name": path.partition("/")[2]}, "spec": spec or {}}
            for path, spec in self.workloads.items()
            if path.startswith(f"{plural}/")
        ]
        status = self.workload_status if self.may_list_workloads else 403
        return status, {}, json.dumps({"metadata": {}, "items": items}).encode()

    async def _may_restart(self, account_namespace: str, account: str, namespace: str) -> bool:
        return self.restarts_allowed and (account_namespace, account) == ("raftsafe", "safe-control")

    async def _may_evict(self, account_namespace: str, account: str, namespace: str) -> bool:
        return self.evictions_allowed and (account_namespace, account) == ("raftsafe", "safe-control")

    @property
    def outcome(self) -> str:
        canary = self.record.canary
        if canary is None:
            return self.record.mark or "passed"
        return f"undone: {canary.why}" if canary.undone else "running"


def first_wave(probe: Any = PROBE) -> tuple[Cluster, Pod, list[Pod]]:
    cluster = Cluster()
    pods = [cluster.create(f"web-{number}", restart=False, probe=probe).start() for number in range(4)]
    cluster.run(5)
    cluster.put(b"two", canary=True)
    cluster.until(lambda: any(2 in pod.versions for pod in pods), 10)
    (first,) = (pod for pod in pods if 2 in pod.versions)
    return cluster, first, [pod for pod in pods if pod is not first]


def restarting(cluster: Cluster) -> str:
    canary = views.canary(cluster.record)
    return canary.restarting if canary else ""


def admitted(replicas: int = 2, kind: str = "ReplicaSet") -> tuple[Cluster, list[Pod]]:
    cluster = Cluster()
    old = [cluster.create(f"web-{number}", kind=kind).start() for number in range(replicas)]
    cluster.put(b"two", canary=True)
    cluster.until(lambda: restarting(cluster) == "shop/web", 15)
    return cluster, old
