import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.model.errors import Fatal, Retry
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.crypto.rootkey import RootKey

ROOT = RootKey(b"r" * 32)


def ring() -> Keyring:
    keyring = Keyring(ROOT, "c1")
    keyring.absorb({1: keyring.new_key(1)})
    return keyring


@given(st.dictionaries(st.text(max_size=10), st.binary(max_size=100), max_size=5), st.binary(min_size=16, max_size=16))
def test_encrypted_fields_decrypt_to_the_same_values(fields: dict[str, bytes], write_id: bytes) -> None:
    keyring = ring()
    generation, sealed = keyring.seal_value("ns/name", write_id, fields)
    assert generation == 1
    assert keyring.open_value("ns/name", 1, write_id, sealed) == fields
    assert keyring.seal_value("ns/name", write_id, fields)[1] != sealed


def test_value_decrypts_only_with_its_name_write_id_and_generation() -> None:
    keyring = ring()
    _, sealed = keyring.seal_value("ns/name", b"w" * 16, {"value": b"canary"})
    keyring.absorb({2: keyring.new_key(2)})
    changed = bytes([sealed[20] ^ 1])
    for name, generation, write_id, data in [
        ("ns/other", 1, b"w" * 16, sealed),
        ("ns/name", 2, b"w" * 16, sealed),
        ("ns/name", 3, b"w" * 16, sealed),
        ("ns/name", 1, b"x" * 16, sealed),
        ("ns/name", 1, b"w" * 16, sealed[:20] + changed + sealed[21:]),
        ("ns/name", 1, b"w" * 16, sealed[:-1]),
        ("ns/name", 1, b"w" * 16, sealed[:13]),
        ("ns/name", 1, b"w" * 16, sealed[:5]),
        ("ns/name", 1, b"w" * 16, b""),
    ]:
        with pytest.raises(NotAuthentic) as caught:
            keyring.open_value(name, generation, write_id, data)
        assert "canary" not in repr(caught.value) and caught.value.__cause__ is None
    assert b"canary" not in sealed


def test_missing_data_key_and_wrong_root_key_raise_errors() -> None:
    with pytest.raises(Retry):
        Keyring(ROOT, "c1").seal_value("ns/name", b"w" * 16, {})
    wrapped = Keyring(ROOT, "c1").new_key(1)
    with pytest.raises(Fatal, match="encrypted with root key"):
        Keyring(RootKey(b"s" * 32), "c1").absorb({1: wrapped})
    with pytest.raises(Fatal):
        Keyring(ROOT, "c1").absorb({2: wrapped})
    assert repr(ring()) == "Keyring(generations=[1])"


def test_another_cluster_with_the_same_root_key_cannot_decrypt() -> None:
    wrapped = Keyring(ROOT, "c1").new_key(1)
    with pytest.raises(Fatal):
        Keyring(ROOT, "c2").absorb({1: wrapped})


def test_newest_generation_encrypts_and_all_generations_decrypt() -> None:
    keyring = ring()
    _, old = keyring.seal_value("ns/name", b"w" * 16, {"value": b"1"})
    wrapped = {generation: keyring.new_key(generation) for generation in (3, 2)}
    assert keyring.generation == 1, "a key made here is in use only once it has gone through the log"
    keyring.absorb(wrapped)
    generation, new = keyring.seal_value("ns/name", b"w" * 16, {"value": b"2"})
    assert (generation, keyring.generations) == (3, 3)
    assert keyring.open_value("ns/name", 1, b"w" * 16, old) == {"value": b"1"}
    assert keyring.open_value("ns/name", 3, b"w" * 16, new) == {"value": b"2"}


def test_loaded_generation_is_never_replaced_by_another_key() -> None:
    keyring = ring()
    _, sealed = keyring.seal_value("ns/name", b"w" * 16, {"value": b"1"})
    keyring.absorb({1: keyring.new_key(1)})
    assert keyring.open_value("ns/name", 1, b"w" * 16, sealed) == {"value": b"1"}


def test_largest_encrypted_secret_fits_in_a_record() -> None:
    fields = {f"{i:0253}": bytes(16 << 10) for i in range(64)}
    keyring = ring()
    _, sealed = keyring.seal_value("ns/name", b"w" * 16, fields)
    assert sum(map(len, fields.values())) == 1 << 20 and len(sealed) < (1 << 20) + (32 << 10)
    assert keyring.open_value("ns/name", 1, b"w" * 16, sealed) == fields


def test_store_id_is_derived_from_the_first_data_key() -> None:
    """The same on every node and after every restart, whatever keys come later; another for a store built anew."""
    first, second = ring(), Keyring(ROOT, "c1")
    assert Keyring(ROOT, "c1").store == ""
    keys = {1: second.new_key(1)}
    second.absorb(keys)
    identity = second.store
    assert len(identity) == 32 and first.store not in ("", identity)
    keys[2] = second.new_key(2)
    second.absorb(keys)
    restarted = Keyring(ROOT, "c1")
    restarted.absorb(dict(sorted(keys.items(), reverse=True)))
    assert second.store == restarted.store == identity


def test_restored_store_gets_a_new_id_and_recognizes_the_old_ones() -> None:
    old, new = ring(), ring()
    old.absorb({2: old.new_key(2)})
    before, wrapped = new.store, new.keys_to_inherit(old)
    assert list(wrapped) == [2, 3, 4, 0], "the identity comes last, when all else is known"
    for generation in wrapped:
        assert new.store == before
        new.absorb({generation: wrapped[generation]})
    assert new.store not in (before, old.store) and new.inherits(before) and new.inherits(old.store)
    assert new.generation == 4 and new.keys_to_inherit(old) == {} == new.keys_to_inherit(new)
    restarted = Keyring(ROOT, "c1")
    restarted.absorb({3: wrapped[3], 0: wrapped[0]})
    assert restarted.store == new.store, "whatever comes first"


def test_interrupted_key_import_is_completed() -> None:
    old, new = ring(), ring()
    wrapped = new.keys_to_inherit(old)
    new.absorb({2: wrapped[2]})
    assert list(new.keys_to_inherit(old)) == [0]


def test_every_recovery_gives_the_store_a_new_id() -> None:
    keyring = ring()
    _, sealed = keyring.seal_value("ns/name", b"w" * 16, {"value": b"kept"})
    known = [keyring.store]
    for _ in range(3):
        later = Keyring(ROOT, "c1")
        later.absorb(keyring.keys_after_recovery())
        assert later.store not in known and all(map(later.inherits, known))
        assert later.open_value("ns/name", 1, b"w" * 16, sealed) == {"value": b"kept"}
        known.append(later.store)
        keyring = later
    assert Keyring(ROOT, "c1").keys_after_recovery() == {}, "a store without any is as new as it gets"


def test_log_from_before_a_root_key_rotation_can_be_replayed() -> None:
    before, root = Keyring(RootKey(b"o" * 32), "c1", iter((0, 7000)).__next__), RootKey(b"o" * 32, b"n" * 32)
    keys = {1: before.new_key(1), 2: before.new_key(2)}
    turning = Keyring(root, "c1")
    turning.absorb(keys)
    assert turning.outdated() == {}
    sealed = turning.seal_value("a/b", b"w", {"value": b"x"})
    root.set_keys(b"n" * 32, b"o" * 32)
    anew = {generation: wrapped for generation, (was, wrapped) in turning.outdated().items() if was == keys[generation]}
    assert anew.keys() == keys.keys()
    later = Keyring(RootKey(b"n" * 32), "c1")
    assert not later.try_absorb(keys) and not later.try_absorb(keys | {1: anew[1]}) and later.store == ""
    assert later.try_absorb(anew) and later.has_loaded(anew) and later.store == turning.store
    assert later.open_value("a/b", sealed[0], b"w", sealed[1]) == {"value": b"x"}
    assert later.live() == {1: 0, 2: 7000}
    with pytest.raises(Fatal, match=f"encrypted with root key {before._root.id}"):
        later.absorb(keys)


def test_store_id_survives_retiring_the_first_data_key() -> None:
    keyring = Keyring(ROOT, "c1")
    keyring.absorb({1: keyring.new_key(1), 2: keyring.new_key(2)})
    store, (was, gone) = keyring.store, keyring.retirement(1)
    keys = {1: gone, 2: keyring._wrapped[2]}
    other = Keyring(ROOT, "c1")
    for one in (keyring, other):
        one.absorb(keys)
        assert one.store == store and one.inherits(store) and one.generation == 2 and list(one.live()) == [2]
    assert was != gone and keyring.wrapped_by(RootKey(b"b" * 32))[1] == gone
    # A store that begins anew with what this one had knows its pods.
    heir = Keyring(ROOT, "c1")
    heir.absorb({1: heir.new_key(1)})
    heir.absorb(heir.keys_to_inherit(other))
    assert heir.inherits(store) and heir.store not in ("", store) and heir.keys_to_inherit(other) == {}


def dated(today: int, keys: dict[int, bytes]) -> Keyring:
    keyring = Keyring(ROOT, "c1", lambda: today)
    keyring.absorb(keys)
    return keyring


def test_key_dates_and_the_current_key_survive_two_recoveries() -> None:
    first = {1: dated(100, {}).new_key(1), 2: dated(200, {}).new_key(2)}
    once = dated(300, first).keys_after_recovery()
    assert dated(0, once).live() == {0: 300, 1: 100, 2: 200}
    twice = dated(0, dated(400, once).keys_after_recovery())
    assert twice.live() == {0: 400, 1: 100, 2: 200} and twice.generation == 2
    assert twice.inherits(dated(0, once).store) and twice.store != dated(0, once).store


def test_imported_keys_keep_their_dates_if_the_level_supports_dates() -> None:
    old, own = dated(0, {1: dated(100, {}).new_key(1)}), {1: dated(500, {}).new_key(1)}
    assert dated(0, own | dated(600, own).keys_to_inherit(old)).live() == {0: 600, 1: 500, 2: 100, 3: 600}
    assert set(map(len, dated(0, own).keys_to_inherit(old).values())) == {64}, "what the first release reads"
