"""A namespace with the workloads of one row, and the measurement of what happens to them."""

import contextlib
import json
import secrets
import shutil
from collections.abc import Callable, Iterator
from typing import Any, Final

from ....lab.host import LabError, until
from ...healing.store import Store
from ..example import REQUEST_ERRORS
from ..load import REQUEST_PAUSE_SECONDS, get, repeating
from ..pods import Pod, Pods, is_ready
from ..starts import Starts
from ..workloads import PORT, Document
from . import manifests
from .manifests import WEB, Kind
from .rows import Event, Result, Row, Value

REQUEST_TIMEOUT_SECONDS: Final = 3


class Scene:
    """Its methods run in a thread that has entered a machine's network."""

    def __init__(self, store: Store, row: Row, prefix: str, patience_seconds: float) -> None:
        self.store, self.row, self.patience_seconds = store, row, patience_seconds
        self.namespace = f"{prefix}-{row.name}-{secrets.token_hex(2)}"
        self.sizes = row.sizes
        self.starts = Starts(store.lab.folder / self.namespace)
        self.pods = Pods(store.lab, self.namespace, manifests.SECRET, selector="row")
        self._address = ""

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.store.lab.kubectl("-n", self.namespace, *arguments, stdin=stdin)

    def wait(self, what: str, condition: Callable[[], Any], pause: float = 0.5) -> Any:
        return until(condition, what, seconds=self.patience_seconds, pause=pause)

    @contextlib.contextmanager
    def created(self) -> Iterator[None]:
        self.kubectl("create", "namespace", self.namespace)
        try:
            with self.pods.watched():
                yield
        finally:
            self.kubectl("delete", "namespace", self.namespace, "--wait=false")
            shutil.rmtree(self.starts.folder, ignore_errors=True)

    def install(self, annotations: Document) -> None:
        """Create the workloads, and wait until they serve with the old value."""
        machines = [each.name for each in self.store.lab.machines]
        documents = [manifests.service()]
        for name, size in self.sizes.items():
            pod = manifests.template(name, self.namespace, self.starts, annotations)
            kind = self.row.kind if name == WEB else Kind.ROLLING
            documents.append(manifests.workload(name, kind, size, pod, machines))
        if self.row.event == Event.BUDGET_OF_NONE:
            documents.append(manifests.budget(self.row.replicas))
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
        self.kubectl("create", "--validate=false", "-f", "-", stdin=listed)
        self._address = self.kubectl("get", "service", WEB, "-o", "jsonpath={.spec.clusterIP}")
        self.wait_until_all_have(Value.OLD)
        self.wait("the Service responds", self._responds)

    def wait_until_all_have(self, value: Value) -> None:
        def all_have() -> bool:
            latest = self.starts.latest()
            values = {latest.get(pod["metadata"]["uid"]) for pod in self.pods.existing}
            return self.pods.are_ready(sum(self.sizes.values())) and values == {value}

        self.wait(f"all pods are Ready with the value {value}", all_have)

    def holders(self, workload: str = WEB) -> list[Pod]:
        """Return the pods that have started with the row's value, and are not terminating."""
        uids = self.starts.pods(self.row.value, workload)
        found = (pod for pod in self.pods.existing if pod["metadata"]["uid"] in uids)
        return [pod for pod in found if "deletionTimestamp" not in pod["metadata"]]

    @contextlib.contextmanager
    def measured(self) -> Iterator[Result]:
        """Send requests and follow the pods during the block. The result is complete after it."""
        result, starts_before = Result(fewest_ready=self.row.replicas), self.pods.starts

        def count_pods() -> None:
            ready = sum(is_ready(pod) for pod in self.pods.existing if pod["metadata"]["labels"]["app"] == WEB)
            result.fewest_ready = min(result.fewest_ready, ready)
            result.most_at_once = max(result.most_at_once, *(len(self.holders(name)) for name in self.sizes))

        def request() -> None:
            result.requests += 1
            result.failed += not self._responds()

        self.pods.on_change = count_pods
        with repeating(request, REQUEST_PAUSE_SECONDS):
            yield result
        self.pods.on_change = None
        result.reached = {name: len(self.starts.pods(self.row.value, name)) for name in self.sizes}
        result.new_pods = self.pods.starts - starts_before

    def _responds(self) -> bool:
        try:
            get(self._address, PORT, timeout_seconds=REQUEST_TIMEOUT_SECONDS)
        except REQUEST_ERRORS:
            return False
        return True

    def report(self) -> str:
        """For whoever has only the output of a failed run."""
        values = self.starts.latest()
        history = [f"{line}; value: {values.get(uid, 'none')}" for (uid, *_), line in self.pods.history.copy().items()]
        try:
            events = self.kubectl("events").splitlines()
            ours = [
                line for line in events if not any(f" {word} " in line for word in ("Pulled", "Created", "Started"))
            ]
            return "\n".join([*history, self.kubectl("get", "pods", "-o", "wide"), *(line[:300] for line in ours)])
        except LabError as error:
            return str(error)
