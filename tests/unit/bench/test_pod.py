"""A simulated pod has the same timing and choice of nodes as a sidecar."""

import pytest

from raftsafe.sidecar.link.schedule import Route
from raftsafe.sidecar.settings.environment import Node
from raftsafe.sidecar.wire import messages as m

from ...bench.generator.conversation import StreamEnded, Totals
from ...bench.generator.pod import Pod
from ...bench.generator.sidecar_protocol import SidecarProtocol

ROUTES = [Route(Node("127.0.0.1", port), "127.0.0.1") for port in (1, 2, 3)]
GREETING = m.pack(m.Welcome(3, "safe-0", 1, 1500, stale=False)) + m.pack(m.Sync(1, stale=False, full=True))


class FakeLink:
    """A connection whose handshake takes two steps: TCP, and then TLS."""

    def __init__(self, route: Route) -> None:
        self.route, self.has_tcp, self.is_closed = route, False, False
        self.incoming = b""
        self.sent: list[bytes] = []

    def continue_handshake(self) -> bool:
        had_tcp, self.has_tcp = self.has_tcp, True
        return had_tcp

    def read(self) -> bytes:
        return self.incoming

    def write(self, data: bytes) -> None:
        self.sent.append(data)

    def close(self) -> None:
        self.is_closed = True


class Network:
    """One pod, and the links that it has opened."""

    def __init__(self, is_up: bool = True) -> None:
        self.totals, self.is_up = Totals(), is_up
        self.links: list[FakeLink] = []
        self.pod = Pod(SidecarProtocol(self.totals, "pod-1", "token"), self.totals, ROUTES, self._connect)

    def _connect(self, pod: Pod, route: Route) -> FakeLink:
        if not self.is_up:
            raise StreamEnded("no connection")
        self.links.append(FakeLink(route))
        return self.links[-1]

    def run_timer(self) -> float:
        now = self.pod.due
        self.pod.on_timer(now)
        return now

    def establish(self) -> FakeLink:
        now, link = self.run_timer(), self.links[-1]
        link.incoming = GREETING
        for _step in ("TCP", "TLS", "greeting"):
            self.pod.on_ready(link, now)
        return link


def test_pod_pings_a_silent_node_and_then_leaves_it_for_another():
    network = Network()
    link = network.establish()
    assert network.totals.streams.total() == 1
    assert network.run_timer() == pytest.approx(1.65)
    assert link.sent[-1] == m.pack(m.Ping(1))
    assert network.run_timer() == pytest.approx(1.95)
    assert link.is_closed
    assert (network.totals.streams.total(), network.totals.losses) == (0, {"the node was silent": 1})
    assert network.pod.due <= 2.05
    assert network.establish().route != link.route


def test_pod_that_is_told_to_move_dials_another_node_within_100_ms():
    network = Network()
    link = network.establish()
    link.incoming = m.pack(m.Goaway("stopping", 10_000))
    network.pod.on_ready(link, 1.0)
    assert 1.0 <= network.pod.due <= 1.1
    assert network.establish().route != link.route


def test_pod_dials_a_second_node_during_a_slow_handshake_and_keeps_the_first_to_finish():
    network = Network()
    network.run_timer()
    network.pod.on_ready(network.links[0], 0.0)
    assert 1.0 <= network.run_timer() <= 2.0
    first, second = network.links
    network.pod.on_ready(first, 2.0)
    assert (first.is_closed, second.is_closed) == (False, True)


def test_pod_tries_every_node_and_backs_off_up_to_two_seconds_while_all_are_down():
    network = Network(is_up=False)
    for longest in (0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2.0, 2.0):
        (now,) = {network.run_timer() for _ in ROUTES}
        assert longest / 2 <= network.pod.due - now <= longest
