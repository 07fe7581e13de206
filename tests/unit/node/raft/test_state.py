"""A message is sent only after the state that it depends on is durable."""

from .rig import Rig, append


def test_acknowledgement_waits_for_the_disk_but_a_heartbeat_response_does_not(rig: Rig) -> None:
    rig.receive("b.1", **append(1, (1, 0), [(b"\1", 2, 1)]))
    rig.step(flush=True)
    rig.receive("b.1", **append(1, (2, 1), [(b"\0x", 3, 1)]))
    rig.receive("b.1", type="heartbeat", term=1, seq=2, commit=0)
    assert rig.kinds(rig.step()) == ["heartbeat_response"]
    rig.core.durable(rig.at_disk.pop())
    assert [(m["type"], m.get("index")) for _, m in rig.step()] == [("append_response", 3)]


def test_held_messages_stay_bounded_while_the_disk_is_full(rig: Rig) -> None:
    """A new term that cannot be written holds back every answer, twenty a second and for days if nobody makes room."""
    for seq in range(500):
        rig.clock.seconds += 0.05
        rig.receive("b.1", type="heartbeat", term=1, seq=seq, commit=0)
        rig.receive("c.1", type="pre_vote", term=2, last_index=1, last_term=0)
        assert rig.step() == []
    assert len(rig.core.state.outbox.held) == 2
    rig.core.durable(rig.at_disk.pop())
    assert {(to, m["type"], m.get("seq")) for to, m in rig.step()} == {
        ("b.1", "heartbeat_response", 499), ("c.1", "pre_vote_response", None)
    }  # fmt: skip
