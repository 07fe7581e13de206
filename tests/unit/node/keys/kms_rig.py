"""Three nodes' real key management in one process. The API server and the KMS are in memory, and a node can be made to
crash before or after any Encrypt and any write."""

import asyncio
import contextlib
import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

from raftsafe.model.levels import LOWEST_WRITABLE
from raftsafe.node.crypto import encrypted_identity, identity, rings
from raftsafe.node.crypto.encrypted_identity import WrappedKey
from raftsafe.node.crypto.primitives import Aead
from raftsafe.node.keys import kms
from raftsafe.node.keys.identity_keeper import IdentityKeeper
from raftsafe.node.keys.identity_secret import NAME, files_of
from raftsafe.node.keys.kms import KmsError
from raftsafe.node.keys.kms_monitor import CHECK_INTERVAL_SECONDS, KmsMonitor
from raftsafe.node.keys.kms_switch import KmsSwitch

from ....fakes.apiserver import parse_path
from ....fakes.cluster import Cluster, Refusal

SECRET, MARK = ("", "secrets", "raftsafe", NAME), ("", "configmaps", "raftsafe", NAME)


class Crash(BaseException):
    pass


class MemoryKms:
    def __init__(self) -> None:
        self.keys, self.away, self.calls = {}, False, 0
        self.rotate()

    def rotate(self) -> None:
        self.current = os.urandom(4).hex()
        self.keys[self.current] = Aead(os.urandom(32))

    def _key(self, key_id):
        self.calls += 1
        if self.away or key_id not in self.keys:
            raise KmsError("the KMS plugin is away" if self.away else "the KMS plugin has no such key")
        return self.keys[key_id]

    async def status(self):
        self._key(self.current)
        return self.current

    async def encrypt(self, key):
        nonce = os.urandom(12)
        return WrappedKey(self.current, self._key(self.current).seal(nonce, key, b""), {"nonce.example.com": nonce})

    async def decrypt(self, wrapped):
        try:
            return self._key(wrapped.key_id).open(wrapped.annotations["nonce.example.com"], wrapped.ciphertext, b"")
        except KeyError, ValueError:
            raise KmsError("the KMS plugin cannot decrypt that") from None


class Keys:
    """NodeKeys without the certificates and the folder, which take most of the time."""

    def __init__(self, found) -> None:
        self.activate(found)

    def activate(self, found) -> None:
        self.rings, self.root = found, SimpleNamespace(id=found["root"].current.id)


class Node:
    """It is also its own API client, plugin and Raft, so that it can count its calls."""

    def __init__(self, rig: Rig, name: str, found: rings.Rings, backend: MemoryKms | None) -> None:
        self.rig, self.name, self.backend, self.keys, self.parts = rig, name, backend, Keys(found), {}
        raft = SimpleNamespace(
            announce=self.parts.update,
            announcements=lambda: {each: getattr(rig.nodes.get(each), "said", {}) for each in rig.members},
            status=lambda: SimpleNamespace(name=name, connected=tuple(rig.nodes.keys() - {name})),
            has_quorum=True,
        )
        audit = SimpleNamespace(write=lambda event, **_: rig.audit.append(event))
        self.monitor = KmsMonitor(self, raft, rig, name) if backend else None
        self.keeper = IdentityKeeper(self, "raftsafe", self.keys, rig, audit, self.monitor)
        self.switch = KmsSwitch(self.keys, self.keeper, self.monitor, raft, rig, SimpleNamespace(live=dict), rig, bool)

    @property
    def said(self):
        return {**self.parts, "keys": self.keys.rings.revision}

    async def _step(self, act):
        self.rig.step(self)
        found = await act()
        self.rig.step(self)
        return found

    def status(self):
        return self.backend.status()

    def encrypt(self, key):
        return self._step(lambda: self.backend.encrypt(key))

    def decrypt(self, wrapped):
        return self.backend.decrypt(wrapped)

    async def request(self, method, path, document=None):
        _, namespace, plural, name, _ = parse_path(path)
        key, cluster = ("", plural, namespace, name), self.rig.cluster
        acts = {"GET": lambda: cluster.get(key), "PUT": lambda: cluster.replace(key, document)}

        async def answer():
            try:
                found = acts.get(method, lambda: cluster.create(*key[:3], document))()
            except Refusal as refusal:
                return refusal.code, {}, b"{}"
            return 201 if method == "POST" else 200, {}, json.dumps(found).encode()

        return await (answer() if method == "GET" else self._step(answer))


def new_identity(folder: Path) -> rings.Rings:
    identity.create_identity(folder, "test")
    found = identity.load(folder)
    shutil.rmtree(folder)
    return found


class Rig:
    """Also the nodes' clock and store. `nodes`: those that run. `crash_in`: steps until the node at work crashes."""

    level, members = LOWEST_WRITABLE, ("safe-0", "safe-1", "safe-2")

    def __init__(self, first: rings.Rings) -> None:
        self.cluster, self.kms, self.time, self.audit = Cluster(), MemoryKms(), 0.0, []
        self.crash_in, self.crashed = -1, None
        self.nodes = {name: Node(self, name, first, self.kms) for name in self.members}

    def now(self):
        return self.time

    def wall_ms(self):
        return 1000

    def step(self, node: Node) -> None:
        self.crash_in -= 1
        if self.crash_in == 0:
            self.crashed = self.nodes.pop(node.name)
        if node is self.crashed:
            raise Crash

    async def reconcile(self, *names: str) -> None:
        for name in names or self.members:
            try:
                if name in self.nodes:
                    await self.nodes[name].keeper.reconcile()
            except* Crash:
                pass

    async def settle(self) -> None:
        """Until a round with a check of the plugins changes nothing."""
        for _ in range(5):
            self.time += CHECK_INTERVAL_SECONDS
            before = len(self.cluster.history), [each.said for each in self.nodes.values()]
            await self.reconcile()
            if before == (len(self.cluster.history), [each.said for each in self.nodes.values()]):
                return
        raise AssertionError("the nodes keep changing something")

    async def turn(self, enabled: bool, name: str = "safe-0") -> None:
        """While the other nodes go on, and time passes."""

        async def request():
            with contextlib.suppress(Crash):
                await self.nodes[name].switch.turn(enabled, 4.0)

        asked = asyncio.ensure_future(request())
        while not (await asyncio.wait([asked], timeout=0.001))[0]:
            await self.reconcile(*(each for each in self.members if each != name))
            self.time += 0.1
        asked.result()

    def secret(self) -> dict[str, bytes]:
        return files_of((self.cluster.read(*SECRET) or {}).get("data") or {})

    async def loaded(self) -> rings.Rings:
        """What a new pod gets."""
        files = self.secret()
        if encrypted_identity.FILE in files:
            files = await kms.decrypt(self.kms, encrypted_identity.read(files[encrypted_identity.FILE]))
        return rings.read(files)

    def written(self, since: int = 0) -> list[bytes]:
        """Every Secret that was stored since then."""
        changes = self.cluster.history[since:]
        return [
            json.dumps(each).encode() for _, kind, key, each in changes if key[1] == "secrets" and kind != "DELETED"
        ]
