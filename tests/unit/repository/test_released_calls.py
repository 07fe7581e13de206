"""Calls in the form of 0.4.0 work beside those of 0.5.0. `tox run -e interface` compares only with the last release."""

import inspect

import pytest

from raftsafe.cli.advice.canary_advice import Advice
from raftsafe.model.kube import pods
from raftsafe.node.api.restore import Restorer
from raftsafe.node.canaries.progress import Admission
from raftsafe.node.canaries.report import PROBLEM_RANK, EligiblePod
from raftsafe.node.canaries.startup import StartupStage
from raftsafe.node.canaries.trial import Trial
from raftsafe.node.delivery.subscriber import Send, Subscriber, Subscription
from raftsafe.node.store.canary import Wave
from raftsafe.node.store.rules import Fate, Row

from ..node.canaries.cluster import Cluster


def test_mode_for_takes_pairs_and_triples():
    db = frozenset({"shop/db"})
    assert pods.mode_for([("run", frozenset({"shop/tls"})), ("init", db)], "shop/db") == "init"
    assert pods.mode_for([("run", frozenset())], "shop/db") == "run"
    assert pods.mode_for([("run", frozenset(), db)], "shop/db") == ""


def test_advice_takes_flags_or_counts():
    assert Advice(has_waves=False, restarts=True) == Advice(wave_pods=0, restarted_workloads=1)
    assert Advice(["careful"], restarts=True) == (["careful"], True, True)
    assert Advice([], False, restarts=True) == ([], False, True)
    assert Advice([], 3, 2)._replace(wave_pods=4) == ([], 4, 2)


def test_eligible_pod_takes_a_flag_or_a_rank():
    good, bad = (EligiblePod(has_problem=flag, number=1, pod="web") for flag in (0, 1))
    assert good < bad and (good.has_problem, bad.has_problem) == (False, True)
    assert bad == EligiblePod(rank=PROBLEM_RANK, number=1, pod="web")
    with pytest.raises(TypeError):
        EligiblePod(has_problem=1, rank=0, number=1, pod="web")


def test_row_needs_no_fate_for_the_applier():
    assert Row(*[Fate.REFUSED] * 6).deleted is Fate.REFUSED


def test_send_can_be_unpacked_and_indexed():
    send = Send(7, b"frame")
    subscriber, frame, record = send
    assert (subscriber, frame, record, send[1], len(send)) == (7, b"frame", None, b"frame", 3)


def test_add_notes_needs_only_the_contents():
    inspect.signature(Restorer.add_notes).bind("self", contents=None)


@pytest.mark.parametrize("by_keyword", [False, True])
@pytest.mark.parametrize(("may_restart", "outcome"), [(True, "passed"), (False, "untried")])
def test_startup_stage_decides_from_pods_and_their_health(monkeypatch, by_keyword, may_restart, outcome):
    stage = StartupStage()

    def call_with_pods(trial, record, listing, now, together):
        end = Admission(Wave.OVER, untried=True)
        given = {"end": end, "candidates": trial.candidates, "health": trial._health, "pods": listing, "now": now}
        return stage.decide(record.trying, **given) if by_keyword else stage.decide(record.trying, *given.values())

    monkeypatch.setattr(Trial, "_decide_startup", call_with_pods)
    monkeypatch.setattr(Trial, "_with_findings", lambda trial, record, listing, step: step)
    cluster = Cluster()
    cluster.restarts_allowed = may_restart
    old = cluster.create("web-0").start()
    cluster.put(b"two", canary=True)
    cluster.run(15)
    if may_restart:
        assert cluster.create("web-1").start().versions == [2] and cluster.outcome == "running"
        old.delete()
    assert cluster.finish() == outcome


def test_versions_of_a_subscriber_can_be_read_and_set_as_held():
    subscriber = Subscriber(1, Subscription("shop", "web", "web-1", "i"), held={"shop/db": 1}, wall_ms=0, stale=False)
    assert subscriber.held == {"shop/db": 1}
    subscriber.held = {"shop/db": 2}
    assert subscriber.versions == {"shop/db": 2}
