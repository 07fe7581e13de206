"""A store's pods in the in-memory API server, and the reports of its members."""

from collections.abc import Callable, Sequence
from typing import Any, cast

from msgspec import structs

from raftsafe.control.controller.quorum.disruptions import DisruptionCheck
from raftsafe.control.controller.quorum.stuck_pods import REVISION
from raftsafe.install.installation import NODE_LABELS, STATEFULSET, pod_names
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

from ...cli.doctor.healthy import status

TIME_ZERO = "1970-01-01T00:00:00Z"
RUNNING = {"state": {"running": {}}, "started": True}


class Members:
    """Healthy members with Ready pods, and a simulated clock. `check` has the permissions of the manifests."""

    def __init__(self, api: Any, count: int = 3) -> None:
        self.cluster, self.now, self.voters = api.cluster, 0.0, pod_names(count)
        self.silent: set[str] = set()
        """Members that do not respond. The others have not noticed, and report them as connected."""
        self.reports: dict[str, dict[str, Any]] = {}
        """By member, how its status differs from a healthy one."""
        self.on_request: Callable[[], object] = lambda: None
        self.api = Api(in_cluster(*api.found))
        self.check = DisruptionCheck(self.api, cast(Any, self), "raftsafe", lambda: self.now, self.sleep)
        self.scale(count)
        for name in self.voters:
            self.put_pod(name)

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def scale(self, replicas: int) -> None:
        metadata = {"name": STATEFULSET, "namespace": "raftsafe"}
        self.cluster.put("apps", "statefulsets", {"metadata": metadata, "spec": {"replicas": replicas}})

    def update(self, *, is_observed: bool = True, **more: Any) -> None:
        """Change the pod template, and let the StatefulSet controller report the new revision or not."""
        count = len(self.voters)
        spec = {"replicas": count, "template": {}, **more}
        owner = {"metadata": {"name": STATEFULSET, "namespace": "raftsafe"}, "spec": spec}
        generation = self.cluster.put("apps", "statefulsets", owner)["metadata"]["generation"]
        observed, revision = (generation, "new") if is_observed else (generation - 1, "old")
        counts = {"replicas": count, "readyReplicas": count}
        owner["status"] = {"observedGeneration": observed, "updateRevision": revision, **counts}
        self.cluster.put("apps", "statefulsets", owner)

    def put_pod(
        self, name: str, ready: str = "True", node: Any = RUNNING, revision: str = "old", since: str = TIME_ZERO, **more
    ) -> None:
        metadata = {"name": name, "namespace": "raftsafe", "labels": {**NODE_LABELS, REVISION: revision}, **more}
        kinds = ("Ready", "ContainersReady")
        conditions = [{"type": kind, "status": ready, "lastTransitionTime": since} for kind in kinds]
        pod_status = {"conditions": conditions, "containerStatuses": [{"name": "node", **node}]}
        for _ in range(2):  # creating a pod drops its status
            self.cluster.put("", "pods", {"metadata": metadata, "status": pod_status})

    def delete_pod(self, name: str) -> None:
        self.cluster.delete(("", "pods", "raftsafe", name))

    def pods(self) -> list[str]:
        return sorted(pod["metadata"]["name"] for pod in self.cluster.list("", "pods", "raftsafe", "", ""))

    def statuses(self, names: Sequence[str]) -> dict[str, Any]:
        self.on_request()
        return {name: self.get(None, name) for name in names if name not in self.silent}

    def get(self, _: object, name: str = "safe-1") -> Any:
        healthy = {"voters": self.voters, "connected": self.voters, "size": 0, "commit_index": 10, "applied": 10}
        return structs.replace(status(name, **healthy | self.reports.get(name, {})), name=name)

    def send(self, *_: object, **__: object) -> None:
        """Accept a new size, and keep the voters."""
