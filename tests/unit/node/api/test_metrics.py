import dataclasses
import time

from prometheus_client.parser import text_string_to_metric_families

from raftsafe.node.api.metrics import Metrics
from raftsafe.node.crypto.identity import create_identity

from .backups import filled, noted


def parsed(text: str) -> dict[tuple[str, ...], float]:
    """(name, label values...) -> value."""
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


async def test_metrics_report_the_node_state(api) -> None:
    api.node.raft.index = api.node.store._state.index = 41
    await api.put("a/b")
    await api.call("GET", "/v1/status", token="expired-token")
    answer = await api.call("GET", "/metrics")
    assert answer.status == 200 and answer.headers["Content-Type"].startswith("text/plain")
    found = parsed(answer.body.decode())
    assert found["raftsafe_leader",] == found["raftsafe_quorum",] == found["raftsafe_ready",] == 1
    assert found["raftsafe_disk_trouble",] == found["raftsafe_disk_losses_total",] == 0
    assert found["raftsafe_applied_index",] == 42 and found["raftsafe_secrets",] == 1
    assert found["raftsafe_delivery_now", "subscribers"] == 2
    assert (found["raftsafe_token_watch", "off"], found["raftsafe_token_watch", "working"]) == (1, 0)
    assert found["raftsafe_delivery_events_total", "welcomed"] == 3
    assert found["raftsafe_refusals_total", "token_expired", "admin.cluster.status"] >= 1


async def test_metrics_reflect_a_degraded_node(api) -> None:
    api.node.raft.quorum = api.node.raft.ready = False
    found = parsed((await api.call("GET", "/metrics")).body.decode())
    assert found["raftsafe_quorum",] == found["raftsafe_ready",] == 0


async def test_metrics_require_permission_to_get_the_cluster(api) -> None:
    assert (await api.call("GET", "/metrics", token=None)).code == "unauthenticated"
    assert (await api.call("GET", "/metrics", token="workload-token")).code == "forbidden"
    assert [right.resource for right in api.node.authorizer.asked][-1] == "safeclusters"


async def test_no_secret_workload_or_user_is_named(api) -> None:
    await api.put("quite/particular", grants=["some/workload"])
    await api.call("GET", "/v1/secrets/quite/nonesuch")
    text = (await api.call("GET", "/metrics")).body
    assert not [word for word in (b"particular", b"nonesuch", b"some", b"workload", b"ops") if word in text]


async def test_metrics_report_usage_and_ages(api) -> None:
    found = parsed((await api.call("GET", "/metrics")).body.decode())
    assert found["raftsafe_backup_made_timestamp_seconds",] == 0, "there is none"
    before = found["raftsafe_stored_bytes",]
    await api.put("a/b", b"x" * 5000)
    data = await filled(api)
    assert await noted(api, data)
    found = parsed((await api.call("GET", "/metrics")).body.decode())
    assert before + 5000 < found["raftsafe_stored_bytes",] < found["raftsafe_stored_bytes_limit",] == 1 << 30
    assert abs(found["raftsafe_backup_made_timestamp_seconds",] - time.time()) < 60
    assert found["raftsafe_backup_bytes",] == len(data)
    assert abs(found["raftsafe_key_made_timestamp_seconds", "recovery"] - time.time()) < 60


def test_metrics_report_certificate_expiry(node, tmp_path) -> None:
    create_identity(tmp_path, "test")
    settings = dataclasses.replace(node.settings, identity_dir=tmp_path)
    services = dataclasses.replace(node.services, settings=settings, renewed_ms=lambda: 5000)
    found = parsed(Metrics(services).text().decode())
    ends = {key[1]: at for key, at in found.items() if key[0] == "raftsafe_certificate_expires_timestamp_seconds"}
    assert ends.pop("node") == 5 + 86400 and set(ends) == {"peer-ca", "server-ca"}
    assert all(at > time.time() + 9 * 365 * 86400 for at in ends.values())
    assert found["raftsafe_key_made_timestamp_seconds", "root"] == 0.001


def test_zone_majority_is_one_while_the_report_file_exists(node, tmp_path) -> None:
    settings = dataclasses.replace(node.settings, zone_report_file=tmp_path / "report")
    metrics = Metrics(dataclasses.replace(node.services, settings=settings))
    assert parsed(metrics.text().decode())["raftsafe_zone_majority",] == 0
    (tmp_path / "report").write_text("zone a holds 2 of 3 voters")
    assert parsed(metrics.text().decode())["raftsafe_zone_majority",] == 1


def test_restart_trouble_is_one_while_the_volume_report_exists(node, tmp_path) -> None:
    settings = dataclasses.replace(node.settings, volume_report_file=tmp_path / "volumes")
    metrics = Metrics(dataclasses.replace(node.services, settings=settings))
    assert parsed(metrics.text().decode())["raftsafe_restart_trouble",] == 0
    (tmp_path / "volumes").write_text("the PVC of safe-0 is missing")
    assert parsed(metrics.text().decode())["raftsafe_restart_trouble",] == 1


def test_restart_trouble_is_one_while_the_node_reports_it(node) -> None:
    for trouble, value in (("", 0), ("the Secret has another root key", 1)):
        metrics = Metrics(dataclasses.replace(node.services, restart_trouble=lambda trouble=trouble: trouble))
        assert parsed(metrics.text().decode())["raftsafe_restart_trouble",] == value


async def test_metrics_report_latency_histograms(api) -> None:
    for seconds in (0.0001, 0.3, 0.3, 60):
        api.node.raft.write_seconds.observe(seconds)
    found = parsed((await api.call("GET", "/metrics")).body.decode())
    buckets = {key[1]: value for key, value in found.items() if key[0] == "raftsafe_write_seconds_bucket"}
    assert (buckets["0.25"], buckets["0.5"], buckets["10.0"], buckets["+Inf"]) == (1, 3, 3, 4)
    assert found["raftsafe_write_seconds_count",] == 4 and 60.6 < found["raftsafe_write_seconds_sum",] < 60.7
    assert found["raftsafe_delivery_seconds_count",] == found["raftsafe_sync_seconds_count",] == 0
