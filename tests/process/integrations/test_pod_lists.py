"""A node's lists of pods and workloads follow a real API server, without reading all objects again."""

import asyncio
import contextlib

from raftsafe.node.base.clock import SystemClock
from raftsafe.node.canaries.workloads import WorkloadLists
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.kube.object_list import ObjectList, Turns

from .control_plane import control_plane

PODS = "/api/v1/namespaces/shop/pods"


@contextlib.contextmanager
def changing(plane, path):
    """Keep changing an object. With the lab's etcd, only a change to its resource advances the API server's cache."""

    async def change():
        headers = {"Content-Type": "application/merge-patch+json"}
        while True:
            patch = {"metadata": {"annotations": {"changed": str(SystemClock().now())}}}
            plane.http.patch(path, json=patch, headers=headers).raise_for_status()
            await asyncio.sleep(0.1)

    task = asyncio.create_task(change())
    try:
        yield
    finally:
        task.cancel()


async def test_a_long_list_reads_only_changes(tmp_path):
    def create(name, account="web"):
        spec = {"serviceAccountName": account, "containers": [{"name": "web", "image": "web"}]}
        plane.create(PODS, metadata={"name": name, "annotations": {"large": "x" * 8000}}, spec=spec)

    def parse(pod):
        parsed.append(pod["metadata"]["name"])
        return pod["metadata"]["name"], pod["metadata"].get("labels")

    async def refresh():
        parsed.clear()
        await pods.refresh(SystemClock(), Turns())
        return dict(pods.items)

    with control_plane(tmp_path) as plane:
        plane.install()
        (token := tmp_path / "node.token").write_text(plane.token("raftsafe", "safe-node"))
        for account in ("web", "other"):
            plane.token("shop", account)
        for number in range(30):
            create(f"web-{number}")
        api, parsed = KubeApi(plane.url, plane.ca_file, token), []
        pods = ObjectList(api, PODS, parse, "spec.serviceAccountName=web", 25)
        try:
            assert len(await refresh()) == len(parsed) == 30

            create("added")
            create("of-another-account", "other")
            plane.shell("kubectl -n shop label pod web-1 changed=yes && kubectl -n shop delete pod web-2")
            with changing(plane, f"{PODS}/of-another-account"):
                found = await refresh()
            assert (found["web-1"], "added" in found, "web-2" in found) == ({"changed": "yes"}, True, False)
            assert len(found) == 30 and set(parsed) <= {"added", "web-1", "web-2"}

            create("another-of-that-account", "other")
            with changing(plane, f"{PODS}/of-another-account"):
                assert (await refresh(), parsed) == (found, [])

            plane.create("/api/v1/namespaces/shop/configmaps", metadata={"name": "of-another-resource"})
            assert await refresh() == found
        finally:
            await api.close()


async def test_a_change_to_a_workload_shows_at_once(tmp_path):
    with control_plane(tmp_path) as plane:
        plane.install()
        (token := tmp_path / "node.token").write_text(plane.token("raftsafe", "safe-node"))
        plane.token("shop", "web")
        names = []
        for name in (f"web-{number}" for number in range(30)):
            template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
            spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
            plane.create("/apis/apps/v1/namespaces/shop/deployments", metadata={"name": name}, spec=spec)
            names.append(f"shop/Deployment/{name}")
        api, turns = KubeApi(plane.url, plane.ca_file, token), Turns()
        workloads = WorkloadLists(api, SystemClock(), turns)
        try:
            assert set(await workloads.documents(names)) == set(names)
            seconds_of_first_list = turns.listing_seconds

            plane.shell("""kubectl -n shop rollout pause deployment/web-1
                kubectl -n shop rollout restart deployment/web-2
                kubectl -n shop patch deployment/web-3 -p '{"spec": {"minReadySeconds": 200}}'""")
            with changing(plane, "/apis/apps/v1/namespaces/shop/deployments/web-4"):
                found = await workloads.documents(names)
            assert found["shop/Deployment/web-1"]["spec"]["paused"]
            assert found["shop/Deployment/web-2"]["metadata"]["generation"] == 2
            assert found["shop/Deployment/web-3"]["spec"]["minReadySeconds"] == 200
            assert turns.listing_seconds == seconds_of_first_list
        finally:
            await api.close()
