"""Doctor leads to `always_canary` for each secret that a workload with `hold=yes` has."""

import pytest

from raftsafe.cli.doctor.scope import only_in
from raftsafe.model.api.answers import Secret
from raftsafe.model.levels import Level

from ..healthy import facts, levels, node, said, sidecar


def store(*, holds=True, level=Level.ALWAYS_CANARY, **attributes):
    times = {"created_ms": 1, "updated_ms": 1, "index": 1}
    secret = Secret(name="shop/db", version=4, fields=(), grants=("shop/web",), deleted=False, **times, **attributes)
    nodes = [node(f"safe-{number}", level=level) for number in range(3)]
    return facts(nodes=nodes, secrets=[secret], sidecars=[sidecar(holds=holds, serviceaccount="web")])


def test_secret_without_it_gets_a_warning_with_the_command():
    assert levels(store(), "holds") == ["warn"]
    assert "the pods of shop/web" in said(store(), "holds")
    assert said(store(), "holds").endswith("safe patch shop/db --always-canary")


@pytest.mark.parametrize("difference", [{"always_canary": True}, {"holds": False}, {"level": Level.AUTHORS}])
def test_no_warning_if_it_is_not_needed_or_cannot_be_followed(difference):
    assert levels(store(**difference), "holds") == []


def test_another_team_gets_no_warning():
    assert levels(only_in("bank", store()), "holds") == []
