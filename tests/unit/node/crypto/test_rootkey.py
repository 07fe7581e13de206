from pathlib import Path

import pytest

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto.rootkey import RootKey


def test_wrapped_key_unwraps_only_for_its_purpose(root: RootKey) -> None:
    wrapped = root.wrap(b"k" * 32, b"purpose")
    assert root.unwrap(wrapped, b"purpose") == b"k" * 32
    with pytest.raises(Fatal, match="damaged"):
        root.unwrap(wrapped, b"another")
    assert root.wrap(b"k" * 32, b"purpose") != wrapped


def test_wrong_root_key_is_reported_by_its_id(root: RootKey) -> None:
    other = RootKey(b"o" * 32)
    with pytest.raises(Fatal, match=f"root key {root.id}, but the mounted key is {other.id}") as caught:
        other.unwrap(root.wrap(b"k" * 32, b""), b"")
    assert "restore the Secret" in caught.value.hint


def test_missing_or_short_root_key_is_fatal(tmp_path: Path) -> None:
    with pytest.raises(Fatal, match="cannot be read") as caught:
        RootKey.load(tmp_path)
    assert "restore the Secret" in caught.value.hint
    (tmp_path / "root.key").write_bytes(b"short")
    with pytest.raises(Fatal, match="5 bytes, not 32"):
        RootKey.load(tmp_path)


@pytest.mark.parametrize("size", [0, 3, 4, 16, 63, 65])
def test_wrapped_key_of_the_wrong_size_is_not_reported_as_a_wrong_root_key(root: RootKey, size: int) -> None:
    with pytest.raises(Fatal, match=f"has {size} bytes, not 64"):
        root.unwrap((root.wrap(b"k" * 32, b"") + b"x")[:size], b"")


def test_root_key_id_is_stable_and_does_not_reveal_the_key() -> None:
    assert RootKey(b"k" * 32).id == RootKey(b"k" * 32).id != RootKey(b"o" * 32).id
    assert len(RootKey(b"k" * 32).id) == 8 and RootKey(b"k" * 32).id not in (b"k" * 32).hex()


def test_root_key_appears_in_no_repr() -> None:
    assert "kkk" not in repr(RootKey(b"k" * 32)) and b"k".hex() * 3 not in repr(RootKey(b"k" * 32))
