"""Which member's clock a node uses."""

import email.utils
import logging
from types import SimpleNamespace

import pytest

from raftsafe.node.base.cluster_clock import PEER_TIME_TTL_SECONDS, ClusterClock, overruled
from raftsafe.node.duties.clock_watch import ClockWatch
from raftsafe.node.kube.kube_api import ApiUnavailable

HOUR = 3_600_000
TRUE = 1_800_000_000_000


@pytest.mark.parametrize(
    ("own", "peers", "api", "used"),
    [
        pytest.param(0, [10, -10], 400, None, id="all right"),
        pytest.param(HOUR, [0, 0], 400, 0, id="own ahead"),
        pytest.param(-HOUR, [0, 0], None, 0, id="own behind, no API server"),
        pytest.param(HOUR, [0], 400, 0, id="own wrong, one node away"),
        pytest.param(HOUR, [], 400, 400, id="own wrong, cut off or among older versions"),
        pytest.param(0, [HOUR, 0], 400, None, id="a peer wrong"),
        pytest.param(0, [HOUR], None, None, id="one against one"),
        pytest.param(0, [HOUR, HOUR], 400, None, id="two wrong: the right one stays"),
        pytest.param(HOUR, [HOUR, 0], 400, None, id="two wrong: a tie"),
        pytest.param(HOUR, [-HOUR, 0], 400, 0, id="two wrong in different ways"),
        pytest.param(HOUR, [-HOUR, 2 * HOUR], 400, 400, id="all wrong in different ways"),
        pytest.param(0, [HOUR] * 4, 400, None, id="four of five wrong"),
        pytest.param(0, [0, 0], HOUR, None, id="the API server wrong"),
        pytest.param(0, [HOUR, 0], HOUR, None, id="a node on the API server's wrong machine"),
    ],
)
def test_clock_is_overruled_only_by_the_vote(own, peers, api, used):
    assert overruled(own, peers, api, alone=False, limit=3000) == used


class Machine:
    uniform = token = None

    def __init__(self):
        self.seconds, self.off_ms = 50.0, 0

    def now(self):
        return self.seconds

    def true_ms(self):
        return TRUE + round(self.seconds * 1000)

    def wall_ms(self):
        return self.true_ms() + self.off_ms


def among_peers(machine):
    clock = ClusterClock(machine, alone=lambda: False)
    for name in ("safe-1", "safe-2"):
        clock.record_peer_time(name, machine.true_ms())
    return clock


@pytest.mark.parametrize(("jump", "said"), [(HOUR, "3600 s ahead of"), (-HOUR, "3600 s behind")])
def test_first_reading_after_a_jump_is_corrected(jump, said):
    machine = Machine()
    clock = among_peers(machine)
    machine.seconds, machine.off_ms = 50.7, jump
    assert clock.wall_ms() == machine.true_ms()
    assert clock.correction_ms == -jump and said in clock.trouble
    machine.off_ms = 40
    assert clock.wall_ms() == machine.wall_ms() and (clock.correction_ms, clock.trouble) == (0, "")


def test_a_clock_at_the_limit_does_not_flap_and_silent_peers_are_forgotten():
    machine = Machine()
    clock, corrected = among_peers(machine), []
    for machine.off_ms in (2900, 3100, 2900, 1900, 3100):
        corrected.append(bool(clock.correction_ms))
    machine.seconds += PEER_TIME_TTL_SECONDS + 1
    assert [*corrected, bool(clock.correction_ms)] == [False, True, True, False, True, False]


def test_single_node_keeps_its_time_and_reports_the_disagreement():
    machine = Machine()
    clock = ClusterClock(machine, alone=lambda: True)
    clock.record_api_time(machine.true_ms() - HOUR)
    assert clock.wall_ms() == machine.wall_ms() and "3600 s ahead of the API server's, and no" in clock.trouble


class Api:
    def __init__(self, machine):
        self.machine, self.asked, self.takes, self.date = machine, 0, 0.0, None

    async def request(self, method, path):
        self.asked += 1
        if self.date == "away":
            raise ApiUnavailable("it cannot be reached")
        date = self.date or email.utils.formatdate(self.machine.true_ms() / 1000, usegmt=True)
        self.machine.seconds += self.takes
        return 200, {"Date": date}, b""


async def test_resumed_host_reads_the_api_server_time_at_once(caplog):
    """Both of its clocks stood still, so the API server's last answer agrees with the wrong time."""
    machine, renewed = Machine(), []
    clock = among_peers(machine)
    api = Api(world := SimpleNamespace(seconds=0, true_ms=machine.true_ms))
    watch = ClockWatch(clock, api, lambda: renewed.append(clock.wall_ms()))
    await watch.check()
    await watch.check()
    assert api.asked == 1
    world.true_ms = lambda: machine.true_ms() + HOUR
    for name in ("safe-1", "safe-2"):
        clock.record_peer_time(name, world.true_ms())
    await watch.check()
    await watch.check()
    assert api.asked == 2 and renewed == [world.true_ms()]
    (line,) = [each.getMessage() for each in caplog.records if each.levelno == logging.ERROR]
    assert "3600 s behind the other nodes'" in line and "timedatectl" in line


@pytest.mark.parametrize(("date", "takes"), [("away", 0), ("yesterday", 0), ("1 Jan 99999 0:0 GMT", 0), (None, 30)])
async def test_missing_malformed_or_slow_response_is_ignored(date, takes):
    machine = Machine()
    clock, api = ClusterClock(machine, alone=lambda: False), Api(machine)
    api.date, api.takes = date, takes
    await ClockWatch(clock, api, lambda: None).check()
    assert api.asked == 1 and (clock.correction_ms, clock.trouble) == (0, "")
