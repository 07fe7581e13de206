"""Rotates the keys of a store while it runs. Every node does its own part; whoever leads takes the next step for all.

There is no plan anywhere but in what is stored: the rings of the identity, and the replicated data keys. So a node that
ends in the middle, or a new leader, goes on from there.

1. Somebody begins: the ring has a `next` key (rings.py, Rings.begun).
2. Every node has it, and announces that: it becomes the current one.
3. What the old key protects is wrapped or sealed anew.
4. Nothing needs the old key: `safe keys retire` may remove it.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
from collections.abc import Mapping
from typing import Any, Final

import msgpack

from node.clock import Clock
from node.crypto.keyring import Keyring
from node.crypto.primitives import NotAuthentic
from node.crypto.rings import KINDS, ROOT, SEALING, Key, Rings
from node.errors import Rejected, Retry
from node.keys.node_keys import Keeper, NodeKeys, Step
from node.keys.resealer import Resealer
from node.raft.node import RaftNode
from node.store import commands
from node.store.command_bytes import encode
from node.store.store import Store
from node.tokens.kube_api import ApiUnavailable

log = logging.getLogger("node.keys")

DATA: Final = "data"
"""The one kind that is not in the identity but in the replicated state."""
LEVEL: Final = 3
"""Of a store whose nodes all know how to rotate keys."""
TRIES: Final = 5
"""To change the identity while others do."""
TIMEOUT: Final = 5.0
"""Seconds for one command."""
REFRESH: Final = 2.0
"""Seconds for a look at the keys before this process ends."""


class KeyRotator:
    """`run` ends with its task. The API asks for `view`, `begin` and `retire`. `retire_after`: seconds for which an old
    key is kept at least."""

    def __init__(
        self,
        keys: NodeKeys,
        keeper: Keeper,
        raft: RaftNode,
        store: Store,
        keyring: Keyring,
        clock: Clock,
        name: str,
        retire_after: float,
    ) -> None:
        self._keys, self._keeper, self._raft, self._store = keys, keeper, raft, store
        self._keyring, self._clock = keyring, clock
        self._origin = functools.partial(commands.node_origin, clock, name)
        self._retire_after = retire_after
        self._trouble = ""
        self._files = 0  # the revision whose root key has wrapped the keys of all files here
        self._resealer = Resealer(store, keyring, clock, self._propose, self._origin)
        self._resealing: asyncio.Task[None] | None = None
        self._left = (0, 0)  # newest data key, and how many values lie under older ones

    async def run(self) -> None:
        try:
            while True:
                with contextlib.suppress(Retry):
                    await self._look()
                await asyncio.sleep(self._keeper.pause())
        finally:
            if self._resealing is not None:
                self._resealing.cancel()

    async def refresh(self) -> None:
        """Takes what keys there are now, if that is to be had quickly."""
        with contextlib.suppress(ApiUnavailable, TimeoutError):
            async with asyncio.timeout(REFRESH):
                await self._keeper.take_newer()

    async def _look(self) -> None:
        try:
            trouble = await self._keeper.look()
        except ApiUnavailable:
            trouble = self._trouble  # reviews say so already
        if trouble and trouble != self._trouble:
            log.error("%s", trouble)
        self._trouble = trouble
        if self._store.level < LEVEL:
            return
        await self._renew_files()
        await self._count()
        self._raft.announce(keys=self._keys.rings.revision, files=self._files)
        if self._raft.leading:
            await self._lead()

    async def _renew_files(self) -> None:
        """A file that arrives while there are two root keys is renewed as it arrives (SnapshotFolder._place)."""
        revision = self._keys.rings.revision
        if self._files < revision and self._keys.rings[ROOT].older:
            try:
                await self._raft.renew_headers()
            except OSError as error:
                log.warning("the keys of the files here cannot be wrapped anew yet: %s", error.strerror)
                return
        self._files = revision

    async def _count(self) -> None:
        """What is left to be sealed anew; once it is nothing, that stays so until there is a newer data key."""
        newest = self._keyring.generation
        if self._left != (newest, 0):
            self._left = newest, await self._resealer.left() if len(self._keyring.live()) > 1 else 0

    async def _reseal(self) -> None:
        try:
            await self._resealer.run(lambda: self._raft.leading)
        except Retry:
            pass  # at the next look
        except NotAuthentic as error:
            log.error("a value cannot be sealed anew: %s; the data key that it lies under is kept", error)

    async def _lead(self) -> None:
        if self._left[1] and (self._resealing is None or self._resealing.done()):
            self._resealing = asyncio.ensure_future(self._reseal())
        for kind in KINDS:
            ring = self._keys.rings[kind]
            if ring.next is not None and not self._lacking("keys"):
                await self._keeper.change(functools.partial(Rings.turned, kind=kind, now_ms=self._clock.wall_ms()))
                log.warning("the %s key is %s now; the one before is kept", kind, self._keys.rings[kind].current.id)
                return  # the others have to hear of it first
        for generation, (was, wrapped) in self._keyring.outdated().items():
            await self._propose(commands.ReplaceKey(generation=generation, was=was, wrapped=wrapped, **self._origin()))

    def _lacking(self, part: str) -> list[str]:
        """The members that have not announced this node's revision, or a newer one, for their `keys` or `files`."""
        own = self._keys.rings.revision
        theirs = {name: announced.get(part) for name, announced in self._raft.announcements().items()}
        return sorted(name for name, revision in theirs.items() if type(revision) is not int or revision < own)

    async def _propose(self, command: commands.Command) -> dict[str, Any]:
        packed = encode(command, self._store.level)
        answer: dict[str, Any] = msgpack.unpackb(await self._raft.propose(packed, TIMEOUT))
        await self._raft.wait_applied(answer.get("index", 0), TIMEOUT)
        return answer

    # -- for the API ---------------------------------------------------------------------------------------------
    def view(self) -> list[dict[str, Any]]:
        """Every ring, without a key. `waits_for`: what is between it and its next step; of one with an `older` key that
        is to retire it."""
        root, *others = [self._ring(kind) for kind in KINDS]
        return [root, self._data(), *others]

    def _data(self) -> dict[str, Any]:
        """The data keys as a ring: the newest seals."""
        *older, newest = [
            {"id": str(generation), "made_ms": made, "since_ms": made}
            for generation, made in self._keyring.live().items()
        ] or [{"id": "0", "made_ms": 0, "since_ms": 0}]
        counted, left = self._left
        return {
            "kind": DATA,
            **newest,
            "next": None,
            "older": older[::-1],
            "left": left if counted == self._keyring.generation else None,
            "waits_for": self._data_waits_for(),
        }

    def _data_waits_for(self) -> list[str]:
        made = self._keyring.live()
        if len(made) < 2:
            return []
        generation, left = self._left
        if generation != self._keyring.generation:
            return ["values are sealed anew"]
        return [f"{left} values are to be sealed anew"] if left else self._kept(max(made.values()))

    def _kept(self, since_ms: int) -> list[str]:
        left = since_ms / 1000 + self._retire_after - self._clock.wall_ms() / 1000
        return [f"the old key is kept for {_duration(left)} more"] if left > 0 else []

    def _ring(self, kind: str) -> dict[str, Any]:
        ring = self._keys.rings[kind]
        return {
            "kind": kind,
            **_shown(ring.current),
            "next": _shown(ring.next) if ring.next else None,
            "older": [_shown(key) for key in ring.older],
            "left": 0,
            "waits_for": self._waits_for(kind),
        }

    def _waits_for(self, kind: str) -> list[str]:
        ring = self._keys.rings[kind]
        if ring.next is None and (not ring.older or kind == SEALING):
            return []
        waits = [f"{name} does not have the newest keys yet" for name in self._lacking("keys")]
        if ring.next is not None:
            return waits
        if kind == ROOT:
            waits += [f"{name} has files of the old key" for name in self._lacking("files")]
            waits += [f"data key {generation} is of the old key" for generation in self._keyring.outdated()]
        return waits + self._kept(ring.current.since_ms)

    async def begin(self, kind: str) -> None:
        """Raises Rejected, Retry."""
        self._require_level()
        if kind != DATA:
            await self._change(lambda rings: rings.begun(kind, self._clock.wall_ms()))
            return
        generation = max(self._store.keys, default=0) + 1
        wrapped = self._keyring.new_key(generation, self._clock.wall_ms())
        _accepted(await self._propose(commands.AddKey(generation=generation, wrapped=wrapped, **self._origin())))

    async def retire(self, kind: str) -> None:
        """Removes the older keys for good. Raises Rejected, also if something may need one."""
        self._require_level()
        if kind == SEALING:
            raise Rejected(
                "old sealing keys are kept: manifests in git may need them",
                hint="seal those values again with `safe seal` if the old key was stolen",
            )
        ring = self._data() if kind == DATA else self._ring(kind)
        if ring["next"] is not None or ring["waits_for"]:
            reason = "the new one is not in use yet" if ring["next"] is not None else "; ".join(ring["waits_for"])
            raise Rejected(f"the old {kind} key stays: {reason}", code="conflict", hint="`safe keys status` tells when")
        if kind != DATA:
            await self._change(lambda rings: rings.retired(kind))
            return
        for generation in list(self._keyring.live())[:-1]:
            was, gone = self._keyring.retirement(generation)
            self._left = 0, 0  # counted again, should the store know of a value that needs it
            _accepted(
                await self._propose(commands.ReplaceKey(generation=generation, was=was, wrapped=gone, **self._origin()))
            )

    async def _change(self, step: Step) -> None:
        """Raises Rejected, and Retry if others were always faster."""
        for left in reversed(range(TRIES)):
            try:
                return await self._keeper.change(step)
            except Retry:
                if not left:
                    raise
            await asyncio.sleep(0.2)
            with contextlib.suppress(ApiUnavailable):
                await self._keeper.take_newer()

    def _require_level(self) -> None:
        if self._store.level < LEVEL:
            raise Retry(
                f"keys can be turned when the store has level {LEVEL}",
                hint="`safe status` says when it rises, or what holds it back",
                after=60,
            )


def _shown(key: Key) -> dict[str, Any]:
    return {"id": key.id, "made_ms": key.made_ms, "since_ms": key.since_ms}


def _duration(seconds: float) -> str:
    """Rounded up: whoever waits for so long has waited long enough."""
    return f"{math.ceil(seconds / 60)} min" if seconds > 90 else f"{math.ceil(seconds)} s"


def _accepted(answer: Mapping[str, Any]) -> None:
    """Raises what the store has refused."""
    if not answer["ok"]:
        raise Rejected(answer["message"], code=answer["code"], hint=answer["hint"])
