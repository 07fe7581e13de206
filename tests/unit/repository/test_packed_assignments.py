"""The source has no line such as `a, b = 1, 2`, which needs a second reading. A swap is one step, so it is allowed."""

import ast

import pytest

from ..docs.manual import ROOT


def is_packed(target: ast.expr, value: ast.expr) -> bool:
    if not isinstance(target, ast.Tuple | ast.List) or not isinstance(value, ast.Tuple | ast.List):
        return False
    is_swap = sorted(map(ast.unparse, target.elts)) == sorted(map(ast.unparse, value.elts))
    return not is_swap


def packed_lines(source: str) -> list[int]:
    assignments = [node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Assign)]
    return [node.lineno for node in assignments if any(is_packed(target, node.value) for target in node.targets)]


@pytest.mark.parametrize("source", ["a, b = 1, 2", "old, self.a = self.a, []", "a, b = (\n f(),\n g(),\n)"])
def test_packed_assignment_is_found(source: str) -> None:
    assert packed_lines(source) == [1]


@pytest.mark.parametrize("source", ["a, b[0] = b[0], a", "a, b = pair()", "pair = a, b"])
def test_single_step_is_allowed(source: str) -> None:
    assert packed_lines(source) == []


@pytest.mark.extended
@pytest.mark.parametrize("package", ["node", "sidecar", "statefulset"])
def test_source_has_no_packed_assignment(package: str) -> None:
    files = sorted((ROOT / package).rglob("*.py"))
    assert files
    assert [f"{path}:{line}" for path in files for line in packed_lines(path.read_text("utf-8"))] == []
