"""One secret in a real store, changed through the real request handlers and command builders, without processes."""

import base64
import contextlib
import dataclasses
import json
import logging
from collections.abc import Iterator
from typing import NamedTuple

import msgspec
from multidict import CIMultiDict

from raftsafe.model.api import requests, routes
from raftsafe.model.errors import Rejected
from raftsafe.node.api import (
    apply,
    backup,
    context,
    go_back,
    patch,
    put,
    restore,
    rotate,
    secret_reads,
    secrets,
)
from raftsafe.node.api.admin_api import AdminApi, Call
from raftsafe.node.api.audit import AdminAudit
from raftsafe.node.api.limits import RequestLimits
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.backup import header
from raftsafe.node.delivery import policy
from raftsafe.node.kube.reviews import User
from raftsafe.node.store import commands
from raftsafe.node.store.levels import NEWEST
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import AuditEvent, Committer

from ...unit.node.api.rig import ADMIN, Node

NAME = "shop/db"
GRANT = "shop/*"
APPLICATION, APPLIER = "app", "applier"
"""Service accounts."""
FIRST_POD, SECOND_POD, PINNED_POD = "first", "second", "pinned"
PODS = (FIRST_POD, SECOND_POD, PINNED_POD)
"""The first pod of a workload that reloads, another pod of it, and one that has read the secret at startup."""
SECOND_MS, HOUR_MS, DAY_MS = 1000, 3_600_000, 86_400_000
HANDLERS = {
    routes.PUT_SECRET.action: put.put,
    routes.PATCH_SECRET.action: patch.patch,
    routes.APPLY.action: apply.apply,
    routes.GRANTS.action: secrets.grants,
    routes.HISTORY.action: secret_reads.history,
    routes.ROLLBACK.action: go_back.rollback,
    routes.RESTORE.action: restore.restore,
    routes.DELETE_SECRET.action: secrets.delete,
    routes.UNDELETE.action: secrets.undelete,
    routes.PURGE.action: secrets.purge,
    routes.UNDO.action: go_back.undo,
    routes.ROTATE.action: rotate.rotate,
}


class Version(NamedTuple):
    """A version that pods get, if the secret is granted, valid and not deleted."""

    number: int
    fields: dict[str, bytes]
    attributes: object
    rotation: object


class View(NamedTuple):
    """What can be observed of the secret at one moment."""

    record: object
    settled: Version | None
    trial: Version | None
    files: dict[str, dict[str, bytes] | None]
    """The fields that each pod has, by the decisions of node/raftsafe/node/delivery/policy.py."""
    now_ms: int
    applier_files: dict[str, bytes] | None = None
    released: frozenset[bytes] = frozenset()
    """The values that pods outside a canary keep while a newer version waits for the applier."""
    released_on_trial: frozenset[bytes] = frozenset()
    due: dict[str, int] | None = None
    """The number of the version in `files`, for each pod that has any."""
    level: int = NEWEST

    @property
    def versions(self) -> list[Version]:
        return [version for version in (self.settled, self.trial) if version is not None]

    @property
    def values(self) -> set[bytes]:
        return {value for version in self.versions for value in version.fields.values()}


class Saved(NamedTuple):
    snapshot: list[bytes]
    now_ms: int
    highest: dict[str, int]


@dataclasses.dataclass
class Upload:
    """The parts of an HTTP request that the handlers read."""

    unread: bytes = b""
    headers: CIMultiDict = dataclasses.field(default_factory=CIMultiDict)

    @property
    def content(self) -> Upload:
        return self

    async def read(self, size: int) -> bytes:
        chunk, self.unread = self.unread[:size], self.unread[size:]
        return chunk


class AuditLines(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.lines: list[dict] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(json.loads(record.getMessage()))


@contextlib.contextmanager
def audit_lines() -> Iterator[list[dict]]:
    handler, log = AuditLines(), logging.getLogger("audit")
    level, propagate = log.level, log.propagate
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    log.propagate = False
    try:
        yield handler.lines
    finally:
        log.removeHandler(handler)
        log.setLevel(level)
        log.propagate = propagate


class World:
    def __init__(self, audit: list[dict], level: int = NEWEST) -> None:
        self.audit = audit
        self.now_ms = 1_800_000_000_000
        self.highest = dict.fromkeys(PODS, 0)
        """The highest version that each pod has had."""
        self.node = Node(level=level)
        self.node.clock.wall_ms = lambda: self.now_ms
        self.store: Store = self.node.store
        self.api = AdminApi(self.node.services, RequestLimits())
        self.api.admit_to_namespace = self._unpaced
        self._admin_audit = AdminAudit("safe-0", self.node.clock)
        self._committer = Committer(self.node.raft, self.store, NodeAudit("safe-0", self.node.clock))
        self._decrypted: dict[bytes, dict[str, bytes]] = {}
        self._written = 0
        self.backup, self.intent_of_backup, self.released_in_backup = b"", None, 0

    async def _unpaced(self, *_: object) -> None:
        """Replaces the wait for a namespace's turn, which depends on real time."""

    async def start(self) -> None:
        recovery_key = base64.b64encode(self.node.sealing.public)
        await self.request(routes.PUT_SECRET, requests.Put(fields={"key": recovery_key}), name=header.RECOVERY_KEY)

    def new_value(self) -> bytes:
        self._written += 1
        return b"written-%09d" % self._written

    def save(self) -> Saved:
        return Saved(list(self.store.capture()), self.now_ms, self.highest)

    def load(self, saved: Saved) -> None:
        """Go back to a saved state. It passes through a snapshot, so nothing can depend on what a snapshot omits."""
        self.store.adopt(Store.load(saved.snapshot))
        self.node.raft.index, self.now_ms = self.store.index, saved.now_ms
        self.highest = saved.highest
        self.node.raft.proposed.clear()
        if len(self._decrypted) > 10_000:
            self._decrypted.clear()

    def take_backup(self) -> None:
        self._enter("backup.save", None)
        self.released_in_backup = self.record.released().version
        self.backup = b"".join(backup._capture_backup(self.api))

    def _enter(self, action: str, name: str | None) -> context.RequestContext:
        clock = self.node.clock
        at = context.RequestContext(
            "request", action, "", clock.now() + 3600, clock, name=name, subject=ADMIN, authorized=True
        )
        at.user = User(ADMIN, "uid", ())
        context.enter(at)
        return at

    async def request(self, route, body=None, *, name: str = NAME, upload: bytes = b"", **query):
        """Call the handler of a route, and write its audit line as the middleware does. Raises Rejected."""
        at = self._enter(route.action, name)
        call = Call(Upload(upload), name, route.query(**query))
        if body is not None:
            body.check()
            call.body = body
        answer = await HANDLERS[route.action](self.api, call)
        if route.method != "GET":
            self._admin_audit.write(at, 0, 200, "ok")
        return answer

    def origin(self) -> commands.Origin:
        return commands.node_origin(self.node.clock, "safe-0")

    async def commit(self, command: commands.Command, event: AuditEvent | None) -> None:
        """Commit a step as the leader's tasks do. Raises Rejected."""
        result = await self._committer.commit(command, event)
        if not result.ok:
            raise Rejected(result.message, code=result.code)

    @property
    def record(self):
        return self.store.get(NAME)

    def fields_of(self, version) -> dict[str, bytes]:
        if version.write_id not in self._decrypted:
            fields = self.node.keyring.open_value(NAME, version.generation, version.write_id, version.sealed)
            self._decrypted[version.write_id] = fields
        return self._decrypted[version.write_id]

    def view(self) -> View:
        record, level = self.record, self.store.level
        if record is None:
            return View(None, None, None, dict.fromkeys(PODS), self.now_ms, due={}, level=level)
        undeleted = msgspec.structs.replace(record, deleted=False) if record.deleted else record
        outside = undeleted.settled()
        settled = None if outside.deleted else self._version(outside)
        trial = None if record.trying is None else self._version(record)
        for_applier = self._due(record, APPLIER, APPLIER) if record.attributes.applier else None
        applier_files = for_applier and self.fields_of(for_applier)
        due = {pod: self._due(record, pod) for pod in PODS}
        files = {pod: version and self.fields_of(version) for pod, version in due.items()}
        numbers = {pod: version.version for pod, version in due.items() if version}
        kept = (record.released(), record.released_trial()) if record.awaits_applier else ()
        released = (frozenset(self.fields_of(one).values() if one and one.version else ()) for one in kept)
        return View(record, settled, trial, files, self.now_ms, applier_files, *released, due=numbers, level=level)

    def deliver(self, view: View) -> None:
        self.highest = {pod: max(version, view.due.get(pod, 0)) for pod, version in self.highest.items()}

    def _version(self, record) -> Version:
        return Version(record.version, self.fields_of(record), record.attributes, record.rotation)

    def _due(self, record, pod: str, account: str = APPLICATION):
        in_pod = self.highest.get(pod, 0)
        on_trial = policy.gets_trial(record, f"shop/{pod}", pod, in_pod, can_change=pod != PINNED_POD)
        due = policy.version_for(record, "shop", account, self.now_ms, on_trial=on_trial)
        return due if due.version and policy.is_allowed(due, "shop", account, self.now_ms) else None
