"""Something that the store needs is deleted."""

import json

import pytest

from raftsafe.control.injector.pods import SIDECAR
from raftsafe.install import manifests

from .cluster import PODS, RUNNING, commands

DELETED = {
    "identity": "-n raftsafe secret,configmap raftsafe-identity",
    "bundle": "-n shop configmap raftsafe-ca",
    "lease": "-n raftsafe lease safe-control",
    "webhooks": "mutatingwebhookconfiguration,validatingwebhookconfiguration raftsafe",
    "services": "-n raftsafe service safe-peers safe-delivery safe-admin safe-control",
}


@pytest.mark.parametrize("objects", DELETED)
def test_deleted_objects_return(cluster, undisturbed, objects):
    def content() -> list[object]:
        listed = json.loads(cluster.retype(f"kubectl get {DELETED[objects]} -o json"))
        return [
            (each.get("data"), each.get("webhooks"), *map(each.get("spec", {}).get, ("ports", "selector")))
            for each in listed.get("items", [listed])
        ]

    before = content()
    cluster.type(f"kubectl delete {DELETED[objects]}")
    assert content() == before
    cluster.works()


def test_a_sync_replaces_the_webhook_configurations(cluster, undisturbed):
    configurations = [each for each in manifests.load() if "webhooks" in each]
    (cluster.plane.folder / "synced.yaml").write_text(manifests.render(configurations))
    cluster.type("kubectl replace --save-config -f synced.yaml")
    cluster.works()


def test_the_crd_cannot_be_deleted(cluster, undisturbed):
    done = cluster.type("kubectl delete crd safesecrets.raftsafe.io", check=False)
    assert done.returncode and "Remove that store first" in done.stderr
    cluster.works()


def test_the_sidecar_image_is_gone_from_the_registry(cluster):
    spec = cluster.get(f"{PODS}/{RUNNING}")["spec"]
    (image,) = (each["image"] for each in spec["initContainers"] if each["name"] == SIDECAR)
    cluster.host.missing_images.add(image)
    try:
        cluster.create_pod("waiting")
        cluster.deliver(cluster.retype)
        remedy = cluster.doctor_names_first("sidecars", image)
        (reinstall,) = (each for each in commands(remedy) if "--sidecar-image" in each)
        cluster.type(reinstall.replace("IMAGE", "mirror.example/sidecar:0.12.0"))
        cluster.type("kubectl -n raftsafe rollout status deployment/safe-control")
        cluster.type(*commands(cluster.doctor_names_first("sidecars", "shop/waiting")))
        cluster.works()
    finally:
        cluster.host.missing_images.clear()
