"""The latency metrics of real nodes: until a change is acknowledged, on disk, and in a pod's files."""

import time

import pytest

from raftsafe.dev.harness import DevCluster
from raftsafe.model.api import routes

from .patience import poll
from .store_steps import scraped

pytestmark = pytest.mark.slow

WRITES = 20


def test_a_change_is_timed_on_its_whole_way(cluster: DevCluster) -> None:
    before = scraped(cluster)
    for number in range(WRITES):
        body = {"fields": {"value": "eA=="}, "grants": ["demo/web"]}
        cluster.client(20.0).change("PUT", f"/v1/secrets/demo/timed{number}", body=body)
    assert poll(lambda: scraped(cluster)["raftsafe_delivery_seconds_count"] > before["raftsafe_delivery_seconds_count"])
    taken = scraped(cluster)
    taken.subtract(before)
    assert taken["raftsafe_write_seconds_count"] >= WRITES and taken["raftsafe_sync_seconds_count"] >= 2 * WRITES
    for key in ("root", "sealing", "peer-ca", "server-ca"):  # a data key has a date from level 3 on
        made = before[f"raftsafe_key_made_timestamp_seconds {key}"] / len(cluster.names)
        assert 0 <= time.time() - made < 86_400, key
    for what in ("write", "sync", "delivery"):
        assert 0 < taken[f"raftsafe_{what}_seconds_sum"] / taken[f"raftsafe_{what}_seconds_count"] < 10


def test_status_and_metrics_agree_on_the_end_of_the_peer_ca(cluster: DevCluster) -> None:
    ends = scraped(cluster)["raftsafe_certificate_expires_timestamp_seconds peer-ca"] / len(cluster.names)
    assert ends > time.time()
    assert cluster.client(20.0).get(routes.STATUS).data.peer_ca_ends_ms == ends * 1000
