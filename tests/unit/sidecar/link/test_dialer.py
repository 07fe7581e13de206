"""Which nodes are dialed when, and which connection is kept, with scripted attempts in virtual time."""

import asyncio

import pytest

from raftsafe.sidecar.link.dialer import TCP_HEAD_START_SECONDS, TLS_HEAD_START_SECONDS, NoneReached, race
from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.settings.environment import Node

from ....fakes.virtual_time import use_virtual_time

ROUTES = [Route(Node(f"safe-{n}", 1), f"10.0.0.{n}") for n in range(3)]


class Stream:
    closed = False

    def close(self):
        self.closed = True


class Net:
    """`tcp`, `tls`: seconds until that much stands, by address; None for never; an exception to fail with."""

    def __init__(self, tcp, tls):
        self.tcp, self.tls = tcp, tls
        self.start_try, self.cancelled, self.streams = {}, [], {}

    async def attempt(self, route, answered):
        at = ROUTES.index(route)
        self.start_try[at] = asyncio.get_running_loop().time()
        try:
            await self._pass(self.tcp[at])
            answered.set()
            await self._pass(self.tls[at])
        except asyncio.CancelledError:
            self.cancelled.append(at)
            raise
        self.streams[at] = Stream()
        return self.streams[at]

    @staticmethod
    async def _pass(step):
        if isinstance(step, Exception):
            raise step
        await (asyncio.Event().wait() if step is None else asyncio.sleep(step))


def run(net, busy=TLS_HEAD_START_SECONDS):
    """(winner, virtual seconds it took)."""

    async def main():
        use_virtual_time()
        route, stream = await race(ROUTES, net.attempt, busy)
        took = asyncio.get_running_loop().time()
        assert stream is net.streams[ROUTES.index(route)]
        await asyncio.sleep(0.01)
        return ROUTES.index(route), took

    return asyncio.run(main())


def test_a_live_first_choice_is_the_only_one_dialled():
    net = Net([0.01, 0.01, 0.01], [0.03, 0, 0])
    assert run(net) == (0, pytest.approx(0.04)) and list(net.start_try) == [0]


def test_unreachable_address_delays_the_next_by_the_head_start():
    net = Net([None, 0.01, 0.01], [None, 0.02, 0.02])
    assert run(net) == (1, pytest.approx(TCP_HEAD_START_SECONDS + 0.03))
    assert net.cancelled == [0] and 2 not in net.start_try


def test_two_unreachable_addresses_cost_two_head_starts():
    net = Net([None, None, 0.01], [None, None, 0.02])
    assert run(net) == (2, pytest.approx(2 * TCP_HEAD_START_SECONDS + 0.03))


def test_refused_connection_causes_no_delay():
    net = Net([ConnectionRefusedError(), ConnectionRefusedError(), 0.01], [0, 0, 0.02])
    assert run(net) == (2, pytest.approx(0.03))


def test_node_that_accepted_tcp_gets_time_before_the_next_is_dialed():
    net = Net([0.01, 0.01, 0.01], [0.8, 0.01, 0.01])
    assert run(net) == (0, pytest.approx(0.81)) and list(net.start_try) == [0]


@pytest.mark.parametrize("busy", [TLS_HEAD_START_SECONDS, 2 * TLS_HEAD_START_SECONDS])
def test_frozen_node_delays_the_next_by_the_tls_head_start(busy):
    net = Net([0.01, 0.01, 0.01], [None, 0.01, 0.01])
    assert run(net, busy) == (1, pytest.approx(TCP_HEAD_START_SECONDS + busy + 0.02))


def test_stalled_process_notices_an_answer_before_dialing_the_next_address():
    """Head start and answer are due in the same turn of the loop, and the answer takes another one to be read."""

    class HeldUp(Net):
        async def attempt(self, route, answered):
            read = asyncio.Event()
            asyncio.get_running_loop().call_later(self.tcp[ROUTES.index(route)], read.set)
            self.start_try[ROUTES.index(route)] = 0
            await read.wait()
            await asyncio.sleep(0)
            self.tcp = [0, 0, 0]
            return await super().attempt(route, answered)

    net = HeldUp([TCP_HEAD_START_SECONDS, 0.01, 0.01], [0.03, 0, 0])
    assert run(net) == (0, pytest.approx(TCP_HEAD_START_SECONDS + 0.03)) and list(net.start_try) == [0]


def test_slow_attempt_can_still_win():
    net = Net([0.15, 0.02, 0.01], [0.01, 5.0, 0.02])
    assert run(net)[0] == 0 and list(net.start_try) == [0, 1]


def test_second_established_stream_is_closed():
    net = Net([TCP_HEAD_START_SECONDS + 0.03, 0.03, 0.01], [0.0, 0.0, 0.0])
    winner, _ = run(net)
    assert len(net.streams) == 2
    assert {at: stream.closed for at, stream in net.streams.items()} == {winner: False, 1 - winner: True}


def test_race_reports_each_error_if_all_addresses_fail():
    net = Net([ConnectionRefusedError(), OSError("x"), 0.01], [0, 0, TimeoutError()])
    with pytest.raises(NoneReached) as caught:
        run(net)
    assert {ROUTES.index(route): type(error) for route, error in caught.value.errors.items()} == {
        0: ConnectionRefusedError, 1: OSError, 2: TimeoutError,
    }  # fmt: skip


def test_internal_error_is_not_treated_as_a_network_error():
    net = Net([RuntimeError("ours"), 0, 0], [0, 0, 0])
    with pytest.raises(RuntimeError):
        run(net)
