"""A SafeSecret is often in a file without workloads, such as the one that `safe seal` prints."""

import pytest

from raftsafe.install.installation import CONTROL_SELECTOR

from ....in_cluster import api, safe
from ...documents import DECLARED

__all__ = ["api", "safe"]  # fixtures
pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("stored", "warns"), [("shop/db", True), ("shop/another", False)])
def test_takeover_is_named_in_a_file_without_workloads(safe, api, stored, warns):
    for pod in api.cluster.list("", "pods", "raftsafe", CONTROL_SELECTOR):
        api.cluster.put("", "pods", pod | {"spec": {"containers": [{"name": "control", "image": "safe"}]}})
    assert safe("put", stored, stdin=b"x").code == 0
    done = safe("doctor", "-n", "shop", "-f", "-", "--json", stdin=DECLARED.encode())
    assert done.text, done.error
    assert ("was in the store before this SafeSecret" in done.text) == warns
