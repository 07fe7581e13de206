"""A store that the first release wrote opens in this one, without an upgrade through any release in between."""

import pytest

from raftsafe.model.levels import LOWEST_WRITABLE

from ..upgrade import builds
from ..upgrade.cluster import NEW, Cluster

pytestmark = pytest.mark.slow

FIRST_RELEASE = "c4a5339"


def call_memfd_create_in_libc(source):
    """That release needs `os.memfd_create`, which some builds of Python lack, such as conda-forge's."""
    module = source / "node/crypto/certs.py"
    in_libc = '__import__("ctypes").CDLL(None).memfd_create(b"leaf", 1)'
    module.write_text(module.read_text().replace('os.memfd_create("leaf", os.MFD_CLOEXEC)', in_libc))


def test_its_store_opens_rises_and_accepts_a_write_once_all_nodes_are_replaced(tmp_path):
    try:
        first = builds.of_revision(FIRST_RELEASE, tmp_path / "first")
    except builds.Missing as missing:
        pytest.skip(str(missing))
    call_memfd_create_in_libc(tmp_path / "first" / "source")
    (tmp_path / "store").mkdir()
    with Cluster(first, tmp_path / "store", lambda _: None) as store:
        before = store.tool(first, "put", "demo/before", stdin=b"old value")
        assert before.code == 0, before.err

        for name in store.names:
            store.replace(name, NEW)
        store.wait_level(LOWEST_WRITABLE)

        after = store.tool(NEW, "put", "demo/after", stdin=b"new value")
        assert after.code == 0, after.err
        values = [store.tool(NEW, "get", f"demo/{name}", "--reveal").out for name in ("before", "after")]
        assert values == ["old value", "new value"]
