"""What a soak run does again and again. Each activity checks its own outcome, and yields what to count."""

import shutil
import signal
import time
from collections import deque
from collections.abc import Iterator
from typing import Final

from raftsafe.dev.chaos import history, payload, reader, writer
from raftsafe.dev.chaos.pod_files import PodFiles
from raftsafe.dev.harness import Workload
from raftsafe.model.api import requests, routes

from .cluster import BAD, NAMESPACE, PATIENCE_SECONDS, Failure, SoakCluster, file_of, until
from .control import Control

EVERYONE: Final = (f"{NAMESPACE}/*",)
WRITTEN: Final = history.Secret(f"{NAMESPACE}/db", ("user", "password"), EVERYONE)
PASSING_PODS: Final = 3
"""How many of the pods that come and go exist at a time."""
ROTATION_STEPS: Final = 3
"""A rotation with overlap creates this many versions."""
ROTATED_KEYS: Final = ("peer-ca", "data", "peer-ca", "root")

Events = Iterator[str]


class Writes:
    """Writes a secret, and waits until every running pod has it. So no write can hide the loss of an earlier one."""

    def __init__(self, cluster: SoakCluster) -> None:
        self._cluster, self._client = cluster, cluster.client(PATIENCE_SECONDS)
        self._writer = writer.Writer(lambda: self._client, (WRITTEN,), 0, 0)
        self._writer.put(WRITTEN)
        # The pods with a check get this secret too, and each write must reach all pods at once.
        self._client.send(routes.PATCH_SECRET, WRITTEN.name, requests.Patch(always_canary=False))
        self._mounts: dict[str, reader.Mount] = {}

    def __call__(self, _: int) -> Events:
        self._writer.put(WRITTEN)
        if self._writer.failed:
            raise Failure(self._writer.failed.pop()[1])
        yield "writes"
        number = self._writer.acks[-1].number
        self._mounts = {
            name: self._mounts.get(name) or reader.Mount(PodFiles(name, {WRITTEN.name: WRITTEN.fields}), str(pod.mount))
            for name, pod in self._cluster.workloads.copy().items()
        }
        for name in self._mounts:
            until(lambda name=name: self._has(name, number), f"write {number} in {name}", pause=0.1)
            yield "deliveries"

    def _has(self, name: str, number: int) -> bool:
        """Return whether a pod has this write, or has ended. Raise Failure if its files are wrong."""
        mount = self._mounts[name]
        mount.read_all()
        if name not in self._cluster.workloads:
            return True
        if mount.pod.violations:
            raise Failure(str(mount.pod.violations.pop()))
        return [seen for seen, _ in mount.pod.seen[WRITTEN.name][-1:]] == [number]

    def losses(self) -> list[str]:
        """Describe each acknowledged write that the store lost or applied twice."""
        acks, final = self._writer.acks, dict(writer.versions(self._client, (WRITTEN.name,)))
        return history.version_errors(acks) + history.final_version_errors(acks, self._writer.numbers, final)


class Pods:
    """Starts a pod through the webhook, waits for its first secret, and deletes the oldest such pod."""

    def __init__(self, cluster: SoakCluster, control: Control) -> None:
        self._cluster, self._control = cluster, control
        self._running: deque[Workload] = deque()

    def __call__(self, turn: int) -> Events:
        name = f"job-{turn}"
        metadata = {"name": name, "namespace": NAMESPACE, "labels": {"raftsafe.io/inject": "true"}}
        spec = {"serviceAccountName": name, "containers": [{"name": "job", "image": "localhost/job"}]}
        self._control.objects.put("", "pods", self._control.admit({"metadata": metadata, "spec": spec}, turn))
        self._running.append(pod := self._cluster.add_workload(name))
        data = until(lambda: file_of(pod, WRITTEN.name, "user"), f"the first secret in {name}")
        payload.number_of(f"{WRITTEN.name}/user", data)
        yield "pods"
        if len(self._running) > PASSING_PODS:
            self._delete(self._running.popleft())

    def _delete(self, pod: Workload) -> None:
        cluster = self._cluster
        cluster.end_workload(pod.name)
        cluster.supervisor.forget(pod.process)
        cluster.issuer.api.delete_pod(cluster.issuer.pod_uid(NAMESPACE, pod.serviceaccount, pod.name))
        self._control.objects.delete(("", "pods", NAMESPACE, pod.name))
        shutil.rmtree(pod.mount)


class SafeSecrets:
    """Creates a SafeSecret, deletes it once a pod has its value, and purges it, which makes each node take a snapshot."""

    def __init__(self, cluster: SoakCluster, control: Control, pod: Workload) -> None:
        self._client, self._objects, self._pod = cluster.client(PATIENCE_SECONDS), control.objects, pod

    def __call__(self, turn: int) -> Events:
        name = f"preview-{turn}"
        secret, key = f"{NAMESPACE}/{name}", ("raftsafe.io", "safesecrets", NAMESPACE, name)
        spec = {"generate": {"key": "bytes:32"}, "grants": [f"{NAMESPACE}/{self._pod.serviceaccount}"]}
        self._objects.create(*key[:3], {"kind": "SafeSecret", "metadata": {"name": name}, "spec": spec})
        until(lambda: file_of(self._pod, secret, "key"), f"{secret} to arrive")
        self._objects.delete(key)
        until(lambda: not self._objects.read(*key), f"the SafeSecret {secret} to be removed")
        self._client.send(routes.PURGE, secret)
        until(lambda: not file_of(self._pod, secret, "key"), f"{secret} to be removed")
        yield "SafeSecrets"


class Canaries:
    """Tries values in a pod with a health check. Every third one is bad, and must be undone."""

    def __init__(self, cluster: SoakCluster, number: int) -> None:
        self._client, self._good = cluster.client(PATIENCE_SECONDS), b"first"
        name = f"checked-{number}"
        self._secret = f"{NAMESPACE}/{name}"
        self._put(self._good, canary=False)
        self._pod = cluster.add_checked_workload(name)
        self._wait_for_good_value()

    def __call__(self, turn: int) -> Events:
        is_bad = turn % 3 == 2
        value = b"%s %d" % (BAD if is_bad else b"good", turn)
        self._put(value, canary=True)
        outcome = until(self._outcome, f"the canary of {self._secret} to end", pause=1.0)
        if outcome != ("undone" if is_bad else "passed"):
            raise Failure(f"the canary of {value.decode()!r} in {self._secret} ended as {outcome}")
        self._good = self._good if is_bad else value
        self._wait_for_good_value()
        yield "canaries"

    def _put(self, value: bytes, *, canary: bool) -> None:
        body = requests.Put(fields={"value": value}, grants=(self._secret,), canary=canary)
        self._client.send(routes.PUT_SECRET, self._secret, body)

    def _outcome(self) -> str | None:
        secret = self._client.get(routes.GET_SECRET, self._secret, patient=True).data
        if secret.canary:
            return None if secret.canary.state == "running" else secret.canary.state
        return "untried" if secret.untried else "passed"

    def _wait_for_good_value(self) -> None:
        until(lambda: file_of(self._pod, self._secret) == self._good, f"the good value of {self._secret}")


class Rotations:
    """Rotates a generated secret with overlap, and waits until a pod has the new value."""

    def __init__(self, cluster: SoakCluster, pod: Workload) -> None:
        self._client, self._pod, self._secret = cluster.client(PATIENCE_SECONDS), pod, f"{NAMESPACE}/signing"
        grants = (f"{NAMESPACE}/{pod.serviceaccount}",)
        body = requests.Put(generate={"key": "bytes:32"}, overlap="1s", grants=grants)
        self._client.send(routes.PUT_SECRET, self._secret, body)

    def __call__(self, _: int) -> Events:
        before = until(self._key, f"{self._secret} to arrive")
        last_version = self._version() + ROTATION_STEPS
        self._client.send(routes.ROTATE, self._secret, requests.Rotate())
        until(lambda: self._version() == last_version, f"the rotation of {self._secret} to end", pause=1.0)
        until(lambda: self._key() not in (None, before), f"the new value of {self._secret}")
        yield "rotations"

    def _key(self) -> bytes | None:
        return file_of(self._pod, self._secret, "key")

    def _version(self) -> int:
        return self._client.get(routes.GET_SECRET, self._secret, patient=True).data.version


class Keys:
    """Rotates and retires one of the store's keys. With a new peer CA, every node issues new certificates."""

    def __init__(self, cluster: SoakCluster) -> None:
        self._cluster, self._client = cluster, cluster.client(PATIENCE_SECONDS)

    def __call__(self, turn: int) -> Events:
        kind = ROTATED_KEYS[turn % len(ROTATED_KEYS)]
        before = until(lambda: self._settled_key(kind, older=0), "all nodes to list their keys")
        self._client.send(routes.CHANGE_KEY, body=requests.KeyChange(key=kind, action="rotate"))
        until(lambda: self._settled_key(kind, older=1) not in (None, before), f"a new {kind} key", pause=1.0)
        self._client.send(routes.CHANGE_KEY, body=requests.KeyChange(key=kind, action="retire"))
        until(lambda: self._settled_key(kind, older=0), f"the old {kind} key to be retired", pause=1.0)
        yield "key rotations"
        if kind == "peer-ca":
            yield from ["node certificates"] * len(self._cluster.names)

    def _settled_key(self, kind: str, older: int) -> str | None:
        """Return the ID of the active key, if all nodes use it, wait for nothing, and have this many older keys."""
        answers = self._cluster.ask(routes.KEYS, client=self._client).values()
        rings = [ring for answer in answers for ring in answer.keys if ring.kind == kind]
        settled = [ring.id for ring in rings if len(ring.older) == older and not (older and ring.waits_for)]
        return settled[0] if settled and settled.count(settled[0]) == len(self._cluster.names) else None


def elect(cluster: SoakCluster) -> Events:
    """Freeze the leader until another node leads. Killing it would reset what the run measures."""
    leader = cluster.leader(PATIENCE_SECONDS)
    cluster.node(leader).signal(signal.SIGSTOP)
    try:
        time.sleep(1.0)
        until(lambda: cluster.leader(PATIENCE_SECONDS) != leader, "another leader")
    finally:
        cluster.node(leader).signal(signal.SIGCONT)
    yield "elections"


class Snapshots:
    """Counts the snapshots that appear on one node's volume."""

    def __init__(self, cluster: SoakCluster) -> None:
        self._folder, self._known = cluster.folders.node_data(cluster.names[0]), set[str]()

    def __call__(self, _: int) -> Events:
        known, self._known = self._known, {path.name for path in self._folder.rglob("snapshot-*.rss")}
        yield from ["snapshots"] * len(self._known - known)


class Tokens:
    """Counts the renewed tokens of the long-lived pods. A pod whose new token was lost would miss its deliveries."""

    def __init__(self, pods: list[Workload]) -> None:
        self._files = [pod.token_file for pod in pods]
        self._known = self._read()

    def __call__(self, _: int) -> Events:
        known, self._known = self._known, self._read()
        yield from ["token renewals"] * len(self._known - known)

    def _read(self) -> set[str]:
        return {file.read_text() for file in self._files}
