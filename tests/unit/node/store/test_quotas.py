"""Limits per namespace, compared with a store that has none."""

import dataclasses
from collections import Counter

import msgpack
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from raftsafe.model.errors import Retry
from raftsafe.model.levels import Level
from raftsafe.model.quota import MAX_LIMITS, parse_limit, parse_quota
from raftsafe.node.store import commands as c
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.store import Store


def limited(log, *limits):
    return log.do(c.SetQuota(limits=limits, **log.common()))


def batch(log, *changes, **more):
    origin = log.common()
    expect = {one.name: getattr(log.store.get(one.name), "index", 0) for one in changes}
    parts = tuple(replace(one, **origin) for one in changes)
    return c.Batch(expect=tuple(expect.items()), changes=parts, **origin, **more)


def held(store):
    found = Counter()
    for record in store.list(limit=1000):
        namespace = record.name.split("/")[0]
        found.update({(namespace, "secrets"): 1, (namespace, "bytes"): record.weight})
    return found


def test_refusal_names_limit_and_usage_and_other_namespaces_are_unaffected(log):
    limited(log, ("*", "secrets", 1))
    log.version(log.put("a/one"))
    assert log.code(log.put("a/two")) == "too_large"
    assert (
        log.do(log.put("a/two"))["message"] == "the namespace a has a limit of 1 secrets: it holds 1 and would hold 2"
    )
    assert log.version(log.put("a/one")) == 2 and log.version(log.put("b/one")) == 1


def test_the_most_specific_limit_applies_for_each_resource(log):
    limited(log, ("", "secrets", 0), ("", "bytes", 100), ("*", "secrets", 1), ("a", "secrets", "unlimited"))
    assert [log.do(log.put(name, sealed=b"x"))["ok"] for name in ("b/one", "b/two", "a/one")] == [True, False, True]
    assert "100 bytes" in log.do(log.put("a/two", sealed=b"x"))["message"]
    limited(log, ("*", "secrets", None))
    assert "0 secrets" in log.do(log.put("c/one"))["message"]
    assert log.version(log.put("raftsafe/recovery-key", sealed=bytes(500))) == 1


def test_freeing_space_and_undo_succeed_above_the_limit(log):
    limited(log, ("b", "bytes", 0))
    log.do(log.put(sealed=bytes(900), grants=("a/long-name", "a/y")))
    log.do(log.put(canary=True))
    limited(log, ("a", "bytes", 0), ("a", "secrets", 0))
    swap = batch(log, log.make(c.Grant, grants=("a/x",)), log.make(c.Revoke, grants=("a/long-name",)))
    for command in (swap, log.make(c.Undo), log.make(c.Revoke, grants=("a/y",)), log.make(c.PatchMeta, expires_ms=5)):
        assert log.do(command)["ok"], command
    for kind in (c.Delete, c.Undelete, c.Purge):
        assert log.do(log.make(kind))["ok"]
    assert log.store.usage == {}


def test_a_full_namespace_rotates_at_the_cost_of_its_oldest_versions(log):
    for _ in range(3):
        log.do(log.put("a/db"))
    limited(log, ("a", "bytes", (full := log.store.usage["a"]).bytes))
    assert log.do(log.put("a/db"))["pruned"] and log.do(log.make(c.Rollback, "a/db", to=3))["pruned"]
    assert log.do(batch(log, log.put("a/db")))["ok"]
    assert [old.version for old in log.store.get("a/db").history] == [4, 5] and log.store.usage["a"] == full
    assert log.code(log.put("a/db", sealed=bytes(full.bytes))) == log.code(log.put("a/other")) == "too_large"
    limited(log, ("a", "bytes", 1))
    assert log.version(log.put("a/db")) == 7 and log.store.usage["a"] == full


def test_pruning_keeps_the_settled_version_of_a_canary(log):
    log.do(log.put("a/db"))
    limited(log, ("a", "bytes", size := log.store.usage["a"].bytes))
    assert log.code(log.put("a/db", canary=True)) == "too_large"
    assert log.version(log.put("a/db")) == 2 and not log.store.get("a/db").history
    limited(log, ("a", "bytes", 2 * size))
    assert [log.version(log.put("a/db", canary=True)) for _ in range(2)] == [3, 4]
    assert [old.version for old in log.store.get("a/db").history] == [2]


def test_restore_is_exempt_from_quotas(log):
    limited(log, ("*", "secrets", 0))
    assert log.code(batch(log, log.put())) == "too_large"
    assert log.do(batch(log, log.put(), exempt=True))["ok"]


def test_a_restore_into_a_full_store_is_judged_by_its_net_effect(log):
    for size in (900, 10):
        log.do(log.put(sealed=bytes(size)))
    log.store._limits = dataclasses.replace(log.store.limits, history=2, stored_bytes=log.store.stored_bytes + 200)

    def restored(size):
        return batch(log, log.put(sealed=bytes(size), held_back=True), log.put(sealed=bytes(10)), exempt=True)

    assert log.code(restored(2000)) == "too_large"
    assert log.do(restored(900))["ok"] and log.store.stored_bytes <= log.store.limits.stored_bytes


def test_limits_need_their_level_and_are_bounded(log):
    with pytest.raises(Retry):
        encode(c.SetQuota(limits=(("*", "bytes", 1),), **log.common()), Level.QUOTAS - 1)
    assert limited(log, *((f"n{number}", "bytes", 1) for number in range(MAX_LIMITS)))["ok"]
    assert limited(log, ("*", "bytes", 1))["code"] == "too_large"
    assert sum(map(len, log.store.capture())) <= log.store.snapshot_bytes()
    assert limited(log, ("n0", "bytes", None), ("*", "bytes", 1))["ok"]


NAMES = st.sampled_from(["a/1", "a/2", "a/3", "b/1"])
PUTS = st.tuples(st.just("put"), NAMES, st.integers(1, 200))
OTHERS = st.tuples(st.sampled_from(["grant", "revoke", "rollback", "delete", "purge"]), NAMES, st.integers(1, 2))


def drawn(log, what, name, number):
    if what == "put":
        return log.put(name, sealed=bytes(number))
    if what in ("grant", "revoke"):
        return log.make(c.Grant if what == "grant" else c.Revoke, name, grants=(f"x/y{number}",))
    return log.make(c.Rollback, name, to=number) if what == "rollback" else log.make(getattr(c, what.title()), name)


@pytest.mark.slow
@given(st.integers(0, 3), st.integers(0, 900), st.lists(PUTS | OTHERS | st.lists(PUTS, min_size=1), max_size=25))
@settings(suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], max_examples=100)
def test_put_is_refused_only_if_it_exceeds_the_limit_without_older_versions(make_log, secrets, size, steps):
    log, limits = make_log(history=2), {"secrets": secrets, "bytes": size}
    limited(log, ("*", "secrets", secrets), ("*", "bytes", size))
    for step in steps:
        several = isinstance(step, list)
        command = batch(log, *(drawn(log, *one) for one in step)) if several else drawn(log, *step)
        free = make_log(history=2)
        free.store.adopt(Store.load(log.store.capture()))
        assert (free.store.quotas, free.store.usage) == (log.store.quotas, log.store.usage)
        free.do(c.SetQuota(limits=(("*", "secrets", None), ("*", "bytes", None)), **log.common()))
        before, unlimited = held(log.store), free.do(command)
        over = {key for key, used in held(free.store).items() if used > max(limits[key[1]], before[key])}
        spare = Counter()  # the older versions of the secrets that get a new one
        for record in free.store.list(limit=1000):
            if record.version != getattr(log.store.get(record.name), "version", record.version):
                spare[record.name.split("/")[0], "bytes"] += sum(old.weight for old in record.history)
        refused = any((held(free.store) - spare)[key] > limits[key[1]] for key in over)
        predicted = None if isinstance(command, c.Purge) else msgpack.unpackb(log.store.rehearsal().answer(command))
        answer = log.do(command)
        assert answer.get("code") == ("too_large" if refused else unlimited.get("code"))
        assert all(used <= limits[key[1]] for key, used in held(log.store).items())
        assert over or held(log.store) == held(free.store)
        assert predicted is None or predicted == answer
        counted = {
            (space, name): used for space, usage in log.store.usage.items() for name, used in usage._asdict().items()
        }
        assert counted == held(log.store)


@pytest.mark.parametrize(("text", "limit"), [("0", 0), ("64Mi", 64 << 20), ("2k", 2000), ("unlimited", "unlimited")])
def test_a_limit_is_a_kubernetes_quantity(text, limit):
    assert parse_limit(text) == limit and parse_quota(f"bytes={text},secrets=5") == {"bytes": limit, "secrets": 5}


@pytest.mark.parametrize(
    "text", ["5", "bytes=", "bytes=-1", "bytes=1m", "size=1", "bytes=1,bytes=2", "bytes=9999999Gi0"]
)
def test_malformed_limit_is_refused(text):
    with pytest.raises(ValueError, match="expected"):
        parse_quota(text)
