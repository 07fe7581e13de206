"""A check whose port nothing declares can undo a value. It proves none, because its pod may be a worker."""

import pytest

from raftsafe.model.canaries import Cause, Evidence, Gap

from .cluster import Cluster
from .pods import RIGHT, WRONG

pytestmark = pytest.mark.slow

WAYS = [{}, {"hold": False}, {"notify": "none"}]


@pytest.mark.parametrize("way", WAYS, ids=str)
def test_a_server_undoes_a_wrong_value(way):
    cluster = Cluster()
    web = cluster.add(check="key", is_optional=True, probe="null", **way)
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert (cluster.verdict().cause, len(web.reached(WRONG))) == (Cause.CHECK_FAILED, 1)


@pytest.mark.parametrize("way", [*WAYS, {"notify": ""}], ids=str)
def test_a_right_value_passes_without_counting_as_checked(way):
    cluster = Cluster()
    cluster.add(check="ok", is_optional=True, probe="null", **way)
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"
    (proof,) = cluster.verdict().proofs
    assert proof.evidence is not Evidence.CHECK


@pytest.mark.parametrize("way", WAYS, ids=str)
def test_a_worker_goes_after_the_server(way):
    cluster = Cluster()
    jobs = cluster.add("jobs", 2, check="ok", is_optional=True, **way)
    cluster.add(check="key")
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    assert not jobs.reached(WRONG)


@pytest.mark.parametrize("way", WAYS, ids=str)
def test_the_probes_of_a_server_whose_check_has_a_wrong_port_let_no_value_pass(way):
    cluster = Cluster()
    web, jobs = cluster.add(check="ok", is_optional=True, **way), cluster.add("jobs", 2)
    cluster.put(WRONG)
    assert (cluster.finish(), cluster.gaps()) == ("blocked", {"web": Gap.WRONG_PORT})
    cluster.wait_long()
    assert not web.reached(WRONG) and not jobs.reached(WRONG)
