"""A store of three nodes with real rotation drivers, hubs and keyring, and a log that is applied at once."""

import asyncio
import json
import os
from types import SimpleNamespace
from urllib.parse import urlsplit

import msgpack
from msgspec.structs import replace

from raftsafe.dev import reviews
from raftsafe.model.attributes import KEPT, NONE
from raftsafe.model.errors import Retry
from raftsafe.node.audit.audit_log import NodeAudit
from raftsafe.node.crypto.keyring import Keyring
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.delivery import policy
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.kube import census
from raftsafe.node.rotations import driver
from raftsafe.node.store import commands as c
from raftsafe.node.store.command_bytes import encode
from raftsafe.node.store.levels import NEWEST, RELEASES
from raftsafe.node.store.store import Store
from raftsafe.node.writes.committer import Committer
from raftsafe.node.writes.generated.steps import next_step, replace_now
from raftsafe.sidecar.wire import messages as m

NODES = ("safe-0", "safe-1", "safe-2")
NAME = "shop/key"
APPLIER = "shop/applier"
REREADS = {"SAFE_NOTIFY": "none"}
VERIFY = {"SAFE_VERIFY": "http GET http://127.0.0.1:8080/"}


class World:
    """`listed`: what the API server has. `streams`: pod -> its node and its number there."""

    def __init__(self, level=NEWEST):
        self.time, self.store, self.keyring = 1_800_000_000.0, Store(), Keyring(RootKey(bytes(32)), "test")
        self.leader, self.away, self.announced = NODES[0], set(), {node: {} for node in NODES}
        self.listed, self.status, self.lists, self.streams = {}, 200, 0, {}
        self.do(c.RaiseLevel(**self.origin(), level=level, release=RELEASES[level]))
        self.do(c.AddKey(**self.origin(), generation=1, wrapped=self.keyring.new_key(1)))
        self.keyring.absorb(self.store.keys)
        self.hubs = {node: Hub(self.store, self.keyring, node) for node in NODES}
        self.answers_lost = False  # commands are applied, and their proposer is not told
        self.drivers = {node: self.driver(node) for node in NODES}

    token = staticmethod(os.urandom)

    def now(self):
        return self.time

    def wall_ms(self):
        return int(self.time * 1000)

    def origin(self):
        return c.new_origin(self, "test")

    def do(self, command):
        assert msgpack.unpackb(self.store.apply(self.store.index + 1, encode(command, self.store.level)))["ok"]

    def driver(self, node):
        raft = Raft(self, node)
        committer = Committer(raft, self.store, NodeAudit(node, self))
        return driver.RotationDriver(
            raft,
            self.store,
            committer,
            self.keyring,
            self.keyring,
            self.hubs[node],
            census.Census(self, "", self),
            self,
            node,
        )

    async def request(self, method, path, most):
        self.lists += 1
        assert urlsplit(path).path == "/api/v1/namespaces/shop/pods"
        return self.status, {}, json.dumps({"metadata": {}, "items": list(self.listed.values())}).encode()

    def put(self, name=NAME, grants=("shop/web",), **attributes):
        generation, sealed = self.keyring.seal_value(name, b"id", {"key": b"first"})
        content = {"fields": (("key", 5),), "generation": generation, "write_id": b"id", "sealed": sealed}
        recipe = replace(NONE, generate={"key": "bytes:8"}, **attributes)
        self.do(c.Put(**self.origin(), name=name, grants=grants, attributes=recipe, **content))

    def start(self, name=NAME):
        self.put(name, overlap="1h")
        self.do(next_step(self.keyring, self.keyring, self, self.origin(), self.store.get(name)).command)

    def exists(self, pod, init=False, settings=REREADS):
        self.listed[pod] = found = reviews.pod("shop", "web", pod, "one", {"SAFE_TARGET": "/files", **settings})
        found["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z"
        found["spec"]["initContainers"][0]["restartPolicy"] = None if init else "Always"

    def reports(self, pod, node=NODES[1], version=None, pinned=(), has_files=True, **report):
        """The pod is connected, and has this version; the newest by default."""
        self.exists(pod)
        placed = {NAME: version or self.record.version} if has_files else {}
        if pod in self.streams:
            self.disconnect(pod)
        asked = Subscription("shop", "web", pod, "1", have=placed, pinned=frozenset(pinned))
        self.streams[pod] = node, self.hubs[node].subscribe(asked, self.wall_ms())[0]
        said = m.Report(**{"told": self.store.index, **report})
        self.hubs[node].record_receipt(
            self.streams[pod][1], m.Receipt(self.store.index, placed, "", 1, said), self.wall_ms()
        )

    def disconnect(self, pod):
        node, number = self.streams.pop(pod)
        self.hubs[node].unsubscribe(number, self.wall_ms())

    async def run(self, passes=4, seconds=3.0):
        for _ in range(passes):
            self.time += seconds
            for node in reversed(NODES):
                if node not in self.away:
                    await self.drivers[node].run_pass()
            await asyncio.sleep(0)
        return self.record and self.record.rotation

    @property
    def record(self):
        return self.store.get(NAME)


class Raft:
    has_quorum = True

    def __init__(self, world, node):
        self._world, self._node = world, node

    @property
    def leading(self):
        return self._world.leader == self._node

    def status(self):
        return SimpleNamespace(connected=set(NODES) - self._world.away)

    def announce(self, **parts):
        self._world.announced[self._node] = msgpack.unpackb(msgpack.packb(parts))

    def announcements(self):
        return self._world.announced

    async def propose(self, command, timeout):
        result = self._world.store.apply(self._world.store.index + 1, command)
        if self._world.answers_lost:
            raise Retry("the leader has changed").unsure()
        return result


class ApplierWorld(World):
    """A secret with overlap and an applier, and the application pod `web`."""

    def __init__(self):
        super().__init__()
        self.put(grants=("shop/*",), overlap="1h")
        self.do(replace_now(self.keyring, self.keyring, self, self.origin(), self.record).command)
        self.do(c.PatchMeta(**self.origin(), name=NAME, attributes=replace(KEPT, applier=APPLIER)))
        self.reports("web")

    def rotate(self, build=next_step):
        self.do(build(self.keyring, self.keyring, self, self.origin(), self.record).command)

    def applier_reports(self, pod="applier-1", settings=VERIFY, version=None, **report):
        self.listed[pod] = reviews.pod("shop", "applier", pod, "one", {"SAFE_TARGET": "/files", **settings})
        self.listed[pod]["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z"
        self.listed[pod]["spec"]["initContainers"][0]["restartPolicy"] = "Always"
        if pod in self.streams:
            self.disconnect(pod)
        placed, hub = {NAME: version or self.record.version}, self.hubs[NODES[2]]
        number, _ = hub.subscribe(Subscription("shop", "applier", pod, "1", have=placed), self.wall_ms())
        self.streams[pod] = NODES[2], number
        said = m.Report(**{"told": self.store.index, **report})
        hub.record_receipt(number, m.Receipt(self.store.index, placed, "", 1, said), self.wall_ms())

    def version_of(self, account):
        return policy.version_for(self.record, "shop", account, self.wall_ms(), on_trial=False).version
