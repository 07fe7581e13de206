"""The installation and the samples meet rules that are common in Kyverno, Gatekeeper and AKS's safeguards."""

from pathlib import Path

import pytest
import yaml

from raftsafe.install import manifests

DOCS = Path(__file__).parents[3] / "docs"
EVERYTHING = manifests.Options(backup="17 3 * * *", kms={"image": "kms:1"})
INSTALLED = manifests.install(manifests.load(), EVERYTHING)
SAMPLES = [each for path in sorted(DOCS.rglob("*.yaml")) for each in yaml.safe_load_all(path.read_text("utf-8"))]


def templates(documents):
    for document in documents:
        spec = document.get("spec") or {}
        if template := spec.get("jobTemplate", {}).get("spec", spec).get("template"):
            yield template


@pytest.mark.parametrize("documents", [INSTALLED, SAMPLES], ids=["installation", "samples"])
def test_every_container_has_requests_and_a_memory_limit(documents):
    specs = [template["spec"] for template in templates(documents)]
    assert len(specs) >= 3
    for container in (each for spec in specs for each in (*spec.get("initContainers", ()), *spec["containers"])):
        resources = container.get("resources", {})
        assert "memory" in resources.get("limits", {}), container["name"]
        assert resources["requests"].keys() >= {"cpu", "memory"}, container["name"]


def test_every_empty_dir_has_a_size_limit():
    volumes = [each for template in templates(INSTALLED) for each in template["spec"]["volumes"] if "emptyDir" in each]
    assert volumes and all("sizeLimit" in each["emptyDir"] for each in volumes)


def test_the_services_of_store_nodes_keep_the_selector_that_released_doctors_expect():
    """With another one, an older `safe doctor` fails, and advises applying its own manifests."""
    selectors = {each["metadata"]["name"]: each["spec"]["selector"] for each in INSTALLED if each["kind"] == "Service"}
    released = {"app.kubernetes.io/name": "raftsafe", "app.kubernetes.io/component": "node"}
    assert [selectors[name] for name in ("safe-peers", "safe-delivery", "safe-admin")] == 3 * [released]
