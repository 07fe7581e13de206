"""Observes an application's pods through the API server and their volumes, without asking the store."""

import contextlib
import json
import os
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final
from urllib.parse import quote

from ...lab.lab import Lab

READ_INTERVAL_SECONDS: Final = 0.02
Pod = dict[str, Any]


def is_ready(pod: Pod) -> bool:
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Pods:
    """The pods that match a label selector in one namespace, and their files of one secret."""

    def __init__(self, lab: Lab, namespace: str, secret: str, selector: str = "app=web") -> None:
        self._lab, self._namespace, self._secret, self._selector = lab, namespace, secret, selector
        self.on_change: Callable[[], None] | None = None
        """Called after each change of a pod, so that it sees every state."""
        self._existing: dict[str, Pod] = {}
        """By UID."""
        self.history: dict[tuple[str, str, int], str] = {}
        """A line for each created pod and each restart, by UID, container and number of the restart."""
        self._watch_error = ""

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        # Without a resourceVersion, the watch fails if the API server's cache does not catch up with etcd in time.
        query = f"watch=1&resourceVersion=0&labelSelector={quote(self._selector)}&timeoutSeconds=86400"
        command = ["kubectl", "get", "--raw", f"/api/v1/namespaces/{self._namespace}/pods?{query}"]
        with subprocess.Popen(command, env=os.environ | self._lab.env, stdout=subprocess.PIPE) as watch:
            reader = threading.Thread(target=self._follow, args=[watch.stdout], daemon=True)
            reader.start()
            try:
                yield
            finally:
                watch.terminate()
                reader.join()

    def _follow(self, lines: Iterable[bytes]) -> None:
        for event in map(json.loads, lines):
            if event["type"] == "ERROR":
                self._watch_error = event["object"]["message"]
                return
            self._record(event)
            if on_change := self.on_change:
                on_change()
        self._watch_error = "it ended"

    def _record(self, event: dict[str, Any]) -> None:
        pod = event["object"]
        uid, status = pod["metadata"]["uid"], pod["status"]
        subject = f"{time.strftime('%T')} {pod['metadata']['name']}"
        self.history.setdefault((uid, "", 0), f"{subject} was created")
        phase = "terminating" if "deletionTimestamp" in pod["metadata"] else status["phase"]
        for container in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
            name, states = container["name"], (container["state"], container["lastState"])
            for number in range(1, container["restartCount"] + 1):
                self.history.setdefault((uid, name, number), f"{subject} ({phase}) restarted {name}: {states}")
        if event["type"] == "DELETED":
            self._existing.pop(uid, None)
        else:
            self._existing[uid] = pod

    @property
    def starts(self) -> int:
        """How many pods were created and containers restarted so far."""
        return len(self.history)

    @property
    def existing(self) -> list[Pod]:
        if self._watch_error:
            raise RuntimeError(f"the watch of the pods failed: {self._watch_error}")
        return list(self._existing.values())

    def are_ready(self, replicas: int) -> bool:
        """Whether exactly this many pods exist, and all of them are Ready and not terminating."""
        pods = self.existing
        return len(pods) == replicas and all(map(is_ready, pods))

    def read(self, pod: Pod, field: str) -> bytes | None:
        """Return the pod's file of this field, or None if it has none."""
        if not pod["spec"].get("nodeName"):
            return None
        try:
            return (self._lab.empty_dir(pod, "raftsafe") / "files" / self._secret / field).read_bytes()
        except OSError:
            return None

    def common(self, field: str) -> bytes | None:
        """Return the value of this field if all pods have the same one."""
        values = {self.read(pod, field) for pod in self.existing}
        return values.pop() if len(values) == 1 else None

    def holding(self, field: str, value: bytes) -> list[str]:
        """Return the names of the pods that have this value now."""
        return [pod["metadata"]["name"] for pod in self.existing if self.read(pod, field) == value]

    @contextlib.contextmanager
    def sightings(self, field: str, value: bytes) -> Iterator[dict[str, float]]:
        """Yield a map from each pod that has the value during the block to the last Unix time when it had it."""
        last_seen: dict[str, float] = {}
        stop = threading.Event()

        def look() -> None:
            while not stop.wait(READ_INTERVAL_SECONDS):
                last_seen.update(dict.fromkeys(self.holding(field, value), time.time()))

        reader = threading.Thread(target=look)
        reader.start()
        try:
            yield last_seen
        finally:
            stop.set()
            reader.join()
