"""Explanations match the access decisions that delivery makes."""

import random

import pytest

from raftsafe.node.delivery.explain import Explainer, explain
from raftsafe.node.delivery.policy import Allowed, Denied, check_access

from ....fakes.manual_clock import ManualClock

NOW = 1_800_000_000_000


def told(make_record, grants=(), **more):
    return explain("pay/db", make_record("pay/db", grants=tuple(grants), **more), "pay", "api", NOW)


@pytest.mark.parametrize(
    ("grants", "more", "code", "rule", "says"),
    [
        (["pay/api"], {}, "", "pay/api", "granted by pay/api"),
        (["*/*", "pay/*"], {}, "", "pay/*", "a wildcard for every service account in namespace pay"),
        (["*/api"], {}, "", "*/api", "every service account api in every namespace"),
        (["*/*"], {}, "", "*/*", "every service account in every namespace"),
        ([], {}, "not_granted", "", "has no grants"),
        (["pay/web", "shop/api"], {}, "not_granted", "", "granted only to pay/web, shop/api"),
        (["pay/api"], {"deleted": True}, "deleted", "pay/api", "it is deleted"),
        (["pay/api"], {"not_before_ms": NOW + 1000}, "not_yet_valid", "pay/api", "2027-01-15T08:00:01Z"),
        (["pay/*"], {"expires_ms": NOW}, "expired", "pay/*", "expired at 2027-01-15T08:00:00Z"),
        ([], {"deleted": True}, "not_granted", "", "has no grants"),
    ],
)
def test_each_denial_reason_is_explained(make_record, grants, more, code, rule, says):
    found = told(make_record, grants, **more)
    assert (found.allowed, found.code, found.rule, found.wildcard) == (not code, code, rule, "*" in rule)
    assert says in found.detail and bool(found.hint) == bool(code) and found.version
    assert not code or "pay/db" in found.hint


def test_the_remedy_names_secret_and_workload(make_record):
    assert told(make_record).hint == "safe grant pay/db pay/api"
    for grants in (["*/*"], []):
        assert told(make_record, grants, deleted=True).hint == "safe undelete pay/db, or put a new value"


@pytest.mark.parametrize(
    ("old_ends", "new_ends", "code", "version", "says"),
    [
        (None, None, "", 2, "version 2 is for pods in the canary, version 1 for the others"),
        (NOW, None, "expired", 1, "pods in the canary get version 2"),
        (None, NOW, "expired", 2, "pods outside the canary get version 1"),
        (NOW, NOW, "expired", 2, "expired at 2027-01-15T08:00:00Z"),
    ],
)
def test_both_versions_of_a_canary_are_judged(world, old_ends, new_ends, code, version, says):
    world.source.put("pay/db", b"1", grants=("pay/api",), expires_ms=old_ends)
    world.source.tried("pay/db", b"2", "pay/first")
    found = explain("pay/db", world.source.put("pay/db", expires_ms=new_ends), "pay", "api", NOW)
    assert (found.allowed, found.code, found.version) == (not code, code, version)
    assert found.detail.endswith(says)


def test_missing_secret_is_explained():
    found = explain("pay/no", None, "pay", "api", NOW)
    assert (found.code, found.version, found.allowed) == ("not_found", 0, False) and "safe put pay/no" in found.hint


def test_many_grants_are_not_all_quoted(make_record):
    found = told(make_record, [f"n{number}/x" for number in range(4000)])
    assert "and 3992 more" in found.detail and len(found.detail) < 200


def test_verdict_matches_the_policy_and_names_a_matching_grant(make_record):
    rng = random.Random(1)
    parts = ["*", "pay", "api", "shop"]
    for _ in range(2000):
        grants = tuple({f"{rng.choice(parts)}/{rng.choice(parts)}" for _ in range(rng.randrange(4))})
        times = {key: rng.choice([None, NOW - 1, NOW, NOW + 1]) for key in ("not_before_ms", "expires_ms")}
        record = make_record("pay/db", grants=grants, deleted=rng.random() < 0.2, **times)
        who = rng.choice(["pay", "shop"]), rng.choice(["api", "pay"])
        found = explain("pay/db", record, *who, NOW)
        assert (Allowed() if found.allowed else Denied(found.code)) == check_access(record, *who, NOW)
        assert found.allowed == (not found.code)
        if found.rule:
            assert found.rule in grants
            assert all(part in ("*", word) for part, word in zip(found.rule.split("/"), who, strict=True))
        else:
            assert found.code == "not_granted"


def test_everything_granted_is_bounded_sorted_and_counted(world):
    records = world.source.records
    for number in range(500):
        name = f"{'pay' if number % 2 else 'shop'}/s{number:03}"
        world.source.put(name, b"x", grants=("pay/*",) if number % 5 else ("other/x",))
    world.run()

    explainer = Explainer(world.source, world.hub, ManualClock(wall=NOW))
    found, total = explainer.explain_granted("pay", "api", "", 10)
    assert (
        total == 400
        and [one.secret for one in found] == sorted(name for name in records if records[name].grants == ("pay/*",))[:10]
    )
    found, total = explainer.explain_granted("pay", "api", "shop", 1000)
    assert total == len(found) == 200 and all(one.secret.startswith("shop/") for one in found)
    assert explainer.explain_granted("other", "y", "", 10) == ([], 0)


def test_a_grant_is_not_the_only_remedy_for_a_secret_of_another_namespace(make_record):
    hint = explain("pay/db", make_record("pay/db", grants=("pay/api",)), "payroll", "api", NOW).hint
    assert hint.startswith("correct the name") and "ask the owners of namespace pay " in hint
