"""A busy host or a slow link delays the handshake with every node alike. That is not an outage."""

import os
import signal
import time

import pytest

from raftsafe.cli.doctor.gathering.gather import gather_from
from raftsafe.cli.doctor.target import find_target
from raftsafe.client.connection import ClusterOptions
from raftsafe.client.retries import CONNECT_SECONDS
from raftsafe.client.together import BackgroundCall
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import routes

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def store():
    with DevCluster(Options(1, 0, port=0, private=True, restart=False)) as made:
        yield made


def stalled(store, call):
    """The result of a call that begins while the node gets no CPU."""
    pid = store.node(store.names[0]).pid
    os.kill(pid, signal.SIGSTOP)
    try:
        started = BackgroundCall(call)
        time.sleep(2 * CONNECT_SECONDS)
    finally:
        os.kill(pid, signal.SIGCONT)
    return started.result()


def test_doctor_waits_for_a_slow_handshake(store):
    target = find_target(store.client_env(), os.getuid(), ClusterOptions())
    facts = stalled(store, lambda: gather_from(target, 30.0))
    assert [node.failure for node in facts.nodes] == [""]


def test_a_read_waits_for_a_slow_handshake(store):
    client = store.client(30.0)
    assert stalled(store, lambda: client.get(routes.STATUS)).data.name == store.names[0]
