import pytest

from raftsafe.node.delivery.secret_frames import (
    MAX_IDLE_MS,
    MAX_NAMES_PER_RETRY,
    RETRY_INTERVAL_MS,
    FrameCache,
    FrameFailure,
    SecretFrames,
)
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import FrameReader


@pytest.fixture
def opener(world):
    return world.opener


@pytest.fixture
def frames(opener):
    return SecretFrames(opener, 1 << 20)


def test_version_is_decrypted_only_once(world, frames, opener):
    record = world.source.put("a/b", b"v")
    first = frames.get(record, 0)
    assert frames.get(record, 0) is first and opener.opened == ["a/b"]
    ((kind, body),) = FrameReader().feed(first)
    assert m.FROM_NODE[kind].from_body(body) == m.Secret("a/b", 1, 1, {"value": b"v"})
    assert frames.cached == len(first)
    frames.invalidate("a/b", record)
    assert frames.cached == 0


def test_failure_is_reported_once_and_not_retried_per_subscriber(world, frames, opener):
    record = world.source.put("a/b", b"v")
    opener.broken.add("a/b")
    assert frames.get(record, 0) == FrameFailure("ValueError")
    assert frames.get(record, 0) == FrameFailure(None) and len(opener.opened) == 1
    assert frames.undecryptable_names() == ("a/b",) and frames.failures == 1


def test_failed_version_succeeds_at_a_later_retry(world, frames, opener):
    record = world.source.put("a/b", b"v")
    opener.broken.add("a/b")
    frames.get(record, 0)
    assert frames.tick(1) == ["a/b"] and frames.tick(2) == []
    frames.invalidate("a/b", record)
    assert frames.get(record, 2) == FrameFailure(None) and frames.failures == 2
    opener.broken.clear()
    assert frames.tick(1 + RETRY_INTERVAL_MS) == ["a/b"]
    frames.invalidate("a/b", record)
    assert isinstance(frames.get(record, 3), bytes) and frames.undecryptable_names() == ()


def test_new_version_is_tried_at_once_and_its_failure_reported(world, frames, opener):
    opener.broken.add("a/b")
    frames.get(world.source.put("a/b", b"v"), 0)
    assert frames.get(world.source.put("a/b", b"w"), 0) == FrameFailure("ValueError")


def test_retries_take_turns(world, frames, opener):
    records = [world.source.put(f"a/b{i}", b"v") for i in range(MAX_NAMES_PER_RETRY + 10)]
    opener.broken.update(record.name for record in records)
    for record in records:
        frames.get(record, 0)
    first, second = frames.tick(1), frames.tick(1 + RETRY_INTERVAL_MS)
    assert len(first) == len(second) == MAX_NAMES_PER_RETRY and set(first) | set(second) == opener.broken


def test_failures_of_deleted_and_purged_secrets_are_forgotten(world, frames, opener):
    opener.broken.update({"a/b", "a/c"})
    frames.get(world.source.put("a/b", b"v"), 0)
    frames.get(world.source.put("a/c", b"v"), 0)
    frames.invalidate("a/b", None)
    frames.invalidate("a/c", world.source.put("a/c", deleted=True))
    assert frames.undecryptable_names() == ()


def test_value_too_large_for_a_frame_counts_as_undecryptable(world, frames):
    record = world.source.put("a/b", b"v" * (2 << 20))
    assert frames.get(record, 0) == FrameFailure("ProtocolError")


def test_cache_keeps_one_exact_version_per_name():
    cache = FrameCache(100)
    cache.put("a", 1, b"x" * 10, 0)
    assert cache.get("a", 1, 0) == b"x" * 10
    assert cache.get("a", 2, 0) is None
    cache.put("a", 2, b"y" * 20, 0)
    assert cache.get("a", 1, 0) is None and cache.size == 20


def test_least_recently_used_goes_first_and_bytes_are_bounded():
    cache = FrameCache(30)
    for name in "abc":
        cache.put(name, 1, b"x" * 10, 0)
    cache.get("a", 1, 0)
    cache.put("d", 1, b"x" * 10, 0)
    assert [cache.get(name, 1, 0) is not None for name in "abcd"] == [True, False, True, True]
    assert cache.size == 30


def test_oversized_frame_is_not_cached_and_drops_the_old_one():
    cache = FrameCache(30)
    cache.put("a", 1, b"x", 0)
    cache.put("a", 2, b"x" * 31, 0)
    assert len(cache) == 0 and cache.size == 0


def test_idle_plaintext_is_dropped():
    cache = FrameCache(100)
    cache.put("a", 1, b"x", 0)
    cache.put("b", 1, b"x", 0)
    cache.get("a", 1, MAX_IDLE_MS)
    cache.expire(MAX_IDLE_MS + 1)
    assert cache.get("b", 1, 0) is None and cache.get("a", 1, MAX_IDLE_MS) is not None
    cache.expire(0)  # a clock that was set back keeps nothing for longer
    assert len(cache) == 0 and cache.size == 0


def test_cache_repr_contains_no_plaintext():
    cache = FrameCache(100)
    cache.put("a", 1, b"hunter2", 0)
    assert "hunter2" not in repr(cache)
