"""Doctor names the pods whose sidecar the store refuses as too old."""

from raftsafe.cli.doctor.checks import old_sidecars
from raftsafe.cli.doctor.findings import examine

from ..healthy import facts, sidecar


def findings(**fields):
    found = examine(facts(sidecars=[sidecar(mode="run", **fields)]))
    return [each for each in found if each.remedy == old_sidecars.REMEDY]


def test_refused_sidecar_is_a_failure_that_names_its_pod():
    [finding] = findings(connected=False, error="version")
    assert finding.level == "FAIL" and "shop/web" in finding.what


def test_refused_sidecar_gets_no_other_finding():
    found = examine(facts(sidecars=[sidecar(mode="run", connected=False, error="version")]))
    assert [each.remedy for each in found if each.level != "ok"] == [old_sidecars.REMEDY]


def test_sidecar_that_is_disconnected_for_another_reason_is_not_called_old():
    assert findings(connected=False) == findings(connected=False, error="behind") == []
