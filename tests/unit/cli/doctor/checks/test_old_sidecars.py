"""Doctor warns about an older sidecar only where its pod would gain from a newer one."""

import pytest

from raftsafe.cli.doctor.findings import examine

from ..healthy import facts, sidecar


def warnings(**fields):
    found = examine(facts(sidecars=[sidecar(mode="run", **fields)]))
    return [(each.level, each.what) for each in found if each.level != "ok"]


@pytest.mark.parametrize(
    ("fields", "limit"), [({"pinned": ["*"]}, "cannot try a canary"), ({"notified": 1}, "gives up a failed")]
)
def test_older_sidecar_gets_a_warning_that_names_its_limit(fields, limit):
    [(level, what)] = warnings(agent="safe-sidecar/0.3.0", **fields)
    assert level == "warn" and limit in what and "shop/web" in what
    assert warnings(agent="safe-sidecar/0.4.0", **fields) == []


def test_older_sidecar_that_only_writes_files_gets_no_warning():
    assert warnings(agent="safe-sidecar/0.3.0") == []
