"""Changes the value of a row: as a canary, or for the twin by changing its Secret and restarting its workloads."""

import json
import time
from typing import Final

from ....lab.host import LabError
from ...healing.store import NAMESPACE, Store
from ..cases import require
from ..load import say
from ..pods import Pod, is_ready
from .manifests import FIELD, MOVED, SECRET, WEB
from .rows import KILLS, Event, Result, Row, Value, violations
from .scene import Scene

STALLED_SECONDS: Final = 15
"""A twin's update is over when no pod has started with the value for this long, and all that did have failed."""
LATE_SECONDS: Final = 40
"""As in server.c. Before that, a pod that is not Ready is still starting."""


class Canary:
    def __init__(self, store: Store, row: Row, patience_seconds: float) -> None:
        self._store, self._row = store, row
        self._scene = Scene(store, row, "first", patience_seconds)
        self._secret = f"{self._scene.namespace}/{SECRET}"

    def run(self) -> tuple[Result, list[str]]:
        """Return the measurements, and how they break the rule. Raises LabError if the canary ends wrongly."""
        with self._scene.created():
            try:
                self._write(Value.OLD, "--for", f"{self._scene.namespace}/default")
                self._scene.install(MOVED)
                result = self._change()
                if problems := list(violations(self._row, result)):
                    self._explain()
            except LabError:
                self._explain()
                raise
            finally:
                self._store.safe("purge", self._secret, "--yes")
        return result, problems

    def _change(self) -> Result:
        scene, row = self._scene, self._row
        self._safe("rollout", "status", self._secret, "--wait", "--timeout", "120")
        victims = self._victims()
        with scene.measured() as result:
            self._write(row.value, "--canary")
            self._disturb(victims)
            status = self._store.safe("rollout", "status", self._secret, "--wait", "--timeout", "900")
            said = status.stdout + status.stderr
            require(status.returncode == (row.value != Value.RIGHT), f"exit code {status.returncode}: {said}")
            scene.wait_until_all_have(Value.RIGHT if row.value == Value.RIGHT else Value.OLD)
            ended = time.time()
        secret = self._store.ask("get", self._secret, "--timeout", "120")
        versions = self._store.ask("history", self._secret, "--timeout", "120")["versions"]
        *later, written, _ = (version["created_ms"] / 1000 for version in versions)
        verdict = secret.get("verdict", {})
        if row.value == Value.RIGHT:
            require(verdict.get("outcome") == "passed", f"it did not pass: {said}")
        else:
            is_blamed = verdict.get("pod", "").startswith(f"{scene.namespace}/{WEB}")
            require(later and is_blamed, f"not undone by {WEB}: {said}")
        result.seconds = (later[-1] if later else ended) - written
        return result

    def _victims(self) -> list[Pod]:
        """Return the pods whose process the row kills."""
        if self._row.event == Event.LEADER_KILLED:
            return [self._store.pod(self._store.member("leader"))]
        if self._row.event == Event.CONTROL_KILLED:
            return self._store.lab.get("-n", NAMESPACE, "pods", "-l", "app.kubernetes.io/component=control")["items"]
        return []

    def _disturb(self, victims: list[Pod]) -> None:
        scene, event = self._scene, self._row.event
        if event in KILLS:
            scene.wait("a pod is being replaced", lambda: not scene.pods.are_ready(self._row.replicas), pause=0.05)
            for pod in victims:
                container = pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
                machine = self._store.lab[pod["spec"]["nodeName"]]
                machine.inside.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal", "KILL", container)
        elif event == Event.SCALED:
            self._first_holder()
            scene.sizes[WEB] += 2
            scene.kubectl("scale", "deployment", WEB, f"--replicas={scene.sizes[WEB]}")
        elif event == Event.DEPLOYED:
            self._first_holder()
            scene.kubectl("set", "env", f"deployment/{WEB}", "RELEASE=2")
        elif event == Event.DRAINED:
            machine = self._first_holder()["spec"]["nodeName"]
            try:
                scene.kubectl("drain", machine, f"--pod-selector=row={scene.namespace}", "--delete-emptydir-data")
            finally:
                scene.kubectl("uncordon", machine)

    def _first_holder(self) -> Pod:
        return self._scene.wait("a pod is Ready with the value", lambda: [*filter(is_ready, self._scene.holders())])[0]

    def _write(self, value: Value, *options: str) -> str:
        return self._safe("put", self._secret, "--field", FIELD, "--timeout", "120", *options, stdin=value)

    def _safe(self, *arguments: str, stdin: str = "") -> str:
        done = self._store.safe(*arguments, stdin=stdin)
        require(not done.returncode, f"safe {' '.join(arguments)}: {done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def _explain(self) -> None:
        status = self._store.safe("rollout", "status", self._secret)
        say(f"{self._scene.namespace}:\n{status.stdout}{status.stderr}{self._scene.report()}")


def twin(store: Store, row: Row, patience_seconds: float) -> Result:
    """Nothing undoes the twin's value, so it is measured until its update has ended or stalled."""
    scene = Scene(store, row, "twin", patience_seconds)
    reached, reached_at = 0, time.monotonic()
    quiet_seconds = STALLED_SECONDS + (0 if row.value == Value.EXITS else LATE_SECONDS)

    def is_over() -> bool:
        nonlocal reached, reached_at
        if (count := len(scene.starts.pods(row.value))) != reached:
            reached, reached_at = count, time.monotonic()
        holders = scene.holders()
        return bool(holders) and not any(map(is_ready, holders)) and time.monotonic() - reached_at > quiet_seconds

    with scene.created():
        scene.kubectl("create", "secret", "generic", SECRET, f"--from-literal={FIELD}={Value.OLD}")
        scene.install({})
        with scene.measured() as result:
            scene.kubectl("patch", "secret", SECRET, "-p", json.dumps({"stringData": {FIELD: row.value}}))
            scene.kubectl("rollout", "restart", "deployments,statefulsets,daemonsets")
            scene.wait("the twin's update ends or stalls", is_over)
    return result
