"""Reports the state of each key for `safe keys status`, and what blocks the next step of its rotation.

Members announce their progress to each other:

- `keys`: the revision of the identity that the member uses.
- `stored`: the revision in its identity directory.
- `files`: the revision whose root key wraps the keys of all its log and snapshot files.
- `erased`: a log index up to which no replaced data key is left on its volume.

A *leftover* is a member that may still have a retired key in a file.
"""

import math
from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from msgspec.structs import asdict

from raftsafe.model.api import answers_cluster as shown
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.rings import KINDS, ROOT, SEALING, Key
from raftsafe.node.keys.node_keys import NodeKeys
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.store import Store

DATA: Final = "data"
"""The kind of the data keys. Unlike the other kinds, they are stored in the replicated state, not in the identity."""


class Backlog(NamedTuple):
    """The re-encryption work that was left at the last count."""

    generation: int
    """The newest data key at that time."""
    values: int
    """The number of values that were encrypted with older keys."""


NOT_COUNTED: Final = Backlog(generation=0, values=0)


class KeyStatus:
    """Describes the keys, and never changes them. An old key is kept for at least `retire_after` seconds."""

    def __init__(
        self, keys: NodeKeys, raft: RaftNode, store: Store, data_keys: KeyMetadata, clock: Clock, retire_after: float
    ) -> None:
        self._keys = keys
        self._raft = raft
        self._store = store
        self._data_keys = data_keys
        self._clock = clock
        self._retire_after = retire_after
        self.backlog = NOT_COUNTED
        """Only the rotator writes this."""
        # By kind: the ID of the current key, and when this process first saw it, in monotonic seconds.
        self._first_seen: dict[str, tuple[str, float]] = {}
        # By kind: the last retirement that all members have confirmed. It stays confirmed if a member disconnects.
        self._confirmed: dict[str, str | int] = {}

    def view(self) -> tuple[shown.KeyRing, ...]:
        """Return the state of every kind of key, in the order that `safe keys status` shows."""
        root, *others = KINDS
        return tuple(map(self.ring, (root, DATA, *others)))

    def ring(self, kind: str) -> shown.KeyRing:
        """Return the state of one kind of key, with what blocks its next step: activating the next key, or retiring the
        old.
        """
        if kind == DATA:
            current, older, values_left, blockers = self._data_key_state()
            next_key = None
        else:
            ring = self._keys.rings[kind]
            current = _describe_key(ring.current)
            older = list(map(_describe_key, ring.older))
            values_left = 0
            blockers = self._blockers(kind)
            next_key = _describe_key(ring.next) if ring.next else None
        return shown.KeyRing(
            **asdict(current),
            kind=kind,
            next=next_key,
            older=tuple(older),
            left=values_left,
            waits_for=tuple(blockers),
            erasing=tuple(leftover.reason for leftover in self.leftovers(kind)),
        )

    def members_behind(self, part: str) -> list[str]:
        """Return the members whose announced revision for `part` ("keys" or "files") is behind this node's."""
        revision = self._keys.rings.revision
        return sorted(
            name
            for name, announced in self._raft.announcements().items()
            if not has_reached(announced.get(part), revision)
        )

    def leftovers(self, kind: str) -> list[Leftover]:
        """Return the members that may still have a retired key of this kind in a file.

        A retirement is identified by its log index for data keys, and by the current key's ID for the other kinds. Once
        no member has the key, that is remembered, so that a member that disconnects later is not listed again.
        """
        retirement: str | int
        if kind == DATA:
            retirement = self._store.key_erased
            retired = self._data_keys.retired > 0
        else:
            ring = self._keys.rings[kind]
            retirement = ring.current.id
            # The two times are equal only for a key that was never rotated.
            retired = not ring.older and ring.current.since_ms != ring.current.made_ms
        if not retired or self._confirmed.get(kind) == retirement:
            return []
        status = self._raft.status()
        members = self._raft.announcements() or {status.name: {}}
        connected = {status.name, *status.connected}
        if kind == DATA:
            leftovers = data_key_leftovers(members, connected, self._store.key_erased)
        else:
            leftovers = identity_key_leftovers(members, connected, self._keys.rings.revision)
        if not leftovers:
            self._confirmed[kind] = retirement
        return leftovers

    def _data_key_state(self) -> tuple[shown.Key, list[shown.Key], int | None, list[str]]:
        """Return the newest data key, the older ones, how many values still use those, and what blocks their
        retirement.

        The number of values is None until it has been counted for the newest key.
        """
        # A store that has no data key yet shows generation 0.
        live = self._data_keys.live() or {0: 0}
        *older, newest = [shown.Key(id=str(number), made_ms=made, since_ms=made) for number, made in live.items()]
        generation, values_left = self.backlog
        is_counted = generation == self._data_keys.generation
        blockers = []
        if older and not is_counted:
            blockers = ["values are being re-encrypted"]
        elif older:
            values = "1 value is" if values_left == 1 else f"{values_left} values are"
            blockers = [f"{values} still to be re-encrypted"] if values_left else self._retention_blockers(DATA, newest)
        return newest, older[::-1], values_left if is_counted else None, blockers

    def _blockers(self, kind: str) -> list[str]:
        """Return what blocks the next step in the rotation of an identity key, as sentences."""
        ring = self._keys.rings[kind]
        # No rotation is in progress. Old sealing keys are never retired, so they wait for nothing.
        if ring.next is None and (not ring.older or kind == SEALING):
            return []
        waits = [f"{name} does not have the newest keys yet" for name in self.members_behind("keys")]
        if ring.next is not None:
            return waits
        if kind == ROOT:
            waits += [
                f"{name} has files that use the old key"
                for name in sorted({*self.members_behind("files"), *self._members_with_old_logs()})
            ]
            waits += [f"data key {generation} uses the old key" for generation in self._data_keys.outdated()]
        return waits + self._retention_blockers(kind, _describe_key(ring.current))

    def _members_with_old_logs(self) -> list[str]:
        """Return the members whose logs still contain data keys that the old root key wrapped.

        A member too old to erase its log does not block the retirement: once its file headers are rewrapped, the old
        root key decrypts none of its files.
        """
        index = self._store.key_erased
        members = self._raft.announcements()
        return [
            name
            for name, announced in members.items()
            if "erased" in announced and not has_reached(announced["erased"], index)
        ]

    def _retention_blockers(self, kind: str, current: shown.Key) -> list[str]:
        """Return a sentence with the time for which the old key must still be kept, or nothing if that has passed.

        The time counts from when the current key was activated, or from when this node first saw it if that is earlier.
        So a date from a clock that was ahead cannot delay the retirement.
        """
        now = self._clock.now()
        seen_id, seen_at = self._first_seen.get(kind, (None, now))
        if seen_id != current.id:
            seen_at = now
            self._first_seen[kind] = current.id, now
        in_use_seconds = max((self._clock.wall_ms() - current.since_ms) / 1000, now - seen_at)
        remaining_seconds = self._retire_after - in_use_seconds
        return [f"the old key is kept for another {_format_wait(remaining_seconds)}"] if remaining_seconds > 0 else []


def _describe_key(key: Key) -> shown.Key:
    """Return the API's description of a key, which has no key material."""
    return shown.Key(id=key.id, made_ms=key.made_ms, since_ms=key.since_ms)


def _format_wait(seconds: float) -> str:
    """Format a waiting time. It is rounded up, so that waiting this long is always enough."""
    return f"{math.ceil(seconds / 60)} min" if seconds > 90 else f"{math.ceil(seconds)} s"


Announcements = Mapping[str, Mapping[str, Any]]
"""What each member has announced, by member name."""


class Leftover(NamedTuple):
    """A member that may still have a retired key in a file."""

    reason: str
    """A sentence that names the member."""
    in_progress: bool
    """Whether the member is connected and working on it, so that waiting will help."""


def data_key_leftovers(members: Announcements, connected: Collection[str], index: int) -> list[Leftover]:
    """Return the members that may still have the data key that the command at log index `index` replaced."""
    leftovers = []
    for name, announced in sorted(members.items()):
        if name not in connected:
            leftovers.append(_disconnected(name))
        elif not has_reached(announced.get("erased"), index):
            leftovers.append(Leftover(f"{name} has not erased it from its volume yet", in_progress=True))
    return leftovers


def identity_key_leftovers(members: Announcements, connected: Collection[str], revision: int) -> list[Leftover]:
    """Return the members that may still have a key that was removed from the identity in `revision`."""
    leftovers = []
    for name, announced in sorted(members.items()):
        if name not in connected:
            leftovers.append(_disconnected(name))
        elif not has_reached(announced.get("stored", announced.get("keys")), revision):
            leftovers.append(Leftover(f"{name} has not removed it from its copy of the identity yet", in_progress=True))
    return leftovers


def has_reached(announced: object, wanted: int) -> bool:
    """Return whether an announced value, which may be missing or of any type, is an integer of at least `wanted`."""
    return type(announced) is int and announced >= wanted


def _disconnected(name: str) -> Leftover:
    return Leftover(f"{name} is not connected", in_progress=False)
