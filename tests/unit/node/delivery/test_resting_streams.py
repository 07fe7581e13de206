"""A slow stream whose token is watched is visited only for its PINGs, and still ends on time. Time is simulated."""

import asyncio
import dataclasses
import itertools
import ssl

import pytest

from raftsafe.node.delivery.connection import Connection, Limits
from raftsafe.node.delivery.heartbeat import BEATS_PER_HUB_TICK
from raftsafe.node.delivery.roster import BUCKETS
from raftsafe.node.delivery.server import DeliveryServer
from raftsafe.node.tokens.api_queue import ApiQueue
from raftsafe.node.tokens.resource_watch import Presence
from raftsafe.node.tokens.revocations import RECHECK_SECONDS, SIGNER_REVIEW_SECONDS, SIGNER_TRUST_SECONDS, Revocations
from raftsafe.node.tokens.verify import PodBinding
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import FrameReader

from ....fakes.manual_clock import ManualClock
from ..tokens.reviews import GRACE, WEB, Server, turn
from .transport import Transport

LIMITS = Limits()
HEARTBEAT = LIMITS.heartbeat
TICK = HEARTBEAT / BUCKETS * BEATS_PER_HUB_TICK
PODS = 40


class Pod(Transport):
    """The sidecar's end of a stream. Its token is its UID, followed by a `+` for each renewal."""

    def __init__(self, node, token):
        super().__init__(Connection(node.server))
        self.token, self._clock = token, node.clock
        self.answers, self.refusal, self.pinged_at = True, "", []
        self.connection.connection_made(self)
        self.send(m.Hello((3,), token, token, str(len(node.pods)), "test"))

    def send(self, message):
        self.connection.data_received(m.pack(message))

    def write(self, data):
        for kind, body in FrameReader().feed(data):
            if kind == m.Refused.TYPE:
                self.refusal = body["code"]
            elif kind == m.Ping.TYPE and self.answers:
                self.pinged_at.append(self._clock.now())
                asyncio.get_running_loop().call_soon(self.send, m.Pong(body["n"]))


class Node:
    """The real listener and token checks, between simulated pods and a simulated API server."""

    def __init__(self, hub):
        self.clock, self.api = ManualClock(), Server()
        self.pods, self.checked, self.deleted = [], [], set()
        self.presence, self.lifetime = Presence.LIVE, 3600
        queue = ApiQueue("tests", self.clock, rate=1e9, max_concurrent=64, max_waiting=64)
        self.revocations = Revocations(self.api, queue, "raftsafe", self.clock, GRACE, self._presence)
        self.server = DeliveryServer(
            context=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
            host="127.0.0.1",
            port=0,
            hub=hub,
            verify=self._verify,
            revoked=lambda token, *account: self.checked.append(token) or self.revocations.revoked(token, *account),
            applied_index=lambda: 1,
            wait_applied=None,
            clock=self.clock,
            node="safe-0",
            stale=lambda: False,
            revocations=self.revocations,
        )
        self.server.is_large_store = True

    def _presence(self, binding):
        return Presence.ABSENT if self.deleted & {binding.pod_uid, binding.serviceaccount_uid} else self.presence

    async def _verify(self, token):
        binding = PodBinding(token.rstrip("+"), "account", ("issuer", "key"), 0.0)
        expires = self.clock.wall / 1000 + self.lifetime
        workload = dataclasses.replace(WEB, pod=binding.pod_uid, binding=binding, expires=expires)
        await self.revocations.admit(token, workload)
        return workload

    async def join(self, token):
        self.pods.append(Pod(self, token))
        await turn()
        return self.pods[-1]

    def delete(self, uid):
        self.deleted.add(uid)
        self.revocations.unwatch_objects({uid})

    async def run(self, seconds):
        for _ in range(round(seconds / TICK)):
            self.clock.seconds += TICK
            self.clock.wall += round(TICK * 1000)
            self.server._heartbeat.tick(BEATS_PER_HUB_TICK)
            await turn()

    def refusals(self):
        return {pod.refusal for pod in self.pods}


@pytest.fixture(params=[50, 57.25], ids="after {} s".format)
async def node(world, request):
    node = Node(world.hub)
    for number in range(PODS):
        await node.join(f"pod-{number}")
    await node.run(request.param)
    assert node.server.connected_count() == PODS
    node.checked.clear()
    return node


async def test_at_rest_pings_continue_and_only_the_signer_is_checked(node):
    await node.run(60)
    assert 0 < len(node.checked) <= 60 / SIGNER_REVIEW_SECONDS + 1
    assert {later - earlier for pod in node.pods for earlier, later in itertools.pairwise(pod.pinged_at)} == {15}
    assert not any(pod.ended for pod in node.pods)


async def test_deletion_ends_exactly_the_affected_streams_within_a_heartbeat(node):
    await node.join("pod-7")
    await node.run(5)
    for uid, tokens in (("pod-30", ["pod-30"]), ("pod-7", ["pod-7", "pod-30", "pod-7"])):
        node.delete(uid)
        await node.run(HEARTBEAT)
        assert [pod.token for pod in node.pods if pod.ended] == tokens
    node.delete("account")
    await node.run(HEARTBEAT)
    assert node.refusals() == {"token_revoked"}


@pytest.mark.parametrize(("presence", "noticed"), [(Presence.UNKNOWN, TICK), (Presence.LIVE, SIGNER_TRUST_SECONDS)])
async def test_reviews_resume_when_a_watch_is_overdue_or_a_key_is_withdrawn(node, presence, noticed):
    never_sampled = node.pods[20:25]
    node.presence, node.api.dead = presence, {pod.token for pod in node.pods}
    await node.run(noticed + RECHECK_SECONDS + 3 * HEARTBEAT)
    assert {pod.refusal for pod in never_sampled} == {"token_revoked"}


async def test_a_renewed_token_that_has_had_no_review_is_checked(node):
    pod, node.api.away = node.pods[20], True
    pod.send(m.Token(f"{pod.token}+"))
    await turn()
    node.api.away, node.api.dead = False, {f"{pod.token}+"}
    await node.run(3 * HEARTBEAT)
    assert pod.refusal == "token_revoked"


async def test_a_token_expires_between_pings(node):
    node.lifetime = 10
    pod = await node.join("brief")
    await node.run(node.lifetime + LIMITS.leeway - TICK)
    assert not pod.ended
    await node.run(HEARTBEAT)
    assert pod.refusal == "token_expired"


async def test_tokens_expire_when_the_clock_is_set_forward(node):
    node.clock.wall += 3600_000
    await node.run(HEARTBEAT)
    assert node.refusals() == {"token_expired"}


async def test_silence_is_noticed_between_pings(node):
    for pod in node.pods:
        pod.send(m.Ping(1))
        pod.answers = False
    await node.run(LIMITS.stuck)
    assert not any(pod.ended for pod in node.pods)
    await node.run(HEARTBEAT)
    assert all(pod.ended for pod in node.pods)


@pytest.mark.parametrize("ending", ["BYE", "GOAWAY"])
async def test_a_connection_that_does_not_close_is_aborted(node, ending):
    if ending == "BYE":
        node.pods[20].send(m.Bye())
    else:
        await node.server.reconnect_all("test")
    await node.run(3 * HEARTBEAT)
    assert node.pods[20].ended == "aborted"


async def test_the_rate_limit_starts_over_with_each_heartbeat(node):
    pod = node.pods[20]
    for _ in range(3):
        await node.run(HEARTBEAT)
        pod.connection.data_received(m.pack(m.Pong(0)) * (LIMITS.effort - 10))
    assert not pod.ended
    pod.connection.data_received(m.pack(m.Pong(0)) * 20)
    assert pod.refusal == "too_many_requests"


async def test_lost_connections_leave_nothing_watched(node):
    for pod in node.pods:
        pod.send(m.Token(f"{pod.token}+"))
    await node.run(HEARTBEAT / 2)
    for pod in node.pods:
        pod.connection.connection_lost(None)
    assert not any(vars(node.revocations._watched).values()) and not node.server._roster.connections()
