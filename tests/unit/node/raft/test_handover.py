from .rig import Rig


def test_handover_waits_for_entries_that_were_already_proposed(rig: Rig) -> None:
    """An entry that comes after the word to take over makes the target's log the shorter one: nobody would vote for it."""
    rig.lead()
    core = rig.core

    def answer() -> None:
        rig.receive("b.1", type="append_response", term=1, seq=core.replication.seq, ok=True, index=core.log.last_index)

    answer()
    rig.step(flush=True)
    core.propose(b"under way", None)
    rig.step()
    core.propose(b"waiting", None)
    assert core.handover.begin("b.1")
    answer()
    assert "timeout_now" not in rig.kinds(rig.step()), "one proposal is still to come"
    rig.core.durable(rig.at_disk.pop(0))
    rig.step(flush=True)
    assert core.log.entries[-1][0].endswith(b"waiting")
    answer()
    assert "timeout_now" in rig.kinds(rig.step())


def test_member_that_cannot_take_over_when_asked_drops_the_request(rig: Rig) -> None:
    """Its disk hung; the leader has long gone on when it answers again, and must not be deposed then."""

    def hear(seconds: float) -> list[str]:
        kinds: list[str] = []
        for _ in range(round(seconds / 0.05)):
            rig.receive("b.1", type="heartbeat", term=1, seq=1, commit=1, committed=1)
            kinds += rig.kinds(rig.idle(0.05))
        return kinds

    hear(1.5)
    assert rig.at_disk and not rig.core.state.disk_ok
    rig.receive("b.1", type="timeout_now", term=1)
    hear(3.0)
    rig.core.durable(rig.at_disk.pop(0))
    rig.step(flush=True)
    assert "request_vote" not in hear(1.0)
    assert rig.core.state.term == 1 and rig.core.state.leader == "b.1"
