"""Decide how a store is formed: at the first start, or from one surviving member. This module does no I/O.

A store forms automatically, and only once: two stores would acknowledge different entries with the same indexes and
terms. The first pod by name decides the full list of voters, so there is no race. A disk that is wiped later finds
members that are not blank, and joins them. No store is formed while a connected pod has one on its volume, even one
that has lost its majority: it may be the only copy.

`greetings` has the greeting of each connected peer, by member ID.
"""

from collections.abc import Callable, Mapping, Set
from typing import Final

from raftsafe.node.raft.core import Core
from raftsafe.node.raft.interfaces import REGULAR, Message, SnapshotMeta
from raftsafe.node.raft.membership import Config, name_of

SOLE_POD_WAIT_SECONDS: Final = 10.0
"""How long the only pod in SAFE_PEERS looks for other pods before it forms a store; the cluster may have grown.

This allows a few attempts to reach each pod, even while a new pod's network is being set up.
"""
ADMISSION_WARNING_SECONDS: Final = 30.0
"""A store admits a new disk within a second or two. A disk that is still waiting logs the cause at this interval."""


class FirstStart:
    """Decides whether a blank disk forms a new store, based on the greetings of the connected peers."""

    def __init__(self, now: float, *, unlisted_peers: bool) -> None:
        """Start the timers. `unlisted_peers` means that there may be pods that SAFE_PEERS does not list."""
        self._form_at = now + (SOLE_POD_WAIT_SECONDS if unlisted_peers else 0.0)
        """The earliest time at which this disk may form a store."""
        self._warn_at = now + ADMISSION_WARNING_SECONDS
        """When the next warning is due if no store has admitted this disk."""

    def voters(self, member: str, names: Set[str], greetings: Mapping[str, Message], now: float) -> tuple[str, ...]:
        """Return the voters of the store that `member` should form now, or () if it should not form one.

        `names` has the pod names in SAFE_PEERS. `member` must be the first of them, and all the others must be
        connected and blank.
        """
        if name_of(member) != min(names) or now < self._form_at or _peers_with_a_store(greetings):
            return ()
        # Pods that SAFE_PEERS does not list may be connected too. They join later, according to the cluster size.
        others = {name_of(other): other for other in greetings if name_of(other) in names}
        return (member, *others.values()) if others.keys() == names - {name_of(member)} else ()

    def blockers_to_report(self, greetings: Mapping[str, Message], now: float) -> list[str]:
        """Return the pods whose existing store blocks this disk, if a warning about them is due; otherwise []."""
        blockers = _peers_with_a_store(greetings)
        if not blockers or now < self._warn_at:
            return []
        self._warn_at = now + ADMISSION_WARNING_SECONDS
        return blockers


def _peers_with_a_store(greetings: Mapping[str, Message]) -> list[str]:
    """Return the names of the peers whose greetings show that their volumes belong to a store."""
    return sorted(name_of(member) for member, greeting in greetings.items() if greeting.get("blank") is not True)


# -- recovery from one surviving member ----------------------------------------------------------------------------
# If the volumes of a majority are lost permanently, the survivor writes all of its data into one snapshot, in which it
# is the only member of a store with a new identity. The next start continues from that snapshot as if a leader had sent
# it. Nothing changes until the file is in place. Volumes of the former store are refused like those of any other store
# (peers.py), so they get neither a vote nor an entry.
RECOVERY_SEPARATOR: Final = "+"
"""Marks the identity of a recovered store, which has the form "<surviving member>+<index>"."""


def unapplied_commands(core: Core) -> list[bytes]:
    """Return the commands in the log that are not applied, oldest first. They may or may not be committed."""
    log = core.log
    applied = core.state.last_applied
    # The first byte of an entry is its kind. Only a REGULAR entry holds a command, in the remaining bytes.
    return [data[1:] for data, _, _ in log.slice(applied + 1, log.last_index - applied) if data[:1] == REGULAR]


def prepare_recovery_snapshot(core: Core, rename: Callable[[], None]) -> SnapshotMeta:
    """Turn this member's state into the start of a new store, and return the metadata for its snapshot.

    Every entry in the log is applied, since any of them may have been acknowledged. `rename` then gives the state its
    new identity. The core must not run another step afterward.
    """
    log = core.log
    own = core.member
    applied = core.state.last_applied
    for data, index, _ in log.slice(applied + 1, log.last_index - applied):
        if data[:1] == REGULAR:
            core.machine.apply(index, data[1:])
    rename()
    index = log.last_index + 1  # the log lacks this index, so it restarts after the snapshot
    config = Config((own,), (), core.membership.config.size, f"{own}{RECOVERY_SEPARATOR}{index}")
    # The size and the digest are filled in when the file is written.
    return SnapshotMeta(index, log.term, config.packed(), 0, b"")
