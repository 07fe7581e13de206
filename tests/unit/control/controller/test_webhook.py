"""The webhook configurations of one and of two stores, each with only the permissions in its manifests."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.control.controller.webhook import RECREATE_AFTER_SECONDS, TAKE_OVER_SECONDS, Webhooks
from raftsafe.install import manifests
from raftsafe.install.installation import APPLIED
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

from ....fakes.apiserver import ApiServer
from ....fakes.cluster import Cluster

pytestmark = pytest.mark.extended

GROUP, PLURAL = "admissionregistration.k8s.io", "mutatingwebhookconfigurations"
VALIDATING = "validatingwebhookconfigurations"


class Stores:
    """A cluster to which installations come, and from which they go."""

    def __init__(self, folder: Path) -> None:
        self.rights: list[dict[str, Any]] = []
        self.server = ApiServer(folder, Cluster(self.rights))
        self.cluster = self.server.cluster
        self.now = 0.0

    def install(self, namespace: str) -> Webhooks:
        """As `kubectl apply` does, and safe-control of it."""
        documents = manifests.install(manifests.load(), manifests.Options(namespace=namespace))
        self.rights += [each for each in documents if "Role" in each["kind"]]
        self.cluster.put("", "namespaces", {"metadata": {"name": namespace}})
        self.cluster.put("apps", "statefulsets", {"metadata": {"name": "safe", "namespace": namespace}})
        (hooks,) = (each for each in documents if each["kind"] == "MutatingWebhookConfiguration")
        self.apply(hooks)
        (validating,) = (each for each in documents if each["kind"] == "ValidatingWebhookConfiguration")
        self.apply(validating, VALIDATING)
        found = self.server.account(f"{namespace}/safe-control")
        return Webhooks(Api(in_cluster(*found)), namespace, lambda: self.now)

    def apply(self, document: dict[str, Any], plural: str = PLURAL) -> None:
        present = self.read(document["metadata"]["name"], plural)
        metadata = (present or document)["metadata"]
        annotations = {**(metadata.get("annotations") or {}), APPLIED: json.dumps(document)}
        self.cluster.put(GROUP, plural, {**document, "metadata": {**metadata, "annotations": annotations}})

    def read(self, name: str = "raftsafe", plural: str = PLURAL) -> dict[str, Any] | None:
        return self.cluster.read(GROUP, plural, "", name)

    def calls(self, name: str = "raftsafe", plural: str = PLURAL) -> tuple[str, str]:
        """Which store, known by which authority."""
        clients = [hook["clientConfig"] for hook in self.read(name, plural)["webhooks"]]
        ((namespace, bundle),) = {(each["service"]["namespace"], each.get("caBundle", "")) for each in clients}
        return namespace, base64.b64decode(bundle).decode()


@pytest.fixture
def stores(tmp_path: Path) -> Iterator[Stores]:
    found = Stores(tmp_path)
    yield found
    found.server.stop()


def test_changed_or_deleted_configuration_is_restored_as_applied(stores: Stores) -> None:
    webhooks = stores.install("raftsafe")
    own = stores.read()
    own["webhooks"][0]["timeoutSeconds"] = 9  # somebody's own overlay
    stores.apply(own)
    webhooks.refresh("CA")
    good = stores.read()
    assert stores.calls() == ("raftsafe", "CA") and good["webhooks"][0]["timeoutSeconds"] == 9
    assert good["metadata"]["ownerReferences"][0]["kind"] == "Namespace"
    for change in ({"failurePolicy": "Ignore"}, {"namespaceSelector": {}}, {"objectSelector": {"a": "b"}}):
        first, hook, *rest = good["webhooks"]
        stores.cluster.put(
            GROUP, PLURAL, {**good, "metadata": stores.read()["metadata"], "webhooks": [first, hook | change, *rest]}
        )
        webhooks.refresh("CA")
        assert stores.read()["webhooks"] == good["webhooks"]
    stores.cluster.delete((GROUP, PLURAL, "", "raftsafe"))
    webhooks.refresh("CA")
    assert webhooks.has_missing
    stores.now += RECREATE_AFTER_SECONDS
    webhooks.refresh("CA")
    assert stores.read()["webhooks"] == good["webhooks"] and not webhooks.has_missing
    version = stores.read()["metadata"]["resourceVersion"]
    webhooks.refresh("CA")
    assert stores.read()["metadata"]["resourceVersion"] == version
    webhooks.refresh("another CA")
    assert stores.calls() == ("raftsafe", "another CA") and stores.cluster.denied == []


@pytest.mark.parametrize(("first", "second"), [("raftsafe", "other"), ("vault", "raftsafe"), ("vault", "other")])
def test_installing_or_removing_a_second_store_does_not_affect_the_first(
    stores: Stores, first: str, second: str
) -> None:
    one = stores.install(first)
    one.refresh("CA of one")
    stores.now += TAKE_OVER_SECONDS
    one.refresh("CA of one")
    assert stores.calls() == (first, "CA of one") and "shop" in one

    two = stores.install(second)
    for _ in range(2):
        two.refresh("CA of two")
        one.refresh("CA of one")
        stores.now += TAKE_OVER_SECONDS
    assert stores.calls() == stores.calls(plural=VALIDATING) == (first, "CA of one")
    if second != "raftsafe":
        assert stores.calls(f"raftsafe-{second}", VALIDATING) == (second, "CA of two")
    assert "shop" in one and "shop" not in two

    stores.cluster.put("", "namespaces", {"metadata": {"name": "shop", "labels": {"raftsafe.io/store": second}}})
    two.refresh("CA of two")
    one.refresh("CA of one")
    assert "shop" in two and "shop" not in one and "pay" in one

    for document in manifests.install(manifests.load(), manifests.Options(namespace=second)):
        if document["kind"] == "MutatingWebhookConfiguration":
            stores.cluster.delete((GROUP, PLURAL, "", document["metadata"]["name"]))
    one.refresh("CA of one")
    stores.now += RECREATE_AFTER_SECONDS
    one.refresh("CA of one")
    assert stores.calls() == (first, "CA of one")
    assert stores.cluster.denied == []


def test_remaining_store_takes_over_the_default_configuration(stores: Stores) -> None:
    one, two = stores.install("raftsafe"), stores.install("other")
    one.refresh("CA of one")
    stores.cluster.delete((GROUP, PLURAL, "", "raftsafe"))
    two.refresh("CA of two")
    assert stores.read() is None and "shop" not in two  # the first may be there still, and is faster
    stores.now += TAKE_OVER_SECONDS
    two.refresh("CA of two")
    assert stores.calls() == stores.calls(plural=VALIDATING) == ("other", "CA of two") and "shop" in two


def test_terminating_store_creates_no_configuration(stores: Stores) -> None:
    webhooks = stores.install("raftsafe")
    webhooks.refresh("CA")
    space = stores.cluster.read("", "namespaces", "", "raftsafe")
    space["metadata"]["finalizers"] = ["kubernetes"]
    stores.cluster.put("", "namespaces", space)
    stores.cluster.delete(("", "namespaces", "", "raftsafe"))
    stores.cluster.delete((GROUP, PLURAL, "", "raftsafe"))
    webhooks.refresh("CA")
    assert stores.read() is None


def test_configuration_is_not_recreated_after_helm_uninstall(stores: Stores) -> None:
    """It keeps the namespace, and takes the configuration before the StatefulSet."""
    webhooks = stores.install("raftsafe")
    webhooks.refresh("CA")
    stores.cluster.delete((GROUP, PLURAL, "", "raftsafe"))
    webhooks.refresh("CA")
    assert stores.read() is None
    stores.cluster.delete(("apps", "statefulsets", "raftsafe", "safe"))
    stores.now += RECREATE_AFTER_SECONDS
    webhooks.refresh("CA")
    assert stores.read() is None and stores.cluster.denied == []


def default_of(stores: Stores, namespace: str) -> Webhooks:
    """Installs a store, which creates the default configuration."""
    webhooks = stores.install(namespace)
    for _ in range(2):
        webhooks.refresh("CA")
        stores.now += TAKE_OVER_SECONDS
    return webhooks


@pytest.mark.parametrize("manager", ["raftsafe", "admissionsenforcer"])
def test_a_store_in_another_namespace_upgrades_the_default_configuration(stores: Stores, manager: str) -> None:
    webhooks = default_of(stores, "vault")
    current = stores.read()
    managed = [{"manager": manager, "operation": "Update", "fieldsV1": {"f:webhooks": {}}}]
    old = {**current["metadata"], "annotations": {"raftsafe.io/store": "vault"}, "managedFields": managed}
    stores.cluster.put(GROUP, PLURAL, {**current, "metadata": old, "webhooks": current["webhooks"][1:]})
    webhooks.refresh("CA")
    assert stores.read()["webhooks"] == current["webhooks"]
    assert stores.read()["metadata"]["annotations"] == current["metadata"]["annotations"]
    assert stores.cluster.denied == []


def test_a_default_configuration_that_was_applied_stays_until_it_is_deleted(stores: Stores) -> None:
    webhooks = default_of(stores, "vault")
    packaged, own = stores.read()["webhooks"], manifests.webhook("raftsafe")
    own["webhooks"][0]["timeoutSeconds"] = 9
    stores.apply(own)
    webhooks.refresh("CA")
    assert stores.calls() == ("vault", "CA") and stores.read()["webhooks"][0]["timeoutSeconds"] == 9
    stores.cluster.delete((GROUP, PLURAL, "", "raftsafe"))
    for _ in range(2):
        webhooks.refresh("CA")
        stores.now += RECREATE_AFTER_SECONDS
    assert stores.read()["webhooks"] == packaged and APPLIED not in stores.read()["metadata"]["annotations"]


def test_the_validating_configuration_gets_each_ca_and_is_restored_until_uninstalled(stores: Stores) -> None:
    webhooks = stores.install("raftsafe")
    for authority in ("CA", "another CA"):
        webhooks.refresh(authority)
        assert stores.calls(plural=VALIDATING) == ("raftsafe", authority)
    assert stores.read(plural=VALIDATING)["metadata"]["ownerReferences"][0]["kind"] == "Namespace"
    for installed in (True, False):
        stores.cluster.delete((GROUP, VALIDATING, "", "raftsafe"))
        if not installed:
            stores.cluster.delete(("apps", "statefulsets", "raftsafe", "safe"))
        for _ in range(2):
            webhooks.refresh("CA")
            stores.now += RECREATE_AFTER_SECONDS
        assert (stores.read(plural=VALIDATING) is not None) == installed
    assert stores.cluster.denied == []


def test_the_role_of_0_3_0_is_enough_for_injection(stores: Stores, caplog: pytest.LogCaptureFixture) -> None:
    webhooks = stores.install("raftsafe")
    for rule in (rule for role in stores.rights for rule in role.get("rules") or ()):
        if VALIDATING in rule.get("resources", ()):
            rule["resources"].remove(VALIDATING)
    for _ in range(2):
        webhooks.refresh("CA")
    assert stores.calls() == ("raftsafe", "CA") and "shop" in webhooks and not webhooks.has_missing
    assert caplog.text.count("workloads may get no warnings") == 1
