"""Stops the leader gracefully, as a rolling update does. No write is lost, fails or is applied twice."""

import contextlib
import json
import signal

import pytest

from raftsafe.dev.harness import DevCluster

from .patience import poll
from .writer import Writer

pytestmark = pytest.mark.slow

NAMES = [f"demo/stream-{number}" for number in range(4)]


def progress(writers: list[Writer], more: int) -> None:
    """Every writer gets `more` further acknowledgements."""
    goals = {writer: len(writer.versions) + more for writer in writers}
    assert poll(lambda: any(w.errors for w in writers) or all(len(w.versions) >= goals[w] for w in writers))
    assert not [writer.errors for writer in writers if writer.errors]


def test_sigterm_of_the_leader_under_a_stream_of_puts_loses_none_and_fails_none(cluster: DevCluster) -> None:
    with contextlib.ExitStack() as writing:
        writers = [writing.enter_context(Writer(cluster, name, grants=["demo/web"])) for name in NAMES]
        progress(writers, 10)
        leader = cluster.leader()
        cluster.supervisor.end(leader, signal.SIGTERM)
        assert cluster.node(leader).code == 0, cluster.node(leader).tail()
        progress(writers, 10)
        assert cluster.leader() != leader
        cluster.restart(leader)
        cluster.wait_ready(cluster.names)
        progress(writers, 10)
    listed = json.loads(cluster.safe("list", "--json").out)["secrets"]
    versions = {record["name"]: record["version"] for record in listed}
    assert versions == {name: len(writer.versions) for name, writer in zip(NAMES, writers, strict=True)}
    for name, writer in zip(NAMES, writers, strict=True):
        assert writer.errors == []
        assert writer.versions == list(range(1, versions[name] + 1))
    files = [cluster.workloads["web"].mount / name.removeprefix("demo/") for name in NAMES]
    last_values = [value for writer in writers for value in writer.acknowledged.values()]
    assert poll(lambda: [file.read_bytes() for file in files] == last_values)
    assert cluster.supervisor.deaths() == []
