"""A revoked token ends its stream. An unavailable, slow or busy API server does not."""

import asyncio
import dataclasses

import pytest

from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.resource_watch import Presence
from raftsafe.node.tokens.revocations import RECHECK_SECONDS, REVIEW_INTERVAL_SECONDS, Revocations

from .reviews import GRACE, NAME, WEB, Server, turn


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def queue(clock) -> ApiQueue:
    return ApiQueue("tests", clock, rate=1e6, max_concurrent=8, max_waiting=64)


@pytest.fixture
def reviews(server, queue, clock) -> Revocations:
    return Revocations(server, queue, "raftsafe", clock, GRACE, lambda binding: Presence.UNKNOWN)


def revoked(reviews, token="t"):
    return reviews.revoked(token, "shop", "web")


async def test_revoked_token_is_not_admitted(server, reviews):
    server.dead.add("t")
    with pytest.raises(Rejected) as caught:
        await reviews.admit("t", WEB)
    assert caught.value.code == "token_revoked"
    with pytest.raises(Rejected):
        await reviews.admit("t", WEB)
    assert server.asked == ["t"]  # insisting costs the API server nothing


@pytest.mark.parametrize(("name", "audiences"), [("system:serviceaccount:shop:other", ("raftsafe",)), (NAME, ())])
async def test_review_for_another_user_or_audience_is_a_refusal(server, reviews, name, audiences):
    server.name, server.audiences = name, audiences
    with pytest.raises(Rejected):
        await reviews.admit("t", WEB)


async def test_revoked_token_ends_its_open_stream_within_a_minute(server, reviews, clock):
    await reviews.admit("t", WEB)
    server.dead.add("t")
    waited = 0
    while not revoked(reviews):
        waited += 2  # the delivery door visits each stream every two seconds
        clock.seconds += 2
        await turn()
    assert waited <= REVIEW_INTERVAL_SECONDS + RECHECK_SECONDS + 6 < 60
    assert server.asked == ["t", "t", "t"]


async def test_single_refusal_ends_no_stream(server, reviews, clock):
    """An API server that has just started cannot find pods and accounts, and says no as it would of deleted ones."""
    await reviews.admit("t", WEB)
    for _ in range(3):
        clock.seconds += REVIEW_INTERVAL_SECONDS
        server.dead.add("t")
        revoked(reviews)
        await turn()
        assert not revoked(reviews)
        server.dead.clear()
        clock.seconds += RECHECK_SECONDS
        revoked(reviews)
        await turn()
        assert not revoked(reviews)
    assert len(server.asked) == 7


async def test_inconclusive_review_is_not_a_refusal(server, reviews, clock):
    server.undecided = True
    await reviews.admit("new", WEB)
    for _ in range(20):
        clock.seconds += 2
        await turn()
        assert not revoked(reviews, "new")
    assert len(server.asked) <= 1 + 40 / RECHECK_SECONDS  # it is not asked at each visit
    server.undecided, server.dead = False, {"new"}
    clock.seconds += RECHECK_SECONDS
    revoked(reviews, "new")
    await turn()
    assert revoked(reviews, "new")


async def test_confirmation_requires_a_response_from_the_api_server(server, reviews, clock, monkeypatch):
    assert await reviews.confirmed("good", WEB)
    server.dead.add("bad")
    assert not await reviews.confirmed("bad", WEB)
    server.away = True
    with pytest.raises(Retry):
        await reviews.confirmed("unknown", WEB)
    monkeypatch.setattr("raftsafe.node.tokens.revocations.CONFIRMATION_WAIT_SECONDS", 0.01)
    server.away, server.hold = False, asyncio.Event()
    clock.seconds += 20
    with pytest.raises(Retry):
        await reviews.confirmed("slow", WEB)


async def test_mistaken_refusal_is_corrected_by_a_later_review(server, reviews, clock):
    server.dead.add("t")
    with pytest.raises(Rejected):
        await reviews.admit("t", WEB)
    server.dead.clear()
    clock.seconds += 11
    with pytest.raises(Rejected):  # the last answer still counts; it is being asked for again
        await reviews.admit("t", WEB)
    await turn()
    await reviews.admit("t", WEB)


async def test_admission_does_not_wait_during_an_outage(server, reviews, clock):
    server.away = True
    await reviews.admit("first", WEB)  # this one finds it out
    asked = len(server.asked)
    for number in range(100):
        await reviews.admit(f"t{number}", WEB)
    assert len(server.asked) == asked
    assert not revoked(reviews, "t1")


async def test_slow_server_delays_a_new_stream_only_briefly(server, reviews, monkeypatch):
    monkeypatch.setattr("raftsafe.node.tokens.revocations.FIRST_REVIEW_WAIT_SECONDS", 0.01)
    server.hold, server.dead = asyncio.Event(), {"t"}
    await reviews.admit("t", WEB)
    assert not revoked(reviews)
    server.hold.set()
    await turn()
    assert revoked(reviews)  # let in on trust, put out on the answer


@pytest.mark.slow
async def test_burst_of_streams_neither_waits_nor_overloads_the_server(server, reviews, queue, clock):
    """10 000 streams at once: those who find the queue busy are let in, and each is asked about within its visits."""
    server.hold = asyncio.Event()
    crowd = [asyncio.create_task(reviews.admit(f"t{number}", WEB)) for number in range(10_000)]
    await turn()
    done = sum(task.done() for task in crowd)
    assert done >= 10_000 - 64 and len(server.asked) <= 8 and queue.waiting <= 64
    server.hold.set()
    await asyncio.gather(*crowd)
    assert len(server.asked) <= 64
    server.dead = {"t77", "t9999"}
    for _ in range(400):
        clock.seconds += 0.1
        began = len(server.asked)
        for number in range(10_000):
            revoked(reviews, f"t{number}")
        await turn()
        assert len(server.asked) - began <= 64
        if len(set(server.asked)) == 10_000:
            break
    assert len(set(server.asked)) == 10_000 and len(server.asked) <= 10_000 + 4  # once each, the dead ones again
    out = {number for number in range(10_000) if revoked(reviews, f"t{number}")}
    assert out == {9999} or out == {77, 9999}  # 77 may have been among those asked before it died


async def test_after_the_grace_period_new_streams_are_rejected_and_open_ones_continue(server, reviews, clock):
    await reviews.admit("old", WEB)
    server.away = True
    clock.seconds += GRACE - 1
    await reviews.admit("new", WEB)
    await turn()
    clock.seconds += 2
    with pytest.raises(Retry) as caught:
        await reviews.admit("newer", WEB)
    assert caught.value.code == "unavailable" and "SAFE_REVIEW_GRACE" in caught.value.hint
    assert not revoked(reviews, "old") and not revoked(reviews, "new")
    await turn()
    server.away = False
    clock.seconds += 20
    assert not revoked(reviews, "old")
    await turn()
    await reviews.admit("newer", WEB)


async def test_number_of_tracked_tokens_is_bounded(server, reviews, monkeypatch):
    monkeypatch.setattr("raftsafe.node.tokens.revocations.MAX_TOKENS", 10)
    for number in range(50):
        await reviews.admit(f"t{number}", WEB)
    assert len(reviews._tokens) == 10


async def test_one_namespace_cannot_use_up_the_reviews(server, reviews):
    server.hold = asyncio.Event()
    for number in range(200):
        reviews.revoked(f"lab-{number}", "lab", "job")
    server.dead.add("t")
    revoked(reviews)
    server.hold.set()
    await asyncio.gather(*(each.review_task for each in reviews._tokens.values() if each.review_task))
    assert revoked(reviews)


async def test_token_revoked_since_an_old_review_is_not_admitted(server, reviews, clock):
    await reviews.admit("t", WEB)
    server.dead.add("t")
    clock.seconds += REVIEW_INTERVAL_SECONDS + 1
    for _ in range(2):
        with pytest.raises(Rejected) as caught:
            await reviews.admit("t", WEB)
        assert caught.value.code == "token_revoked"
    assert server.asked == ["t", "t"]
    assert not revoked(reviews)  # an open stream still needs a second refusal


async def test_token_revoked_since_an_old_review_does_not_confirm_its_issuer(server, reviews, clock):
    assert await reviews.confirmed("t", WEB)
    server.dead.add("t")
    clock.seconds += REVIEW_INTERVAL_SECONDS + 1
    assert not await reviews.confirmed("t", WEB)


async def test_valid_token_is_admitted_after_the_node_was_idle_for_the_grace_period(reviews, clock):
    await reviews.admit("t", WEB)
    clock.seconds += GRACE + 1
    await reviews.admit("t", WEB)
    assert not revoked(reviews)


async def test_recently_accepted_token_is_admitted_without_waiting(server, reviews, clock):
    await reviews.admit("t", WEB)
    server.hold = asyncio.Event()
    clock.seconds += REVIEW_INTERVAL_SECONDS - 1
    admission = asyncio.create_task(reviews.admit("t", WEB))
    await turn()
    assert admission.done() and admission.exception() is None


@pytest.mark.parametrize("trouble", ["down", "slow", "down after one refusal"])
async def test_token_with_an_old_review_is_admitted_without_a_response(server, reviews, clock, monkeypatch, trouble):
    await reviews.admit("t", WEB)
    monkeypatch.setattr("raftsafe.node.tokens.revocations.FIRST_REVIEW_WAIT_SECONDS", 0.01)
    clock.seconds += 600
    if trouble == "down after one refusal":
        server.dead.add("t")
        revoked(reviews)
        await turn()
        clock.seconds += RECHECK_SECONDS
    if trouble == "slow":
        server.hold = asyncio.Event()
    else:
        server.away = True
    await reviews.admit("t", WEB)
    assert not revoked(reviews)


async def check_in_order(reviews, clock, tokens: list[str], seconds: int) -> set[str]:
    """Check the tokens in the same order every five seconds, as heartbeats do, and return those that were revoked."""
    ended = set()
    for _ in range(seconds // 5):
        clock.seconds += 5
        ended |= {token for token in tokens if token not in ended and revoked(reviews, token)}
        await turn()
    return ended


@pytest.fixture
def overloaded(monkeypatch) -> list[str]:
    """The tokens of a node that needs 100 s to review them all, which is over twice the interval between reviews."""
    monkeypatch.setattr("raftsafe.node.tokens.revocations.MAX_OPEN_REVIEWS", 2)
    return [f"t{number}" for number in range(40)]


async def test_overloaded_node_reviews_every_token_before_it_repeats_one(server, reviews, clock, overloaded):
    await check_in_order(reviews, clock, overloaded, 100)
    assert sorted(server.asked) == sorted(overloaded)


@pytest.mark.parametrize("deleted", ["t0", "t20", "t39"])
async def test_overloaded_node_revokes_any_token_within_one_round(server, reviews, clock, overloaded, deleted):
    await check_in_order(reviews, clock, overloaded, 100)
    server.dead.add(deleted)
    assert await check_in_order(reviews, clock, overloaded, 115) == {deleted}  # three more checks confirm it


async def test_new_stream_is_reviewed_before_the_backlog(server, reviews, clock, overloaded):
    await check_in_order(reviews, clock, overloaded, 5)
    server.dead.add("new")
    with pytest.raises(Rejected):
        await reviews.admit("new", WEB)


async def test_backlog_skips_the_tokens_of_closed_streams(server, reviews, clock, overloaded):
    await check_in_order(reviews, clock, overloaded, 5)
    clock.seconds += 10
    await check_in_order(reviews, clock, ["t39"], 5)
    assert server.asked == ["t0", "t1", "t39"]


async def test_only_tokens_in_use_are_remembered(reviews, clock):
    await reviews.admit("open", WEB)
    for number in range(100):
        await reviews.admit(f"t{number}", WEB)
        clock.seconds += 10
        assert not revoked(reviews, "open")
    assert "open" in reviews._tokens and len(reviews._tokens) < 10


async def test_revoked_token_is_remembered_through_an_outage(server, reviews, clock):
    server.dead.add("t")
    with pytest.raises(Rejected):
        await reviews.admit("t", WEB)
    server.away = True
    for other in ("other", "another"):
        clock.seconds += 300
        await reviews.admit(other, WEB)
        with pytest.raises(Rejected):
            await reviews.admit("t", WEB)


async def test_single_refusal_of_an_unused_token_does_not_count_in_an_outage(server, reviews, clock):
    await reviews.admit("t", WEB)
    server.dead.add("t")
    clock.seconds += REVIEW_INTERVAL_SECONDS
    assert not revoked(reviews)
    await turn()
    server.away = True
    clock.seconds += 300
    await reviews.admit("other", WEB)
    await reviews.admit("t", WEB)


async def test_tokens_of_deleted_pods_take_little_memory_and_none_after_they_expire(server, reviews, clock):
    async def refuse(name, lifetime):
        token = name.ljust(1000, "x")
        server.dead.add(token)
        with pytest.raises(Rejected):
            await reviews.admit(token, dataclasses.replace(WEB, expires=clock.wall_ms() / 1000 + lifetime))
        clock.seconds += 10
        clock.wall += 10_000

    await refuse("long-lived", 1e6)
    for number in range(300):
        await refuse(f"t{number}", 600)
    assert len(reviews._tokens) < 10
    assert 50 < len(reviews._refused) < 150, "60 have not expired"
