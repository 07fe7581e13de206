"""Deleted Services, against an in-memory API server with only the permissions in the manifests."""

from types import SimpleNamespace

import pytest

from raftsafe.control.controller.services import Services
from raftsafe.install import manifests
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

PACKAGED = {each["metadata"]["name"]: each for each in manifests.load() if each["kind"] == "Service"}
STATEFULSET = ("apps", "statefulsets", "raftsafe", "safe")


@pytest.fixture
def check(api):
    """Checks at each of these times, and returns the Services that exist then."""
    clock = SimpleNamespace(now=0.0)
    services = Services(Api(in_cluster(*api.found)), "raftsafe", lambda: clock.now)
    if not api.cluster.read(*STATEFULSET):
        api.cluster.put("apps", "statefulsets", {"metadata": {"name": "safe", "namespace": "raftsafe"}})

    def at(*moments):
        for clock.now in moments:
            services.restore()
        return {each["metadata"]["name"]: each for each in api.cluster.list("", "services", "raftsafe")}

    return at


def test_missing_services_return_after_a_wait_and_an_edited_one_stays(api, check):
    api.cluster.put("", "services", {**PACKAGED["safe-admin"], "spec": {"type": "LoadBalancer"}})
    assert list(check(0, 4)) == ["safe-admin"]
    specs = {name: each["spec"] for name, each in check(10).items()}
    assert specs == {name: each["spec"] for name, each in PACKAGED.items()} | {"safe-admin": {"type": "LoadBalancer"}}
    assert api.cluster.denied == []


def test_a_recreated_service_belongs_to_the_helm_release(api, check):
    release = {"meta.helm.sh/release-name": "store", "meta.helm.sh/release-namespace": "ops"}
    api.cluster.patch(STATEFULSET, {"metadata": {"annotations": {**release, "other": "x"}}})
    metadata = check(0, 10)["safe-control"]["metadata"]
    assert metadata["annotations"] == release and metadata["labels"]["app.kubernetes.io/managed-by"] == "Helm"


@pytest.mark.parametrize("is_gone", [True, False])
def test_nothing_returns_during_an_uninstallation(api, check, is_gone):
    check(0)
    if is_gone:
        api.cluster.delete(STATEFULSET)
    else:
        api.cluster.patch(STATEFULSET, {"metadata": {"finalizers": ["foregroundDeletion"]}})
        api.cluster.delete(STATEFULSET)
    assert check(10, 20, 30) == {}
