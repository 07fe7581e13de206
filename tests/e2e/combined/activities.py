"""The operations and faults that a pair combines."""

import abc
import contextlib
import tempfile
import time
from typing import Any, Final

from ...lab import control_plane
from ...lab.host import LabError, until
from ..healing.record import Failure
from ..healing.store import NAMESPACE, NODES
from .scene import Scene, say

ZONE: Final = "topology.kubernetes.io/zone"
MISSING_IMAGE: Final = "localhost/raftsafe/node:missing"
ROTATED_KEYS: Final = ("peer-ca", "root", "server-ca", "data", "sealing")
RETIRED_KEYS: Final = ("peer-ca", "root", "data")
CA_SPREAD_SECONDS: Final = 120
"""Time for the kubelets to give a new server CA to the pods. Only then may the old one be retired."""
BACKUP_PAUSE_SECONDS: Final = 5


class Activity(abc.ABC):
    """One half of a pair. It is created while the store is healthy, and runs in its own thread."""

    def __init__(self, scene: Scene, member: str) -> None:
        self.scene, self.lab, self.member = scene, scene.lab, member
        self.machine = scene.store.machine(member)
        self.machines_off: list[str] = []
        """The machines that it turns off, whose pods therefore cannot be read."""

    def prepare(self) -> None:  # noqa: B027 - optional
        """Do what is needed before the pair starts."""

    @abc.abstractmethod
    def run(self) -> None:
        """Run to completion, and remove any injected fault, even after an error."""

    def clean_up(self) -> None:  # noqa: B027 - optional
        """Remove what would disturb the next pair. The result is already recorded."""


class MachineOff(Activity):
    def prepare(self) -> None:
        self.machines_off = [self.machine]

    def run(self) -> None:
        try:
            for name in self.machines_off:
                self.lab[name].off()
            say(f"turned off {', '.join(self.machines_off)}, with {self.member}")
            self.scene.wait_for_end()
        finally:
            for name in self.machines_off:
                self.lab[name].on()
            say(f"turned on {', '.join(self.machines_off)}")


class ZoneOff(MachineOff):
    """Turns off a member's machine and all machines without a member, which are put into its zone for that."""

    def prepare(self) -> None:
        occupied = {self.scene.store.machine(name) for name in NODES}
        nodes = [node["metadata"] for node in self.lab.get("nodes")["items"]]
        self._zones = {node["name"]: node["labels"][ZONE] for node in nodes}
        self.machines_off = [self.machine, *sorted(self._zones.keys() - occupied)]
        self.lab.kubectl("label", "nodes", *self.machines_off, f"{ZONE}={self._zones[self.machine]}", "--overwrite")

    def clean_up(self) -> None:
        for name in self.machines_off:
            self.lab.kubectl("label", "nodes", name, f"{ZONE}={self._zones[name]}", "--overwrite")


class HungDisk(Activity):
    def prepare(self) -> None:
        self._volume = self.scene.store.volume(self.member)

    def run(self) -> None:
        with self._volume.frozen():
            say(f"froze the volume of {self.member}")
            self.scene.wait_for_end()
        say(f"thawed the volume of {self.member}")


class ApiDown(Activity):
    def run(self) -> None:
        with control_plane.stopped(self.lab.hub, "kube-apiserver"):
            say("killed the API server")
            self.scene.wait_for_end()
        until(lambda: self.lab.kubectl("get", "--raw", "/readyz"), "the API server is ready", pause=1)
        say("the API server is ready")


class Update(Activity):
    def run(self) -> None:
        self.scene.patch_template({"metadata": {"annotations": {"example.com/updated": str(time.time())}}})


class BadImage(Activity):
    def prepare(self) -> None:
        self._image = self.scene.store.pod(self.member)["spec"]["containers"][0]["image"]

    def run(self) -> None:
        self.scene.kubectl(*self._set_image(MISSING_IMAGE))
        self.scene.wait_for_end()
        self.scene.kubectl(*self._set_image(self._image))

    def clean_up(self) -> None:
        self.lab.kubectl("-n", NAMESPACE, *self._set_image(self._image))

    def _set_image(self, image: str) -> list[str]:
        return ["set", "image", "statefulset/safe", f"identity={image}", f"node={image}"]


class Drain(Activity):
    def run(self) -> None:
        self.scene.kubectl("drain", self.machine, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=30s")
        self.scene.wait_for_end()
        self.scene.kubectl("uncordon", self.machine)

    def clean_up(self) -> None:
        self.lab.kubectl("uncordon", self.machine)


class Scale(Activity):
    """Scales to five members, and back to three as soon as all five vote."""

    def run(self) -> None:
        self.scene.kubectl("scale", "statefulset/safe", "--replicas=5")
        self.scene.retry("the store has five voters", self._has_five_voters)
        self.scene.kubectl("scale", "statefulset/safe", "--replicas=3")

    def _has_five_voters(self) -> bool:
        nodes = self.scene.store.ask("status", "--timeout", "3")["nodes"]
        return any(node["state"] == "leader" and len(node["voters"]) == 5 for node in nodes)

    def clean_up(self) -> None:
        self.lab.kubectl("-n", NAMESPACE, "scale", "statefulset/safe", "--replicas=3")
        claims = ["pvc/data-safe-3", "pvc/data-safe-4"]
        self.lab.kubectl("-n", NAMESPACE, "delete", *claims, "--ignore-not-found", "--wait=false")


class Replace(Activity):
    """Runs `safe replace` until the member has a new volume. The command may refuse while another member is down."""

    def prepare(self) -> None:
        self._old_claim = self._claim()

    def run(self) -> None:
        self.scene.retry(f"{self.member} has a new volume", self._replace)

    def _replace(self) -> bool:
        if self._claim() == self._old_claim:
            self.scene.safe("replace", self.member, "--timeout", "45")
        return self._claim() != self._old_claim

    def _claim(self) -> str:
        return self.lab.get("-n", NAMESPACE, "pvc", f"data-{self.member}")["metadata"]["uid"]


class Keys(Activity):
    """Rotates all five keys, and retires those that no pod needs."""

    def prepare(self) -> None:
        self._old_rings = self._rings()
        ca = self._old_rings["server-ca"]
        if ca["since_ms"] != ca["made_ms"]:  # it was rotated before
            self.scene.sleep(max(0, ca["since_ms"] / 1000 + CA_SPREAD_SECONDS - time.time()))
            self._retire("server-ca")

    def run(self) -> None:
        for kind in ROTATED_KEYS:
            self._rotate(kind)
        for kind in RETIRED_KEYS:
            self._retire(kind)

    def _rotate(self, kind: str) -> None:
        def is_rotated() -> bool:
            try:
                return bool(self.scene.safe("keys", "rotate", kind, "--timeout", "20"))
            except LabError:  # an interrupted rotation continues by itself, and then refuses another
                if self._rings()[kind]["id"] == self._old_rings[kind]["id"]:
                    raise
                return True

        self.scene.retry(f"rotated the {kind} key", is_rotated)

    def _retire(self, kind: str) -> None:
        self.scene.retry(f"retired the old {kind} key", lambda: self.scene.safe("keys", "retire", kind))

    def _rings(self) -> dict[str, Any]:
        return {ring["kind"]: ring for ring in self.scene.store.ask("keys", "status")["keys"]}


class Backup(Activity):
    """Saves and verifies backups until one that began after the end of the faults has succeeded."""

    def prepare(self) -> None:
        self.scene.safe("backup", "keygen", "-", "--replace")

    def run(self) -> None:
        while self.scene.seconds_left:
            with contextlib.suppress(LabError):
                self._save()
            self.scene.sleep(BACKUP_PAUSE_SECONDS)
        self.scene.retry("saved the last backup", self._save)

    def _save(self) -> str:
        began = time.time()
        try:
            with tempfile.TemporaryDirectory(dir=self.lab.folder) as folder:
                return self.scene.safe("backup", "save", "--into", folder, "--verify")
        except LabError as error:
            self.scene.result.failed_backups.append(Failure(str(error), began, time.time()))
            raise


ACTIVITIES: Final[dict[str, type[Activity]]] = {
    "machine-off": MachineOff,
    "zone-off": ZoneOff,
    "hung-disk": HungDisk,
    "update": Update,
    "bad-image": BadImage,
    "drain": Drain,
    "scale": Scale,
    "replace": Replace,
    "keys": Keys,
    "backup": Backup,
    "api-down": ApiDown,
}
