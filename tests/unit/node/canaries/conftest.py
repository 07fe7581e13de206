"""A stored secret whose version 2 is in a canary."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftsafe.model.attributes import NONE
from raftsafe.node.store.canary import Canary
from raftsafe.node.store.records import Record, Version

CONTENT: dict[str, Any] = {"fields": (("value", 1),), "generation": 1, "write_id": b"w", "sealed": b"s"}


@pytest.fixture
def make_record() -> Callable[..., Record]:
    """`canary` overrides fields of a canary that has just started."""

    def make(index: int = 10, **canary: Any) -> Record:
        return Record(
            name="shop/db",
            version=2,
            created_ms=1,
            updated_ms=2,
            written_ms=2,
            attributes=NONE,
            grants=("shop/web",),
            index=index,
            deleted=False,
            history=(Version(version=1, created_ms=1, **CONTENT),),
            canary=replace(Canary(2, 1, NONE, 10, 2), **canary),
            **CONTENT,
        )

    return make
