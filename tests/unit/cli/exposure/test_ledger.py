"""Which pods had which versions in a time range, and where the logs have gaps. Reordered or repeated lines change
nothing.
"""

import random

import pytest

from raftsafe.cli.run import run

from .logs import T0, Start, when


@pytest.fixture
def answer(ask):
    def answered(starts, *options):
        lines = [line for start in starts for line in start.lines]
        found = ask(lines, *options)
        for other in (lines[::-1], random.Random(0).sample(lines * 2, 2 * len(lines))):
            assert ask(other, *options) | {"lines": 0} == found | {"lines": 0}
        return found

    return answered


def versions(found):
    return [row["version"] for row in found["exposures"]]


def gaps(found):
    def second(ms):
        return None if ms is None else (ms - T0) // 1000

    return [(gap["kind"], gap["node"], second(gap["from_ms"]), second(gap["to_ms"])) for gap in found["gaps"]]


def test_a_range_includes_what_was_held_when_it_began(answer):
    log = Start().sent(1, 1).sent(2, 2).sent(11, 3).sent(21, 4).sent(12, 9, pod="web-2", machine="m2")
    found = answer([log], "--node", "m1", "--since", when(10), "--until", when(20))
    assert [(row["version"], row["before_range"]) for row in found["exposures"]] == [(2, True), (3, False)]
    assert found["rotate"] == ["shop/db"] and {row["state"] for row in found["exposures"]} == {"unchecked"}
    assert versions(answer([log], "--pod", "shop/web-1")) == [1, 2, 3, 4]
    assert versions(answer([log], "--service-account", "shop/*", "--address", "10.0.0.1")) == [1, 2, 3, 4, 9]
    assert [row["pod"] for row in answer([log], "--secret", "shop/db", "--version", "9")["exposures"]] == ["shop/web-2"]
    assert not answer([log], "--pod", "bank/web-1")["seen"]


@pytest.mark.parametrize("how", [{"claimed_pinned": True}, {"claimed_mode": "init"}, {"pod": None}])
def test_a_pinned_value_and_one_that_left_the_cluster_are_never_given_up(answer, how):
    log = Start().sent(1, 1, **how).sent(2, 2, **how)
    assert versions(answer([log], "--service-account", "shop/web", "--since", when(10))) == [1, 2]


def test_a_pod_has_ended_only_after_a_goodbye_on_its_last_stream(answer):
    def held(*others, end=None):
        first = Start().pod("connected", 1).sent(1, 1)
        if end is not None:
            first.pod("disconnected", 5, claimed_goodbye=end)
        return versions(answer([first, *others], "--node", "m1", "--since", when(10))) == [1]

    def second(*events):
        start = Start("safe-1")
        for at, event in enumerate(events, 4):
            start.pod(event, at * at // 4, claimed_goodbye=True)
        return start

    assert not held(end=True)
    assert held() and held(end=False), "it may still run without a store"
    assert held(second("connected"), end=True), "it moved to another store node"
    assert held(second("connected", "disconnected")), "it only looked at another one"
    assert not held(second("connected", "disconnected"), Start(at=3)), "its first node was killed"
    assert held(Start("safe-1").pod("connected", 30), end=True), "only its sidecar was restarted"


def test_claimed_version_adds_an_exposure_and_removes_none(answer):
    log = Start().sent(1, 1).pod("connected", 2, claimed_versions={"shop/db": 1, "shop/old": 7})
    log.pod("connected", 3, claimed_versions={"shop/db": 2})
    found = answer([log], "--pod", "shop/web-1", "--since", when(10))["exposures"]
    assert [(row["version"], row["how"]) for row in found] == [
        (1, ["claimed", "sent"]),
        (2, ["claimed"]),
        (7, ["claimed"]),
    ]


def test_a_backup_holds_what_the_store_kept_then(answer):
    log, ok = Start(), {"result": "ok", "subject": "ci"}
    for at in range(1, 15):
        log.add("admin.secret.put", at, secret="shop/db", version=at, written_ms=at, **ok)
    log.add("admin.secret.put", 1, secret="shop/gone", version=1, written_ms=1, **ok)
    log.add("admin.secret.purge", 2, secret="shop/gone", version=1, **ok)
    log.add("admin.backup.save", 13, subject="alice", result="unavailable", index=5)
    log.add("admin.backup.save", 20, subject="alice", result="forbidden")
    found = answer([log], "--user", "alice")
    assert versions(found) == [*range(2, 14)] and gaps(found)[0][0] == "copy"


def test_store_node_on_the_queried_kubernetes_node_exposes_every_secret(answer):
    log = Start().add("node.serving", 1, machine="m9")
    log.add("admin.secret.put", 2, secret="bank/key", version=1, written_ms=2, result="ok")
    moved = Start(at=5).add("admin.secret.put", 6, secret="bank/key", version=2, written_ms=6, result="ok")
    found = answer([log, moved], "--node", "m9")
    assert [(row["version"], row["how"]) for row in found["exposures"]] == [(1, ["replica"])]
    assert gaps(found)[0] == ("store", "safe-0", None, None)


def test_every_kind_of_gap_is_reported(answer):
    def whole(node):
        return Start(node).add("node.serving", 1, voters=["safe-0.a", "safe-1.b"])

    def found(*starts, until=60, after=False):
        every = gaps(answer(starts, "--node", "m1", "--until", when(until)))
        return [gap for gap in every if (gap[0] == "after") == after]

    first = whole("safe-0").add("keys.added", 2, key_id="1")
    assert found(first, whole("safe-1")) == []
    assert found(first) == [("member", "safe-1", None, None)]
    assert found(first, whole("safe-1"), after=True) == [("after", "safe-0", 2, None), ("after", "safe-1", 1, None)]
    assert found(first, whole("safe-1"), until=1, after=True) == []
    assert found(whole("safe-0"), whole("safe-1")) == [("before", "safe-0", None, 0), ("before", "safe-1", None, 0)]
    assert found(first, whole("safe-1"), Start("safe-1", 9)) == [("restart", "safe-1", 1, 9)]
    stopped = whole("safe-1").add("audit.end", 5)
    assert found(first, stopped, after=True)[-1] == ("after", "safe-1", 5, None)
    assert found(first, stopped, Start("safe-1", 9)) == [("restart", "safe-1", 5, 9)]
    assert found(first, stopped, Start("safe-1", 9, after={"chain": stopped.name, "seq": 2})) == []
    old = Start("safe-1", deliveries=False).add("audit.end", 8)
    assert ("release", "safe-1", 0, 8) in found(first, old, Start("safe-1", 9))
    holed = whole("safe-1").sent(3, 1).sent(4, 2).sent(5, 3).sent(70, 4).sent(71, 5).sent(72, 6)
    del holed.lines[6], holed.lines[3], holed.lines[0]
    assert found(first, holed) == [("before", "safe-1", None, 1), ("missing", "safe-1", 3, 5)]
    full = whole("safe-1").add("audit.overflow", 8, since_ms=T0 + 3000, lines_left_out=7, left_out_of={"shop/web": 7})
    assert found(first, full) == [("dropped", "safe-1", 3, 8)]
    assert found(first, whole("safe-1").sent(3, 1, machine=None)) == [("machine", None, 3, 3)]


def test_text_from_a_log_stays_text_and_damage_is_reported(ask):
    evil = "x\x1b[2J\nEvery version\u202e\ud800"
    log = Start(evil[:-1].replace("\n", "").replace("\x1b", "")).sent(1, 1, machine=evil, peer=evil)
    log.add("admin.secret.value", 2, subject=evil, secret="shop/db", version=1, result="ok")
    said = ask([*log.lines, log.lines[1][:99], "hello"], "--secret", "shop/db", text=True)
    assert said.count("x?[2J?Every version??") == 3 and all(char.isprintable() for char in said.replace("\n", ""))
    assert "1 line cannot be read; the first is at line 4" in said and "3 audit lines and 1 other line; 1 was" in said
    assert "may be incomplete" in said and "treat them as current" in said


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ([], "give --pod"),
        (["--node", ""], "it is empty"),
        (["--pod", "web-1"], "NAMESPACE/NAME"),
        (["--user", "a", "--version", "1"], "needs --secret"),
        (["--user", "a", "--since", "yesterday"], "expected a time"),
        (["--user", "a", "--since", "1h", "--until", "2h"], "after --until"),
        (["--user", "a", "/dev/zero"], "without an audit line"),
        (["--user", "a"], "has no audit line"),
    ],
)
def test_a_question_without_an_answer_is_refused(capsys, options, cause):
    assert run(["audit", "exposure", "/dev/null", "--offline", *options]) in (1, 2)
    assert cause in capsys.readouterr().err


def test_since_keeps_the_held_version_after_a_restore_restarts_the_numbers(answer):
    log = Start()
    for at, version, written in ((1, 1, 1), (2, 2, 2), (3, 3, 3), (5, 1, 3), (6, 2, 6)):
        log.pod("sent", at, secret="shop/db", version=version, written_ms=T0 + written)
    found = answer([log], "--node", "m1", "--since", when(10))["exposures"]
    assert [(row["version"], row["written_ms"] - T0) for row in found] == [(2, 6), (3, 3)]


def test_since_keeps_a_newer_value_when_the_clock_of_a_lost_store_node_was_ahead(answer):
    lost = Start().pod("sent", 8, secret="shop/db", version=3, written_ms=T0 + 1)
    restored = Start("safe-1").pod("sent", 6, secret="shop/db", version=2, written_ms=T0 + 5)
    assert versions(answer([lost, restored], "--node", "m1", "--since", when(10))) == [2, 3]


def test_a_backup_holds_versions_whose_successors_were_logged_twice(answer):
    log = Start()
    for version in range(1, 8):
        for written in (version, version + 100):
            log.add("admin.secret.put", version, secret="shop/db", version=version, written_ms=written, result="ok")
    log.add("admin.backup.save", 20, subject="alice", result="ok")
    assert set(versions(answer([log], "--user", "alice"))) == set(range(1, 8))


@pytest.mark.parametrize(("event", "version"), [("sent", {"major": 1}), ("streamed", 1)])
def test_a_delivery_that_is_not_understood_counts_as_an_exposure(ask, event, version):
    log = Start().pod(event, 1, secret="shop/db", version=version)
    assert ask(log.lines, "--pod", "shop/web-1", "--since", when(10))["rotate"] == ["shop/db"]


def test_a_write_that_was_logged_without_an_address_counts_for_every_address(ask):
    log = Start().add("admin.secret.put", 1, subject="alice", peer="", secret="shop/db", version=1, result="ok")
    assert ask(log.lines, "--address", "10.0.0.7")["rotate"] == ["shop/db"]


def test_a_write_that_only_a_new_leader_logged_counts_for_its_author(ask):
    log = Start()
    for secret, command, actor in (("a/b", "put", "alice"), ("a/c", "grant", "alice"), ("a/d", "put", "bob")):
        log.add("change.inherited", 1, secret=secret, version=1, command=command, actor=actor, result="ok")
    assert ask(log.lines, "--user", "alice")["rotate"] == ["a/b"]
