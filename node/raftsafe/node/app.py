"""Assembles and runs one store node. This is the only module that knows all of its parts.

Parts start in dependency order and stop in reverse. If a background task or Raft fails, the process ends.
"""

import asyncio
import functools
import gc
import logging
from typing import Any

from raftsafe.model.errors import Fatal
from raftsafe.model.levels import Level
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.server import AdminServer
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.backup.header import StoreKeys
from raftsafe.node.base.clock import Clock
from raftsafe.node.base.cluster_clock import ClusterClock
from raftsafe.node.base.memory import keep_heap_trimmed
from raftsafe.node.canaries.consumers import ConsumerFinder
from raftsafe.node.canaries.driver import CanaryDriver
from raftsafe.node.canaries.observer import PodObserver
from raftsafe.node.canaries.verified import VerifiedKeeper
from raftsafe.node.canaries.verifying_workloads import VerifyingWorkloads
from raftsafe.node.certificates.trials import TrialChecker
from raftsafe.node.crypto import certs
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.envelope import FileKeys
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.key_transfer import KeyTransfer
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.delivery.canary_gate import CanaryGate
from raftsafe.node.delivery.explain import Explainer
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.members import Members
from raftsafe.node.delivery.rollout import canary_receipts
from raftsafe.node.delivery.server import DeliveryServer
from raftsafe.node.duties import level_file
from raftsafe.node.duties.change_audit import ChangeAudit
from raftsafe.node.duties.clock_watch import ClockWatch
from raftsafe.node.duties.leader_duties import LeaderDuties
from raftsafe.node.duties.scale_to_zero import ScaleToZero
from raftsafe.node.keys.identity_keeper import IdentityKeeper
from raftsafe.node.keys.kms_monitor import KmsMonitor
from raftsafe.node.keys.kms_switch import KmsSwitch
from raftsafe.node.keys.node_keys import FolderKeeper, NodeKeys
from raftsafe.node.keys.rotator import KeyRotator
from raftsafe.node.kube.census import Census
from raftsafe.node.kube.safesecrets import SafeSecrets
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.raft.staleness import StalenessAnnouncer
from raftsafe.node.raft.upkeep import Hooks
from raftsafe.node.rotations.driver import RotationDriver
from raftsafe.node.rotations.login_watch import LoginWatch
from raftsafe.node.settings import Settings
from raftsafe.node.store.proposing import is_essential
from raftsafe.node.store.store import Store
from raftsafe.node.tokens.checks import TokenChecks
from raftsafe.node.tokens.verify import own_machine
from raftsafe.node.writes.committer import Committer
from raftsafe.node.writes.editor import build_undo
lazy from raftsafe.node.keys.kms_grpc import GrpcPlugin

log = logging.getLogger("node")

RENEW_INTERVAL_SECONDS = certs.LEAF_LIFETIME.total_seconds() / 3
"""A third of a certificate's lifetime, which tolerates two failed renewals, or clocks that are wrong by hours."""
RENEW_CHECK_INTERVAL_SECONDS = 60.0

GC_THRESHOLD_OBJECTS = 10_000
"""New objects between garbage collections. With the default of 700, every batch of requests triggers one, and its
objects survive into the generations that are expensive to collect.
"""
KEY_LOAD_TIMEOUT_SECONDS = 30.0
"""How long startup waits for the log to reach data keys that the current root key can unwrap. This can take as long as
reading the log.
"""


class App:
    """One store node. `run` starts its parts, serves until it is stopped or a part fails, and stops them."""

    def __init__(self, settings: Settings, host_clock: Clock) -> None:
        # `_member_count` is the number of peers in the settings, and later the number of voters.
        self.settings = settings
        self._member_count = len(settings.peers)
        self.clock = clock = ClusterClock(host_clock, alone=lambda: self._member_count < 2)
        self._audit = NodeAudit(settings.name, clock)
        self._change_audit: ChangeAudit | None = None
        """Writes the leader's audit lines. None until the log has been replayed."""
        self._recovery_requested = asyncio.Event()
        """Set by the admin API to make this node recover the store from its local copy."""
        self.keys = NodeKeys(settings.identity_dir, settings.name, settings.server_names, clock.wall_ms)
        self.store = Store()
        self.keyring = Keyring(self.keys.root, settings.cluster, self._key_date)
        self._key_metadata = KeyMetadata(self.keyring)
        self._encryptor = Encryptor(self.keyring)
        self._decryptor = Decryptor(self.keyring)
        self.raft = RaftNode(
            settings,
            self.store,
            FileKeys(self.keys.root, settings.cluster),
            self.keys.tls.peer_contexts,
            clock,
            self._on_applied,
            prepared=lambda: self.keyring.generations > 0,
            on_renewed=self._write_level,
            on_news=self._on_raft_event,
            hooks=Hooks(self.store.snapshot_bytes, functools.partial(is_essential, self.store), self._verify_level),
        )
        self._committer = committer = Committer(self.raft, self.store, self._audit)
        self.tokens = TokenChecks(settings, clock)
        self._rotator, self._kms, self._secret_keeper = self._create_key_management()
        self.hub = Hub(self.store, self._decryptor, settings.name)
        workloads = VerifyingWorkloads(self.tokens.kube_api, settings.namespace, clock)
        self._verified = VerifiedKeeper(
            self.raft, self.store, committer, clock, settings.name, self.hub.verifiers, workloads
        )
        self.delivery = self._create_delivery_server()
        self._members = Members(self.raft, self.store, self.hub, self.delivery, clock, settings.name)
        self._logins = LoginWatch(self.store, self._decryptor)
        services = self._create_admin_services()
        self.admin = AdminServer(services)
        self._expiries = services.expiries
        self._duties = LeaderDuties(
            self.raft, self.store, committer, self.keyring.new_key, clock, settings.name, settings.quota
        )
        self._canaries = CanaryDriver(
            self.raft,
            self.store,
            committer,
            clock,
            settings.name,
            checker=TrialChecker(self._decryptor),
            receipts=functools.partial(canary_receipts, self.hub),
            observer=PodObserver(self.tokens.kube_api, settings.namespace, clock),
            extra_failover_seconds=self._members.extra_failover_seconds,
            build_undo=functools.partial(build_undo, self._encryptor, self._decryptor, clock),
        )
        census = Census(self.tokens.kube_api, settings.namespace, clock)
        self._rotations = RotationDriver(
            self.raft, self.store, committer, self._encryptor, self._decryptor, self.hub, census, clock, settings.name
        )
        self._delivering = False
        """Whether the delivery server has started, so that changes can be passed to it."""
        self._restored: asyncio.Future[None] | None = None
        """The task that reconnects all sidecars after the store's ID has changed. It is only kept referenced here."""
        # The store's level, and the log index at which it last erased a data key, as `_on_applied` last saw them.
        self._level = Level.FIRST
        self._key_erased = 0
        self._renewed_ms = clock.wall_ms()
        """When this node's certificates were last issued."""
        self._tasks: list[asyncio.Task[None]] = []

    def _key_date(self) -> int:
        """Return the creation time to record in a new data key, or 0 if the store's level does not record one.

        A store of any level can be recovered, which gives it a new key.
        """
        return self.clock.wall_ms() if self.store.level >= Level.KEY_ROTATION else 0

    def _create_key_management(self) -> tuple[KeyRotator, KmsSwitch | None, IdentityKeeper | None]:
        """Create the key rotator. If the identity is in a Kubernetes Secret, also create the KMS switch and keeper."""
        settings = self.settings
        keys = self.keys
        monitor = None
        secret_keeper = None
        if settings.kms_socket is not None:
            monitor = KmsMonitor(GrpcPlugin(settings.kms_socket), self.raft, self.clock, settings.name)
        if settings.namespace:
            secret_keeper = IdentityKeeper(
                self.tokens.kube_api, settings.namespace, keys, self.clock, self._audit, monitor
            )
        keeper = secret_keeper or FolderKeeper(keys, self.clock)
        rotator = KeyRotator(
            keys,
            keeper,
            self.raft,
            self.store,
            self._committer,
            self.keyring,
            self.clock,
            settings.name,
            settings.retire_after,
            monitor,
        )
        parts = self.raft, self.store, self._key_metadata, self.clock
        switch = KmsSwitch(keys, secret_keeper, monitor, *parts, rotator.news) if secret_keeper else None
        return rotator, switch, secret_keeper

    def _create_delivery_server(self) -> DeliveryServer:
        return DeliveryServer(
            context=self.keys.tls.server,
            host=self.settings.delivery_listen.host,
            port=self.settings.delivery_listen.port,
            hub=self.hub,
            verify=self.tokens.workload,
            revoked=self.tokens.revoked,
            revocations=self.tokens.revocations,
            applied_index=lambda: self.raft.last_applied,
            wait_applied=self.raft.wait_applied,
            clock=self.clock,
            node=self.settings.name,
            stale=lambda: self.raft.stale,
            cluster=self.settings.cluster,
            store=lambda: self.keyring.store,
            inherits=self.keyring.inherits,
            confirm=self._is_current,
            gate=CanaryGate(self.tokens.kube_api, self.store, self.clock).check,
            note_verifier=self._verified.note_verifier,
        )

    async def _is_current(self, timeout: float) -> bool:
        """Wait until this node has applied every committed write. Returns False if it does not catch up in time."""
        return await self.raft.wait_applied(await self.raft.read_barrier(timeout), timeout)

    def _create_admin_services(self) -> Services:
        return Services(
            raft=self.raft,
            store=self.store,
            key_metadata=self._key_metadata,
            encryptor=self._encryptor,
            decryptor=self._decryptor,
            key_transfer=KeyTransfer(self.keyring),
            sealing=self.keys.sealing,
            authorizer=self.tokens.authorizer,
            sidecars=self.delivery,
            explainer=Explainer(self.store, self.hub, self.clock),
            renewed_ms=lambda: self._renewed_ms,
            clock=self.clock,
            settings=self.settings,
            backup_keys=StoreKeys(self.keys.root, self.settings.cluster),
            keys=self._rotator,
            kms=self._kms,
            clock_status=lambda: (self.clock.correction_ms, self.clock.trouble),
            token_watch=lambda: self.tokens.watch.state,
            start_recovery=self._recovery_requested.set,
            request_key=self.keys.root.request_key,
            find_consumers=ConsumerFinder(self.tokens.kube_api, self.settings.namespace, self.clock).find,
            safesecret_specs=SafeSecrets(self.tokens.kube_api, self.clock).specs,
            logins=self._logins,
            restart_trouble=lambda: self._secret_keeper.restart_trouble if self._secret_keeper else "",
            peer_ca_ends_ms=self.keys.peer_ca_ends_ms,
            is_token_rejected=self.tokens.kube_api.is_token_rejected,
        )

    async def run(self, stop: asyncio.Event) -> bool:
        """Serve until `stop` is set, the store is recovered from this node, or this node must rejoin as a new member.

        Returns True in the last two cases, in which the node must restart. Raises Fatal if the node must not continue.
        """
        try:
            return await self._run(stop)
        except Fatal:
            await self._rotator.refresh()  # a key may be missing: the next start gets the current ones
            raise

    async def _run(self, stop: asyncio.Event) -> bool:
        """Load the volume, start serving, wait for a stop, a recovery or a failure, and shut down."""
        stopped = asyncio.ensure_future(stop.wait())
        if not await self._load_unless_stopped(stopped):
            log.info("stopped before serving anything")
            return False
        await self._start()
        parts: list[asyncio.Future[None]] = [self.raft.failed, *self._tasks]
        recovery_requested = asyncio.ensure_future(self._recovery_requested.wait())
        rejoin_due = asyncio.ensure_future(self.raft.rejoin_due.wait())
        everything: list[asyncio.Future[Any]] = [stopped, recovery_requested, rejoin_due, *parts]
        try:
            await asyncio.wait(everything, return_when=asyncio.FIRST_COMPLETED)
            for part in parts:
                if part.done():
                    # This raises the part's exception, if it failed.
                    part.result()
                    raise Fatal("a background task exited unexpectedly")
        finally:
            stopped.cancel()
            recovery_requested.cancel()
            rejoin_due.cancel()
            for task in self._tasks:
                task.cancel()
        if self._recovery_requested.is_set() and not self.raft.rejoin_due.is_set():
            await self._recover_store()
        await self._stop()
        return (self._recovery_requested.is_set() or self.raft.rejoin_due.is_set()) and not stop.is_set()

    async def _load_unless_stopped(self, stopped: asyncio.Future[Any]) -> bool:
        """Load the volume, which can take long. Returns False at once if `stopped` completes first.

        Stopping here is like a crash, which is safe: the node has acknowledged nothing yet.
        """
        reading = asyncio.ensure_future(self._load_volume())
        await asyncio.wait((reading, stopped), return_when=asyncio.FIRST_COMPLETED)
        if reading.done():
            reading.result()
            return True
        reading.cancel()
        return False

    async def _load_volume(self) -> None:
        """Check the volume's level, replay the log, and load the data keys. Raises Fatal if any of that fails."""
        level_file.check(self.settings.data_dir)
        await self.raft.start()
        self._change_audit = ChangeAudit(self.raft, self.store, self._audit)
        until = self.clock.now() + KEY_LOAD_TIMEOUT_SECONDS
        while not self.keyring.try_absorb(self.store.keys) and self.clock.now() < until:  # noqa: ASYNC110 - bounded
            await asyncio.sleep(0.01)
        self.keyring.absorb(self.store.keys)  # on failure, the error names the missing root key

    async def _start(self) -> None:
        """Start the listeners and the background tasks."""
        # The loaded state is long-lived, so keep the garbage collector from scanning it at every full collection.
        gc.collect()
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD_OBJECTS)
        await self.tokens.start(lambda: len(self.hub))
        self._tasks = [asyncio.ensure_future(ClockWatch(self.clock, self.tokens.kube_api, self._renew).run())]
        assert self._change_audit is not None
        self._tasks.append(asyncio.ensure_future(self._change_audit.keep_serving(own_machine(self.settings.api_token))))
        await self.delivery.start()
        self._delivering = True
        await self.admin.start(self.settings.admin_listen, self.keys.tls.server, self.settings.admin_socket)
        self._tasks += [asyncio.ensure_future(self._renew_leaves()), asyncio.ensure_future(self._duties.run())]
        self._tasks += [asyncio.ensure_future(self._rotator.run()), asyncio.ensure_future(self._canaries.run())]
        self._tasks += [asyncio.ensure_future(self._members.run()), asyncio.ensure_future(self._rotations.run())]
        self._tasks.append(asyncio.ensure_future(self._verified.keep_reporting()))
        self._tasks.append(asyncio.ensure_future(self._verified.keep_reviewing()))
        self._tasks.append(asyncio.ensure_future(StalenessAnnouncer(self.raft).run()))
        self._tasks.append(asyncio.ensure_future(self._logins.run(lambda: self.raft.leading)))
        self._tasks += [asyncio.ensure_future(self._expiries.run()), asyncio.ensure_future(keep_heap_trimmed())]
        if self.settings.namespace:
            self._tasks.append(asyncio.ensure_future(ScaleToZero(self.tokens.kube_api, self.settings.namespace).run()))
        log.info(
            "serving: peers %s, delivery %s, admin %s",
            self.settings.peer_listen,
            self.settings.delivery_listen,
            self.settings.admin_listen,
        )

    async def _recover_store(self) -> None:
        """Turn this node's local copy into a new store with one member.

        If the disk cannot be written, nothing changes.
        """

        def rename() -> None:
            """Give the recovered store a new ID, which is derived from its data keys."""
            self.keyring.absorb(self.store.keys)
            self.store.recover(self.keyring.keys_after_recovery(), self.clock.wall_ms())

        assert self._change_audit is not None
        before = self.raft.status()
        uncommitted = self.raft.unapplied_commands()
        try:
            await self.raft.form_new_store(rename)
            self._change_audit.recovered(uncommitted, range(before.applied + 1, before.last_index + 1))
            self._audit.write(
                "cluster.recovered", index=before.last_index, voters=[before.name], voters_before=before.voters
            )
            log.warning("the store was recovered from this node, which now restarts")
        except OSError as error:
            log.error("the store could not be recovered, and is unchanged: %s", error.strerror)

    async def _stop(self) -> None:
        """Stop gracefully: hand over leadership, send sidecars to other nodes, and finish the requests in flight."""
        await self.raft.hand_over()
        await asyncio.gather(self.delivery.drain("planned stop", others=self.raft.peer_addresses()), self.admin.stop())
        await self.delivery.close()
        await self.tokens.close()
        await self.raft.stop()

    def _on_applied(self, index: int) -> None:
        """Update every part that follows the store. Raft calls this after it has applied the log up to `index`."""
        if self.store.level != self._level:
            self._level = self.store.level
            self._write_level()
        if self._load_keys() and self._delivering:
            self._deliver()
        self._member_count = len(self.raft.members.voters) or self._member_count
        if self._change_audit is not None:
            self._change_audit.applied(index)
        self._committer.resolve()
        self.admin.resolve_proposals()
        if self.store.key_erased != self._key_erased:
            self._key_erased = self.store.key_erased
            self._rotator.news()

    def _on_raft_event(self) -> None:
        """Pass on peers' announcements, and progress in erasing the volume, when Raft reports either."""
        if self._change_audit is not None:
            self._change_audit.erased()
            self._rotator.news()
            self.admin.receive_announcements(self.raft.announcements())

    def _load_keys(self) -> bool:
        """Load the store's current data keys if needed, and return whether that succeeded.

        If they belong to a different store than before, all sidecars are made to reconnect.
        """
        if self.keyring.has_loaded(self.store.keys):
            return True
        before = self.keyring.store
        if not self.keyring.try_absorb(self.store.keys):
            return False
        if self._delivering and before not in ("", self.keyring.store):
            self._restored = asyncio.ensure_future(self.delivery.reconnect_all("the store was restored"))
        return True

    def _write_level(self) -> None:
        """Record the store's level in the file that is checked first at startup."""
        level_file.write(self.settings.data_dir, self.store.level, self.store.release)

    def _verify_level(self) -> str:
        """Repair the level file if needed, and return a description of any damage, or ""."""
        return level_file.verify(self.settings.data_dir, self.store.level, self.store.release)

    def _deliver(self) -> None:
        """Pass the changes to the hub, in slices: after a snapshot was installed, everything has changed."""
        changes = self.delivery.changed()
        self.admin.record_changes(changes)
        self._verified.changed(changes)
        if self.store.changes_waiting:
            asyncio.get_running_loop().call_soon(self._deliver)

    async def _renew_leaves(self) -> None:
        """Renew this node's certificates when they are due.

        This follows the wall clock, as peers do when they verify them, because a host can be suspended for a day or
        have its clock corrected.
        """
        while True:
            await asyncio.sleep(RENEW_CHECK_INTERVAL_SECONDS)
            if not 0 <= self.clock.wall_ms() - self._renewed_ms < RENEW_INTERVAL_SECONDS * 1000:
                self._renew()

    def _renew(self) -> None:
        """Issue new certificates for this node. This also runs when the correction of its clock changes."""
        self.keys.tls.renew()
        self._renewed_ms = self.clock.wall_ms()
        log.info("certificates renewed")
