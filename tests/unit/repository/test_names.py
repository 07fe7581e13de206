"""An underscore makes a name private to its module, and no name of a class hides one that its annotations need."""

import ast
from collections.abc import Iterator

import pytest

from .source import sources

NAMED_TUPLE = ("_asdict", "_field_defaults", "_fields", "_make", "_replace")
"""These are public."""


def is_private(name: str) -> bool:
    return name.startswith("_") and not name.startswith("__") and name not in NAMED_TUPLE


def private_names_of_others(tree: ast.Module) -> Iterator[str]:
    imports = [node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom)]
    aliases = [alias for node in imports if node.module.startswith("raftsafe") for alias in node.names]
    yield from (alias.name for alias in aliases if is_private(alias.name))
    imported = {alias.asname or alias.name for alias in aliases}
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute) and is_private(node.attr) and getattr(node.value, "id", "") in imported:
            yield node.attr


def hidden_from_annotations(tree: ast.Module) -> Iterator[str]:
    """Python evaluates a field's annotation in its class, and only when a library such as msgspec asks for it."""
    for body in (node.body for node in ast.walk(tree) if isinstance(node, ast.ClassDef)):
        fields = [node for node in body if isinstance(node, ast.AnnAssign)]
        own = {ast.unparse(field.target) for field in fields}
        own |= {ast.unparse(target) for node in body if isinstance(node, ast.Assign) for target in node.targets}
        own |= {node.name for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)}
        for field in fields:
            yield from own & {node.id for node in ast.walk(field.annotation) if isinstance(node, ast.Name)}


def test_no_module_is_private() -> None:
    assert "node/app.py" in sources()
    assert [name for name in sources() if any(map(is_private, name.split("/")))] == []


@pytest.mark.extended
def test_the_source_uses_no_private_name_of_another_module_and_hides_none() -> None:
    found = []
    for name, path in sources().items():
        tree = ast.parse(path.read_text("utf-8"))
        found += [f"{name} uses {each}" for each in private_names_of_others(tree)]
        found += [f"{name} hides {each}" for each in hidden_from_annotations(tree)]
    assert found == []


def test_such_names_are_found() -> None:
    importing = "lazy from raftsafe.kube import _retry, api\napi._send(api.PATH, self._own)"
    assert list(private_names_of_others(ast.parse(importing))) == ["_retry", "_send"]
    hiding = "class Undo:\n    since = 4\n    why: Annotated[str, since(5)]"
    assert list(hidden_from_annotations(ast.parse(hiding))) == ["since"]
