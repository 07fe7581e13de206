"""Rotates and retires each key while the leader or the command is killed."""

import contextlib
import functools
import time
from typing import Any, Final

from raftsafe.node.store.levels import NEWEST

from ...waiting import poll
from ..upgrade.api import Client
from ..upgrade.cluster import PATIENCE
from .scene import COMMAND, Scene, Step


def turn(scene: Scene, kind: str, victim: str = "") -> None:
    """The new key comes into use whoever dies, the leader if `victim` does not say, and then the old one can go."""
    store = scene.store
    store.wait_level(NEWEST)
    client = Client(store.access())
    before = _ring(client, kind)["id"]

    def begun() -> bool:
        now = _ring(client, kind)
        return now["next"] is not None or now["id"] != before

    def is_over(ring: dict[str, Any]) -> bool:
        return ring["id"] != before and not ring["waits_for"]

    if victim == COMMAND:
        scene.broken_off("keys", "rotate", kind, when=begun)
    else:  # a command that waits would wait for the node that is away
        scene.safe("keys", "rotate", kind, "--no-wait")
        leader = store.leader(PATIENCE)
        store.kill(leader)
        store.restart(leader)
    deadline = time.monotonic() + PATIENCE
    for name in store.names:  # each node decides by itself whether the old key may go, and `safe` may ask any of them
        with contextlib.closing(Client(store.access(name))) as node:
            ask = functools.partial(_ring, node, kind)
            now = poll(ask, accept=is_over, seconds=deadline - time.monotonic(), pause=0.2)
        if not is_over(now):
            return scene.check(False, f"after {PATIENCE:g} s {name} still waits: {now['waits_for']}")
    if kind != "sealing":
        scene.safe("keys", "retire", kind)
        for name in store.names:
            scene.check(_forgets(Client(store.access(name)), kind), f"the old key is still there on {name}")
    client.close()


def _ring(client: Client, kind: str) -> dict[str, Any]:
    return next(each for each in client.call("GET", "/v1/keys")["keys"] if each["kind"] == kind)


def _forgets(client: Client, kind: str) -> bool:
    """A node answers with the keys that it has, and hears of a change by another at its next look."""
    with contextlib.closing(client):
        return poll(lambda: not _ring(client, kind)["older"], seconds=PATIENCE, pause=0.2)


STEPS: Final = (
    Step("root key, the leader dies", lambda scene: turn(scene, "root")),
    Step("data key, the leader dies", lambda scene: turn(scene, "data")),
    Step("sealing key, the command dies", lambda scene: turn(scene, "sealing", COMMAND)),
    Step("peer CA, the leader dies", lambda scene: turn(scene, "peer-ca")),
    Step("server CA, the leader dies", lambda scene: turn(scene, "server-ca")),
)
