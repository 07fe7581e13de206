"""Doctor's account of the user's permissions follows strict reveal as the nodes enforce it."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from raftsafe.cli.doctor.facts import Node, Unknown

from ..healthy import facts, installed, pod, said, status

REFUSED = Unknown("you may not get safeclusters", refused=True)


def strict_pod(name):
    container = {"env": [{"name": "SAFE_STRICT_REVEAL", "value": "true"}]}
    return pod(name, spec={"containers": [container]})


def nodes(*strict):
    return [Node(f"safe-{n}", replace(status(f"safe-{n}"), strict_reveal=each)) for n, each in enumerate(strict)]


@pytest.mark.parametrize(
    ("store_nodes", "pods", "may_create", "expected"),
    [
        (nodes(True, True), [], True, "you may list secrets, reveal ->"),
        (nodes(True, True), [], False, "you may list secrets; not reveal"),
        (nodes(True, UNSET), [], False, "you may list secrets, reveal ->"),
        (nodes(False, False), [], False, "you may list secrets, reveal ->"),
        (REFUSED, [strict_pod("safe-0")], False, "you may list secrets; not reveal"),
        (REFUSED, [pod("safe-0")], False, "you may list secrets, reveal ->"),
        (REFUSED, REFUSED, False, "you may list secrets; not reveal"),
    ],
)
def test_the_users_permissions_agree_with_the_store(store_nodes, pods, may_create, expected):
    permissions = {"list secrets": True, "reveal": True}
    installation = installed(pods=pods, permissions=permissions, may_create_values=may_create)
    assert expected in said(facts(nodes=store_nodes, installed=installation), "access")
