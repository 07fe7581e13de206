"""Uninstalling leaves nothing behind."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from statefulset.kube.api import Document

from .documents import APP, PATHS, installation
from .driver import LABELS, REASON, Driver

pytestmark = pytest.mark.skipif(bool(REASON), reason=REASON or "a cluster is there")
BUNDLES = "app.kubernetes.io/managed-by=safe-control"


def test_uninstall_leaves_nothing(driver: Driver) -> None:
    """In the order of docs/operating.md, with a SafeSecret and an injected pod that are there until the end."""
    resource = driver.make(yaml.safe_load(driver.safe("seal", f"{APP}/last", "--for", f"{APP}/web", stdin=b"last")))
    driver.arrives(driver.app_pod("web"), "last", "last")
    driver.remove(resource)
    driver.until(lambda: driver.find(resource) is None, "the SafeSecret is gone")
    installed = installation(*driver.storage.options)
    for document in installed:
        driver.remove(document)
    driver.until(lambda: left(driver, installed) == [], "nothing of the installation is left")
    bundles = list(driver.api.items("/api/v1/configmaps", labelSelector=BUNDLES))
    assert [each["metadata"]["namespace"] for each in bundles] == [APP]
    for each in bundles:
        driver.api.delete(f"/api/v1/namespaces/{APP}/configmaps/{each['metadata']['name']}")
    assert list(driver.api.items("/api/v1/configmaps", labelSelector=BUNDLES)) == []
    assert driver.end() == []
    driver.api.delete(f"/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/{APP}")
    driver.api.delete(f"/api/v1/namespaces/{APP}")
    driver.until(lambda: driver.api.get(f"/api/v1/namespaces/{APP}") is None, "the workloads are gone")


def left(driver: Driver, installed: list[Document]) -> list[Any]:
    """What we made, and what carries our label and belongs to no namespace."""
    out = [f"{each['kind']} {each['metadata']['name']}" for each in installed if driver.find(each) is not None]
    webhooks = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
    for kind in ("ClusterRole", "ClusterRoleBinding", "CustomResourceDefinition", "PriorityClass", *webhooks):
        group, plural = PATHS[kind]
        found = driver.api.items(f"/{group}/{plural}", labelSelector=LABELS.partition(",")[0])
        out += [f"{kind} {each['metadata']['name']}" for each in found]
    return out
