"""Doctor names the store's pods that can get swap."""

import pytest

from raftsafe.cli.doctor.findings import examine

from ..healthy import facts, installed


@pytest.mark.parametrize(
    ("capacity", "requested", "priority", "warns"),
    [(1 << 30, "256Mi", 0, True), (0, "256Mi", 0, False), (1, "1024Mi", 0, False), (1, "256Mi", 2_000_000_000, False)],
)
def test_warning_needs_swap_and_a_container_that_gets_it(capacity, requested, priority, warns):
    resources = {"requests": {"memory": requested}, "limits": {"memory": "1Gi"}}
    spec = {"nodeName": "m2", "priority": priority, "containers": [{"image": "node:1", "resources": resources}]}
    member = {"metadata": {"name": "safe-2"}, "spec": spec, "status": {"phase": "Running"}}
    node = {"metadata": {"name": "m2"}, "status": {"nodeInfo": {"swap": {"capacity": capacity}}}}
    cluster = facts(installed=installed(pods=[member], machines={"m2": node}))
    found = [each for each in examine(cluster) if each.check == "swap"]
    assert len(found) == warns
    for finding in found:
        assert finding.what.startswith("safe-2:")
        assert "memory request equal to its limit" in finding.remedy
