"""Keeps the names that a template computes out of its errors, because they may come from a secret's value.

An error may repeat only a *literal*: a name that is written where it is looked up, as in `a.name`, `a["name"]` or
`secret("name")`. These are marked when the template is compiled, so no text is compared with a value.
"""

from typing import Any, Final

COMPUTED_NAME: Final = "nothing has the computed name or index, which is not shown"


class Literal(str):
    """A name from the template's text. Every operation on it returns a plain `str`."""

    __slots__ = ()


def mark(tree: Any) -> None:
    """Mark the literals in subscripts and in calls of `secret`. The environment must have Literal as `literal`."""
    from jinja2 import nodes

    def marked(node: Any) -> Any:
        if not (isinstance(node, nodes.Const) and isinstance(node.value, str)):
            return node
        return nodes.Call(nodes.EnvironmentAttribute("literal"), [node], [], None, None).set_lineno(node.lineno)

    for node in list(tree.find_all((nodes.Getitem, nodes.Call))):
        if isinstance(node, nodes.Getitem):
            node.arg = marked(node.arg)
        elif isinstance(node.node, nodes.Name) and node.node.name == "secret":
            node.args = list(map(marked, node.args))
            for keyword in node.kwargs:
                keyword.value = marked(keyword.value)


def code_generator() -> Any:
    """Return a code generator that marks attribute names, which have no node of their own in the tree."""
    from jinja2.compiler import CodeGenerator

    class Generator(CodeGenerator):
        def visit_Getattr(self, node: Any, frame: Any) -> None:
            self.write("environment.getattr(")
            self.visit(node.node, frame)
            self.write(f", environment.literal({node.attr!r}))")

    return Generator


def without_computed_name(result: Any, name: object) -> Any:
    """Return the result of a lookup. If that failed, its error repeats only a literal name."""
    from jinja2 import StrictUndefined, Undefined

    if isinstance(result, Undefined) and not isinstance(name, Literal):
        return StrictUndefined(hint=COMPUTED_NAME, exc=result._undefined_exception)
    return result
