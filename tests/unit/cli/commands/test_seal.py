"""`safe seal` writes a manifest that a real store can read."""

from pathlib import Path

import yaml


def test_store_decrypts_a_sealed_manifest(safe, server) -> None:
    done = safe("seal", "payments/db", "--for", "payments/api", "--expires", "2031-01-01T00:00:00Z", stdin=b"s3cret")
    assert done.code == 0, done.error
    document = yaml.safe_load(done.text)
    assert document["metadata"] == {"name": "db", "namespace": "payments"}
    spec = document["spec"]
    assert spec["grants"] == ["api"]
    assert str(spec["expires"]).startswith("2031-01-01")
    opened = server.node.sealing.open("payments/db", "value", spec["sealed"]["value"])
    assert opened == b"s3cret" and b"s3cret" not in done.out


def test_seal_with_a_key_file_does_not_contact_the_store(safe, server, tmp_path: Path) -> None:
    key = safe("seal", "--print-key")
    assert key.code == 0 and len(key.text.strip()) == 44
    (tmp_path / "key").write_bytes(key.text.encode("utf-8-sig"))
    done = safe("seal", "a/b", "--sealing-key", str(tmp_path / "key"), stdin=b"v", SAFE_SERVER="https://127.0.0.1:1")
    assert done.code == 0, done.error
    assert server.node.sealing.open("a/b", "value", yaml.safe_load(done.text)["spec"]["sealed"]["value"]) == b"v"


def test_oversized_manifest_gets_a_server_side_apply_note(safe) -> None:
    """It would say that metadata.annotations is too long, of which there is none in the file."""
    assert "--server-side" in safe("seal", "a/b", stdin=b"v" * 200_000).error
    assert "--server-side" not in safe("seal", "a/b", stdin=b"v" * 100_000).error


def test_invalid_seal_arguments_are_refused(safe, tmp_path: Path) -> None:
    (tmp_path / "no-key").write_text("nonsense")
    assert safe("seal", "a/b", "--sealing-key", str(tmp_path / "no-key"), stdin=b"v").code == 2
    assert safe("seal", "a/b", "--sealing-key", str(tmp_path / "missing"), stdin=b"v").code == 2
    assert safe("seal", stdin=b"v").code == 2
    stray = safe("seal", "a/b", "canary-value", stdin=b"")
    assert stray.code == 2 and "canary" not in stray.error


def test_a_canary_is_in_the_manifest_only_when_asked_for(safe) -> None:
    assert yaml.safe_load(safe("seal", "a/b", "--canary", stdin=b"v").text)["spec"]["canary"] is True
    assert "canary" not in safe("seal", "a/b", stdin=b"v").text


def test_generated_values_are_shown_on_request_and_never_in_the_manifest(safe, server) -> None:
    words = ("seal", "a/b", "--generate", "pw=[A-Z]{40}")
    done = safe(*words, "--show-generated")
    value = server.node.sealing.open("a/b", "pw", yaml.safe_load(done.text)["spec"]["sealed"]["pw"]).decode()
    assert f"pw={value}" in done.error.splitlines() and value not in done.text
    assert "pw=" not in safe(*words).error


def test_a_pause_is_written_only_with_a_canary(safe) -> None:
    assert yaml.safe_load(safe("seal", "a/b", "--canary", "--pause", stdin=b"v").text)["spec"]["pause"] is True
    assert "pause:" not in safe("seal", "a/b", "--canary", stdin=b"v").text
    assert safe("seal", "a/b", "--pause", stdin=b"v").code == 2


def test_service_accounts_of_the_own_namespace_are_written_without_it(safe) -> None:
    done = safe(
        "seal",
        "a/b",
        "--for=web",
        "--for=a/job",
        "--for=a/web",
        "--for=a/*",
        "--for=ab/x",
        "--applier=a/web",
        stdin=b"v",
    )
    spec = yaml.safe_load(done.text)["spec"]
    assert spec["grants"] == ["web", "job", "*", "ab/x"]
    assert spec["applier"] == "web"
    assert "applier:" not in safe("seal", "a/b", "--applier=never", stdin=b"v").text
    for option in ("--for=", "--for=/web", "--for=Web", "--applier=*", "--applier="):
        assert safe("seal", "a/b", option, stdin=b"v").code == 2


def test_deletion_policy_is_written_only_if_it_is_given(safe) -> None:
    """As a patch, the manifest would otherwise replace the policy of its base."""
    plain = safe("seal", "a/b", stdin=b"v")
    assert "deletionPolicy" not in plain.text
    for policy in ("Delete", "Retain"):
        chosen = safe("seal", "a/b", "--deletion-policy", policy, stdin=b"v")
        assert yaml.safe_load(chosen.text)["spec"]["deletionPolicy"] == policy
