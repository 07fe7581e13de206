"""A member deletes the store's pods only while their StatefulSet is scaled to 0, with the manifests' permissions."""

import threading

import pytest

from raftsafe.install.installation import NODE_LABELS, STATEFULSET, pod_names
from raftsafe.node.duties.scale_to_zero import ScaleToZero
from raftsafe.node.kube.kube_api import KubeApi

from ....fakes.node_rights import NAMESPACE, Api

ALL = list(pod_names(5))


class Store(Api):
    """Five pods. `before` maps the number of a request, from 0, to what happens just before it."""

    def __init__(self, folder):
        super().__init__(folder)
        self.before, self._one_at_a_time = {}, threading.Lock()
        self.scale(5)
        for name in ALL:
            self.create_pod(name)

    def answer(self, *request):
        with self._one_at_a_time:
            self.before.pop(len(self.asked), lambda: None)()
            return super().answer(*request)

    def scale(self, replicas):
        spec = {"replicas": replicas, "selector": {"matchLabels": NODE_LABELS}}
        owner = {"metadata": {"name": STATEFULSET, "namespace": NAMESPACE}, "spec": spec}
        self.uid = self.cluster.put("apps", "statefulsets", owner)["metadata"]["uid"]

    def create_pod(self, name):
        metadata = {"name": name, "namespace": NAMESPACE, "labels": NODE_LABELS, "ownerReferences": [{"uid": self.uid}]}
        self.cluster.put("", "pods", {"metadata": metadata})

    def restart(self):
        self.scale(5)
        for name in ALL:
            self.cluster.delete(("", "pods", NAMESPACE, name))
            self.create_pod(name)

    async def pods_after_a_check(self):
        server = f"https://127.0.0.1:{self.env['KUBERNETES_SERVICE_PORT']}"
        client = KubeApi(server, self.folder / "ca.crt", self.folder / "token")
        await ScaleToZero(client, NAMESPACE).check()
        await client.close()
        assert self.cluster.denied == []
        return sorted(pod["metadata"]["name"] for pod in self.cluster.list("", "pods", NAMESPACE))


@pytest.fixture
def store(tmp_path, real_time):
    running = Store(tmp_path)
    yield running
    running.stop()


@pytest.mark.parametrize(("replicas", "remaining"), [(5, ALL), (3, ALL), (1, ALL), (0, [])])
async def test_only_scaling_to_zero_deletes_pods(store, replicas, remaining):
    store.scale(replicas)
    assert await store.pods_after_a_check() == remaining


async def test_pods_without_a_statefulset_are_kept(store):
    store.cluster.delete(("apps", "statefulsets", NAMESPACE, STATEFULSET))
    assert await store.pods_after_a_check() == ALL


@pytest.mark.parametrize("request_number", [1, 2, 3], ids=["list", "second-read", "deletion"])
async def test_new_pods_of_a_store_that_is_scaled_up_again_are_kept(store, request_number):
    store.scale(0)
    store.before[request_number] = store.restart
    assert await store.pods_after_a_check() == ALL


@pytest.mark.parametrize("request_number", [0, 1, 2], ids=["read", "list", "second-read"])
async def test_failed_request_deletes_nothing_until_the_next_check(store, request_number):
    store.scale(0)
    store.before[request_number] = lambda: store.failing.append(500)
    assert await store.pods_after_a_check() == ALL
    assert await store.pods_after_a_check() == []
