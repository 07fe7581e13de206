"""What can be told of a template in an annotation without running it. Pure.

It is parsed only: compiling would evaluate its constant expressions, with no bound on time or memory. A mistake counts
only where every rendering meets it, since a pod that can start must not be denied.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

import jinja2
from jinja2 import nodes

from sidecar.settings.render_rules import FILTERS

_JINJA: Final = jinja2.Environment()  # noqa: S701 - it renders nothing
_GIVEN: Final = frozenset({"secret", "secrets", "self"})
_BRANCHES: Final = (nodes.If, nodes.CondExpr)
_LAZY: Final = (*_BRANCHES, nodes.And, nodes.Or, nodes.Compare)
"""Only the first child of these is certain to be evaluated."""


class Uses(NamedTuple):
    """Secrets by the names that the template writes. `always`: it fails without them; `named`: all of them."""

    always: tuple[str, ...] = ()
    named: tuple[str, ...] = ()


def uses(text: str) -> Uses:
    """Raises ValueError with the reason why it can never be rendered."""
    try:
        tree = _JINJA.parse(text)
        everything = list(tree.find_all(nodes.Node))
        assigned = {name for each in everything for name in _assigned(each)}
        for each in _compiled(tree):
            _check_names(each)
        certain = list(_evaluated(tree))
    except jinja2.TemplateSyntaxError as error:
        raise ValueError(f"line {error.lineno}: {(error.message or '')[:200]}") from None
    except RecursionError:
        return Uses()  # the sidecar's process has a deeper stack left
    for each in certain:
        _check_use(each, assigned)
    if assigned & _GIVEN:
        return Uses()
    always = (_called(each) or next(filter(None, map(_looked_up, _used(each))), "") for each in certain)
    named = (_called(each) or _looked_up(each) for each in everything)
    return Uses(*(tuple(dict.fromkeys(filter(None, found))) for found in (always, named)))


def _compiled(node: nodes.Node) -> Iterator[nodes.Node]:
    """The nodes whose filters Jinja2 looks up when it compiles. In a branch it does so only when that is taken."""
    if not isinstance(node, _BRANCHES):
        yield node
        for child in list(node.iter_child_nodes())[: 1 if isinstance(node, _LAZY) else None]:
            yield from _compiled(child)


def _evaluated(node: nodes.Node) -> Iterator[nodes.Node]:
    """The nodes that every rendering reaches."""
    if not isinstance(node, nodes.Macro | nodes.CallBlock):
        yield node
        children = [node.iter] if isinstance(node, nodes.For) else list(node.iter_child_nodes())
        for child in children[:1] if isinstance(node, _LAZY) else children:
            yield from _evaluated(child)


def _assigned(node: nodes.Node) -> list[str]:
    if isinstance(node, nodes.Macro) or (isinstance(node, nodes.Name) and node.ctx != "load"):
        return [node.name]
    return []


def _check_names(node: nodes.Node) -> None:
    if isinstance(node, nodes.Filter) and node.name not in (*_JINJA.filters, *FILTERS):
        raise ValueError(f"line {node.lineno}: there is no filter {node.name[:40]}")
    if isinstance(node, nodes.Test) and node.name not in _JINJA.tests:
        raise ValueError(f"line {node.lineno}: there is no test {node.name[:40]}")


def _check_use(node: nodes.Node, assigned: set[str]) -> None:
    if isinstance(node, nodes.Include | nodes.Import | nodes.FromImport | nodes.Extends):
        raise ValueError(f"line {node.lineno}: a template cannot read other files")
    for each in _used(node):
        if isinstance(each, nodes.Name) and each.name not in {*assigned, *_GIVEN, *_JINJA.globals, "super"}:
            raise ValueError(f"line {each.lineno}: {each.name[:40]} is undefined; a value is secret('NAME', 'FIELD')")


def _used(node: nodes.Node) -> list[nodes.Expr]:
    """The children that must not be undefined."""
    if isinstance(node, nodes.Output):
        return node.nodes
    if isinstance(node, nodes.Getattr | nodes.Getitem | nodes.Call):
        return [node.node]
    if isinstance(node, nodes.Filter) and node.name in FILTERS and node.node is not None:
        return [node.node]
    return []


def _called(node: nodes.Node) -> str:
    """NAME of `secret("NAME")`."""
    if isinstance(node, nodes.Call) and _is(node.node, "secret"):
        return _text(next(iter([*node.args, *(each.value for each in node.kwargs if each.key == "name")]), node))
    return ""


def _looked_up(node: nodes.Node) -> str:
    """NAMESPACE/NAME of `secrets["NAMESPACE/NAME"]`."""
    name = _text(node.arg) if isinstance(node, nodes.Getitem) and _is(node.node, "secrets") else ""
    return name if "/" in name else ""


def _is(node: nodes.Node, name: str) -> bool:
    return isinstance(node, nodes.Name) and node.name == name


def _text(node: nodes.Node) -> str:
    return node.value if isinstance(node, nodes.Const) and isinstance(node.value, str) else ""
