"""The vulnerability check does not pass for a package that it could not look up."""

from typing import Any

import pytest

from ...packaging.images import audit_deps

GOOD: dict[str, Any] = {"name": "a", "version": "1", "vulns": []}
SKIPPED = {"name": "b", "skip_reason": "Dependency not found on PyPI"}
BAD = {"name": "c", "version": "2", "vulns": [{"id": "PYSEC-1", "fix_versions": ["3"]}]}


@pytest.mark.parametrize(
    ("found", "code"),
    [([GOOD], 0), ([GOOD, SKIPPED], 3), ([SKIPPED], 3), ([BAD], 1), ([BAD, SKIPPED], 1), (None, 3), ([], 1)],
)
def test_exit_codes(monkeypatch, capsys, found: list[dict[str, Any]] | None, code: int) -> None:
    monkeypatch.setattr(audit_deps, "look_up", lambda lock: found)
    assert audit_deps.main() == code
    said = capsys.readouterr().out
    assert ("NOT CHECKED" in said) == (found is None or SKIPPED in found)
    assert ("PYSEC-1" in said) == (found is not None and BAD in found)
