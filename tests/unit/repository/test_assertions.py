"""No test has an assertion that is always true, in the forms that ruff does not report."""

import ast
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


def is_always_true(condition: ast.expr) -> bool:
    """Return whether the condition, or an operand of its `and` or `or`, is true whatever the code under test does."""
    if isinstance(condition, ast.BoolOp):
        return any(map(is_always_true, condition.values))
    if isinstance(condition, ast.Constant):
        return bool(condition.value)
    return isinstance(condition, ast.GeneratorExp | ast.Lambda)


def always_true_lines(source: str) -> list[int]:
    assertions = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Assert))
    return [assertion.lineno for assertion in assertions if is_always_true(assertion.test)]


@pytest.mark.parametrize("condition", ["read() == b'' or True", "a and (b == 'x' or 'y')", "(x for x in y)"])
def test_always_true_assertion_is_recognized(condition):
    assert always_true_lines(f"assert a or b\nassert {condition}") == [2]


@pytest.mark.extended
def test_no_assertion_is_always_true():
    paths = Path(__file__).parents[2].rglob("*.py")
    assert [f"{path}:{line}" for path in paths for line in always_true_lines(path.read_text("utf-8"))] == []
