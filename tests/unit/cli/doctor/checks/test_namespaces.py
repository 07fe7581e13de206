"""Secrets and grants whose namespace does not exist."""

import pytest

from raftsafe.cli.doctor.facts import Unknown
from raftsafe.install.installation import RECOVERY_KEY
from raftsafe.model.api.answers import Secret
from raftsafe.node.api import verified_backup

from .....fakes.answers import made
from ..healthy import NOW, facts, installed, levels, said


@pytest.mark.parametrize(
    ("name", "grants", "level", "text"),
    [
        ("gone/db", [], "warn", "`safe purge gone/db`"),
        ("gone/db", ["gone/web"], "warn", "`safe purge gone/db`"),
        ("gone/db", ["gone/web", "shop/web"], "warn", "`safe revoke gone/db gone/web`"),
        ("shop/db", ["gone/*"], "warn", "`safe revoke shop/db 'gone/*'`"),
        ("shared/db", ["*/*"], "ok", "does not exist: shared/db"),
        ("shop/db", ["new/web"], "ok", "reuse of its name: shop/db"),
        (RECOVERY_KEY, [], "ok", "no grant"),
        (verified_backup.RECORD_NAME, [], "ok", "no grant"),
    ],
)
def test_only_what_nobody_receives_is_to_be_purged(name: str, grants: list[str], level: str, text: str) -> None:
    secret = made(Secret, name=name, grants=grants, updated_ms=NOW - 1, deleted=False)
    found = facts(secrets=[secret], installed=installed(namespaces={"shop": 0, "new": NOW}))
    assert levels(found, "namespaces") == [level]
    assert text in said(found, "namespaces")
    assert ("purge" in said(found, "namespaces")) == ("purge" in text)


def test_without_permission_it_is_unknown() -> None:
    assert levels(facts(installed=installed(namespaces=Unknown("forbidden"))), "namespaces") == ["skipped"]
