"""Limits per namespace through the API: rights, restore, metrics and the audit log."""

import pytest

from .backups import filled, restored


@pytest.fixture
async def other(make_api):
    async with make_api() as other:
        yield other


async def limit(api, namespace, **limits):
    return await api.call("PATCH", "/v1/quotas", {"namespace": namespace, **limits})


async def test_a_restore_ignores_limits_and_brings_back_those_of_a_lost_store(api, other):
    for name in ("pay/a", "pay/b"):
        await api.put(name, b"value")
    await limit(api, "pay", secrets=1, bytes=10)
    await limit(other, "pay", secrets=0)
    data = await filled(api)
    assert (await restored(other, data, dry_run="true"))["quotas"] == 1 and len(other.node.store.quotas) == 1
    found = await restored(other, data)
    assert (found["quotas"], found["skipped"]) == (1, 0) and other.node.value("pay/b") == {"value": b"value"}
    assert other.node.store.quotas == {("pay", "secrets"): 0, ("pay", "bytes"): 10}
    await limit(other, "pay", bytes=None)
    assert (await restored(other, data))["quotas"] == 0, "a later restore leaves the operator's decision alone"


async def test_a_change_is_audited_and_shown_in_metrics(api, audited):
    await api.put("pay/a", b"value")
    await limit(api, "*", secrets=4)
    assert (audited[-1]["event"], audited[-1]["namespace"], audited[-1]["limits"]) == (
        "admin.quota.set",
        "*",
        {"secrets": 4},
    )
    text = (await api.call("GET", "/metrics")).body.decode()
    labels = '{resource="secrets",secret_namespace="pay"}'
    assert f"raftsafe_namespace_used{labels} 1.0" in text and f"raftsafe_namespace_limit{labels} 4.0" in text


async def test_invalid_limit_is_rejected(api):
    for body in ({}, {"secrets": -1}, {"bytes": "64Mi"}, {"secrets": True}):
        assert (await limit(api, "pay", **body)).json["code"] == "invalid"
    assert (await limit(api, "", secrets=1)).json["code"] == "invalid" and not api.node.store.quotas
