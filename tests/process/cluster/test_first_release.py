"""A store that the first release wrote opens in this one, without an upgrade through any release in between."""

import pytest

from raftsafe.node.store.levels import NEWEST

from ..upgrade import builds
from ..upgrade.cluster import NEW, Cluster

pytestmark = pytest.mark.slow

FIRST_RELEASE = "c4a5339"


def test_its_store_opens_rises_and_accepts_a_write_once_all_nodes_are_replaced(tmp_path):
    try:
        first = builds.of_revision(FIRST_RELEASE, tmp_path / "first")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    (tmp_path / "store").mkdir()
    with Cluster(first, tmp_path / "store", lambda _: None) as store:
        before = store.tool(first, "put", "demo/before", stdin=b"old value")
        assert before.code == 0, before.err

        for name in store.names:
            store.replace(name, NEW)
        store.wait_level(NEWEST)

        after = store.tool(NEW, "put", "demo/after", stdin=b"new value")
        assert after.code == 0, after.err
        values = [store.tool(NEW, "get", f"demo/{name}", "--reveal").out for name in ("before", "after")]
        assert values == ["old value", "new value"]
