"""The samples in docs/examples that run an applier build with kustomize, and are valid for Kubernetes."""

from pathlib import Path

import kubernetes_validate
import pytest

from .schemas import VERSION

EXAMPLES = Path(__file__).parents[3] / "docs" / "examples"


@pytest.mark.parametrize("name", ["postgresql", "redis"])
def test_a_sample_with_an_applier_is_valid(build, name):
    documents = build(str(EXAMPLES / name))
    assert ("Deployment", "applier") in {(each["kind"], each["metadata"]["name"]) for each in documents}
    for document in documents:
        kubernetes_validate.validate(document, VERSION, strict=True)
