"""The sidecar reads tokens without verifying them, and never prints them."""

import time

import pytest

from raftsafe.sidecar.link import token as module
from raftsafe.sidecar.link.token import TokenFileError, parse, read, seconds_until_next_read


def test_parse_extracts_namespace_and_expiry(token):
    text = token("shop", "web", lifetime=100)
    held = parse(text)
    assert held.namespace == "shop" and held.text == text
    assert abs(held.expires_at - time.time() - 100) < 30
    assert text not in repr(held)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "a",
        "a.b",
        "a.b.c",
        "..",
        "a.!!!.c",
        "a.bnVsbA.c",
        "a.W10.c",
        "a.eyJzdWIiOjF9.c",
        "a.eyJzdWIiOiJ4In0.c",
        "a.____.c",
    ],
)
def test_malformed_claims_are_ignored(text):
    assert parse(text) == module.ServiceAccountToken(text, "", None)


@pytest.mark.parametrize("expires", ["1", None, True, [], -5, 1e300, 0])
def test_implausible_expiry_is_ignored(expires, monkeypatch):
    import base64
    import json

    body = base64.urlsafe_b64encode(json.dumps({"exp": expires}).encode()).decode().rstrip("=")
    assert parse(f"a.{body}.c").expires_at in (None, 1.0)


def test_token_file_is_read_each_time_and_stripped(tmp_path, token):
    path = tmp_path / "token"
    path.write_text(token(mark="1") + "\n")
    first = read(str(path))
    path.write_text(token(mark="2"))
    assert first.text != read(str(path)).text and not first.text.endswith("\n")


@pytest.mark.parametrize("content", [b"", b"\n", b"\xff\xfe", b"x" * (16 * 1024 + 1)])
def test_file_without_a_token_is_an_error(tmp_path, content):
    path = tmp_path / "token"
    path.write_bytes(content)
    with pytest.raises(TokenFileError, match="token"):
        read(str(path))


def test_error_names_a_missing_token_file(tmp_path):
    with pytest.raises(TokenFileError, match="cannot be read: No such file"):
        read(str(tmp_path / "none"))


def test_read_interval_shrinks_as_expiry_approaches():
    assert seconds_until_next_read(None) == module.MAX_READ_INTERVAL_SECONDS == seconds_until_next_read(86400)
    assert seconds_until_next_read(400) == 200
    assert seconds_until_next_read(0) == seconds_until_next_read(-9) == module.MIN_READ_INTERVAL_SECONDS


def test_the_kubelets_renewal_is_seen_in_time():
    """A token renewed at 80 % of its life is noticed with at least a tenth of it left."""
    for life in (600.0, 3600.0, 86400.0):
        at = 0.0
        while at < 0.8 * life:
            at += seconds_until_next_read(life - at)
        assert at <= 0.9 * life + module.MIN_READ_INTERVAL_SECONDS
