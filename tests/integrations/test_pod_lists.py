"""A node's list of pods follows a real API server, without reading all pods again."""

from __future__ import annotations

from node.clock import SystemClock
from node.rotations import object_list
from node.rotations.object_list import ObjectList, Turns
from node.tokens.kube_api import KubeApi

from .control_plane import control_plane

PODS = "/api/v1/namespaces/shop/pods"


async def test_a_long_list_reads_only_changes(tmp_path, monkeypatch):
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
            found = await refresh()
            assert (found["web-1"], "added" in found, "web-2" in found) == ({"changed": "yes"}, True, False)
            assert len(found) == 30 and set(parsed) <= {"added", "web-1", "web-2"}

            create("another-of-that-account", "other")
            monkeypatch.setattr(object_list, "BOOKMARK_AFTER_SECONDS", 0)
            assert (await refresh(), parsed) == (found, [])
        finally:
            await api.close()
