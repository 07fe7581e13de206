"""What a leader refuses when volumes are full."""

import pytest


def report(rig, own, **others):
    core = rig.core
    core.state.room_measurement = own, core.log.appended_bytes
    for letter, room in others.items():
        end = {"last_index": core.log.last_index, "last_term": 1, "durable": core.log.last_index}
        said = {} if room is None else {"room": room}
        rig.receive(f"{letter}.1", type="heartbeat_response", term=1, seq=core.replication.seq, **end, **said)


def refused(rig, *commands):
    rig.core.admission.essential = lambda command: command == b"purge"
    for command in commands:
        rig.core.propose(command, command)
    rig.step()
    found = {token: why for token, outcome, why in rig.completions if outcome == "crowded"}
    assert {entry[1:] for entry, _, _ in rig.core.log.entries[3:]} == set(commands) - found.keys()
    return found


@pytest.mark.parametrize(
    ("own", "b", "c", "full"),
    [(0, 99, 99, ""), (99, -5, 99, ""), (99, 0, None, ""), (0, 0, 99, "a, b"), (99, -5, 0, "b, c")],
)
def test_write_is_refused_only_if_a_majority_is_full_and_it_is_not_essential(rig, own, b, c, full):
    rig.lead()
    report(rig, own, b=b, c=c)
    assert refused(rig, b"put", b"purge") == ({b"put": f"no room on {full}"} if full else {})


def test_disconnected_member_does_not_count_toward_free_space(rig):
    rig.lead()
    report(rig, 99, b=0, c=99)
    rig.core.peer_disconnected("c.1")
    assert refused(rig, b"put") == {b"put": "no room on b"}


def test_burst_of_proposals_is_admitted_only_until_space_runs_out(rig):
    rig.lead()
    report(rig, 30, b=30, c=30)
    found = refused(rig, *(b"%09d" % number for number in range(5)))
    assert list(found) == [b"%09d" % number for number in (2, 3, 4)] and "a, b, c" in found.popitem()[1]


def test_follower_reports_measured_space_minus_entries_appended_since(rig):
    rig.core.state.room_measurement = 100, rig.core.log.appended_bytes
    message = {"term": 3, "seq": 1, "commit": 0, "prev_index": 1, "prev_term": 0, "entries": [(bytes(10), 2, 3)]}
    rig.receive("b.1", type="append_entries", **message)
    assert [answer["room"] for _, answer in rig.step(flush=True)] == [80]
