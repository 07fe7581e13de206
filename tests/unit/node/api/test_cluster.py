"""The routes for status, members and probes."""

from importlib.metadata import version

from raftsafe.model.api.answers_cluster import Disk
from raftsafe.node.api.limits import MAX_TOTAL_BODY_BYTES


async def test_status_reports_the_node_state(api):
    await api.put("a/b")
    api.node.sidecars.add("p1", {"a/b": 1})
    api.node.sidecars.add("p2", {}, connected=False)
    status = (await api.call("GET", "/v1/status")).json
    assert status["node"] == "safe-0" and status["version"] == version("raftsafe")
    assert (status["secrets"], status["sidecars"], status["stale"]) == (1, 1, False)
    assert (status["state"], status["leader"], status["quorum"], status["ready"]) == ("leader", "safe-0", True, True)
    assert status["voters"] == ["safe-0"] and status["applied"] == api.node.raft.index


async def test_status_works_without_a_quorum(api):
    api.node.raft.quorum = False
    status = (await api.call("GET", "/v1/status")).json
    assert (status["quorum"], status["stale"], status["leader"]) == (False, True, None)


async def test_resize_sets_the_cluster_size(api):
    answer = await api.call("PUT", "/v1/members", {"size": 5})
    assert (answer.status, answer.json) == (200, {"size": 5, "index": api.node.raft.index})
    assert (await api.call("GET", "/v1/status")).json["size"] == 5


async def test_resize_rejects_an_invalid_size(api):
    for body in ({}, {"size": 0}, {"size": "3"}, {"size": True}, {"size": 3, "more": 1}, {"size": 10}):
        assert (await api.call("PUT", "/v1/members", body)).code == "invalid"
    assert (await api.call("PUT", "/v1/members", {"size": 3}, Content_Type="text/plain")).code == "invalid"
    assert (await api.call("PUT", "/v1/members?size=3", {"size": 3})).code == "invalid"
    api.server._limits._bytes = api.server._limits._bytes_by_team["ops"] = MAX_TOTAL_BODY_BYTES
    assert (await api.call("PUT", "/v1/members", {"size": 3})).code == "too_many_requests"
    api.server._limits._bytes = api.server._limits._bytes_by_team["ops"] = 0
    api.node.raft.quorum = False
    assert (await api.call("PUT", "/v1/members", {"size": 3})).code == "no_quorum"
    assert api.node.raft.size == 1


async def test_unexpected_query_is_rejected(api):
    for path in ("/v1/status?x=1", "/v1/sidecars?x=1"):
        assert (await api.call("GET", path)).code == "invalid"


async def test_healthy_node_is_ready(api):
    answer = await api.call("GET", "/readyz", token=None)
    assert (answer.status, answer.body) == (200, b"ok\n")


async def test_not_ready_says_why_in_one_line(api):
    raft = api.node.raft
    raft.ready = False
    lines = set()
    for disk_ok, state, quorum in (
        (False, "leader", True),
        (True, "blank", True),
        (True, "follower", False),
        (True, "follower", True),
    ):
        raft.disk_ok, raft.state, raft.quorum = disk_ok, state, quorum
        answer = await api.call("GET", "/readyz", token=None)
        assert answer.status == 503
        assert answer.body.count(b"\n") == 1
        lines.add(answer.body)
    assert len(lines) == 4


async def test_not_ready_names_what_is_wrong_with_the_disk(api):
    api.node.raft.ready = api.node.raft.disk_ok = False
    api.node.raft.disk = Disk(trouble="wal-1 is gone", remedy="find out who deletes there", losses=1, lost_ms=5)
    assert (await api.call("GET", "/readyz", token=None)).body == b"wal-1 is gone; find out who deletes there\n"
    assert (await api.call("GET", "/v1/status")).json["disk"]["lost_ms"] == 5


async def test_live_does_not_depend_on_a_quorum(api):
    api.node.raft.quorum = api.node.raft.ready = False
    assert (await api.call("GET", "/livez", token=None)).body == b"ok\n"
