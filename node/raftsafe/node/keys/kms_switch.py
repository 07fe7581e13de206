"""Reports the state of the KMS for the admin API, and turns encryption of the identity Secret on or off.

An objection is a reason why some member might be unable to decrypt the Secret. It is pending if waiting may resolve it.
"""

import asyncio
import math
from collections.abc import Callable
from typing import Final

from raftsafe.model.api.answers_cluster import Kms
from raftsafe.model.errors import DOCS, Rejected, Retry
from raftsafe.node.base.clock import Clock
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.rings import ROOT, SEALING, Rings
from raftsafe.node.keys.identity_keeper import IdentityKeeper
from raftsafe.node.keys.key_status import DATA, has_reached
from raftsafe.node.keys.kms_monitor import KmsMonitor
from raftsafe.node.keys.kms_plan import Objection
from raftsafe.node.keys.node_keys import NodeKeys
from raftsafe.node.raft.node import RaftNode
from raftsafe.node.store.proposing import require_writable
from raftsafe.node.store.store import Store

POLL_INTERVAL_SECONDS: Final = 0.05
"""The interval at which a waiting request checks the members' announcements."""
PLUGIN_TEST_SECONDS: Final = 20.0
"""How long the members have to test their plugins before the KMS is turned on."""


class KmsSwitch:
    """Implements the KMS routes. `announce` notifies the other members of this node's revision of the identity."""

    def __init__(
        self,
        keys: NodeKeys,
        keeper: IdentityKeeper,
        monitor: KmsMonitor | None,
        raft: RaftNode,
        store: Store,
        data_keys: KeyMetadata,
        clock: Clock,
        announce: Callable[[], None],
    ) -> None:
        self._keys = keys
        self._keeper = keeper
        self._monitor = monitor
        self._raft = raft
        self._store = store
        self._data_keys = data_keys
        self._clock = clock
        self._announce = announce
        self._test_deadline = -math.inf
        """Until this monotonic time, a repeated request continues the running test of the plugins."""

    def view(self) -> Kms | None:
        """Return the state of the KMS, or None if the store has neither a plugin nor an encrypted identity."""
        rings = self._keys.rings
        stored = self._keeper.encrypted
        if self._monitor is None and rings.kms is None and stored is None:
            return None
        report = self._monitor.report if self._monitor else None
        return Kms(
            enabled=rings.kms is not None or stored is not None,
            key_id=stored.key.key_id if stored else "",
            plugin_key_id=report.probe.key.key_id if report and report.probe else "",
            trouble=self._keeper.kms_problem() or "",
            waits_for=tuple(objection.reason for objection in self._monitor.objections()) if self._monitor else (),
            exposed=exposed_kinds(rings, list(self._data_keys.live().values())),
        )

    async def turn(self, enabled: bool, timeout: float) -> None:
        """Turn the KMS on or off, and wait until every connected member has loaded the change.

        Raises Rejected if the change was refused, and Retry if it is not confirmed within `timeout` seconds.
        """
        deadline = self._clock.now() + timeout
        if not enabled:
            await self._keeper.store_plaintext()
        elif await self._is_off():
            await self._verify_plugins(deadline)
            await self._keeper.change(lambda rings: rings.with_kms(self._clock.wall_ms()))
        self._announce()
        while lagging := self._lagging_members():
            if self._clock.now() >= deadline:
                raise Retry(
                    f"the KMS is {'on' if enabled else 'off'}, but {', '.join(lagging)} has not loaded the change yet",
                    hint="`safe doctor` shows why; run the command again to confirm it",
                )
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def _is_off(self) -> bool:
        """Load the newest identity, and return whether it is stored in plaintext."""
        await self._keeper.refresh()
        return self._keys.rings.kms is None

    async def _verify_plugins(self, deadline: float) -> None:
        """Verify that every member's plugin can decrypt what this node's plugin encrypts now.

        Raises Rejected if one cannot, and Retry if a result is still missing at the deadline.
        """
        if self._monitor is None:
            hint = "add one with `safe install --kms FILE`, and wait for the rollout"
            raise _refusal(f"{self._raft.status().name} has no KMS plugin", hint)
        require_writable(self._store.level)
        if self._clock.now() >= self._test_deadline:  # A repeated request continues the test, since a KMS may be slow.
            await self._monitor.test_plugin(new_probe=True)
            self._test_deadline = self._clock.now() + PLUGIN_TEST_SECONDS
        hint = f"every node needs a working plugin; see {DOCS}/kms.md"
        # Wait for as long as there are objections, and waiting may resolve all of them.
        while (objections := [*self._monitor.objections(), *self._disconnected_members()]) and all(
            objection.pending for objection in objections
        ):
            if self._clock.now() >= deadline:
                raise Retry(f"the KMS stays off: {'; '.join(objection.reason for objection in objections)}", hint=hint)
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
        self._test_deadline = -math.inf
        if objections:
            raise _refusal("; ".join(objection.reason for objection in objections if not objection.pending), hint)

    def _disconnected_members(self) -> list[Objection]:
        """Return an objection for each member that is not connected."""
        status = self._raft.status()
        absent = self._raft.announcements().keys() - {status.name, *status.connected}
        return [Objection(f"{name} is not connected") for name in sorted(absent)]

    def _lagging_members(self) -> list[str]:
        """Return the connected members that have not loaded this node's revision of the identity."""
        connected = self._raft.status().connected
        announcements = self._raft.announcements()
        revision = self._keys.rings.revision
        return sorted(
            name
            for name, announced in announcements.items()
            if name in connected and not has_reached(announced.get("keys"), revision)
        )


def exposed_kinds(rings: Rings, data_keys_made_ms: list[int]) -> tuple[str, ...]:
    """Return the kinds of key that an old plaintext copy of the Secret still reveals, in the order to rotate them.

    Older sealing keys are never retired, so only the current one counts.

    `rings.kms.exposed` has the IDs of the keys that were stored in plaintext before the KMS was turned on. A data key
    is revealed if it was created before then, or if a revealed root key wraps it.
    """
    if rings.kms is None or not rings.kms.exposed:
        return ()
    kinds = [
        kind
        for kind, ring in rings.rings.items()
        if any(key.id in rings.kms.exposed for key in ((ring.current,) if kind == SEALING else ring.keys))
    ]
    if rings[ROOT].current.id in rings.kms.exposed or any(made <= rings.kms.since_ms for made in data_keys_made_ms):
        # A new data key is safe only if a new root key wraps it, so it is rotated after the root key.
        kinds.insert(kinds.index(ROOT) + 1 if ROOT in kinds else 0, DATA)
    return tuple(kinds)


def _refusal(cause: str, hint: str) -> Rejected:
    return Rejected(f"the KMS stays off: {cause}", code="conflict", hint=hint)
