"""What a restarted sidecar may trust in its manifest."""

import json

import pytest

from raftsafe.sidecar.files import manifest as mf
from raftsafe.sidecar.files.manifest import Manifest, SecretEntry

GOOD = Manifest(
    7, True, {"a/b": SecretEntry(3, "b", ("value",)), "c/d": SecretEntry(1, "@c/d", ("k", "l"))}, {"a/b": 3, "x/y": 9}
)


def test_manifest_survives_encoding_and_decoding():
    assert mf.decode(mf.encode(GOOD)) == GOOD
    assert GOOD.versions() == {"a/b": 3, "c/d": 1}


def test_secret_path_depends_on_the_namespace():
    assert mf.secret_path("shop/db", "shop") == "db"
    assert mf.secret_path("other/db", "shop") == "@other/db"
    assert mf.secret_path("shop/db", "") == "@shop/db"


@pytest.mark.parametrize("name", ["db", "shop/../db", "../db", "shop/", "/db", "shop/.db", "shop/d\0b"])
def test_invalid_name_never_becomes_a_path(name):
    with pytest.raises(ValueError, match="not the name"):
        mf.secret_path(name, "shop")


def test_plain_value_is_a_file_and_other_secrets_are_directories():
    assert list(SecretEntry(1, "b", ("value",)).files()) == [("value", "b")]
    assert list(SecretEntry(1, "@c/d", ("k", "value")).files()) == [("k", "@c/d/k"), ("value", "@c/d/value")]
    assert SecretEntry(1, "@c/d", ("k",)).top == "@c"


def change(**parts):
    return {**json.loads(mf.encode(GOOD)), **parts}


def entry(**parts):
    return change(secrets={"a/b": {"version": 3, "path": "b", "fields": ["value"], **parts}})


@pytest.mark.parametrize(
    "body",
    [
        None, 1, [], {}, change(format=2), change(complete=1), change(index=-1), change(index="1"), change(secrets=[]),
        change(floors={"a/b": 0}), change(floors={"../b": 1}), change(secrets={"a/../b": {}}), entry(version=0),
        entry(path="../../etc/passwd"), entry(path="/b"), entry(path="c"), entry(fields=[]), entry(fields=["../x"]),
        entry(fields=["k", "k"]), entry(fields=[1]), entry(fields="value"), entry(version=True),
        change(secrets={"a/b": {"version": 1, "path": "b", "fields": ["value"]},
                        "c/b": {"version": 1, "path": "b", "fields": ["value"]}}),
    ],
)  # fmt: skip
def test_manifest_with_one_invalid_entry_is_ignored(body):
    assert mf.decode(json.dumps(body).encode()) is None


@pytest.mark.parametrize("data", [b"", b"{", b"\xff", b"[" * 100_000])
def test_manifest_that_is_not_json_is_ignored(data):
    assert mf.decode(data) is None


def test_oversized_manifest_is_ignored(tmp_path, monkeypatch):
    (tmp_path / mf.FILE).write_bytes(mf.encode(GOOD))
    assert mf.load(str(tmp_path)) == GOOD
    assert mf.load(str(tmp_path / "none")) is None
    monkeypatch.setattr(mf, "MAX_BYTES", 10)
    assert mf.load(str(tmp_path)) is None


def test_manifest_records_the_store_and_former_secrets():
    made = Manifest(7, True, GOOD.secrets, GOOD.floors, {}, "one", frozenset({"a/b"}))
    assert mf.decode(mf.encode(made)) == made
    older = {key: part for key, part in change().items() if key not in ("store", "former")}
    assert mf.decode(json.dumps(older).encode()) == GOOD, "one written before there was an identity"
    for parts in ({"store": 1}, {"former": ["x/y"]}, {"former": [[]]}, {"former": 1}):
        assert mf.decode(json.dumps(change(**parts)).encode()) is None
