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
    cluster.add(check="key", is_optional=True, probe="null", **way)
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
def test_a_secret_that_only_the_worker_uses_does_not_wait_for_the_servers_check(way):
    cluster = Cluster()
    cluster.add("jobs", 2, check="ok", is_optional=True, **way)
    cluster.put(RIGHT, "shop/other", canary=False)
    cluster.add(check="key", secrets=("shop/other",))
    cluster.put(RIGHT)
    assert cluster.finish() == "passed"


@pytest.mark.parametrize("way", WAYS, ids=str)
@pytest.mark.parametrize("probes", [{}, {"probe": "null"}], ids=str)
def test_no_value_passes_a_check_whose_port_nobody_serves(way, probes):
    cluster = Cluster()
    web, jobs = cluster.add(check="ok", is_optional=True, **way, **probes), cluster.add("jobs", 2)
    cluster.put(WRONG)
    assert (cluster.finish(), cluster.gaps()) == ("blocked", {"web": Gap.WRONG_PORT})
    cluster.wait_long()
    assert not web.reached(WRONG) and not jobs.reached(WRONG)
