"""What the store reports to the volume: which commands are essential, and how large a snapshot will be."""

from raftsafe.node.store import commands as c
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.proposing import is_essential
from raftsafe.node.store.store import Store


def test_removal_of_access_and_retries_are_essential(log):
    def essential(command):
        return is_essential(log.store, encode(command, NEWEST))

    put, common = log.put(), log.common()
    revoke, grant = (kind(name="a/b", grants=("a/web",), **common) for kind in (c.Revoke, c.Grant))
    assert all(map(essential, (revoke, log.make(c.Delete), log.make(c.Purge), log.make(c.Undo), log.key(1))))
    assert not any(map(essential, (put, grant, log.make(c.Undelete), log.make(c.Rollback, to=1))))
    batches = (c.Batch(expect=(("a/b", 0),), changes=parts, **common) for parts in ((revoke,), (revoke, grant)))
    assert list(map(essential, batches)) == [True, False]
    log.do(put)
    assert essential(put) and not is_essential(log.store, b"no command")


def test_a_snapshot_is_no_larger_than_its_estimate(log):
    """With the longest names and numbers; the model test has the other shapes."""
    names = [f"{'n' * 63}/{number:0253d}" for number in range(200)]
    for name in names * 2:
        log.version(log.put(name, t=1 << 52, not_before_ms=1 << 52, expires_ms=(1 << 52) + 1))
    for name in names[:50]:
        log.version(log.make(c.Purge, name))
    size = sum(map(len, log.store.capture()))
    assert size <= log.store.snapshot_bytes() <= 1.2 * size


def test_purged_names_reserve_little_more_space_than_they_take(log):
    """The reserve on the volume follows the estimate, and a store remembers 100,000 of these names."""
    for number in range(500):
        log.version(log.put(f"preview/s{number}"))
        log.version(log.make(c.Purge, f"preview/s{number}"))
    log.version(log.put("preview/s0"))
    chunks, loaded = list(log.store.capture()), Store()
    loaded.adopt(Store.load(chunks))
    size = sum(map(len, chunks))
    assert size <= loaded.snapshot_bytes() == log.store.snapshot_bytes() <= 1.4 * size
