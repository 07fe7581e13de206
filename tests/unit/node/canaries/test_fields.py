"""A pod proves a version only if it reads a field that the version has changed."""

import pytest

from raftsafe.model.canaries import Gap

from .apps import SHAPES
from .cluster import Cluster
from .pods import LATE, OLD, RIGHT, WRONG

pytestmark = pytest.mark.slow

BEFORE = {"KEY": OLD, "USER": "app"}
HELM_SECONDS = 300


def keyed():
    cluster = Cluster()
    cluster.put(BEFORE, canary=False)
    return cluster


@pytest.mark.parametrize("notify", ["restart", "http"])
@pytest.mark.parametrize(
    ("reads", "fields", "outcome", "unread"),
    [
        (("KEY",), {"KEY": RIGHT, "USER": "app"}, "passed", []),
        (("KEY",), BEFORE | {"KYE": RIGHT}, "untried", ["KYE"]),
        (("KEY",), {"KEY": OLD, "USER": "bob"}, "untried", ["USER"]),
        (("KEY",), {"KEY": RIGHT, "USER": "bob"}, "passed", ["USER"]),
        (("KEY",), BEFORE, "passed", []),
        (("KEY",), {"KEY": OLD}, "untried", []),
        ((), {"KEY": OLD, "USER": "bob"}, "passed", []),
        ((), {"KEY": OLD}, "passed", []),
        ((), {"KYE": RIGHT, "USER": "app"}, "untried", ["KYE"]),
    ],
    ids=str,
)
def test_a_pod_proves_only_what_it_reads(reads, fields, outcome, unread, notify):
    cluster = keyed()
    cluster.add(replicas=1, notify=notify, fields=reads, check="ok", watch=0)
    cluster.put(fields)
    assert (cluster.finish(), cluster.gaps()) == (outcome, dict.fromkeys(unread, Gap.UNREAD))


@pytest.mark.parametrize("notify", ["restart", "http"])
def test_removing_a_field_that_a_pod_needs_is_undone(notify):
    cluster = keyed()
    web = cluster.add(notify=notify, fields=("KEY", "USER"))
    cluster.put({"KEY": RIGHT})
    assert cluster.finish() == "undone"
    assert (len(web.reached(RIGHT)), web.fewest_ready) == (1, 3)


def test_a_pod_that_is_not_known_to_read_a_new_field_still_fails_with_it():
    cluster = keyed()
    web = cluster.add(notify="http", symptom="crash")
    cluster.put(BEFORE | {"PROXY": WRONG})
    assert cluster.finish() == "undone"
    assert len(web.reached(WRONG)) == 1


def test_a_workload_that_gets_no_changed_field_is_left_alone():
    cluster = keyed()
    web, mailer = cluster.add(fields=("KEY",), check="key", watch=0), cluster.add("mailer", fields=("USER",))
    cluster.put({"KEY": RIGHT, "USER": "app"})
    cluster.until(lambda: cluster.plan().released_ms)
    assert (web.restarts, mailer.restarts) == (1, 0)
    assert (cluster.finish(), cluster.gaps()) == ("passed", {})


@pytest.mark.parametrize(("value", "outcome"), [(RIGHT, "passed"), (LATE, "undone")])
@pytest.mark.parametrize(
    ("shape", "seconds_before"), [("rolling", 0), ("rolling", 90), ("recreate", 0), ("stateful", 0)]
)
def test_a_new_field_is_tried_by_the_release_that_reads_it(shape, seconds_before, value, outcome):
    """A release that comes first waits for the field in its init container. The oracle is Helm's --wait."""
    cluster = keyed()
    web = cluster.add(fields=("KEY",), **SHAPES[shape])
    web.deploy(fields=("KEY", "EXTRA"))
    cluster.run(seconds_before)
    cluster.put(BEFORE | {"EXTRA": value})
    assert (cluster.finish(), cluster.gaps()) == (outcome, {})
    assert cluster.seconds < HELM_SECONDS
    readers = [pod for pod in web.reached(value) if "EXTRA" in pod.template.fields]
    assert len(readers) == (3 if value == RIGHT else 1)


def test_a_stateful_set_whose_pod_has_waited_for_the_field_names_that_pod():
    cluster = keyed()
    web = cluster.add(kind="StatefulSet", fields=("KEY",))
    web.deploy(fields=("KEY", "EXTRA"))
    cluster.run(90)
    cluster.put(BEFORE | {"EXTRA": RIGHT})
    assert (cluster.finish(), cluster.plan().participants[0].blocking_pod) == ("blocked", "shop/web-2")
    web.pods[-1].delete()
    assert cluster.finish() == "passed"
