"""When certificates and validity windows end: in the answers, the metrics, `safe get` and `safe doctor`."""

from types import SimpleNamespace

import msgspec
import pytest

from raftsafe.cli.commands.read import describe
from raftsafe.cli.doctor.checks.expiry import expiry as check_expiry
from raftsafe.model.api import expiry
from raftsafe.model.api.answers import Expiry, Page, Secret
from raftsafe.node.certificates.expiry import ExpiryIndex

from ....fakes.certificates import DAY_MS, NOW_MS, issue

ENDING, FRESH, EXPIRED = issue("ending", age=80), issue("fresh"), issue("expired", age=91)


async def expiring(api, query="", **more) -> tuple[Secret, ...]:
    answer = await api.call("GET", f"/v1/secrets?expiring=true{query}", **more)
    return msgspec.convert(answer.json, Page).secrets


@pytest.mark.parametrize(
    ("lifetime", "left", "expected"),
    [
        *((90, 30, "valid"), (90, 22, "expiring"), (90, 0, "expired")),
        *((3650, 31, "valid"), (3650, 30, "expiring")),
        *((1, 0.1, "valid"), (1, 0.05, "expiring")),
    ],
)
def test_notice_depends_on_the_lifetime_in_days(lifetime, left, expected):
    end = Expiry(field="", starts_ms=0, ends_ms=lifetime * DAY_MS)
    assert expiry.state(end, int((lifetime - left) * DAY_MS)) == expected


async def test_get_shows_when_a_certificate_ends(api):
    await api.put("shop/tls", ENDING.crt)
    secret = msgspec.convert((await api.call("GET", "/v1/secrets/shop/tls")).json, Secret)
    assert [(each.field, each.ends_ms) for each in secret.certificates] == [("value", NOW_MS + 10 * DAY_MS)]
    assert f"value expires at {ENDING.certificate.not_valid_after_utc:%Y-%m-%dT%H:%M:%SZ}" in describe(secret)


async def test_doctor_and_metrics_report_certificates_and_windows_that_end(api):
    for name, pair in {"ending": ENDING, "fresh": FRESH, "expired": EXPIRED, "deleted": ENDING}.items():
        await api.put(f"shop/{name}", pair.crt, allow_suspicious=True)
    await api.call("DELETE", "/v1/secrets/shop/deleted")
    await api.put("shop/window", not_before_ms=NOW_MS - 80 * DAY_MS, expires_ms=NOW_MS + 5 * DAY_MS)
    await api.put("shop/short", expires_ms=NOW_MS + DAY_MS)
    findings = list(check_expiry(SimpleNamespace(expiring=await expiring(api), now_ms=NOW_MS)))
    assert [(each.level, each.what.partition(" at ")[0]) for each in findings] == [
        ("warn", "the certificate in value of shop/expired expired"),
        ("warn", "shop/window expires"),
        ("warn", "the certificate in value of shop/ending expires"),
    ]
    lines = (await api.call("GET", "/metrics")).body.decode().splitlines()
    assert [line for line in lines if line.startswith("raftsafe_expiries")] == [
        'raftsafe_expiries{kind="certificate",state="expiring"} 1.0',
        'raftsafe_expiries{kind="certificate",state="expired"} 1.0',
        'raftsafe_expiries{kind="window",state="expiring"} 1.0',
        'raftsafe_expiries{kind="window",state="expired"} 0.0',
    ]


async def test_permission_to_list_a_namespace_shows_its_expiries_and_no_others(api):
    for name in ("payments/tls", "shop/tls"):
        await api.put(name, ENDING.crt)
    api.node.authorizer.rights["system:serviceaccount:payments:api"] = {("list", "safesecrets", "payments", "*")}
    assert [each.name for each in await expiring(api, "&namespace=payments", token="workload-token")] == [
        "payments/tls"
    ]


async def test_renewal_ends_the_warning_once_its_canary_has_passed(api):
    await api.put("shop/tls", ENDING.crt)
    await api.put("shop/tls", FRESH.crt, canary=True)
    assert len(await expiring(api)) == 1
    await api.call("PATCH", "/v1/secrets/shop/tls", {"promote": True})
    assert await expiring(api) == ()


async def test_new_index_finds_stored_certificates_and_decrypts_each_version_once(api, monkeypatch):
    await api.put("shop/tls", ENDING.crt)
    await api.put("shop/large", b"x" * 1000)
    keyring, decrypted = api.node.keyring, []
    open_value = keyring.open_value
    monkeypatch.setattr(keyring, "open_value", lambda name, *rest: decrypted.append(name) or open_value(name, *rest))
    index = ExpiryIndex(api.node.store, keyring)
    for number in range(3):
        await api.put(f"shop/small-{number}")
        await index.refresh()
    assert [name for name, _ in index.due(NOW_MS)] == ["shop/tls"]
    assert decrypted == ["shop/large", "shop/tls"]
