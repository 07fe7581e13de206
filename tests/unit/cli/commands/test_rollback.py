"""Which version `safe rollback` means, and what `safe backup restore` reports: a real process against a real server."""

import pytest

from raftsafe.node.store.records import Limits


@pytest.fixture
def typed(safe, server, tmp_path):

    def typed(*lines):
        """Each is `WORDS < VALUE`, where k and b are files; all but the last must work."""
        for line in lines:
            words, _, value = line.partition(" < ")
            result = safe(
                *(str(tmp_path / word) if word in ("k", "b") else word for word in words.split()), stdin=value.encode()
            )
            assert result.code == 0 or line is lines[-1], result.error
        return result

    typed("put a/db --for a/web < good")
    return typed


@pytest.mark.parametrize(
    "lines",
    [
        ("put a/db --canary < tried", "put a/db < plain"),
        ("put a/db --canary < tried",),
        ("put a/db --canary < tried", "put a/db --canary < again", "put a/db < plain"),
    ],
)
def test_rollback_skips_a_canary_only_version(typed, server, lines):
    assert typed(*lines, "rollback a/db").code == 0
    assert server.node.value("a/db") == {"value": b"good"}


def test_deleted_value_is_restored_only_with_its_version_number(typed, server):
    refused = typed("delete a/db", "put a/db --for a/web < new", "rollback a/db")
    assert refused.code == 1 and "safe rollback a/db --to 1" in refused.error
    assert typed("rollback a/db --to 1").code == 0 and server.node.value("a/db") == {"value": b"good"}


def test_a_plain_rollback_after_a_restore_says_that_the_grants_stay(typed, server):
    restored = typed("backup keygen k", "backup save b", "revoke a/db a/web", "backup restore b --replace --yes")
    assert "  a/db\n    granted to a/web\n" in restored.text and "--with-grants" in restored.text
    assert "--to 1 --with-grants" in typed("rollback a/db").error
    assert server.node.store.get("a/db").grants == ("a/web",)
    assert typed("rollback a/db --to 1 --with-grants").code == 0 and server.node.store.get("a/db").grants == ()


def test_a_skipped_secret_is_named_with_exit_code_1(typed, server):
    typed("backup keygen k", "put a/mail < x", "backup save b", "purge a/db --yes", "purge a/mail --yes")
    server.node.store._limits = Limits(secrets=2)
    for option, verb in ((" --dry-run", "would be"), ("", "is")):
        result = typed(f"backup restore b{option}")
        assert result.code == 1 and f"1 secret {verb} skipped\n  a/mail\n" in result.text
        assert f"1 secret {verb} restored" in result.text and "(too_large)" in result.error


def test_a_full_store_keeps_its_verified_backup(typed, server):
    server.node.store._limits = Limits(secrets=2)
    result = typed("backup keygen k", "backup save b --verify")
    assert result.code == 0 and "the store is full" in result.error and typed("backup verify b").code == 0


def test_every_hint_after_a_restore_keeps_a_revoked_workload_out(typed):
    typed("backup keygen k", "backup save b", "put a/db < new", "revoke a/db a/web", "delete a/db")
    refused = typed("backup restore b --replace --yes", "rollback a/db")
    assert refused.code == 1 and "safe rollback a/db --to 2 --with-grants" in refused.error
    assert "--to 2 --with-grants" in typed("rollback a/db --to 2").error
    assert "--to 2 --with-grants" in typed("rollback a/db --with-grants").error
