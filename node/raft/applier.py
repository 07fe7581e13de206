"""Runs committed entries through the state machine, a bounded amount at a time."""

from __future__ import annotations

from node.raft.interfaces import REGULAR, StateMachine
from node.raft.proposals import Proposals
from node.raft.state import APPLIED, LOST, RaftState

# Applied in one step before the loop gets a turn: so many commands, and no more after so many seconds. The clock is
# looked at after each larger command, which may take ms, and after some of the others, of which each takes some us.
APPLY_BATCH = 2_000
APPLY_TIME = 0.01
LARGER = 4 << 10
NOW_AND_THEN = 16


def apply_committed(state: RaftState, machine: StateMachine, proposals: Proposals) -> None:
    """An exception of the state machine is broken state: the node stops."""
    last = state.last_applied
    apply, appended, now = machine.apply, proposals.appended, state.clock.now
    until, index = now() + APPLY_TIME, last
    for data, index, term in state.log.slice(last + 1, min(state.commit_index - last, APPLY_BATCH)):
        result: bytes | int = index
        if data[:1] == REGULAR:
            try:
                result = apply(index, data[1:])
            except Exception as error:
                raise state.fatal(f"the state machine failed at {index}: {type(error).__name__}") from error
        if appended and (proposal := appended.pop(index, None)) is not None:
            state.complete(proposal[1], APPLIED if proposal[0] == term else LOST, result)
        if (len(data) > LARGER or not index % NOW_AND_THEN) and now() > until:
            break
    state.last_applied = index
