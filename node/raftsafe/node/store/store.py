"""Implements the state machine that the log drives: the same commands produce the same state on every node.

It therefore uses no I/O, clock or randomness. Any error that a caller can cause becomes a result. Any other error is
raised, and stops the node.

A reseal encrypts values again with another data key.

Nothing may depend on the interpreter either, such as its Unicode tables. Expiry is evaluated at delivery, and not here.
Only a put, a rollback and an undo create a version. An unknown command or key in the log stops the node, which would
otherwise silently diverge.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Set
from typing import Final

from msgspec.structs import replace

from raftsafe.model.errors import NEW_VOLUME, NEWER, Fatal, Rejected
from raftsafe.node.store import levels, snapshot
from raftsafe.node.store.applier_transitions import after_recovery
from raftsafe.node.store.changes import Change, Changes
from raftsafe.node.store.command_bytes import decode
from raftsafe.node.store.commands import Batch, Command, Purge, Put, ReplaceKey, Reseal, Single
from raftsafe.node.store.outcomes import Outcome
from raftsafe.node.store.preserved import recent_history
from raftsafe.node.store.quotas import Quotas, Usage
from raftsafe.node.store.records import Limits, Record, Version
from raftsafe.node.store.state import Draft, Page, State
from raftsafe.node.store.transitions import decide, rehearse

Changed = list[Change]

MAX_DRAINED_CHANGES: Final = 4096
"""Changes returned by one call. Processing that many takes a few milliseconds."""


class Rehearsal:
    """A dry run: predicts the results of a series of commands and changes nothing. No two may name the same secret."""

    def __init__(self, state: State, limits: Limits) -> None:
        self._draft = Draft(state)
        self._limits = limits
        self.spare: Counter[str] = Counter()
        """By namespace, the bytes of older versions that could be dropped to meet a quota."""

    def answer(self, command: Single | Batch) -> bytes:
        """Return the result that Store.apply would return."""
        return rehearse(self._draft, self.spare, command, self._limits)

    @property
    def usage(self) -> Mapping[str, Usage]:
        """What the namespaces that were changed would hold afterwards."""
        return self._draft.usage

    def room(self) -> dict[str, int]:
        """Return how many more secrets and bytes the store could take afterwards."""
        limits = self._limits
        draft = self._draft
        return {"secrets": limits.secrets - draft.count, "bytes": limits.stored_bytes - draft.weight}


class Store:
    """The replicated map of secrets. Every node must use the same `limits`, or their results would differ.

    Use it from one thread. Only `load` and the iteration over `capture()` may run in another.
    """

    def __init__(self, limits: Limits | None = None) -> None:
        self._limits = limits if limits is not None else Limits()
        self._state = State()
        self._changes = Changes(self._limits.secrets + self._limits.tombstones)
        """The names that have changed since the last call to `drain_changes`."""
        self._pruned: dict[str, Version] = {}
        """The previous version, without its value, of each secret whose quota leaves it no history. Not replicated."""
        self._is_presumed_verified: Callable[[str], bool] | None = None
        """Says which secrets are shown as verified although that is not stored. Not replicated."""
        self._presumed: dict[str, tuple[Record, Record]] = {}
        """Each such record as it is stored and as it is shown. Callers compare records by their identity."""
        self.erased = 0
        """Log entries and snapshots up to this index may hold a value or key that the state no longer has, and must be
        erased. Not replicated. After a snapshot is adopted, it is that snapshot's index."""
        self.key_erased = 0
        """Like `erased`, but only for data keys."""

    def apply(self, index: int, command: bytes) -> bytes:
        """Apply the command at log position `index`, and return its msgpack result. A retry gets the first result
        again. Only the refusal of a tentative put is not remembered, so that its node can decide again under the same
        request ID.

        A refusal is {"ok": False, "code", "message", "hint"}. A success is {"ok": True, "name", "version", "index"},
        where "index" is that of the secret's last change, which is an older one if nothing changed. In addition:

        - add_key and replace_key have no name, and the generation as "version".
        - reseal has no name, and the number of replaced values as "version".
        - batch has no name, version 0, and "changed": (name, version, created|updated|changed) for each secret.
        - note_verified has the same keys as batch.
        - put can have "window_cleared", "untried" if its canary was skipped, "pruned" if older versions were
          dropped, and "tentative" if it has `based_on`.
        - From level CHANGE_RULES, results have the keys of effects.py.

        Raises Fatal if `index` is not above the last one, or if the bytes are not a command.
        """
        state = self._state
        if index <= state.index:
            raise Fatal(
                f"log index {index} is applied after {state.index}",
                hint=NEW_VOLUME,
            )
        try:
            parsed = decode(command)
        except Rejected as error:
            message = f"log index {index} has a command that this version does not support: {error.message}"
            raise Fatal(message, hint=NEWER) from None
        answered = state.answered
        limits = self._limits
        answered.prune(index, limits.sessions, limits.session_bytes)
        result = answered.get(parsed.rid)
        if result is None:
            outcome = decide(state, parsed, index, limits)
            result = outcome.result
            self._apply_outcome(outcome, index)
            if outcome.records or type(parsed) is not Put or parsed.based_on is None:
                answered.put(index, parsed.rid, result)
        # A retry changes nothing, but its log entry may hold the value of a secret that was purged since.
        elif self._names_purged_secret(parsed):
            self.erased = index
        if isinstance(parsed, ReplaceKey):  # even if refused or repeated, the log entry holds the old wrapped key
            self.erased = self.key_erased = index
        elif isinstance(parsed, (Purge, Reseal)) and self._names_purged_secret(parsed):
            self.erased = index
        state.index = index
        return result

    def _names_purged_secret(self, command: Command) -> bool:
        """Return whether `command` names a purged secret, so that the log up to this entry must be erased.

        That applies to the purge itself. It also applies to a repeated put or a late reseal, which writes the purged
        value to the log again.
        """
        if isinstance(command, Batch):
            return any(map(self._names_purged_secret, command.changes))
        if isinstance(command, Reseal):
            return any(name in self._state.tombstones for name, *_ in command.values)
        return isinstance(command, Put | Purge) and command.name in self._state.tombstones

    def _note_pruned(self, new: Record) -> None:
        """Remember the version that `new` replaces without keeping it, so that delivery knows it was not withdrawn."""
        old = self._state.records.get(new.name)
        if old is not None and not old.deleted and old.version < new.version:
            self._pruned[new.name] = replace(old.content(), sealed=b"")

    def _apply_outcome(self, outcome: Outcome, index: int) -> None:
        """Write the outcome of a command into the state, and note the changed names."""
        for record in outcome.records:
            if not record.history:
                self._note_pruned(record)
            self._state.put(record)
            self._changes.changed(record.name, index)
        for record in outcome.unannounced:
            self._state.put(record)
        if outcome.purged is not None:
            self._state.purge(outcome.purged, self._limits.tombstones)
            self._pruned.pop(outcome.purged, None)
            self._changes.gone(outcome.purged, index)
        elif outcome.key is not None:
            generation, wrapped = outcome.key
            self._state.keys[generation] = wrapped
        elif outcome.quotas is not None:
            self._state.quotas = outcome.quotas
        elif outcome.level is not None:
            # `outcome.level` is (level, first release that reads it). Stop the node if this version cannot read it.
            levels.check(*outcome.level)
            self._state.level, self._state.release = outcome.level

    def rehearsal(self) -> Rehearsal:
        """Start a dry run on the current state."""
        return Rehearsal(self._state, self._limits)

    def foresee(self, command: Command) -> dict[str, Record | None]:
        """Return the records that the command would change, by name, with None for a purged one. Nothing changes."""
        outcome = decide(self._state, command, self._state.index + 1, self._limits)
        return {outcome.purged: None} if outcome.purged else {record.name: record for record in outcome.records}

    def answered(self, rid: bytes) -> bytes | None:
        """Return the result of the request with this ID, or None if it is not remembered."""
        return self._state.answered.get(rid)

    def capture(self, keys: Mapping[int, bytes] | None = None) -> Iterable[bytes]:
        """Return a snapshot of the current state as msgpack chunks (raftsafe.node.store.snapshot).

        The call takes a few milliseconds for 100,000 records. The iteration may run in another thread while commands
        are applied. For a backup, `keys` replaces the wrapped data keys.
        """
        return snapshot.capture(self._state, keys)

    @staticmethod
    def load(chunks: Iterable[bytes]) -> State:
        """Build a new state from the chunks of a snapshot. Raises Fatal unless they are complete and well-formed."""
        return snapshot.load(chunks)

    def adopt(self, state: State) -> None:
        """Replace the state with `state`, which the store then owns. Every name in either state counts as changed."""
        for name in self._state.names:
            if name not in state.records:
                self._changes.gone(name, state.index)
        self._changes.reset(state.names, state.index)
        self._state = state
        self._pruned = {}
        self.erased = self.key_erased = state.index

    @property
    def index(self) -> int:
        """Last applied log index; 0 before the first."""
        return self._state.index

    @property
    def level(self) -> int:
        """The storage level; see node/store/levels.py."""
        return self._state.level

    @property
    def newest_level(self) -> int:
        """The highest storage level that this release reads."""
        return levels.NEWEST

    @property
    def release(self) -> str:
        """The first release that reads this store."""
        return self._state.release

    @property
    def keys(self) -> dict[int, bytes]:
        """A copy of the wrapped data keys by generation. A retired key has a placeholder."""
        return dict(self._state.keys)

    def replace_keys(self, keys: Mapping[int, bytes]) -> None:
        """Replace all wrapped data keys. Use this only on a state that no other node has (node/raft/bootstrap.py)."""
        self._state.keys = dict(keys)

    def recover(self, keys: Mapping[int, bytes], wall_ms: int) -> None:
        """Turn the only surviving copy of a store into a new store with these keys, as `replace_keys` allows."""
        self.replace_keys(keys)
        self.presume_verified(None)  # the records below are stored
        for record in self.with_applier():
            self._state.put(after_recovery(record, wall_ms, self.level))

    @property
    def stored_bytes(self) -> int:
        """The bytes that count against `Limits.stored_bytes`."""
        return self._state.weight

    @property
    def quotas(self) -> Quotas:
        return self._state.quotas

    @property
    def usage(self) -> Mapping[str, Usage]:
        """The usage of each namespace that has a secret."""
        return self._state.usage

    @property
    def stored_secrets(self) -> int:
        """The number of secrets that count against `Limits.secrets`, deleted ones included."""
        return self._state.count

    def snapshot_bytes(self) -> int:
        """Return an upper bound for the size of a snapshot of the current state."""
        return snapshot.estimate(self._state)

    @property
    def limits(self) -> Limits:
        return self._limits

    @property
    def tombstones(self) -> int:
        """The number of purged names whose highest version is remembered individually."""
        return len(self._state.tombstones)

    def __len__(self) -> int:
        """Return the number of secrets that are not deleted."""
        return self._state.live

    def get(self, name: str) -> Record | None:
        """Return the record of a secret, even a deleted one, or None."""
        record = self._state.records.get(name)
        return record if record is None or self._is_presumed_verified is None else self._as_presumed(record)

    def _as_presumed(self, record: Record) -> Record:
        if self._is_presumed_verified is None or record.verified or not self._is_presumed_verified(record.name):
            return record
        stored, shown = self._presumed.get(record.name, (None, record))
        if stored is not record:
            shown = replace(record, verified=True)
            self._presumed[record.name] = record, shown
        return shown

    def presume_verified(self, is_verified: Callable[[str], bool] | None) -> None:
        """Show these secrets as verified, while the level cannot store that. None ends it."""
        self._is_presumed_verified = is_verified
        if is_verified is None:
            self._presumed.clear()

    def history_from(self, record: Record, version: int) -> tuple[Version, ...]:
        """Return a secret's older versions from `version` on, or none if this node no longer knows that one."""
        history = recent_history(record)
        for position in reversed(range(len(history))):
            if history[position].version == version:
                return history[position:]
        pruned = self._pruned.get(record.name)
        return (pruned,) if pruned is not None and pruned.version == version == record.version - 1 else ()

    def was_purged(self, name: str) -> bool:
        """Return whether the name has a tombstone: it was purged, and has not been put since."""
        return name in self._state.tombstones

    def canaries(self) -> list[Record]:
        """Return the secrets whose canary is running or was undone."""
        return [self._as_presumed(self._state.records[name]) for name in self._state.canaries]

    @property
    def verified(self) -> Set[str]:
        """The names of the secrets that a workload verifies."""
        return self._state.verified

    def generated(self) -> list[Record]:
        """Return the secrets that have generated fields, deleted ones included."""
        return [self._as_presumed(self._state.records[name]) for name in self._state.rotations]

    def with_applier(self) -> list[Record]:
        """Return the secrets that have an applier, deleted ones included."""
        return [self._as_presumed(self._state.records[name]) for name in self._state.with_applier]

    def changed_after(self, index: int) -> list[Record]:
        """Return the secrets that a later log entry has changed. This scans all secrets."""
        return [self._as_presumed(record) for record in self._state.records.values() if record.index > index]

    @property
    def generates(self) -> bool:
        """Whether any secret has generated fields or an applier."""
        return bool(self._state.rotations or self._state.with_applier)

    def drain_changes(self, limit: int = MAX_DRAINED_CHANGES) -> Changed:
        """Return at most `limit` secrets that have changed since the last call, each once; see `changes_waiting`."""
        return self._changes.drain(limit)

    @property
    def changes_waiting(self) -> bool:
        """Whether `drain_changes` has more changes to return."""
        return len(self._changes) > 0

    def list(self, namespace: str | None = None, prefix: str = "", after: str = "", limit: int = 100) -> Page:
        """Return at most `limit` records whose names follow `after`, in order and including deleted ones.

        Only full names (namespace/name) that start with `prefix`, and that are in `namespace` if it is given, are
        returned.
        """
        page = self._state.page(namespace, prefix, after, limit)
        return page if self._is_presumed_verified is None else [self._as_presumed(record) for record in page]
