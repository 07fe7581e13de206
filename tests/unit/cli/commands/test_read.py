"""How one secret is described."""

import json

from raftsafe.cli.commands.read import describe
from raftsafe.model.api.answers import Secret

from ....fakes.answers import made


def record(**more):
    base = {
        "name": "a/b",
        "version": 3,
        "created_ms": 0,
        "updated_ms": 1000,
        "not_before_ms": None,
        "expires_ms": None,
        "fields": [{"name": "user", "size": 2}, {"name": "password", "size": 0}],
        "grants": ["a/x", "b/*"],
        "deleted": False,
        "index": 9,
    }
    return made(Secret, **base | more)


LATER = 4_102_444_800_000


def lines(**more) -> dict[str, str]:
    pairs = (line.split(":", 1) for line in describe(record(**more)).splitlines())
    return {key: value.strip() for key, value in pairs}


def test_describe_shows_all_metadata():
    assert lines() == {
        "name": "a/b",
        "version": "3",
        "fields": "user (2 bytes), password (0 bytes)",
        "granted to": "a/x, b/*",
        "created": "1970-01-01T00:00:00Z",
        "updated": "1970-01-01T00:00:01Z",
        "valid": "always",
        "new values": "go to all pods untried, because no workload of its namespace checks it with raftsafe.io/verify",
    }


def test_describe_shows_the_validity_window():
    assert lines(not_before_ms=0)["valid"] == "from 1970-01-01T00:00:00Z"
    assert lines(expires_ms=LATER)["valid"] == "until 2100-01-01T00:00:00Z"
    assert lines(not_before_ms=0, expires_ms=LATER)["valid"] == "from 1970-01-01T00:00:00Z until 2100-01-01T00:00:00Z"
    assert lines(not_before_ms=0, expires_ms=1000)["valid"] == "expired 1970-01-01T00:00:01Z"


def test_describe_suggests_the_next_step():
    assert "safe grant" in lines(grants=[])["granted to"]
    shown = lines(deleted=True)
    assert shown["valid"] == "deleted" and "safe undelete a/b" in shown["next"]


def test_list_walks_through_all_pages_and_filters(safe, server):
    from raftsafe.node.store import commands
    from raftsafe.node.store.command_bytes import encode

    for number in range(1201):
        command = commands.Put(
            rid=(number + 1).to_bytes(16, "big"),
            t=1,
            actor="x",
            name=f"{'ab'[number % 2]}/n{number:05}",
            fields=(("value", 1),),
            generation=1,
            write_id=b"w",
            sealed=b"s",
        )
        server.node.raft.index += 1
        server.node.store.apply(server.node.raft.index, encode(command))
    assert len(safe("list").text.splitlines()) == 1202
    assert len(safe("list", "--namespace", "a").text.splitlines()) == 602
    assert len(safe("list", "--namespace", "a", "--prefix", "n0000").text.splitlines()) == 6
    some = safe("list", "--limit", "2", "--after", "a/n00002")
    assert [line.split()[0] for line in some.text.splitlines()] == ["NAME", "a/n00004", "a/n00006"]
    assert some.error == "there are more; next: --after a/n00006\n"
    assert json.loads(safe("list", "--limit", "700", "--json").text)["next"] == "b/n00197"
    whole = safe("list", "--namespace", "b", "--limit", "600")
    assert len(whole.text.splitlines()) == 601 and whole.error == ""
    assert json.loads(safe("list", "--limit", "1201", "--json").text)["next"] is None
    assert safe("list", "--limit", "0").code == 2


def test_limit_counts_only_secrets_of_the_workload(safe):
    for number in range(4):
        safe("put", f"a/n{number}", "--for", "a/x" if number % 2 else "a/y", stdin=b"1")
    result = safe("list", "--for", "a/x", "--limit", "1", "--json")
    listed = json.loads(result.text)
    assert ([one["name"] for one in listed["secrets"]], listed["next"]) == (["a/n1"], "a/n1")
    listed = json.loads(safe("list", "--for", "a/x", "--limit", "1", "--after", "a/n1", "--json").text)
    assert ([one["name"] for one in listed["secrets"]], listed["next"]) == (["a/n3"], None)


def test_empty_list_suggests_put(safe):
    result = safe("list")
    assert (result.code, result.text) == (0, "") and "safe put" in result.error


def test_list_distinguishes_an_empty_store_from_no_match(safe, server):
    assert "no secrets yet" in safe("list").error
    safe("put", "a/b", stdin=b"1")
    assert "no secret matches" in safe("list", "--namespace", "z").error
    safe("delete", "a/b")
    assert "deleted" in safe("list").text
