"""The admission policies on a real API server: an upgrade from the last release, the way back, and the uninstallation.

No controller runs, so a deleted namespace stays. Each test therefore has a store in another one.
"""

import functools
import itertools

import pytest

from raftsafe.control.controller.restarting.api import Namespace, new_moment
from raftsafe.control.controller.restarting.plan import KUBECTL_RESTARTED_AT
from raftsafe.install import manifests
from raftsafe.install.chart.write import write
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login
from raftsafe.kube.errors import ForbiddenError
from raftsafe.model.kube.workloads import RESTARTED_AT

from ...lab import host
from ..upgrade import builds
from .control_attempts import DRY, HOOKS, template
from .control_plane import control_plane
from .helm_cluster import HELM_VERSIONS
from .programs import need, until

CRD = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/safesecrets.raftsafe.io"
POD = {"containers": [{"name": "web", "image": "web"}]}
NUMBERS = itertools.count()


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    need(*map(str, host.HELM.values()))
    # With this flag, a Service without endpoints fails at once, and its cluster IP is never dialed.
    with control_plane(tmp_path_factory.mktemp("plane"), "--enable-aggregator-routing") as started:
        started.token("shop", "default")
        labels = {"app": "web"}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
        started.create("/apis/apps/v1/namespaces/shop/deployments", metadata={"name": "web"}, spec=spec)
        yield started


@pytest.fixture(scope="module")
def old_safe(plane):
    """The command `safe` of the last release. The plane's folder gets the charts `old` and `new`."""
    try:
        source = builds.unpacked(builds.LAST_RELEASE, plane.folder / "source")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    safe = builds.command(source, "safe")
    host.run(*safe, "install", "--restart-workloads", "--chart", plane.folder / "old")
    write(plane.folder / "new", manifests.Options())
    return safe


@pytest.fixture(autouse=True)
def no_earlier_policies(plane):
    """Those of a test that failed would answer in place of this test's."""
    for plural in ("validatingadmissionpolicybindings", "validatingadmissionpolicies"):
        assert plane.http.delete(f"{HOOKS}/{plural}").is_success


class Installation:
    """A store's objects. A `release` is "old" or "new", and a `tool` is a kubectl command or a version of Helm."""

    def __init__(self, plane, old_safe):
        self.plane, self.namespace = plane, f"store-{next(NUMBERS)}"
        self.old_safe = old_safe

    def file(self, release):
        """The name of a file with the release's manifests."""
        path = self.plane.folder / f"{self.namespace}-{release}.yaml"
        if release == "new":
            options = manifests.Options(namespace=self.namespace)
            path.write_text(manifests.render(manifests.install(manifests.load(), options)))
        elif not path.exists():
            path.write_text(host.run(*self.old_safe, "install", "--restart-workloads", "--namespace", self.namespace))
        return path.name

    def helm(self, major, words):
        self.plane.shell(f"{host.HELM[major]} --namespace {self.namespace} {words}")

    def install(self, tool, release):
        if tool in host.HELM:
            self.helm(tool, f"upgrade --install --create-namespace safe ./{release}")
        else:
            self.plane.shell(f"kubectl {tool} -f {self.file(release)}")

    def delete(self, release):
        self.plane.shell(f"kubectl delete --ignore-not-found --wait=false -f {self.file(release)}")

    def specs(self, plural):
        found = {each["metadata"]["name"]: each for each in self.plane.http.get(f"{HOOKS}/{plural}").json()["items"]}
        own = [name for name in found if name.endswith(self.namespace)]
        return [found[name]["spec"] for name in own]

    def wait_until_crd_is_protected(self):
        def answer():
            return self.plane.http.delete(CRD, params=DRY).text

        until(lambda: f"the store in namespace {self.namespace} needs it" in answer(), answer)

    def wait_until_restarts_work(self, *annotations):
        """The API server loads policies once a second. Until then, it can have one release's policy with the other's
        binding, which denies every request that the policy matches."""
        self.wait_until_crd_is_protected()
        for annotation in annotations:
            until(functools.partial(self.restarts, annotation), ignore=ForbiddenError)

    def restarts(self, annotation):
        """Whether safe-control can restart a workload with this annotation."""
        login = Login(f"Bearer {self.plane.token(self.namespace, 'safe-control')}")
        api = Api(Endpoint(self.plane.url, lambda: login, authority=self.plane.ca_file.read_text()))
        path = Namespace(api, "shop").path(("Deployment", "web"))
        return api.patch(path, template(metadata={"annotations": {annotation: new_moment()}})) is not None


@pytest.mark.parametrize(
    "tool", ["apply", pytest.param("apply --server-side", marks=pytest.mark.nightly), *HELM_VERSIONS]
)
def test_the_upgrade_can_be_undone(plane, old_safe, tool):
    store = Installation(plane, old_safe)
    store.install(tool, "old")
    before = store.specs("validatingadmissionpolicies"), store.specs("validatingadmissionpolicybindings")

    store.install(tool, "new")
    # The old safe-control keeps running until the new one has started.
    store.wait_until_restarts_work(RESTARTED_AT, KUBECTL_RESTARTED_AT)

    if tool in host.HELM:
        store.helm(tool, "rollback safe 1")
    else:
        store.install(tool, "old")
    after = store.specs("validatingadmissionpolicies"), store.specs("validatingadmissionpolicybindings")
    assert after == before
    store.wait_until_restarts_work(KUBECTL_RESTARTED_AT)

    store.install(tool, "new")
    store.wait_until_restarts_work(RESTARTED_AT)
    if tool in host.HELM:
        store.helm(tool, "uninstall safe")
        until(lambda: plane.http.delete(CRD).is_success)
    else:
        store.delete("new")
        # `kubectl apply` deletes nothing, so the policy of 0.11.0 for evictions is left.
        leftover = f"raftsafe-control-evictions-{store.namespace}"
        plane.shell(f"kubectl delete validatingadmissionpolicy,validatingadmissionpolicybinding {leftover}")
    assert store.specs("validatingadmissionpolicies") == store.specs("validatingadmissionpolicybindings") == []
    until(lambda: plane.http.get(CRD).status_code == 404)


def test_the_crd_stays_until_the_last_store_is_gone(plane, old_safe):
    first, second = Installation(plane, old_safe), Installation(plane, old_safe)
    second.install("apply", "new")
    second.wait_until_crd_is_protected()
    first.install("apply", "new")
    with pytest.raises(AssertionError, match=f"the store in namespace {second.namespace} needs it"):
        first.delete("new")
    # As the namespace controller does if only the namespace is deleted. The store's policies stay.
    plane.shell(f"kubectl -n {second.namespace} delete rolebindings --all")
    until(lambda: plane.http.delete(CRD, params=DRY).is_success)
    second.delete("old")
    assert second.specs("validatingadmissionpolicies") == []
