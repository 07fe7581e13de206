"""The store reports the commands after which older files contain erased data."""

from raftsafe.node.store import commands as c
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.store import Store

WRAPPED = b"k" * 64


def test_erased_index_advances_when_a_purged_value_or_replaced_key_is_logged():
    store, rids = Store(), iter(range(100))

    def made(kind, **fields):
        return kind(rid=bytes([next(rids)]) * 16, t=1, actor="test", **fields)

    def erases(command):
        store.apply(store.index + 1, encode(command, store.level))
        return store.erased == store.index, store.key_erased == store.index

    put = made(c.Put, name="a/b", fields=(("value", 1),), generation=1, write_id=b"w", sealed=b"x")
    reseal = {"generation": 2, "values": (("a/b", 1, b"w", b"v", b"y"),)}
    retire = {"generation": 1, "was": WRAPPED, "wrapped": b"r" * 16}
    harmless = [
        made(c.RaiseLevel, level=3, release="0.2.0"),
        *(made(c.AddKey, generation=generation, wrapped=WRAPPED) for generation in (1, 2)),
        *(put, put, made(c.Reseal, **reseal), made(c.Delete, name="a/b"), made(c.Purge, name="a/unknown")),
    ]
    assert {erases(command) for command in harmless} == {(False, False)}
    assert [erases(each) for each in (made(c.Purge, name="a/b"), put, made(c.Reseal, **reseal))] == [(True, False)] * 3
    assert [erases(made(c.ReplaceKey, **retire)) for _ in ("done", "refused")] == [(True, True)] * 2
    restarted = Store()
    restarted.adopt(Store.load(store.capture()))
    assert restarted.erased == restarted.key_erased == store.index
