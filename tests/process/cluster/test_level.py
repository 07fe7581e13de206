"""A new store starts at the newest level, keeps it after a restart, and rejects a release that cannot read it."""

import base64
from collections.abc import Iterator

import pytest

from raftsafe.dev.harness import DevCluster, Options
from raftsafe.node.store.levels import NEWEST, RELEASES

from ...fakes.folders import contents
from .patience import poll

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    with DevCluster(Options(port=0, private=True, restart=False)) as made:
        yield made


def put(cluster: DevCluster, name: str) -> None:
    body = {"fields": {"value": base64.b64encode(name.encode()).decode()}, "grants": ["demo/web"]}
    cluster.client(20.0).change("PUT", f"/v1/secrets/demo/{name}", body=body)


def test_a_new_store_begins_at_the_newest_level_and_stays(cluster: DevCluster) -> None:
    assert f"\nlevel {NEWEST} of the storage format" in cluster.safe("status").out
    put(cluster, "before")
    put(cluster, "after")
    for name in cluster.names:
        assert poll((cluster.folders.node_data(name) / "level").exists)
        assert (cluster.folders.node_data(name) / "level").read_text() == f"{NEWEST} {RELEASES[NEWEST]}\n"
    cluster.kill_all()
    cluster.restart(*cluster.names)
    cluster.wait_ready(cluster.names)
    assert f"\nlevel {NEWEST} of the storage format" in cluster.safe("status").out
    for secret in ("before", "after"):
        assert cluster.safe("get", f"demo/{secret}", "--reveal").out == secret


def test_a_version_that_cannot_read_the_store_leaves_it_as_it_is(cluster: DevCluster) -> None:
    """As if a later version had been here."""
    name = cluster.names[-1]
    data, log = cluster.folders.node_data(name), cluster.folders.logs / f"{name}.log"
    cluster.kill(name)
    (data / "level").write_text("99 7.8.9\n")
    before = contents(data)
    cluster.restart(name)
    assert poll(lambda: "run raftsafe 7.8.9 or newer on this node" in log.read_text())
    assert contents(data) == before
    put(cluster, "meanwhile")
    (data / "level").unlink()
    cluster.restart(name)
    cluster.wait_ready(cluster.names)
