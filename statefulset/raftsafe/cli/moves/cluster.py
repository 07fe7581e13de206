"""Reads what runs in the cluster, for `safe move`. All functions raise ClientError."""

from collections.abc import Collection
from dataclasses import replace

from raftsafe.cli.doctor.moves import leftovers
from raftsafe.cli.doctor.moves.gathering import gather
from raftsafe.cli.doctor.moves.objects import dig
from raftsafe.cli.doctor.moves.prediction import Workload
from raftsafe.cli.doctor.moves.scene import Scene
from raftsafe.cli.doctor.target import Target
from raftsafe.cli.moves.release import Release
from raftsafe.client.errors import conflict
from raftsafe.client.tunnel import as_client_errors
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.kube import kube_paths


class Cluster:
    """The workloads and pods as they were when the command began. Each namespace is read once."""

    def __init__(self, target: Target) -> None:
        assert target.user is not None
        self.target = target
        self.api = target.user.api
        self._scenes: dict[str, Scene] = {}

    def _scene(self, namespace: str) -> Scene:
        if namespace not in self._scenes:
            self._scenes[namespace] = gather.for_references(self.target, namespace)
        return self._scenes[namespace]

    def users_of(self, name: str) -> list[Workload]:
        """Return the workloads and pods that refer to a Secret, whichever release they belong to."""
        scene = self._scene(name.partition("/")[0])
        if scene.unread:
            raise conflict(f"it is unknown whether {name} has moved: {min(scene.unread.values())}", "run `safe doctor`")
        workloads = [Workload(source) for source in scene.live]
        return [workload for workload in workloads if name in workload.referenced]

    def deployed(self, release: Release) -> list[Workload]:
        """Return the live form of each of the release's workloads that has one."""
        sources = [workload.source for workload in release.workloads]
        live = [self._scene(source.namespace).live_objects.get(source.key) for source in sources]
        return [Workload(source) for source in live if source]

    def moved_secrets(self, release: Release) -> set[str]:
        """Return the full names of the Secrets that the release's live workloads get from the store."""
        return leftovers.replaced_secrets(self.deployed(release))

    def secrets_needed_after(self, release: Release) -> set[str]:
        """Return the Secrets that the release, or another workload of its namespace, refers to after the upgrade."""
        upgraded = replace(self._scene(release.namespace), manifests=release.objects)
        not_replaced = {reference.secret for _, reference in leftovers.remaining_references(upgraded)}
        return not_replaced | release.referenced_secrets()

    def architectures(self, names: Collection[str]) -> set[str]:
        """Return those of the nodes where pods use these Secrets, or else of all nodes. Empty if that is forbidden."""
        with as_client_errors("the nodes cannot be listed", "repeat this command"):
            try:
                nodes = list(self.api.items(kube_paths.Resource("v1", "nodes").everywhere()))
                in_use = {node for name in names for node in self._nodes_that_use(name)}
            except ForbiddenError:
                return set()
        hosts = [node for node in nodes if node["metadata"]["name"] in in_use]
        return {dig(node, "status", "nodeInfo", "architecture") for node in hosts or nodes}

    def _nodes_that_use(self, name: str) -> set[str]:
        """A scene has only summaries of pods, without their nodes."""
        users = {each.source.name for each in self.users_of(name) if each.source.kind == "Pod"}
        pods = self.api.items(kube_paths.PODS.within(name.partition("/")[0]))
        return {dig(pod, "spec", "nodeName") for pod in pods if pod["metadata"]["name"] in users}
