"""Keeps `Record.verified` up to date, so that a write depends only on the log.

Each node sets it for the secrets that its own sidecars verify, and announces those secrets. A missing sidecar proves
nothing, because its pod or its node may be restarting. So the leader asks Kubernetes about the secrets that no node
announces, and clears the fact once two answers in a row have no verifying workload.

A node stores the fact before it welcomes the sidecar. If a write has met an outdated fact, and no pod can prove its
version, the leader settles it as untried once the fact is cleared. A canary that a user has asked for keeps waiting. A
SafeSecret's `canary: true` does not count as asking, because the store cannot recognize it.

Until an upgraded store has a level that can hold the fact, each node presumes it from the announcements alone.
"""

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Iterable
from typing import Final

from raftsafe.model.basic import MAX_BATCH
from raftsafe.model.canaries import Waiver
from raftsafe.model.errors import Retry, describe_unexpected
from raftsafe.model.levels import Level
from raftsafe.node.base.clock import Clock
from raftsafe.node.canaries.commands import audited_command, log_decision
from raftsafe.node.canaries.report import digest
from raftsafe.node.canaries.verifying_workloads import VerifyingWorkloads
from raftsafe.node.delivery.verifiers import Verifier, Verifiers
from raftsafe.node.kube.kube_api import ApiUnavailable
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store import commands, findings
from raftsafe.node.store.changes import Change
from raftsafe.node.store.quotas import namespace_of
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Untried
from raftsafe.node.writes.committer import COMMIT_TIMEOUT_SECONDS, AuditEvent, Committer

log = logging.getLogger("node.canary")

WELCOME_DELAY_SECONDS: Final = 0.5
"""How long a sidecar waits at most for the fact to be stored."""
REPORT_SECONDS: Final = 5.0
REVIEW_SECONDS: Final = 10.0
"""The shortest time between two of the leader's questions to Kubernetes."""
PRESUMED_SECONDS: Final = 300.0
"""How long a presumption outlasts its announcement. That covers a restart of the pod, or of its node."""
PRESUME_INTERVAL_SECONDS: Final = 0.5
SLEEP_PER_WORK_SECOND: Final = 10.0
MAX_ANNOUNCED: Final = 4096
"""An announcement is sent whole with each report on a canary. The leader asks Kubernetes about any further secrets."""
_ANNOUNCED: Final = "verified"
_DIGEST_BYTES: Final = len(digest(""))


class VerifiedKeeper:
    """Runs on the store node called `name`."""

    def __init__(
        self,
        raft: RaftNode,
        store: Store,
        committer: Committer,
        clock: Clock,
        name: str,
        verifiers: Verifiers,
        workloads: VerifyingWorkloads,
    ) -> None:
        self._raft = raft
        self._store = store
        self._committer = committer
        self._clock = clock
        self._name = name
        self._verifiers = verifiers
        self._workloads = workloads
        self._news = asyncio.Event()
        """Set if a connected sidecar may verify a secret that lacks the fact."""
        self._verified_count = 0
        self._has_announced = False
        self._doubted: set[str] = set()
        """The secrets for which Kubernetes had no verifying workload at the last review."""
        self._trouble = ""
        self._presumed_until: dict[bytes, float] = {}
        """By the digest of a secret's name."""

    # -- every node ----------------------------------------------------------------------------------------------------

    async def note_verifier(self, verifier: Verifier) -> None:
        """Store the fact before a sidecar gets its files. If that fails, the pod starts, and `report` tries again."""
        if self._raft.stale:
            return
        records = self._verifiers.secrets_of(verifier)
        if self._store.level < Level.PLANS and not all(record.verified for record in records):
            self._news.set()
        await self._set(records, WELCOME_DELAY_SECONDS)

    def changed(self, changes: Iterable[Change]) -> None:
        """Notice a secret that was created or granted after its pod had connected, or that has lost the fact."""
        count_before = self._verified_count
        self._verified_count = len(self._store.verified)
        if not self._verifiers:
            return
        records = filter(None, (self._store.get(change.name) for change in changes))
        is_lacking = any(not record.verified and self._verifiers.has_any(record) for record in records)
        if is_lacking or self._verified_count < count_before:
            self._news.set()

    async def keep_reporting(self) -> None:
        while True:
            self._news.clear()
            await self.report()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._news.wait(), REPORT_SECONDS)

    async def report(self) -> None:
        """Announce the secrets that this node's sidecars verify, and store the fact for those that lack it."""
        records: dict[str, Record] = {}
        for verifier in self._verifiers:
            records |= {record.name: record for record in self._verifiers.secrets_of(verifier)}
            await asyncio.sleep(0)  # Raft's heartbeats share the event loop
        if records or self._has_announced:
            self._raft.announce(**{_ANNOUNCED: b"".join(map(digest, itertools.islice(records, MAX_ANNOUNCED)))})
        self._has_announced = bool(records)
        await self._set(records.values(), COMMIT_TIMEOUT_SECONDS)

    async def _presume_until_stored(self) -> None:
        """Below the level PLANS, show the secrets that any node announces as verified."""
        while self._store.level < Level.PLANS:
            now = self._clock.now()
            lasting = {key: end for key, end in self._presumed_until.items() if now < end}
            self._presumed_until = lasting | dict.fromkeys(self._announced(), now + PRESUMED_SECONDS)
            self._store.presume_verified(self._is_presumed if self._presumed_until else None)
            await asyncio.sleep(PRESUME_INTERVAL_SECONDS)
        if self._presumed_until:
            await asyncio.sleep(2 * REPORT_SECONDS)  # by then, each node has stored the fact
        self._store.presume_verified(None)

    def _is_presumed(self, name: str) -> bool:
        return digest(name) in self._presumed_until

    def _announced(self) -> set[bytes]:
        announced = set()
        for parts in self._raft.announcements().values():
            if isinstance(digests := parts.get(_ANNOUNCED), bytes):
                announced |= {digests[at : at + _DIGEST_BYTES] for at in range(0, len(digests), _DIGEST_BYTES)}
        return announced

    async def _set(self, records: Iterable[Record], timeout: float) -> None:
        lacking = [record.name for record in records if record.name not in self._store.verified]
        if lacking and self._store.level >= Level.PLANS:
            await self._commit(lacking, timeout, verified=True)

    async def _commit(self, names: Iterable[str], timeout: float, *, verified: bool) -> None:
        """Store the fact. What is not committed within `timeout` is left to the caller's next pass."""
        event = AuditEvent("secret.verified", {"verified": verified})
        with contextlib.suppress(Retry, TimeoutError):
            async with asyncio.timeout(timeout):
                for batch in itertools.batched(names, MAX_BATCH, strict=False):
                    command = commands.NoteVerified(**self._origin(), names=batch, verified=verified)
                    await self._committer.commit(command, event)

    def _origin(self) -> commands.Origin:
        return commands.node_origin(self._clock, self._name)

    # -- the leader ----------------------------------------------------------------------------------------------------

    async def keep_reviewing(self) -> None:
        await self._presume_until_stored()  # until then, there is nothing to review
        took = 0.0
        while True:
            await asyncio.sleep(max(REVIEW_SECONDS, SLEEP_PER_WORK_SECOND * took))
            began = self._clock.now()
            await self.review()
            took = self._clock.now() - began

    async def review(self) -> None:
        """Clear the fact where no workload verifies, and end the canaries that wait only because of it."""
        if not self._raft.leading:
            self._doubted = set()
            return
        unverified = await self._without_workload(self._unannounced())
        ended = unverified & self._doubted
        self._doubted = unverified - ended
        await self._commit(sorted(ended), COMMIT_TIMEOUT_SECONDS, verified=False)
        for record in filter(_waits_in_vain, self._store.canaries()):
            await self._settle(record)

    def _unannounced(self) -> list[Record]:
        """Return the verified secrets that no node announces, in the order of their names."""
        announced = self._announced()
        names = sorted(name for name in self._store.verified if digest(name) not in announced)
        return list(filter(None, map(self._store.get, names)))

    async def _without_workload(self, records: list[Record]) -> set[str]:
        """Return the secrets that no workload verifies. Without an answer about its namespace, a secret stays."""
        applied: dict[str, list[str]] = {}
        for record in self._store.with_applier() if records else ():
            applied.setdefault(str(record.attributes.applier), []).append(record.name)
        unverified: set[str] = set()
        trouble = ""
        for namespace, own in itertools.groupby(records, lambda record: namespace_of(record.name)):
            try:
                unverified |= await self._workloads.unverified(namespace, list(own), applied)
            except ApiUnavailable as error:
                trouble = error.reason
            except Exception as error:  # one team's objects must not stop the node
                log.error("the workloads of %s cannot be read: %s", namespace, describe_unexpected(error))
        if trouble and trouble != self._trouble:
            log.warning("secrets stay verified, because the API server does not list their workloads: %s", trouble)
        self._trouble = trouble
        return unverified

    async def _settle(self, record: Record) -> None:
        canary = record.trying
        assert canary is not None and canary.plan is not None
        verdict = Untried(Waiver.NO_VERIFY, gaps=findings.gaps(canary, canary.plan))
        with contextlib.suppress(Retry):
            if (await self._committer.commit(*audited_command(verdict, record, self._origin(), self._store.level))).ok:
                log_decision(record, verdict)


def _waits_in_vain(record: Record) -> bool:
    """Return whether a canary waits for a user, although the same write would get no canary now."""
    canary = record.trying
    if canary is None or not canary.is_implied or record.deleted or record.verified or record.attributes.always_canary:
        return False
    return canary.plan is not None and canary.plan.is_blocked
