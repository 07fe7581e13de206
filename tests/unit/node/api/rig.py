"""The admin API with a real Store and Keyring, and a one-member fake of Raft that applies commands at once."""

import asyncio
import base64
import contextlib
import json
import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import trustme
from aiohttp import ClientResponse, ClientSession, TCPConnector

from raftsafe.model.api.answers import Standing
from raftsafe.model.api.answers_cluster import Disk, Key, KeyRing
from raftsafe.model.errors import Rejected, Retry
from raftsafe.node.api.interfaces import Services
from raftsafe.node.api.server import AdminServer
from raftsafe.node.backup.header import StoreKeys
from raftsafe.node.base.clock import SystemClock
from raftsafe.node.base.histogram import Histogram
from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.crypto.encryptor import Encryptor
from raftsafe.node.crypto.key_metadata import KeyMetadata
from raftsafe.node.crypto.key_transfer import KeyTransfer
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.crypto.sealing import SealKey
from raftsafe.node.delivery.explain import Explainer
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.rollout import concerns, is_listed, standing_of
from raftsafe.node.kube.reviews import Right, User
from raftsafe.node.raft.status import RaftStatus
from raftsafe.node.settings import Address, Settings
from raftsafe.node.store import commands
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.store import Store

from ....fakes.stores import new_store

ADMIN = "system:serviceaccount:ops:admin"
TOKEN = "good-token"


class OneMember:
    """Raft with one voter: what is proposed is applied at once. Settable: quorum, hang (seconds), broken."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.quorum = True
        self.quorum_until: int | None = None  # the index after which it is lost
        self.ready = True
        self.disk_ok = True
        self.disk = Disk()
        self.state = "leader"
        self.voters: tuple[str, ...] = ("safe-0",)
        self.connected: tuple[str, ...] = ()
        self.emptied: tuple[str, ...] = ()
        self.held: list[bytes] = []
        self.hang = 0.0
        self.hanging = 0
        self.broken: BaseException | None = None
        self.proposed: list[bytes] = []
        self.barriers = 0
        self.index = 0
        self.resized = 0
        self.size = 1
        self.announced: list[dict[str, Any]] = []
        self.write_seconds, self.sync_seconds = Histogram(), Histogram()

    async def _may(self) -> None:
        if self.hang:
            self.hanging += 1
            await asyncio.sleep(self.hang)
        if self.broken is not None:
            raise self.broken
        if not self.quorum or self.index == self.quorum_until:
            raise Retry(
                "no quorum: 1 of 3 voters are in reach", code="no_quorum", hint="wait for a majority", after=1.0
            )

    async def propose(self, command: bytes, timeout: float) -> bytes:
        assert timeout > 0
        await self._may()
        self.proposed.append(command)
        self.index += 1
        return self.store.apply(self.index, command)

    async def raise_level(self) -> None:
        """Raise an older store to the newest level, as the leader does after an upgrade."""
        release = RELEASES[NEWEST]
        command = commands.RaiseLevel(level=NEWEST, release=release, rid=b"raise the level.", t=0, actor="test")
        await self.propose(encode(command), 1.0)
        assert self.store.level == NEWEST

    async def resize(self, size: int, timeout: float) -> int:
        assert timeout > 0
        await self._may()
        if size > 9:
            raise Rejected("a cluster has 1 to 9 members")
        self.index, self.size, self.resized = self.index + 1, size, self.resized + 1
        self.store._state.index = self.index  # a position of the log that holds nothing for the store
        return self.index

    async def read_barrier(self, timeout: float) -> int:
        assert timeout > 0
        await self._may()
        self.barriers += 1
        return self.index

    async def wait_applied(self, index: int, timeout: float) -> bool:
        return self.store.index + self.resized >= index  # membership entries do not reach the store

    def announce(self, **parts: Any) -> None:
        self.announced.append(parts)

    def unapplied_commands(self) -> list[bytes]:
        return self.held

    def status(self) -> RaftStatus:
        values: dict[str, Any] = {
            "name": "safe-0",
            "member": "safe-0.abc",
            "state": self.state,
            "leader": "safe-0" if self.quorum else None,
            "term": 1,
            "commit_index": self.index,
            "applied": self.index,
            "last_index": self.index,
            "voters": self.voters,
            "learners": (),
            "size": self.size,
            "connected": self.connected,
            "quorum": self.quorum,
            "stale": not self.quorum,
            "ready": self.ready,
            "disk_ok": self.disk_ok,
            "disk": self.disk,
            "emptied": self.emptied,
            "level": self.store.level,
            "newest_level": self.store.newest_level,
            "level_waits_for": ("safe-1 is not connected",) if self.store.level < self.store.newest_level else (),
        }
        return RaftStatus(**values)


class Authorizer:
    """Knows two tokens; anything else is malformed. `broken` is raised instead, if set. `rights`: of a user by name,
    as (verb, resource/subresource, namespace, name), "*" for any; the admin has all of them."""

    def __init__(self) -> None:
        self.broken: Exception | None = None
        self.rights: dict[str, set[tuple[str, str, str, str]]] = {ADMIN: {("*", "*", "*", "*")}}
        self.asked: list[Right] = []

    async def authenticate(self, token: str) -> User:
        if self.broken is not None:
            raise self.broken
        names = {TOKEN: ADMIN, "workload-token": "system:serviceaccount:payments:api"}
        if token == "expired-token":
            raise Rejected("the token has expired", code="token_expired", hint="get a new one")
        if token not in names:
            raise Rejected("this is not a token", code="token_malformed", hint="send a service-account token")
        return User(names[token], "uid-1", ("system:authenticated",))

    async def team_of(self, token: str) -> str:
        return "payments" if token == "workload-token" else ""

    async def may(self, user: User, right: Right) -> bool:
        self.asked.append(right)
        asked = (right.verb, right.what, right.namespace, right.name)
        rules = self.rights.get(user.name, set())
        return any(all(part in ("*", word) for part, word in zip(rule, asked, strict=True)) for rule in rules)

    holds = may


class Connected:
    """The sidecars of this node."""

    def __init__(self) -> None:
        self.all: list[Receipt] = []
        self.arriving: dict[str, int] = {}
        """The versions that every pod gets just after the next request for a rollout."""
        self.lag = Histogram()

    def add(self, pod: str, placed: dict[str, int], **more: Any) -> None:
        values: dict[str, Any] = {
            "pod": pod,
            "namespace": "payments",
            "serviceaccount": "api",
            "node": "safe-0",
            "since_ms": 1_700_000_000_000,
            "index": 1,
            "placed": placed,
            "error": "",
            "mode": "run",
            "agent": "test",
            "notify_kind": "http",
            **more,
        }
        self.all.append(Receipt(**values))

    async def receipts(self) -> list[Receipt]:
        return self.all

    def connected_count(self) -> int:
        return sum(receipt.connected for receipt in self.all)

    def placed_versions(self, name: str) -> list[int]:
        return [receipt.placed[name] for receipt in self.all if receipt.connected and name in receipt.placed]

    def has_failing_applier(self, record: Any) -> bool:
        pods = (each for each in self.all if f"{each.namespace}/{each.serviceaccount}" == record.attributes.applier)
        return any(each.connected and each.report and each.report.unwell for each in pods)

    def pods_ahead(self, index: int) -> int:
        return 0

    def audience(self, record: Any) -> int:
        return sum(concerns(record, receipt) for receipt in self.all)

    def stats(self) -> dict[str, int]:
        return {"connections": 4, "subscribers": 2, "welcomed": 3, "delivery.refused token_expired": 7}

    async def orphaned(self, record: Any) -> dict[str, Any]:
        return {}

    async def rollout(self, record: Any) -> AsyncIterator[Standing]:
        for receipt in self.all:
            if is_listed(record, receipt):
                yield standing_of(record, receipt, receipt.since_ms + 1, stale=False, applied=0)
            receipt.placed.update(self.arriving)


class Keys:
    """A fake of raftsafe.node.keys.rotator, which needs real nodes."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str]] = []

    def view(self) -> tuple[KeyRing, ...]:
        one = {"id": "1a2b3c4d", "made_ms": 1, "since_ms": 2}
        return (KeyRing(kind="root", **one, next=None, older=(Key(**one),), left=0, waits_for=(), erasing=()),)

    async def begin(self, kind: str) -> str:
        self.asked.append(("begin", kind))
        return "5e6f7a8b"

    async def retire(self, kind: str, timeout: float) -> list[str]:
        self.asked.append(("retire", kind))
        return ["0a0b0c0d"]

    async def erased(self, kind: str, timeout: float) -> None: ...


class CurrentHub:
    """A hub that has seen every change whenever it is asked."""

    def __init__(self, store, keyring, clock) -> None:
        self._hub, self._clock = Hub(store, keyring, "safe-0"), clock

    def __getattr__(self, name):
        self._hub.rebuild()
        while self._hub.busy:
            self._hub.work(self._clock.wall_ms())
        return getattr(self._hub, name)


class Node:
    """Everything behind one admin API, for a test to inspect and break."""

    def __init__(
        self,
        deadline: float = 60.0,
        with_key: bool = True,
        root: bytes = bytes(range(32)),
        level: int = NEWEST,
        **settings: Any,
    ) -> None:  # so that a busy host causes no timeout
        self.clock = SystemClock()
        self.store = new_store(level)
        self.raft = OneMember(self.store)
        self.keyring = Keyring(RootKey(root), "test")
        self.sealing = SealKey(bytes(range(32)))
        self.authorizer = Authorizer()
        self.sidecars = Connected()
        self.settings = Settings(
            "safe-0", {"safe-0": Address("x", 1)}, Path("/x"), Path("/x"), cluster="test", **settings
        )
        self.keys = Keys()
        self.services = Services(
            raft=self.raft,
            store=self.store,
            key_metadata=KeyMetadata(self.keyring),
            encryptor=Encryptor(self.keyring),
            decryptor=Decryptor(self.keyring),
            key_transfer=KeyTransfer(self.keyring),
            sealing=self.sealing,
            authorizer=self.authorizer,
            sidecars=self.sidecars,
            explainer=Explainer(self.store, CurrentHub(self.store, self.keyring, self.clock), self.clock),
            clock=self.clock,
            settings=self.settings,
            keys=self.keys,
            backup_keys=StoreKeys(RootKey(root), "test"),
            request_key=bytes(32),
            deadline=deadline,
        )
        if with_key:
            self.add_key()

    def add_key(self) -> None:
        command = commands.AddKey(rid=bytes(16), t=1, actor="node", generation=1, wrapped=self.keyring.new_key(1))
        self.raft.index += 1
        self.store.apply(self.raft.index, encode(command))
        self.keyring.absorb(self.store.keys)

    def value(self, name: str) -> dict[str, bytes]:
        record = self.store.get(name)
        assert record is not None
        return self.keyring.open_value(name, record.generation, record.write_id, record.sealed)


class Tls:
    """A certificate for localhost, and the contexts that trust it."""

    def __init__(self) -> None:
        self.ca = trustme.CA()
        leaf = self.ca.issue_cert("localhost", "127.0.0.1")
        self.server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.server.minimum_version = ssl.TLSVersion.TLSv1_3
        leaf.configure_cert(self.server)
        self.client = ssl.create_default_context()
        self.ca.configure_trust(self.client)


class Api:
    """A client of a running server."""

    def __init__(self, node: Node, session: ClientSession, server: AdminServer) -> None:
        self.node = node
        self.session = session
        self.server = server
        self.port = server.port

    async def call(self, method: str, path: str, body: Any = None, token: str | None = TOKEN, **headers: str) -> Answer:
        every = {key.replace("_", "-"): value for key, value in headers.items()}
        if token is not None:
            every.setdefault("Authorization", f"Bearer {token}")
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        if data is not None:
            every.setdefault("Content-Type", "application/json")
        async with self.session.request(method, path, data=data, headers=every) as response:
            return Answer(response, await response.read())

    async def put(self, name: str, value: bytes = b"v", **more: Any) -> Answer:
        body = {"fields": {"value": base64.b64encode(value).decode()}, **more}
        return await self.call("PUT", f"/v1/secrets/{name}", body)


class Answer:
    def __init__(self, response: ClientResponse, body: bytes) -> None:
        self.status = response.status
        self.headers = response.headers
        self.type = response.content_type
        self.body = body

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def code(self) -> str:
        assert self.type == "application/problem+json", self.body
        code = self.json["code"]
        assert isinstance(code, str)
        return code


@contextlib.asynccontextmanager
async def serving(node: Node, tls: Tls) -> AsyncIterator[Api]:
    server = AdminServer(node.services)
    await server.start(Address("127.0.0.1", 0), tls.server)
    connector = TCPConnector(ssl=tls.client)
    async with ClientSession(f"https://127.0.0.1:{server.port}", connector=connector) as session:
        try:
            yield Api(node, session, server)
        finally:
            # Close the client first, because the server would wait for its next request.
            await session.close()
            await server.stop()
