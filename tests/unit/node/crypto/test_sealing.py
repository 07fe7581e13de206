import base64
import json
from pathlib import Path

import pytest

from raftsafe.cli.sealing import seal
from raftsafe.model.errors import Fatal
from raftsafe.node.crypto.identity import create_identity
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.crypto.sealing import SealKey, new_seal_key

VECTOR = json.loads((Path(__file__).parents[3] / "vectors" / "sealed.json").read_text())


@pytest.fixture
def key() -> SealKey:
    return SealKey(bytes.fromhex(VECTOR["private_key"]))


def test_sealed_test_vector_decrypts(key: SealKey) -> None:
    assert key.public.hex() == VECTOR["public_key"] and key.id.hex() == VECTOR["key_id"]
    assert key.open(VECTOR["name"], VECTOR["field"], VECTOR["sealed"]) == VECTOR["value"].encode()


@pytest.mark.parametrize(
    ("name", "field"), [("payments/dc", "password"), ("payments/db", "user"), ("payments/dbp", "assword")]
)
def test_sealed_value_is_rejected_for_another_secret_or_field(key: SealKey, name: str, field: str) -> None:
    with pytest.raises(NotAuthentic, match="another secret or field"):
        key.open(name, field, VECTOR["sealed"])


def test_sealed_value_with_any_changed_bit_is_rejected(key: SealKey) -> None:
    raw = bytearray(base64.b64decode(VECTOR["sealed"].removeprefix("safe1.")))
    for bit in range(len(raw) * 8):
        raw[bit // 8] ^= 1 << bit % 8
        with pytest.raises(NotAuthentic):
            key.open(VECTOR["name"], VECTOR["field"], "safe1." + base64.b64encode(raw).decode())
        raw[bit // 8] ^= 1 << bit % 8


@pytest.mark.parametrize(
    "text", ["", "safe1.", "safe1.AAAA", "safe2.AAAAAAAA", "safe1.!!!!", "correct horse", "safe1.é"]
)
def test_text_that_is_not_a_sealed_value_is_rejected(key: SealKey, text: str) -> None:
    with pytest.raises(NotAuthentic) as caught:
        key.open("a/b", "c", text)
    assert text == "" or text not in str(caught.value)


def test_value_sealed_for_another_store_is_reported_as_such(key: SealKey) -> None:
    other = SealKey(new_seal_key())
    text = seal(other.public, "a/b", {"c": b"v"})["c"]
    with pytest.raises(NotAuthentic, match="another store"):
        key.open("a/b", "c", text)
    assert other.open("a/b", "c", text) == b"v"


def test_sealing_key_is_loaded_from_the_identity_and_validated(tmp_path: Path) -> None:
    create_identity(tmp_path / "identity", "c1")
    one = SealKey.load(tmp_path / "identity")
    assert one.public == SealKey.load(tmp_path / "identity").public
    (tmp_path / "identity" / "seal.key").unlink()
    with pytest.raises(Fatal, match=r"cannot be read"):
        SealKey.load(tmp_path / "identity")
    with pytest.raises(Fatal, match="not 32"):
        SealKey(b"short")


def test_the_private_key_is_in_no_repr(key: SealKey) -> None:
    assert VECTOR["private_key"] not in repr(key)
