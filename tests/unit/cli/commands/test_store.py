"""`safe status` and `safe sidecars` against a real store."""

import json

import pytest

from raftsafe.model.levels import Level
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES


def test_sidecars_lists_the_pods(safe, server):
    server.node.sidecars.add("api-1", {"a/b": 3})
    server.node.sidecars.add("api-2", {"a/c": 1}, error="no_space")
    server.node.sidecars.add("api-3", {"a/b": 2}, connected=False)
    lines = safe("sidecars").text.splitlines()
    assert len(lines) == 4 and "a/b@3" in lines[1] and "no_space" in lines[2] and "left 2023" in lines[3]
    assert len(safe("sidecars", "--secret", "a/b").text.splitlines()) == 3


def test_one_pod_with_many_secrets_does_not_make_the_table_of_all_unreadable(safe, server):
    many = {f"a/s{n:02}": n + 1 for n in range(12)}
    server.node.sidecars.add("api-1", {"a/s00": 1})
    server.node.sidecars.add("api-2", many, error="no_space")
    lines = safe("sidecars").text.splitlines()
    assert "a/s00@1" in lines[1] and "12 secrets  no_space" in lines[2] and max(map(len, lines)) < 80
    assert "a/s11@12 of 12 secrets" in safe("sidecars", "--secret", "a/s11").text
    assert "a/s00@1, a/s01@2," in safe("sidecars", "-o", "wide").text.splitlines()[2]
    assert json.loads(safe("sidecars", "--json").text)["sidecars"][1]["placed"] == many


@pytest.mark.level(Level.FIRST)
def test_status_says_what_holds_the_level_back_until_it_has_risen(safe, server):
    """The stand-in for Raft says that safe-1 is away."""
    assert safe("status").text.splitlines()[-1] == f"level 1, not yet {NEWEST}: safe-1 is not connected"
    origin = {"rid": b"raise the level.", "t": 1, "actor": "node safe-0"}
    server.node.store.apply(99, encode(commands.RaiseLevel(level=NEWEST, release=RELEASES[NEWEST], **origin)))
    assert safe("status").text.splitlines()[-1] == f"level {NEWEST} of the storage format, which is the newest"


def test_status_and_doctor_fit_80_columns(server, make_safe, nowhere):
    safe = make_safe(server.url, nowhere)
    for quorum in (True, False):
        server.node.raft.quorum, server.node.raft.index = quorum, 1_234_567_890
        for done in (safe("status"), safe("doctor")):
            lines = (done.text + done.error).splitlines()
            assert len(lines) > 4 and max(map(len, lines)) <= 80, lines
            assert all(line.count("`") % 2 == 0 for line in lines), "a command is split"


def test_name_and_no_headers_print_only_names_and_rows(safe, server):
    server.node.sidecars.add("api-1", {"a/b": 3})
    members = [one["node"] for one in json.loads(safe("status", "--json").text)["members"]]
    assert safe("status", "-o", "name").text.split() == members
    assert [line.split()[0] for line in safe("status", "--no-headers").text.splitlines()] == members
    assert safe("sidecars", "-o", "name").text == "payments/api-1\n"
    safe("put", "a/b", stdin=b"1")
    assert safe("quota", "list", "-o", "name").text == "a\n"


@pytest.mark.level(Level.FIRST)
def test_a_node_that_has_applied_nothing_does_not_know_the_level(safe, server, make_server, make_safe):
    """The first has a blank volume, the second was started again without the others."""
    for state, index in (("blank", 1), ("follower", 0)):
        server.node.raft.state, server.node.raft.index, server.node.raft.quorum = state, index, False
        assert "level" not in safe("status").text
    other = make_server()
    origin = {"rid": b"raise the level.", "t": 1, "actor": "node safe-0"}
    other.node.store.apply(99, encode(commands.RaiseLevel(level=NEWEST, release=RELEASES[NEWEST], **origin)))
    object.__setattr__(other.node.settings, "name", "safe-1")
    assert (
        make_safe(server.url, other.url)("status").text.splitlines()[-1]
        == f"level {NEWEST} of the storage format, which is the newest"
    )
