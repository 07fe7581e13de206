"""Analyzes an inline Jinja2 template without running it. Pure.

The template is only parsed, because compiling it would evaluate constant expressions with no bound on time or memory. A
mistake is reported only if every rendering would reach it, since a pod that can start must not be denied.

A *node* is a node of the template's syntax tree.

A template's file must exist before any container starts, which rules out an emptyDir and the application's image. A
custom sidecar image can contain templates under /opt/raftsafe.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

import jinja2
from jinja2 import nodes

from raftsafe.sidecar.settings.render_rules import FILTERS

_JINJA: Final = jinja2.Environment()  # noqa: S701 - it renders nothing
_PREDEFINED: Final = frozenset({"secret", "secrets", "self"})
"""The variables that are defined in every template."""
_GLOBALS: Final = frozenset({*_PREDEFINED, *_JINJA.globals, "super"})
_BRANCHES: Final = (nodes.If, nodes.CondExpr)
_LAZY: Final = (*_BRANCHES, nodes.And, nodes.Or, nodes.Compare)
"""The node types of which only the first child is certain to be evaluated."""


class SecretUses(NamedTuple):
    """The secrets that a template uses, with their names as it spells them."""

    required: tuple[str, ...] = ()
    """The secrets without which rendering fails."""
    referenced: tuple[str, ...] = ()
    """All secrets that it references."""


def find_secrets(text: str) -> SecretUses:
    """Return the secrets that a template uses. Raise ValueError, with the reason, if it can never be rendered."""
    try:
        tree = _JINJA.parse(text)
        all_nodes = list(tree.find_all(nodes.Node))
        assigned = {name for node in all_nodes for name in _assigned_names(node)}
        for node in _compiled_nodes(tree):
            _check_names(node)
        evaluated = list(_evaluated_nodes(tree))
    except jinja2.TemplateSyntaxError as error:
        raise ValueError(f"line {error.lineno}: {(error.message or '')[:200]}") from None
    except RecursionError:
        return SecretUses()  # the sidecar has more stack space, and may still render it
    for node in evaluated:
        _check_use(node, assigned)
    # The template redefines a name such as `secret`, so its uses may not refer to secrets.
    if assigned & _PREDEFINED:
        return SecretUses()
    # A call of `secret` fails if the secret is missing. A lookup in `secrets` fails only where its result is needed.
    required = (
        _secret_call_name(node) or next(filter(None, map(_secret_lookup_name, _required_operands(node))), "")
        for node in evaluated
    )
    referenced = (_secret_call_name(node) or _secret_lookup_name(node) or _tested_name(node) for node in all_nodes)
    return SecretUses(*(tuple(dict.fromkeys(filter(None, names))) for names in (required, referenced)))


def _compiled_nodes(node: nodes.Node) -> Iterator[nodes.Node]:
    """Yield the nodes whose filters Jinja2 resolves at compile time. Those in a branch are resolved only if it runs."""
    if not isinstance(node, _BRANCHES):
        yield node
        for child in list(node.iter_child_nodes())[: 1 if isinstance(node, _LAZY) else None]:
            yield from _compiled_nodes(child)


def _evaluated_nodes(node: nodes.Node) -> Iterator[nodes.Node]:
    """Yield the nodes that every rendering evaluates."""
    if not isinstance(node, nodes.Macro | nodes.CallBlock):
        yield node
        # A loop's body may never run, so only its iterable is certain to be evaluated.
        children = [node.iter] if isinstance(node, nodes.For) else list(node.iter_child_nodes())
        for child in children[:1] if isinstance(node, _LAZY) else children:
            yield from _evaluated_nodes(child)


def _assigned_names(node: nodes.Node) -> list[str]:
    """Return the name that this node defines as a macro, variable or parameter, if any."""
    if isinstance(node, nodes.Macro) or (isinstance(node, nodes.Name) and node.ctx != "load"):
        return [node.name]
    return []


def _check_names(node: nodes.Node) -> None:
    """Raise ValueError if the node uses an unknown filter or test."""
    if isinstance(node, nodes.Filter) and node.name not in (*_JINJA.filters, *FILTERS):
        raise ValueError(f"line {node.lineno}: there is no filter {node.name[:40]}")
    if isinstance(node, nodes.Test) and node.name not in _JINJA.tests:
        raise ValueError(f"line {node.lineno}: there is no test {node.name[:40]}")


def _check_use(node: nodes.Node, assigned: set[str]) -> None:
    """Raise ValueError if evaluating the node must fail, because it loads a file or uses an undefined variable."""
    if isinstance(node, nodes.Include | nodes.Import | nodes.FromImport | nodes.Extends):
        raise ValueError(f"line {node.lineno}: a template cannot read other files")
    for operand in _required_operands(node):
        if isinstance(operand, nodes.Name) and operand.name not in assigned and operand.name not in _GLOBALS:
            raise ValueError(
                f"line {operand.lineno}: {operand.name[:40]} is undefined; a value is secret('NAME', 'FIELD')"
            )


def _required_operands(node: nodes.Node) -> list[nodes.Expr]:
    """Return the children that make this node fail if they are undefined."""
    if isinstance(node, nodes.Output):
        return node.nodes
    if isinstance(node, nodes.Getattr | nodes.Getitem | nodes.Call):
        return [node.node]
    if isinstance(node, nodes.Filter) and node.name in FILTERS and node.node is not None:
        return [node.node]
    return []


def _secret_call_name(node: nodes.Node) -> str:
    """Return NAME if the node is `secret("NAME")`, and otherwise ""."""
    # The name is the first argument, or the keyword `name`. Without either, the call itself is passed on and gives "".
    if isinstance(node, nodes.Call) and _is_variable(node.node, "secret"):
        return _string_literal(
            next(iter([*node.args, *(keyword.value for keyword in node.kwargs if keyword.key == "name")]), node)
        )
    return ""


def _secret_lookup_name(node: nodes.Node) -> str:
    """Return NAMESPACE/NAME if the node is `secrets["NAMESPACE/NAME"]`, and otherwise ""."""
    name = _string_literal(node.arg) if isinstance(node, nodes.Getitem) and _is_variable(node.node, "secrets") else ""
    return name if "/" in name else ""


def _tested_name(node: nodes.Node) -> str:
    """Return NAMESPACE/NAME if the node is `"NAMESPACE/NAME" in secrets` or `secrets.get("NAMESPACE/NAME")`."""
    match node:
        case (
            nodes.Compare(expr=key, ops=[nodes.Operand(op="in" | "notin", expr=nodes.Name(name="secrets"))])
            | nodes.Call(node=nodes.Getattr(node=nodes.Name(name="secrets"), attr="get"), args=[key, *_])
        ):
            name = _string_literal(key)
            return name if "/" in name else ""
    return ""


def _is_variable(node: nodes.Node, name: str) -> bool:
    return isinstance(node, nodes.Name) and node.name == name


def _string_literal(node: nodes.Node) -> str:
    """Return the value of a string literal, or "" for any other node."""
    return node.value if isinstance(node, nodes.Const) and isinstance(node.value, str) else ""
