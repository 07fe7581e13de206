"""Audit lines that the leader writes as it applies the log, whichever node proposed the change.

They cover the store as a whole (its level, data keys and members), and the commands that a new leader inherits from an
earlier one, which may have crashed before it could audit them.
"""

import asyncio
from collections.abc import Iterable
from typing import Any

import msgpack

from raftsafe.model.api.audit import SERVING, SERVING_INTERVAL_SECONDS
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.audit.results import changed_secrets
from raftsafe.node.crypto.key_metadata import wrapping_root_key_id
from raftsafe.node.raft.membership import Config
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.command_bytes import decode
from raftsafe.node.store.store import Store


class ChangeAudit:
    """Writes the leader's audit lines.

    Create it after the node has read its disk: earlier commits are already audited.
    """

    def __init__(self, raft: RaftNode, store: Store, audit: NodeAudit) -> None:
        self._raft = raft
        self._store = store
        self._audit = audit
        self._replayed = raft.status().commit_index
        """The commit index at startup. Changes up to it are replayed from the disk, and not audited again."""
        # The state after the previous batch, to which the next one is compared.
        self._level = store.level
        self._keys = store.keys
        self._members = raft.members
        self._erased = raft.erased
        """The log index in the last "volume.erased" line, or at startup."""
        self._last_index = self._replayed  # of the previous batch
        self._was_leading = False  # at the previous batch

    def applied(self, index: int) -> None:
        """Audit inherited commands, and changes of members, level and keys. Call it after each batch of log entries."""
        level = self._store.level
        keys = self._store.keys
        members = self._raft.members
        leading = self._raft.leading
        if leading:
            for position, command in self._raft.inherited(self._last_index + 1, index):
                self._audit_inherited(command, range(position, position + 1))
        # A leader can step down between committing a batch and applying it, and the others apply that as followers.
        if (leading or self._was_leading) and index > self._replayed:
            # The identity test only saves the comparison in the usual case.
            if members is not self._members and members != self._members:
                self._audit_members(self._members, members, index)
            if level != self._level:
                self._audit.write("cluster.level", index=index, level=level, level_before=self._level)
            if keys != self._keys:
                for generation, wrapped in keys.items():
                    self._audit_key(generation, self._keys.get(generation), wrapped, index)
        self._level = level
        self._keys = keys
        self._members = members
        self._last_index = max(self._last_index, index)
        self._was_leading = leading

    async def keep_serving(self, machine: str | None) -> None:
        """Log this node's Kubernetes node and the members regularly, so that a reader knows which logs it needs."""
        while True:
            members = self._raft.members
            self._audit.write(SERVING, machine=machine, voters=members.voters, learners=members.learners)
            await asyncio.sleep(SERVING_INTERVAL_SECONDS)

    def erased(self) -> None:
        """Log the index up to which this node's volume is erased, if that has advanced. Every node logs this itself.

        *Erased* means that no file still contains a value or key that was purged up to that index.
        """
        if self._raft.erased > self._erased:
            self._erased = self._raft.erased
            self._audit.write("volume.erased", index=self._erased)

    def recovered(self, commands: Iterable[bytes], indexes: range) -> None:
        """Audit the `commands` at these log `indexes`, which a recovery applied without a commit."""
        for command in commands:
            self._audit_inherited(command, indexes)

    def _audit_inherited(self, data: bytes, indexes: range) -> None:
        """Write a line for each secret that the encoded command changed, if it was applied at one of `indexes`.

        The line has only the basic facts. The node that proposed the command logs the details, if it is still running.
        """
        command = decode(data)
        packed = self._store.answered(command.rid)
        result: dict[str, Any] = {} if packed is None else msgpack.unpackb(packed)
        if result.get("index", 0) not in indexes:  # it was rejected, was a repeat, or changed nothing
            return
        common = {"index": result["index"], "command": command.__struct_config__.tag, "actor": command.actor}
        for change in changed_secrets(result):
            self._audit.write("change.inherited", **change.audit_fields(), **common)

    def _audit_members(self, old: Config, new: Config, index: int) -> None:
        self._audit.write(
            "cluster.members",
            index=index,
            **{"voters": new.voters, "voters_before": old.voters},
            **{"learners": new.learners, "learners_before": old.learners},
            **{"size": new.size or None, "size_before": old.size or None},
        )

    def _audit_key(self, generation: int, old: bytes | None, new: bytes, index: int) -> None:
        """Log that a data key was added, retired or wrapped by another root key, if its stored form has changed."""
        if old == new:
            return
        key = {"index": index, "key": "data", "key_id": str(generation)}
        root_key_id = wrapping_root_key_id(new)
        if old is None:
            self._audit.write("keys.added", **key, root_key_id=root_key_id)
        elif root_key_id is None:
            # A retired key is no longer wrapped by any root key.
            self._audit.write("keys.retired", **key)
        else:
            before = wrapping_root_key_id(old)
            self._audit.write("keys.rewrapped", **key, root_key_id=root_key_id, root_key_id_before=before)
