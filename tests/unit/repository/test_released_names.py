"""The names that serve only released programs stand at the end of their module, and no other code uses them."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
COMMENT = "\n# Released names, which raftsafe itself no longer uses.\n"


def defined(source: str) -> Iterator[str]:
    for statement in ast.parse(source).body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield statement.name
        elif isinstance(statement, ast.Assign):
            yield from map(ast.unparse, statement.targets)
        elif isinstance(statement, ast.AnnAssign):
            yield ast.unparse(statement.target)


def used(source: str, module: str) -> set[str]:
    """The full names of what a module imports, of their attributes, and of the module's own names that it reads."""
    nodes = list(ast.walk(ast.parse(source)))
    imports = [node for node in nodes if isinstance(node, ast.ImportFrom)]
    imported = {each.asname or each.name: f"{node.module}.{each.name}" for node in imports for each in node.names}
    attributes = [node for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name)]
    names = {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    variables = {node.arg for node in nodes if isinstance(node, ast.arg)}
    variables |= {node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    return {
        *imported.values(),
        *(f"{imported.get(node.value.id)}.{node.attr}" for node in attributes),
        *(f"{module}.{name}" for name in names - variables),
    }


def uses_of_released_names(sources: dict[str, str]) -> set[tuple[str, str]]:
    parts = {module: source.partition(COMMENT) for module, source in sources.items()}
    released = {f"{module}.{name}" for module, (_, _, end) in parts.items() for name in defined(end)}
    assert released
    words = [name.split(".")[-2:] for name in released]
    return {
        (module, name)
        for module, (living, comment, _) in parts.items()
        if comment or any(home in living and name in living for home, name in words)  # parsing all takes seconds
        for name in used(living, module) & released
    }


@pytest.mark.parametrize(
    ("own", "other"), [("print(OLD)", ""), ("", "from top.a import OLD"), ("", "from top import a\na.OLD")]
)
def test_a_use_is_found(own: str, other: str) -> None:
    assert len(uses_of_released_names({"top.a": f"{own}{COMMENT}OLD = 1", "top.b": other})) == 1


@pytest.mark.slow
def test_no_other_code_uses_a_released_name() -> None:
    paths = [
        path.relative_to(ROOT) for top in ("node", "sidecar", "statefulset") for path in (ROOT / top).rglob("*.py")
    ]
    sources = {".".join(path.with_suffix("").parts): (ROOT / path).read_text("utf-8") for path in paths}
    assert uses_of_released_names(sources) == set()
