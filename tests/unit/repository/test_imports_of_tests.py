"""Tests share code through named helper modules, and do not import a test file or a conftest.py."""

import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
IMPORT = re.compile(
    r"^ *(?:lazy )?(?:from (?:\.|tests\b)\S* import (?:\([^)]*\)|[^#\n]*)|import tests\.\S+)", re.MULTILINE
)
TEST_MODULE = re.compile(r"\b(?:conftest|test_\w+)\b")
ALLOWED = {"process/cluster/test_life.py": ["test_life"]}
"""This file tests the end-to-end tests themselves, by running them without a cluster."""


def imported_test_modules(source: str) -> list[str]:
    """Search the text instead of its syntax tree, which is faster and also covers the scripts that tests run."""
    return [name for statement in IMPORT.findall(source) for name in TEST_MODULE.findall(statement)]


def test_no_module_imports_a_test_file_or_a_conftest() -> None:
    found = {
        str(path.relative_to(TESTS)): imported_test_modules(path.read_text("utf-8")) for path in TESTS.rglob("*.py")
    }
    assert {path: names for path, names in found.items() if names} == ALLOWED, "move shared code to a helper module"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("from .conftest import Node", ["conftest"]),
        ("    from ..api.test_backup import filled", ["test_backup"]),
        ("from . import (\n    rig,\n    test_backup as backups,\n)", ["test_backup"]),
        ("from tests.unit import conftest", ["conftest"]),
        ("import tests.unit.docs.test_docs", ["test_docs"]),
        ("from aiohttp.test_utils import TestClient", []),
        ("from .rig import Node  # as in test_backup.py", []),
    ],
)
def test_each_form_of_import_is_found(source: str, expected: list[str]) -> None:
    assert imported_test_modules(source) == expected
