"""The CEL expressions of manifests, evaluated by another implementation of the language than the API server's. It does
not know types or cost limits, which an API server adds. https://kubernetes.io/docs/reference/using-api/cel/"""

import functools
from collections.abc import Callable
from typing import Any

import celpy
from celpy import celtypes


class There(celtypes.MapType):
    """An object that is not null. celpy knows no comparison of a map with null, which CEL has."""

    def __ne__(self, other: object) -> bool:
        return True if other is None else bool(super().__ne__(other))

    __hash__ = None  # type: ignore[assignment]


@functools.cache
def _parse(text: str) -> tuple[celpy.Environment, celpy.Expression]:
    """Parse an expression once for all the objects that it is evaluated on."""
    environment = celpy.Environment()
    return environment, environment.compile(text)


def evaluate(text: str, functions: dict[str, Callable[..., Any]] | None = None, **values: Any) -> bool:
    environment, expression = _parse(text)
    program = environment.program(expression, functions=functions or {})
    given = {key: celpy.json_to_cel(value) for key, value in values.items()}
    return bool(program.evaluate({k: There(v) if isinstance(v, celtypes.MapType) else v for k, v in given.items()}))
