"""A connected pod with a version that the store has lost is not called up to date."""

import pytest

from raftsafe.model.api.answers import Secret

from .....fakes.answers import made
from ..healthy import facts, node, said, sidecar


@pytest.mark.parametrize(("version", "index", "is_lost"), [(5, 20, True), (4, 20, False), (5, 21, False)])
def test_a_higher_version_is_lost_unless_a_node_may_just_lag(version, index, is_lost):
    found = facts(
        nodes=[node(applied=20)],
        sidecars=[sidecar(placed={"shop/db": version}, index=index)],
        secrets=[made(Secret, name="shop/db", version=4)],
    )
    assert ("this store does not have: shop/web (shop/db)" in said(found, "sidecars")) == is_lost
