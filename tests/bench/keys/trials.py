"""Changes the key of one Deployment, as a canary or as its twin does, and measures that without asking the store."""

import abc
import contextlib
import json
import secrets
import shutil
import time
from collections.abc import Callable, Iterator
from typing import Any, ClassVar, Final

import yaml

from ...e2e.applications.example import REQUEST_ERRORS
from ...e2e.applications.load import REQUEST_PAUSE_SECONDS, get, repeating
from ...e2e.applications.pods import Pods, is_ready
from ...e2e.applications.starts import Starts
from ...e2e.applications.workloads import PORT, Document
from ...e2e.healing.store import Store
from ...lab.host import LabError, until
from . import manifests
from .cases import Case, Key, Result
from .manifests import NEW_BUILD, OLD_BUILD, SECRET, WEB

PATIENCE_SECONDS: Final = 400
REQUEST_TIMEOUT_SECONDS: Final = 3
CRASH_SECONDS: Final = 40
"""As in server.c."""
AFTERMATH_SECONDS: Final = 3
"""Requests go on for this long after a change, because a Service drops a pod late."""


class Trial(abc.ABC):
    """A namespace with the application. `install` and `run` need a thread that has entered a machine's network."""

    side: ClassVar[str]

    def __init__(self, store: Store, case: Case, replicas: int) -> None:
        self.store, self.case, self.replicas = store, case, replicas
        self.namespace = f"{self.side}-{case}-{replicas}-{secrets.token_hex(2)}"
        self.result = Result(fewest_ready=replicas)
        self._starts = Starts(store.lab.folder / self.namespace)
        self._pods = Pods(store.lab, self.namespace, SECRET)
        self._address = ""
        self._began = 0.0
        self._last_failure_seconds = 0.0

    @property
    @abc.abstractmethod
    def has_idle_phase(self) -> bool:
        """Whether it waits for long without starting a pod, so that another trial can run meanwhile."""

    @abc.abstractmethod
    def _manifests(self, key: Key, build: str) -> list[Document]:
        """Return the object with the key, and the Deployment."""

    @abc.abstractmethod
    def _change(self, documents: list[Document]) -> None:
        """Deploy these manifests, wait for the end of the change, and record its seconds."""

    @contextlib.contextmanager
    def created(self) -> Iterator[None]:
        self._kubectl("create", "namespace", self.namespace)
        try:
            with self._pods.watched():
                yield
        finally:
            self._remove()

    def _remove(self) -> None:
        self._kubectl("delete", "namespace", self.namespace, "--wait=false")
        shutil.rmtree(self._starts.folder, ignore_errors=True)

    def install(self) -> None:
        self._apply([manifests.service(), *self._manifests(Key.OLD, OLD_BUILD)])
        self._address = self._kubectl("get", "service", WEB, "-o", "jsonpath={.spec.clusterIP}")
        self._wait_until_all_have(Key.OLD)
        self._wait("the Service responds", self._responds)

    def run(self) -> None:
        documents = self._manifests(self.case.key, NEW_BUILD if self.case == Case.IMAGE else OLD_BUILD)
        revision = self._revision()
        if self.case == Case.REVOKED:
            (self._starts.folder / f"revoked-{Key.OLD}").touch()

        self._began = time.monotonic()
        self._pods.on_change = self._count_ready
        with repeating(self._request, REQUEST_PAUSE_SECONDS), repeating(self._note_progress, 0.1):
            self._change(documents)
            time.sleep(AFTERMATH_SECONDS)
        self._pods.on_change = None

        self.result.rollouts = self._revision() - revision
        self.result.reached = len(self._starts.pods(self.case.key))
        self.result.mismatched = len(self._starts.pods(Key.OLD, NEW_BUILD))
        if self.case == Case.REVOKED:
            self.result.seconds = self._last_failure_seconds

    def _elapsed(self) -> float:
        return time.monotonic() - self._began

    def _count_ready(self) -> None:
        self.result.fewest_ready = min(self.result.fewest_ready, sum(map(is_ready, self._pods.existing)))

    def _note_progress(self) -> None:
        if self.result.first_start_seconds is None and self._starts.pods(self.case.key):
            self.result.first_start_seconds = self._elapsed()
        if self.result.all_ready_seconds is None and self._have_all(self.case.key):
            self.result.all_ready_seconds = self._elapsed()

    def _request(self) -> None:
        self.result.requests += 1
        if not self._responds():
            self.result.failed += 1
            self._last_failure_seconds = self._elapsed()

    def _responds(self) -> bool:
        try:
            get(self._address, PORT, manifests.CHECKED_PATH, timeout_seconds=REQUEST_TIMEOUT_SECONDS)
        except REQUEST_ERRORS:
            return False
        return True

    def _have_all(self, key: Key) -> bool:
        """Whether all replicas are Ready with this key. As in `kubectl rollout status`, terminating pods do not count."""
        keys = self._starts.latest()
        pods = [pod for pod in self._pods.existing if "deletionTimestamp" not in pod["metadata"]]
        holders = [pod for pod in pods if is_ready(pod) and keys.get(pod["metadata"]["uid"]) == key]
        return len(holders) == len(pods) == self.replicas

    def _wait_until_all_have(self, key: Key) -> None:
        self._wait(f"all pods are Ready with the key {key}", lambda: self._have_all(key))

    def _wait(self, what: str, condition: Callable[[], Any]) -> None:
        until(condition, f"{self.namespace}: {what}", seconds=PATIENCE_SECONDS, pause=0.1)

    def _revision(self) -> int:
        deployment = self.store.lab.get("-n", self.namespace, "deployment", WEB)
        return int(deployment["metadata"]["annotations"]["deployment.kubernetes.io/revision"])

    def _apply(self, documents: list[Document]) -> None:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
        self._kubectl("apply", "--server-side", "--validate=false", "-f", "-", stdin=listed)

    def _kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.store.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def report(self) -> str:
        """For whoever has only the output of a failed run."""
        started = {each.uid: f"build {each.workload} with the key {each.value}" for each in self._starts.all()}
        history = self._pods.history.copy()
        return "\n".join(f"{line}; started: {started.get(uid, 'nothing')}" for (uid, *_), line in history.items())


class Canary(Trial):
    """The key is in a SafeSecret, and `safe rollout status --wait` follows it."""

    side = "ours"

    @property
    def has_idle_phase(self) -> bool:
        return self.case not in (Case.UNWATCHED, Case.REVOKED)

    @property
    def _secret(self) -> str:
        return f"{self.namespace}/{SECRET}"

    def _manifests(self, key: Key, build: str) -> list[Document]:
        options = ("--field", manifests.FIELD, "--for", "default", "--timeout", "120")
        sealed = self.store.safe("seal", self._secret, *options, stdin=key)
        if sealed.returncode:
            raise LabError(f"safe seal: {sealed.stderr}")
        verify_options = "watch=0" if self.case == Case.UNWATCHED else ""
        return [yaml.safe_load(sealed.stdout), manifests.moved(self.replicas, build, self._starts, verify_options)]

    def _change(self, documents: list[Document]) -> None:
        self._apply(documents)
        status = self.store.safe("rollout", "status", self._secret, "--wait", "--timeout", str(PATIENCE_SECONDS))
        if status.returncode not in (0, 1):
            raise LabError(f"{self.namespace}: the canary has not ended: {status.stdout}{status.stderr}")
        if status.returncode == 0:
            self._wait_until_all_have(self.case.key)
        self.result.seconds = self._elapsed()

        verdict = self.store.ask("get", self._secret, "--timeout", "120").get("verdict", {})
        self.result.outcome = verdict.get("outcome", "")
        if status.returncode == 1:
            self._wait_until_all_have(Key.OLD)

    def _remove(self) -> None:
        # The store refuses to purge a secret while its SafeSecret exists.
        self._kubectl("delete", "deployments,safesecrets", "--all")
        super()._remove()
        self.store.safe("purge", self._secret, "--yes")

    def report(self) -> str:
        status = self.store.safe("rollout", "status", self._secret)
        return f"{status.stdout}{status.stderr}{super().report()}"


class Twin(Trial):
    """The key is in a Kubernetes Secret. Nothing undoes a bad one, so that is measured until its failure has shown."""

    side = "twin"

    @property
    def has_idle_phase(self) -> bool:
        return self.case.key != Key.RIGHT

    def _manifests(self, key: Key, build: str) -> list[Document]:
        return [manifests.secret(key), manifests.twin(self.replicas, build, self._starts)]

    def _change(self, documents: list[Document]) -> None:
        self._apply(documents)
        if self.case != Case.IMAGE:  # a new image restarts it already
            self._kubectl("rollout", "restart", f"deployment/{WEB}")
        if self.case == Case.WRONG:
            self._wait("a pod starts with the key", lambda: self._starts.pods(Key.WRONG))
            time.sleep(manifests.WITHIN_SECONDS)
            return
        self._wait_until_all_have(self.case.key)
        if self.case == Case.CRASH:
            time.sleep(CRASH_SECONDS)
        else:
            self.result.seconds = self._elapsed()
