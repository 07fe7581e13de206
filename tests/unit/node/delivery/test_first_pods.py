"""Which pods get the version on trial from a stored plan, and which one repeats its check. The store is real."""

import pytest

from raftsafe.model.levels import Level
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.rollout import standing_of
from raftsafe.node.store import commands as c
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire import reasons

from ....fakes.plans import BOTH_FORMS
from .stored_canary import NAME, StoredCanary, restarted

pytestmark = pytest.mark.parametrize("store_level", BOTH_FORMS)

STARTUP = {"pinned": frozenset("*"), "tries_at_startup": True}
FIRST = {"pod": "web-1", "pod_uid": "uid-web-1"}
OTHER = {"pod": "web-2", "pod_uid": "uid-web-2"}
NEW_FIRST = STARTUP | FIRST | {"is_new": True}


@pytest.fixture
def canary(world, store_level):
    stored = StoredCanary(store_level)
    world.hub = Hub(stored.log.store, world.opener, "safe-0")
    return stored


def delivered(world, number):
    changes = [message for message in world.take(number) if isinstance(message, m.Secret | m.Gone)]
    return ["gone" if isinstance(change, m.Gone) else change.fields["value"] for change in changes]


def report_started_with(world, number, version):
    """Send the receipt of a sidecar that has lost the file."""
    world.hub.record_receipt(number, m.Receipt(9, {}, "", 1, m.Report(told=9, started={NAME: version})), world.wall_ms)


def test_reloading_pods_get_the_version_first_one_and_then_all(world, canary):
    first, other = world.join(**FIRST, have={NAME: 1}), world.join(**OTHER, have={NAME: 1})
    assert (delivered(world, first), delivered(world, other)) == ([], [])
    canary.plan("shop/web-1")
    assert (delivered(world, first), delivered(world, other)) == ([b"two"], [])
    canary.release()
    assert (delivered(world, first), delivered(world, other)) == ([], [b"two"])


@pytest.mark.parametrize(
    ("hello", "value"),
    [
        ({}, b"two"),
        ({"mode": "init", "pinned": frozenset()}, b"two"),
        ({"named": frozenset({NAME})}, b"two"),
        ({"pod_uid": ""}, b"two"),
        ({"named": frozenset({"shop/other"})}, b"one"),
        ({"tries_at_startup": False}, b"one"),
        ({"is_new": False}, b"one"),
        ({"pod_uid": "its successor in a StatefulSet"}, b"one"),
        (OTHER, b"one"),
    ],
)
def test_only_the_first_pod_starts_with_the_version(world, canary, hello, value):
    canary.plan(restarted("web-1"))
    assert delivered(world, world.join(**NEW_FIRST | hello)) == [value]


@pytest.mark.parametrize("hello", [STARTUP, {"pinned": frozenset({NAME})}, {"pinned": frozenset("*")}])
def test_running_pod_that_reads_at_startup_gets_the_version_only_after_the_canary(world, canary, hello):
    """A container that restarts would read it, and keep it after an undo."""
    running = world.join(**FIRST, **hello, have={NAME: 1})
    canary.plan(restarted("web-1"))
    assert delivered(world, running) == []
    canary.release()
    assert delivered(world, running) == []
    canary.settle()
    assert delivered(world, running) == [b"two"]


def test_new_pod_that_has_got_the_settled_version_keeps_it(world, canary):
    number = world.join(**NEW_FIRST)
    assert delivered(world, number) == [b"one"]
    canary.plan(restarted("web-1"))
    assert delivered(world, number) == []


def test_any_new_pod_starts_with_a_released_version_unless_nothing_would_restart_it(world, canary):
    canary.plan(restarted("web-1"))
    canary.release()
    assert delivered(world, world.join(**NEW_FIRST | OTHER)) == [b"two"]
    assert delivered(world, world.join(pod="job", mode="init", is_new=True)) == [b"one"]


def test_running_pod_gets_no_version_on_trial_even_if_it_started_without_the_secret(world, canary):
    canary.do(c.Revoke, grants=("shop/*",))
    running = world.join(**NEW_FIRST)
    assert delivered(world, running) == []
    canary.plan(restarted("web-1"))
    canary.do(c.Grant, grants=("shop/*",))
    assert delivered(world, running) == [b"one"]


def test_pod_that_started_on_trial_is_in_the_canary_after_it_reconnects(world, canary):
    canary.plan(restarted("web-1"))
    number = world.join(**STARTUP, **FIRST, have={NAME: 2})
    assert delivered(world, number) == []
    world.hub.record_receipt(number, m.Receipt(9, {NAME: 2}, "", 1, m.Report(told=9, started={})), world.wall_ms)
    standing = standing_of(canary.record, world.receipts()[0], world.wall_ms, False, 9)
    assert (standing.started_on_trial, standing.in_canary, standing.in_use, standing.reason) == (True, True, 2, "")
    assert standing.well is None, "only Kubernetes knows whether its application has started"


@pytest.mark.parametrize("want", [(), (NAME,)])
@pytest.mark.parametrize(
    ("withdrawal", "reversal", "more"), [(c.Revoke, c.Grant, {"grants": ("shop/*",)}), (c.Delete, c.Undelete, {})]
)
def test_pod_that_started_on_trial_gets_that_version_back_after_a_removal(
    world, canary, withdrawal, reversal, more, want
):
    canary.plan(restarted("web-1"))
    first, old = world.join(**NEW_FIRST, want=want), world.join(**STARTUP, have={NAME: 1}, want=want)
    assert delivered(world, first) == [b"two"]
    canary.do(withdrawal, **more)
    assert (delivered(world, first), delivered(world, old)) == (["gone"], ["gone"])
    report_started_with(world, first, 2)
    canary.do(reversal, **more)
    assert (delivered(world, first), delivered(world, old)) == ([b"two"], [b"one"])


def test_claim_to_have_started_with_the_version_gets_nothing_before_a_pod_is_admitted(world, canary):
    number = world.join(**STARTUP, **FIRST)
    assert delivered(world, number) == [b"one"]
    report_started_with(world, number, 2)
    assert delivered(world, number) == []
    canary.plan(restarted("web-1"))
    assert delivered(world, number) == [b"two"]


def test_value_from_before_restored_volumes_is_no_claim_to_the_version_with_its_number(world, canary):
    canary.plan("shop/web-1")
    lost = {"have": {NAME: 2}, "written": {NAME: canary.record.written_ms + 1}, "resumed": True}
    first, other = world.join(**FIRST, **lost), world.join(**OTHER, **lost)
    assert (delivered(world, first), delivered(world, other)) == (["gone", b"two"], [])
    standing = standing_of(canary.record, *world.hub.receipts_of([other]), world.wall_ms, False, world.hub.index)
    assert (standing.in_canary, standing.reason) == (False, reasons.POD_BEHIND)
    canary.release()
    assert delivered(world, other) == ["gone", b"two"]


def test_pods_that_an_earlier_release_has_admitted_keep_the_version_and_no_other_gets_it(world, canary):
    canary.do(c.Admit, index=canary.record.index, wave=3)
    admitted, late = world.join(**FIRST, have={NAME: 2}), world.join(**OTHER)
    assert (delivered(world, admitted), delivered(world, late)) == ([], [b"one"])
    receipts = world.hub.receipts_of([admitted, late])
    assert [standing_of(canary.record, each, 0, False, 9).in_canary for each in receipts] == [True, False]


def test_pod_with_the_version_follows_an_edit_once_the_store_can_remember_that(world, canary, store_level):
    canary.plan("shop/web-1")
    first, other = world.join(**FIRST), world.join(**OTHER)
    assert (delivered(world, first), delivered(world, other)) == ([b"two"], [b"one"])
    canary.continue_with(b"three")
    at_once = delivered(world, first)
    canary.plan("shop/web-1")
    assert at_once == ([b"three"] if store_level >= Level.PLANS else [])
    assert (at_once + delivered(world, first), delivered(world, other)) == ([b"three"], [])


def test_pods_of_a_deleted_canary_are_not_first_in_the_next(world, canary):
    canary.plan("shop/web-1")
    number = world.join(**FIRST)
    assert delivered(world, number) == [b"two"]
    canary.do(c.Delete)
    canary.put(b"three", canary=True)
    canary.plan("shop/web-2")
    assert delivered(world, number) == ["gone"]


def rechecks(world, number):
    return [message.rechecks for message in world.take(number) if isinstance(message, m.Sync)]


def test_only_the_witness_is_asked_to_repeat_its_check(world, canary):
    witness, other = (world.join(**pod, **STARTUP, have={NAME: 1}, verifies=True) for pod in (FIRST, OTHER))
    assert (rechecks(world, witness), rechecks(world, other)) == ([False], [False])
    canary.plan(restarted(witness="shop/web-1"))
    assert (rechecks(world, witness), rechecks(world, other)) == ([True], [])
    canary.log.do(canary.log.put("shop/other", grants=("shop/*",), sealed=canary.record.sealed))
    assert (rechecks(world, witness), rechecks(world, other)) == ([True], [False]), "each SYNC repeats the request"
    assert rechecks(world, world.join(**FIRST, **STARTUP, have={NAME: 1}, verifies=True)) == [True]


@pytest.mark.parametrize(
    "ending",
    [
        lambda canary: canary.plan(restarted(witness="shop/web-2")),
        StoredCanary.settle,
        lambda canary: canary.do(c.Undo),
        lambda canary: canary.do(c.Delete),
        lambda canary: canary.do(c.Purge),
        lambda canary: canary.do(c.Revoke, grants=("shop/*",)),
    ],
    ids=["another witness", "pass", "undo", "delete", "purge", "revoke"],
)
def test_witness_is_told_when_to_stop(world, canary, ending):
    canary.plan(restarted(witness="shop/web-1"))
    witness = world.join(**FIRST, **STARTUP, have={NAME: 1}, verifies=True)
    assert rechecks(world, witness) == [True]
    ending(canary)
    assert rechecks(world, witness) == [False]
