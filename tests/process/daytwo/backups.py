"""Saves and restores backups, and recovers a store from one node, while a node or the command is killed."""

import base64
import functools
import json
import shutil
from pathlib import Path
from typing import Final

from ..upgrade.api import Client
from ..upgrade.cluster import NEW, PATIENCE
from .scene import COMMAND, Scene, Step

LARGE: Final = 24
SIZE: Final = 700_000
"""So many secrets of so many bytes, so that a backup takes long enough to be broken off."""


def prepare(scene: Scene) -> Path:
    """A store that is worth a backup, and the recovery key. Returns the key's file."""
    key = scene.folder / "recovery.key"
    if not key.exists():
        client = Client(scene.store.access())
        for number in range(LARGE):
            value = base64.b64encode(bytes([number]) * (SIZE - 1) + b"x").decode()
            client.call("PUT", f"/v1/secrets/vault/large-{number}", {"fields": {"value": value}})
        scene.safe("backup", "keygen", str(key))
    return key


def save(scene: Scene, victim: str) -> None:
    """A node that dies costs nothing; a command that dies leaves a whole backup or none."""
    key = prepare(scene)
    file = scene.folder / f"backup-{len(scene.phases)}"

    def begun() -> bool:
        try:
            return any(part.stat().st_size for part in scene.folder.glob(f".{file.name}.*.part"))
        except FileNotFoundError:  # complete, and renamed
            return True

    done = scene.broken_off("backup", "save", str(file), when=begun, victim=victim)
    if victim == COMMAND:
        if not file.exists():
            scene.safe("backup", "save", str(file))
    else:
        scene.check(done.code == 0, f"it ended with {done.code}: {done.err}")
    found = json.loads(scene.safe("backup", "verify", str(file), "--recovery-key", str(key), "--json").out or "{}")
    scene.check(found.get("namespaces", {}).get("vault") == LARGE, f"it holds {found}")


def vault(scene: Scene) -> dict[str, int]:
    """The versions of the large secrets that are not deleted."""
    found = Client(scene.store.access()).call("GET", "/v1/secrets?namespace=vault")["secrets"]
    return {one["name"]: one["version"] for one in found if not one["deleted"]}


def restore(scene: Scene, victim: str) -> None:
    """A part of the running store is taken back. What was broken off is finished by the same command."""
    prepare(scene)
    file, client = scene.folder / f"backup-{len(scene.phases)}", Client(scene.store.access())
    scene.safe("backup", "save", str(file))
    before = vault(scene)
    for name in before:
        client.call("PUT", f"/v1/secrets/{name}", {"fields": {"value": base64.b64encode(b"by mistake").decode()}})
    client.call("PUT", "/v1/secrets/vault/made", {"fields": {"value": ""}})
    changed = vault(scene)
    command = ("backup", "restore", str(file), "--namespace", "vault", "--replace", "--yes")
    done = scene.broken_off(*command, when=lambda: vault(scene) != changed, victim=victim)
    if victim == COMMAND:
        # The node may still be at work for the dead command. What it changes after the new plan is skipped, with exit
        # code 1, and the manual says to run the command again.
        done = scene.store.tool(NEW, *command)
        if done.code != 0:
            scene.check(done.code == 1 and "skipped" in done.out + done.err, f"it ended with {done.code}: {done.err}")
            scene.safe(*command)
    else:
        scene.check(done.code == 0, f"it ended with {done.code}: {done.err}")
    scene.check(vault(scene).keys() == before.keys(), "there are other secrets than in the backup")
    for name in before:
        value = base64.b64decode(client.call("GET", f"/v1/secrets/{name}/value")["fields"]["value"])
        scene.check(len(value) == SIZE, f"{name} has not the value of the backup")


def recover(scene: Scene, victim: str) -> None:
    """The disks of both followers are lost. The leader has every write that was acknowledged, so all must be there."""
    prepare(scene)
    store = scene.store
    survivor = store.leader()
    lost = [name for name in store.names if name != survivor]
    for name in lost:
        store.kill(name)
    for name in lost:
        shutil.rmtree(store.folders.node_data(name))
    store.restart(*lost)
    scene.wait(lambda: store.status().get(survivor, {}).get("emptied") == lost, "the new disks were not seen")
    forming = store.folders.node_data(survivor) / "saving.part"
    done = scene.broken_off("recover", "--yes", when=forming.exists, victim=survivor if victim != COMMAND else COMMAND)
    if victim == COMMAND:
        scene.wait(lambda: any(each["quorum"] for each in store.status().values()), "the node did not finish alone")
    else:
        scene.check(done.code == 0, f"it ended with {done.code}: {done.err}")
    store.wait_ready(store.names, PATIENCE)
    scene.check(len(vault(scene)) == LARGE, "secrets are missing")


NODE: Final = "safe-0"
"""The one that is asked first."""
STEPS: Final = tuple(
    Step(f"{act.__name__}, {what} dies", functools.partial(act, victim=victim))
    for act in (save, restore, recover)
    for what, victim in (("a node", NODE), (COMMAND, COMMAND))
)
