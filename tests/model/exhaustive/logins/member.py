"""A store of one member in this process: the real handlers, hub and leader's drivers, without sockets or timers."""

import asyncio
import dataclasses
import functools
import json
import os
from collections.abc import Callable

import msgpack

from raftsafe.node.api import backup, context
from raftsafe.node.api.admin_api import AdminApi
from raftsafe.node.api.limits import RequestLimits
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.canaries import selection
from raftsafe.node.canaries.driver import CanaryDriver
from raftsafe.node.delivery import rollout
from raftsafe.node.delivery.connection import Limits
from raftsafe.node.delivery.greeter import HelloCheck
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.kube.census import Census
from raftsafe.node.kube.reviews import User
from raftsafe.node.rotations.driver import RotationDriver
from raftsafe.node.store.plan import Plan
from raftsafe.node.store.store import Store
from raftsafe.node.store.verdict import Verdict
from raftsafe.node.writes.committer import Committer
from raftsafe.node.writes.editor import build_undo

from ....unit.node.api.rig import ADMIN, Connected, Node, OneMember
from ..world import NAME

NODE = "safe-0"


@dataclasses.dataclass
class Clock:
    seconds: int = 4_000_000_000
    """Far in the future, because `safe` compares an expiry with the host's clock."""
    token = staticmethod(os.urandom)

    def now(self) -> float:
        return self.seconds

    def wall_ms(self) -> int:
        return self.seconds * 1000


class Leader(OneMember):
    leading = has_quorum = True
    stale = False

    def __init__(self, node: Node) -> None:
        super().__init__(node.store)
        self.index, self._keyring, self._parts = node.store.index, node.keyring, {}

    async def propose(self, command: bytes, timeout: float) -> bytes:
        result = await super().propose(command, timeout)
        self._keyring.absorb(self.store.keys)
        return result

    def announce(self, **parts) -> None:
        self._parts |= msgpack.unpackb(msgpack.packb(parts))

    def announcements(self) -> dict:
        return {NODE: self._parts}


class Sidecars(Connected):
    """Gives the admin API the receipts of a real hub."""

    def __init__(self, hub: Hub, clock: Clock) -> None:
        super().__init__()
        self._hub, self._clock = hub, clock

    async def receipts(self):
        return await rollout.all_receipts(self._hub)

    def rollout(self, record):
        return rollout.standings(self._hub, record, self._clock, lambda: False)


@dataclasses.dataclass
class ApiServer:
    pods: Callable[[], list[dict]]

    async def request(self, method: str, path: str, most: int) -> tuple[int, dict, bytes]:
        return 200, {}, json.dumps({"metadata": {}, "items": self.pods()}).encode()


class Canaries(CanaryDriver):
    """Commits the decision that a sequence chooses. How the pods' health leads to it is tested elsewhere."""

    async def commit(self, decision: Plan | Verdict) -> None:
        self._decision = decision
        await self._lead(selection.active(self._store.canaries(), self._clock.wall_ms()))
        await asyncio.gather(*self._tasks)

    async def _decide(self, *_):
        return self._decision


class UnpacedApi(AdminApi):
    async def admit_to_namespace(self, *_: object) -> None:
        """Replaces the wait for a namespace's turn, which depends on real time."""


class Member:
    """A leader that has just started from `snapshot`, or with an empty disk."""

    def __init__(self, clock: Clock, pods: Callable[[], list[dict]], snapshot: list[bytes] | None = None) -> None:
        node = Node(with_key=snapshot is None)
        self.clock, self.store, self.keyring, self.recovery_key = clock, node.store, node.keyring, node.sealing.public
        store, keyring = node.store, node.keyring
        if snapshot is not None:
            store.adopt(Store.load(snapshot))
            keyring.absorb(store.keys)
        raft, self.hub = Leader(node), Hub(store, keyring, NODE)
        services = dataclasses.replace(node.services, raft=raft, clock=clock, sidecars=Sidecars(self.hub, clock))
        self.api = UnpacedApi(services, RequestLimits())
        committer, census = Committer(raft, store, NodeAudit(NODE, clock)), Census(ApiServer(pods), "", clock)
        self._rotations = RotationDriver(raft, store, committer, keyring, keyring, self.hub, census, clock, NODE)
        undo = functools.partial(build_undo, keyring, keyring, clock)
        self.canaries = Canaries(raft, store, committer, clock, NODE, receipts=None, observer=None, build_undo=undo)
        self.hello_check = HelloCheck(
            NODE, "test", None, lambda: store.index, None, None, Limits(), None, lambda: keyring.store, keyring.inherits
        )

    @property
    def record(self):
        return self.store.get(NAME)

    @property
    def is_tracking(self) -> bool:
        """Whether the leader reports on a version that pods have to confirm."""
        return bool(self.api.services.raft.announcements()[NODE].get("rotations"))

    def versions(self) -> dict[int, dict[str, bytes]]:
        """Return the fields of every version in the history, oldest first."""
        return {
            version.version: self.keyring.open_value(NAME, version.generation, version.write_id, version.sealed)
            for version in ((*self.record.history, self.record) if self.record else ())
        }

    async def lead(self) -> None:
        await self._rotations.run_pass()
        await asyncio.sleep(0)  # the list of pods is a task of its own

    def begin_request(self, action: str, path_params: dict[str, str]) -> None:
        deadline = self.clock.now() + 3600
        request = context.RequestContext("request", action, "", deadline, self.clock, path_params)
        request.subject, request.authorized, request.user = ADMIN, True, User(ADMIN, "uid", ())
        context.enter(request)

    async def backup(self) -> bytes:
        self.begin_request("backup.save", {})
        return b"".join(backup._capture_backup(self.api))
