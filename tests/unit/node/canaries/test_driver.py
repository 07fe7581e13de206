"""Canaries while the store's nodes, its quorum or the API server fail, and what the driver audits and asks."""

import asyncio
import json
import logging

import pytest

from raftsafe.model.canaries import Waiver
from raftsafe.node.canaries import report, selection
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS, NODE_AWAY_SECONDS
from raftsafe.node.delivery.rollout import RECEIPTS_PER_TURN
from raftsafe.node.store import commands

from .cluster import Cluster
from .pods import OLD, REJECTED, RIGHT, WRONG
from .world import NAME

pytestmark = pytest.mark.extended


@pytest.fixture
def cluster():
    made = Cluster()
    made.add(notify="http", check="key", watch=10)
    return made


def having(cluster, value):
    return len(cluster.apps[0].reached(value))


def audited(caplog):
    return [json.loads(line.message) for line in caplog.records if line.name == "audit"]


@pytest.mark.parametrize("answers_lost", [False, True])
def test_an_admission_and_an_undo_are_audited_once(cluster, caplog, answers_lost):
    caplog.set_level(logging.INFO, logger="audit")
    cluster.answers_lost = answers_lost
    cluster.put(WRONG)
    assert cluster.finish() == "undone"
    cluster.committers[cluster.leader].resolve()
    admission, undo = audited(caplog)
    assert (admission["event"], admission["pods"]) == ("canary.admit", [cluster.verdict().pod])
    assert (undo["event"], undo["reason"]) == ("canary.undo", cluster.why())


def test_a_value_that_no_pod_reads_settles_at_once():
    cluster = Cluster()
    cluster.put(RIGHT)
    cluster.run(6)
    assert cluster.verdict().waiver is Waiver.NO_READER


def test_it_goes_on_when_the_leader_is_lost(cluster):
    cluster.put(RIGHT)
    cluster.until(lambda: having(cluster, RIGHT))
    cluster.lose(cluster.leader)
    assert (cluster.finish(), having(cluster, RIGHT)) == ("passed", 3)


def test_a_new_leader_sees_a_crash_from_before_its_election(cluster):
    cluster.put(RIGHT)
    cluster.until(lambda: having(cluster, RIGHT))
    cluster.apps[0].reached(RIGHT)[0].crash()
    cluster.quorum = False
    cluster.run(60)
    cluster.quorum = True
    cluster.change_leader()
    assert cluster.finish() == "undone"


@pytest.mark.parametrize("extra_seconds", [0, 20])
def test_it_waits_for_the_pods_of_a_stale_follower_to_move(cluster, extra_seconds):
    cluster.extra_failover_seconds = extra_seconds
    cluster.hang_disk("safe-2")
    cluster.put(RIGHT)
    cluster.run(NODE_AWAY_SECONDS + extra_seconds)
    assert not having(cluster, RIGHT)
    for pod in cluster.pods:
        pod.node = "safe-1"
    assert cluster.finish() == "passed"


def test_the_last_report_of_a_stale_follower_counts(cluster):
    for pod in cluster.pods:
        pod.node = "safe-2"
    cluster.put(WRONG)
    cluster.until(lambda: having(cluster, WRONG))
    cluster.quorum = False
    cluster.run(20)
    cluster.hang_disk("safe-2")
    cluster.quorum = True
    assert cluster.finish() == "undone"
    assert cluster.verdict().detail == REJECTED


def test_a_node_that_has_just_started_is_not_taken_for_one_without_pods(cluster):
    cluster.put(RIGHT)
    cluster.restart_store()
    cluster.run(FIRST_REPORT_DELAY_SECONDS - 2)
    assert cluster.record.trying.plan is None
    assert cluster.finish() == "passed"


@pytest.mark.parametrize("notify", ["restart", "http"])
@pytest.mark.parametrize("seconds", [0, 10])
@pytest.mark.parametrize("missing", ["quorum", "api_is_up"])
def test_an_outage_neither_passes_nor_undoes_a_value(missing, seconds, notify):
    cluster = Cluster()
    cluster.add(notify=notify, check="key", watch=10)
    cluster.put(RIGHT)
    cluster.run(seconds)
    setattr(cluster, missing, False)
    cluster.wait_long()
    assert cluster.outcome() == "running"
    assert having(cluster, RIGHT) <= 1
    setattr(cluster, missing, True)
    assert cluster.finish() == "passed"


def test_the_failed_check_of_a_serving_pod_undoes_the_value_without_the_api_server(cluster):
    cluster.put(WRONG)
    cluster.until(lambda: having(cluster, WRONG))
    cluster.api_is_up = False
    cluster.run(16)
    assert cluster.outcome() == "undone"


def test_the_canary_of_a_deleted_secret_waits_for_the_undelete(cluster):
    cluster.put(RIGHT)
    cluster.do(commands.Delete, name=NAME)
    cluster.wait_long()
    cluster.do(commands.Undelete, name=NAME)
    assert cluster.finish() == "passed"


def test_a_canary_begins_when_its_version_is_valid(cluster):
    cluster.put(RIGHT, not_before_ms=cluster.wall_ms + 1_010_000)
    cluster.wait_long()
    assert not having(cluster, RIGHT)
    assert cluster.finish() == "passed"


def test_a_canary_is_undone_when_only_its_own_version_expires(cluster):
    cluster.put(RIGHT, expires_ms=cluster.wall_ms + 5000)
    assert cluster.finish() == "undone"
    assert "expired" in cluster.why()


def test_nothing_is_announced_or_asked_without_a_canary(cluster):
    assert (cluster.announcements, cluster.requests) == ({}, 0)
    cluster.put(RIGHT)
    cluster.finish()
    cluster.step()
    assert not any(any(parts.values()) for parts in cluster.announcements.values())


def test_a_canary_that_waits_for_days_rarely_asks_the_api_server(cluster):
    cluster.put(RIGHT, pause=True)
    cluster.run(30)
    cluster.step(86_400)
    before = cluster.requests, cluster.store.index
    cluster.run(300)
    assert cluster.requests - before[0] <= 33
    assert cluster.store.index == before[1]
    cluster.resume()
    assert cluster.finish() == "passed"


def test_the_canaries_of_one_namespace_do_not_hold_up_those_of_another():
    cluster = Cluster()
    lab = [f"lab/s{number}" for number in range(40)]
    shop = [f"shop/{letter}" for letter in "abcde"]
    for name in (*lab, *shop):
        cluster.put(OLD, name, canary=False)
        cluster.put(RIGHT, name)
    active = selection.active(cluster.store.canaries(), cluster.wall_ms)
    assert [record.name for record in active] == lab[:32] + shop[:4]


def test_a_report_on_thousands_of_pods_yields_to_the_event_loop_and_loses_nothing():
    cluster = Cluster()
    count = 3 * RECEIPTS_PER_TURN
    for pod in cluster.add("web", count, "Job", notify="", start_seconds=0).pods:
        pod.node = "safe-1"
    cluster.put(RIGHT)

    async def count_turns():
        reporting, turns = asyncio.create_task(cluster.drivers["safe-1"].step()), 0
        while not reporting.done():
            turns += 1
            await asyncio.sleep(0)
        return turns

    assert asyncio.run(count_turns()) > 3
    announced = cluster.announcements["safe-1"]["canary_reports"][NAME]
    assert len(report.merge([report.parse(announced, cluster.record)])) == count


@pytest.mark.parametrize("announced", [None, "text", (1, 2), (0, (), ())], ids=repr)
def test_an_announcement_that_is_malformed_or_about_another_put_is_no_report(cluster, announced):
    cluster.put(RIGHT)
    assert report.parse(announced, cluster.record) is None
