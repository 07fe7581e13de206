"""Rotates the keys of a running store. Every node does its own part, and the leader takes the shared steps.

The only record of progress is what is stored: the identity and the replicated data keys. So a restarted node or a new
leader continues where the rotation stopped.

1. A request adds a `next` key to the identity (`Rings.with_next_key`).
2. Once every node has announced that it has the key, the leader makes it current.
3. Everything that the old key protects is rewrapped or re-encrypted.
4. When nothing needs the old key, `safe keys retire` may remove it.
5. Every node erases it from its files, and announces that (key_status.py).

If the nodes cannot save a renewed CA certificate, they log why. `safe doctor` and an alert then warn 90 days before its
end.
"""

import asyncio
import contextlib
import functools
import logging
from typing import Final

from raftsafe.model.api.answers_cluster import KeyRing
from raftsafe.model.errors import Rejected, Retry
from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.primitives import NotAuthentic
from raftsafe.node.crypto.rings import KINDS, ROOT, SEALING, Rings
from raftsafe.node.keys.key_status import DATA, NOT_COUNTED, Backlog, KeyStatus
from raftsafe.node.keys.kms_monitor import KmsMonitor
from raftsafe.node.keys.node_keys import IdentityChange, Keeper, NodeKeys
from raftsafe.node.keys.resealer import Resealer
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store import commands
from raftsafe.node.store.proposing import require_writable
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import Committer, Result

log = logging.getLogger("node.keys")

MAX_CHANGE_ATTEMPTS: Final = 5
"""How often a change of the identity is attempted when it conflicts with other changes."""
CHANGE_RETRY_SECONDS: Final = 0.2
COMMIT_TIMEOUT_SECONDS: Final = 5.0
REFRESH_TIMEOUT_SECONDS: Final = 2.0
"""The timeout for loading the newest keys on demand, for example before this process exits."""
POLL_INTERVAL_SECONDS: Final = 0.05
"""The interval at which a waiting request checks the members' announcements."""


class KeyRotator:
    """Runs this node's part of key rotations, and serves the key routes.

    An old key is kept for at least `retire_after` seconds.
    """

    def __init__(
        self,
        keys: NodeKeys,
        keeper: Keeper,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        keyring: Keyring,
        clock: Clock,
        name: str,
        retire_after: float,
        kms: KmsMonitor | None = None,
    ) -> None:
        """Create the rotator for the store node called `name`.

        `keys` has this node's identity, and `keyring` the data keys. `retire_after` is the minimum time in seconds that
        a rotated key is kept. `kms` is None if this node has no KMS plugin.
        """
        self._kms = kms
        self._committer = committer
        self._keys = keys
        self._keeper = keeper
        self._raft = raft
        self._store = store
        self._keyring = keyring
        self._clock = clock
        self._origin = functools.partial(commands.node_origin, clock, name)
        self._audit = NodeAudit(name, clock)
        data_keys = KeyMetadata(keyring)
        self._status = KeyStatus(keys, raft, store, data_keys, clock, retire_after)
        self._logged_problem: str | None = None
        """The problem with the shared identity that was logged last."""
        self._extension_failures = 0
        """How many attempts to extend the CAs have failed in a row."""
        self._files_revision = 0
        """The revision of the identity whose root key wraps the keys of all of this node's files."""
        self._resealer = Resealer(
            store, data_keys, Encryptor(keyring), Decryptor(keyring), clock, self._propose, self._origin
        )
        self._resealing: asyncio.Task[None] | None = None
        """The task in which the leader re-encrypts values, if one was started."""
        self._unaudited_reseal = 0
        """The generation that this node has re-encrypted values with, or 0 once that is audited."""
        self._announced: tuple[int, ...] = ()
        """The progress that this node announced last. It is only compared, to skip an unchanged announcement."""
        self._highest_announced = 0
        """The highest revision of the identity that a member has announced."""
        self._wake_up = asyncio.Event()
        """Set to make `run` reconcile without waiting for the interval."""

    async def run(self) -> None:
        """Reconcile periodically, and whenever a member announces something new, until the task is cancelled."""
        try:
            while True:
                self._wake_up.clear()
                with contextlib.suppress(Retry):
                    await self._reconcile()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._keeper.next_interval()):
                        await self._wake_up.wait()
        finally:
            if self._resealing is not None:
                self._resealing.cancel()

    async def refresh(self) -> None:
        """Load the newest identity, unless the API server is unavailable or slow."""
        with contextlib.suppress(ApiUnavailable, TimeoutError):
            async with asyncio.timeout(REFRESH_TIMEOUT_SECONDS):
                await self._keeper.load_newer()

    def news(self) -> None:
        """React to a replaced data key, an erased volume or a member's announcement.

        This announces the node's own progress, and wakes `run` if a member has newer keys or a KMS probe to test.
        """
        self._announce(force=False)
        revisions = (announced.get("keys") for announced in self._raft.announcements().values())
        newest = max((revision for revision in revisions if type(revision) is int), default=0)
        if newest > max(self._highest_announced, self._keys.rings.revision):
            self._highest_announced = newest
            self._wake_up.set()
        if self._kms is not None and self._kms.has_untested_probe():
            self._wake_up.set()

    def _announce(self, *, force: bool) -> None:
        """Announce this node's progress to the members if it has changed, or in any case with `force`.

        If the volume still contains a replaced data key, also ask Raft to erase it now.
        """
        # The log index at which a data key was last replaced, and the index up to which this node's volume is erased.
        replaced_index = self._store.key_erased
        erased_index = self._raft.erased
        keys = self._keys
        if erased_index < replaced_index and (self._keyring.retired or keys.rings[ROOT].older):
            # A retired data key, or one that an old root key wraps, is still in the log.
            self._raft.erase_now(replaced_index)
        progress = keys.rings.revision, keys.saved_revision, self._files_revision, min(erased_index, replaced_index)
        if force or progress != self._announced:
            self._announced = progress
            # If no replaced key is left, the volume is clean up to the latest applied index.
            erased_index = self._store.index if erased_index >= replaced_index else erased_index
            self._raft.announce(
                keys=keys.rings.revision, stored=keys.saved_revision, files=self._files_revision, erased=erased_index
            )

    async def _reconcile(self) -> None:
        """Sync the identity, do this node's part of any rotation, and take the next shared step if this node leads."""
        try:
            problem = await self._keeper.reconcile()
        except ApiUnavailable:
            problem = self._logged_problem  # The token reviews already log the outage.
        if problem and problem != self._logged_problem:
            log.error("%s", problem)
        self._logged_problem = problem
        await self._extend_authorities()
        self._keys.save()
        await self._rewrap_files()
        await self._count_remaining()
        self._announce(force=True)
        self._status.view()  # Records the retirements that all members have confirmed, while they are connected.
        if self._raft.leading and self._store.level >= LOWEST_WRITABLE:
            await self._take_leader_steps()

    async def _extend_authorities(self) -> None:
        """Extend the certificates of the CAs if they end soon or have ended.

        Every node tries, and the first one succeeds. Nodes that do not share their directory thus stay at the same
        revision.
        """
        before = self._keys.rings
        extend = functools.partial(Rings.with_extended_authorities, now_ms=self._clock.wall_ms())
        if extend(before) is before:
            self._extension_failures = 0
            return
        try:
            await self._keeper.change(extend)
        except (Retry, OSError) as error:
            self._extension_failures += 1
            if self._extension_failures == 2:  # A single failure usually means that another node was first.
                log.warning("the certificate of a CA ends within a year, and cannot be extended yet: %s", error)
            return
        for kind in KINDS:
            if (old_id := before[kind].current.id) != (new_id := self._keys.rings[kind].current.id):
                log.warning("the certificate of the %s was extended, and its ID %s is now %s", kind, old_id, new_id)

    async def _rewrap_files(self) -> None:
        """Rewrap the keys of this node's log and snapshot files with the current root key.

        A snapshot that arrives later, while there are two root keys, is rewrapped when it is stored.
        """
        revision = self._keys.rings.revision
        if self._files_revision < revision and self._keys.rings[ROOT].older:
            try:
                await self._raft.renew_headers()
            except OSError as error:
                log.warning("the keys of this node's files cannot be rewrapped yet: %s", error.strerror)
                return
        self._files_revision = revision

    async def _count_remaining(self) -> None:
        """Update the number of values to re-encrypt. Once it is 0, it stays 0 until there is a newer data key."""
        newest = self._keyring.generation
        if self._status.backlog != Backlog(newest, values=0):
            has_older_keys = len(self._keyring.live()) > 1
            self._status.backlog = Backlog(newest, await self._resealer.count_remaining() if has_older_keys else 0)
        # The last batch was not acknowledged, or another leader sent it.
        if self._status.backlog == Backlog(self._unaudited_reseal, values=0):
            self._audit_reseal()

    def _audit_reseal(self) -> None:
        """Write the audit line for a finished re-encryption, once, if this node took part in it."""
        generation = self._unaudited_reseal
        self._unaudited_reseal = 0
        if generation:
            older = [str(old) for old in self._keyring.live() if old < generation]
            self._audit.write("keys.resealed", key=DATA, key_id=str(generation), old_key_ids=older)

    async def _reseal(self) -> None:
        """Re-encrypt values for as long as this node leads."""
        try:
            if await self._resealer.run(lambda: self._raft.leading):
                self._audit_reseal()
        except Retry:
            pass  # The next reconciliation tries again.
        except NotAuthentic as error:
            log.error("a value cannot be re-encrypted: %s; its data key is kept", error)

    async def _take_leader_steps(self) -> None:
        """Take the leader's steps: re-encrypt values, activate a key that all members have, and rewrap the data
        keys.
        """
        if self._status.backlog.values and (self._resealing is None or self._resealing.done()):
            self._resealing = asyncio.ensure_future(self._reseal())
        for kind in KINDS:
            ring = self._keys.rings[kind]
            if ring.next is not None and not self._status.members_behind("keys"):
                await self._keeper.change(
                    functools.partial(Rings.with_next_key_current, kind=kind, now_ms=self._clock.wall_ms())
                )
                log.warning("the %s key is now %s; the previous one is kept", kind, self._keys.rings[kind].current.id)
                self._audit.write("keys.in_use", key=kind, key_id=ring.next.id, old_key_ids=[ring.current.id])
                self._announce(force=False)
                return  # The other members must load this revision first.
        for generation, (was, wrapped) in self._keyring.outdated().items():
            await self._propose(commands.ReplaceKey(generation=generation, was=was, wrapped=wrapped, **self._origin()))

    async def _propose(self, command: commands.Command) -> Result:
        """Commit a command, and wait until this node has applied it.

        No audit event is passed, because node/duties/change_audit.py audits changes of data keys. A re-encryption is
        audited once, when it has finished.
        """
        if isinstance(command, commands.Reseal):
            self._unaudited_reseal = command.generation
        result = await self._committer.commit(command, None, COMMIT_TIMEOUT_SECONDS)
        await self._raft.wait_applied(result.index, COMMIT_TIMEOUT_SECONDS)
        return result

    # The admin API's operations.
    def view(self) -> tuple[KeyRing, ...]:
        """Return the state of every kind of key, without key material."""
        return self._status.view()

    async def begin(self, kind: str) -> str:
        """Start rotating one kind of key, and return the new key's ID. Raises Rejected or Retry."""
        require_writable(self._store.level)
        if kind != DATA:
            await self._change_identity(lambda rings: rings.with_next_key(kind, self._clock.wall_ms()))
            ring = self._keys.rings[kind]
            return (ring.next or ring.current).id
        generation = max(self._store.keys, default=0) + 1
        wrapped = self._keyring.new_key(generation)
        _raise_if_refused(
            await self._propose(commands.AddKey(generation=generation, wrapped=wrapped, **self._origin()))
        )
        return str(generation)

    async def retire(self, kind: str, timeout: float) -> list[str]:
        """Remove the older keys of one kind from the store, and return their IDs.

        Files may still contain them until `erased` returns. Raises Retry, and Rejected if anything may still need a
        key.

        `kind` is the kind of key, such as root or data. `timeout` is the seconds to wait for the leader.
        """
        require_writable(self._store.level)
        if kind == SEALING:
            raise Rejected(
                "old sealing keys are kept: manifests in Git may need them",
                hint="seal those values again with `safe seal` if the old key was stolen",
            )
        # Catch up first: a node that has missed the last rotation would find nothing to retire.
        await (self._raft.read_barrier(timeout) if kind == DATA else self.refresh())
        ring = self._status.ring(kind)
        if ring.next is not None or ring.waits_for:
            reason = "the new one is not active yet" if ring.next is not None else "; ".join(ring.waits_for)
            raise Rejected(
                f"the old {kind} key cannot be retired yet: {reason}",
                code="conflict",
                hint="`safe keys status` shows the progress",
            )
        if kind == DATA:
            *older_generations, _newest = self._keyring.live() or [0]
            for generation in older_generations:
                await self._retire_data_key(generation)
        elif ring.older:
            await self._change_identity(lambda rings: rings.retired(kind))
        return [key.id for key in ring.older]

    async def _retire_data_key(self, generation: int) -> None:
        """Retire a data key. This also succeeds if a concurrent request has already done so.

        The stored key is replaced by the store ID that is derived from it, so that only the ID remains.
        """
        if generation not in self._keyring.live():
            return
        was, store_id = self._keyring.retirement(generation)
        result = await self._propose(
            commands.ReplaceKey(generation=generation, was=was, wrapped=store_id, **self._origin())
        )
        if not result.ok:
            await self._raft.read_barrier(COMMIT_TIMEOUT_SECONDS)
            if generation in self._keyring.live():
                # Force a recount: the store may have a value that still needs the key.
                self._status.backlog = NOT_COUNTED
                _raise_if_refused(result)

    async def erased(self, kind: str, timeout: float) -> None:
        """Wait until no member has a retired key of this kind in a file.

        Raises Retry, naming the members that may, after `timeout` seconds or as soon as waiting cannot help.
        """
        deadline = self._clock.now() + timeout
        while leftovers := self._status.leftovers(kind):
            if self._clock.now() >= deadline or not any(leftover.in_progress for leftover in leftovers):
                reasons = "; ".join(leftover.reason for leftover in leftovers)
                raise Retry(
                    f"the old {kind} key is retired, but may still be in files: {reasons}",
                    hint=f"the nodes finish automatically; run `safe keys retire {kind}` again to confirm it",
                    after=1.0,
                )
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _change_identity(self, step: IdentityChange) -> None:
        """Change the shared identity, retrying after conflicts. Raises Rejected, and Retry if every attempt fails."""
        if self._kms is not None and self._keys.rings.kms is not None:
            self._kms.require_working()
        for attempts_left in reversed(range(MAX_CHANGE_ATTEMPTS)):
            try:
                await self._keeper.change(step)
                return self._announce(force=False)
            except Retry:
                if not attempts_left:
                    raise
            await asyncio.sleep(CHANGE_RETRY_SECONDS)
            with contextlib.suppress(ApiUnavailable):
                await self._keeper.load_newer()


def _raise_if_refused(result: Result) -> None:
    """Raise Rejected if the store refused the command."""
    if not result.ok:
        raise Rejected(result.message, code=result.code, hint=result.hint)
