"""Keeps the released keyword arguments of a named tuple working after its fields were renamed."""

import functools
from collections.abc import Callable, Sequence
from typing import Any


def accept_keywords(cls: Any, keywords: set[str], to_fields: Callable[..., Sequence[object]]) -> None:
    """Make a call of `cls` with any of `keywords` get its fields from `to_fields`, which has the released signature.

    The body of a NamedTuple cannot define `__new__`.
    """
    create = cls.__new__

    @functools.wraps(create)
    def create_from_either(kind: type, /, *args: Any, **kwargs: Any) -> Any:
        if keywords.isdisjoint(kwargs):
            return create(kind, *args, **kwargs)
        return create(kind, *to_fields(*args, **kwargs))

    cls.__new__ = staticmethod(create_from_either)
