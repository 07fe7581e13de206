import base64
import json
from pathlib import Path

import pytest

from raftsafe.cli.sealing import public_key, seal
from raftsafe.client.errors import ClientError
from raftsafe.node.crypto.sealing import SealKey, new_seal_key

VECTOR = json.loads((Path(__file__).parents[2] / "vectors" / "sealed.json").read_text())


def test_node_decrypts_what_the_cli_seals() -> None:
    key = SealKey(new_seal_key())
    fields = {"user": b"root", "password": bytes(range(256)), "empty": b""}
    sealed = seal(key.public, "payments/db", fields)
    assert {field: key.open("payments/db", field, text) for field, text in sealed.items()} == fields


def test_sealed_format_matches_the_vectors() -> None:
    public = bytes.fromhex(VECTOR["public_key"])
    text = seal(public, VECTOR["name"], {VECTOR["field"]: VECTOR["value"].encode()})[VECTOR["field"]]
    assert len(text) == len(VECTOR["sealed"]) and text != VECTOR["sealed"]
    assert base64.b64decode(text[6:])[:4].hex() == VECTOR["key_id"]


def test_sealing_twice_gives_different_ciphertexts() -> None:
    public = bytes.fromhex(VECTOR["public_key"])
    assert len({seal(public, "a/b", {"c": b"v"})["c"] for _ in range(8)}) == 8


def test_public_key_is_validated() -> None:
    raw = bytes.fromhex(VECTOR["public_key"])
    assert public_key(base64.b64encode(raw).decode() + "\n") == raw
    for wrong in ("", "x", base64.b64encode(raw[:31]).decode(), "é" * 44):
        with pytest.raises(ClientError, match="not a sealing key"):
            public_key(wrong)
