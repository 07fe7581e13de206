"""Merging kubeconfig files follows kubectl's rule, whatever the files contain."""

import json
import tempfile
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftsafe.kube import files
from raftsafe.kube.errors import ForbiddenError

NAMES = st.sampled_from(["a", "b", "c"])
ENTRIES = st.lists(st.tuples(NAMES, st.text("xyz", min_size=1, max_size=5)), max_size=3)


def document(clusters: list[tuple[str, str]], users: list[tuple[str, str]], current: str | None) -> dict[str, Any]:
    out: dict[str, Any] = {
        "clusters": [{"name": name, "cluster": {"server": value}} for name, value in clusters],
        "users": [{"name": name, "user": {"token": value}} for name, value in users] or None,
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}} for name, _ in clusters],
    }
    return out | ({} if current is None else {"current-context": current})


@given(st.lists(st.tuples(ENTRIES, ENTRIES, st.one_of(st.none(), st.just(""), NAMES)), max_size=4))
def test_the_first_file_that_says_something_counts(parts: list[Any]) -> None:
    with tempfile.TemporaryDirectory() as folder:
        paths = [str(Path(folder) / f"k{number}") for number in range(len(parts))]
        for path, part in zip(paths, parts, strict=True):
            Path(path).write_text(json.dumps(document(*part)))
        merged = files.load(":".join([*paths, f"{folder}/absent", ""]))
    every = [entry for clusters, _, _ in parts for entry in clusters]
    assert {name: entry.text("server") for name, entry in merged.clusters.items()} == dict(reversed(every))
    every = [entry for _, users, _ in parts for entry in users]
    assert {name: entry.text("token") for name, entry in merged.users.items()} == dict(reversed(every))
    assert merged.current == next((current for _, _, current in parts if current), "")


PLAIN = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(), st.text(max_size=5)),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(st.sampled_from(["name", "user"]), inner)),
    max_leaves=6,
)
KEYS = st.sampled_from(["clusters", "users", "contexts", "current-context"])


@given(st.one_of(PLAIN, st.dictionaries(KEYS, PLAIN)), st.sampled_from(["", "a"]))
def test_any_document_is_used_or_refused(found: Any, context: str) -> None:
    merged = files.MergedConfig()
    with pytest.raises(ForbiddenError):
        merged.add(found, "/")
        merged.chosen(context)


def test_paths_begin_at_their_own_file(tmp_path: Path) -> None:
    for name in ("one", "two"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "ca.crt").write_text(name)
        (tmp_path / name / "k").write_text(
            json.dumps({"clusters": [{"name": name, "cluster": {"certificate-authority": "ca.crt"}}]})
        )
    merged = files.load(f"{tmp_path}/one/k:{tmp_path}/two/k")
    assert {name: entry.data("certificate-authority") for name, entry in merged.clusters.items()} == {
        "one": b"one",
        "two": b"two",
    }
    (tmp_path / "two" / "ca.crt").unlink()
    with pytest.raises(ForbiddenError, match="certificate-authority"):
        merged.clusters["two"].data("certificate-authority")


CONFIG = "clusters:\n- {name: ä, cluster: {server: 'https://x'}}\ncurrent-context: ä\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_kubeconfig_as_people_save_it(tmp_path: Path, encoding: str, end: str) -> None:
    (tmp_path / "k").write_bytes(CONFIG.replace("\n", end).encode(encoding))
    merged = files.load(str(tmp_path / "k"))
    assert merged.current == "ä" and merged.clusters["ä"].text("server") == "https://x"


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (CONFIG.encode("cp1252"), "not UTF-8 text .line 2."),
        (CONFIG.encode("utf-16"), "not UTF-8 text .line 1."),
        (b"clusters:\n\t- hunter2", "line 2 is indented with a tab; YAML allows only spaces"),
    ],
)
def test_a_kubeconfig_that_cannot_be_read_says_why(tmp_path: Path, data: bytes, cause: str) -> None:
    (tmp_path / "k").write_bytes(data)
    with pytest.raises(ForbiddenError, match=cause) as caught:
        files.load(str(tmp_path / "k"))
    assert "hunter2" not in str(caught.value) and "Error" not in str(caught.value)


def test_files_that_it_names_may_have_a_mark(tmp_path: Path) -> None:
    (tmp_path / "token").write_bytes("one".encode("utf-8-sig"))
    (tmp_path / "pem").write_bytes(b"name: M\xfcller\n-----BEGIN")  # as openssl writes beside a certificate
    entry = files.ConfigMapping({"tokenFile": "token", "client-certificate": "pem"}, str(tmp_path / "k"))
    assert entry.file("tokenFile") == b"one" and entry.data("client-certificate").endswith(b"\xfcller\n-----BEGIN")
