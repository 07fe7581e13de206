"""The cases of the matrix. Each has its own secret and workloads, and checks only what a user sees."""

import abc
import re
import secrets
import threading
from collections.abc import Callable
from typing import Any, ClassVar, Final

from ...lab.host import LabError, until
from ..healing.store import Store
from . import workloads
from .example import REQUEST_ERRORS
from .load import get
from .pods import Pod, is_ready
from .starts import Starts
from .workloads import AT_ONCE, LATE, NEVER_READY, RESTARTED_WAYS, Program, Way

NAMESPACE: Final = "matrix"
OLD_TOKEN: Final = "good-1"
NEW_TOKEN: Final = "good-2"


class Shared:
    """What the cases share. One poll serves them all, because a poll for each would overload a small host."""

    def __init__(self, store: Store, patience_seconds: float) -> None:
        self.store, self.patience_seconds = store, patience_seconds
        self.secrets: dict[str, Any] = {}
        self.pods: list[Pod] = []
        self.starts = Starts(store.lab.folder / f"{NAMESPACE}-{secrets.token_hex(2)}")
        self._commands = threading.Semaphore(2)

    def poll(self) -> None:
        self.pods = self.store.lab.get("-n", NAMESPACE, "pods")["items"]
        listed = self.store.ask("list", "-n", NAMESPACE, "--timeout", "120")
        self.secrets = {secret["name"]: secret for secret in listed["secrets"]}

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return self.store.lab.kubectl("-n", NAMESPACE, *arguments, stdin=stdin)

    def safe(self, *arguments: str, stdin: str = "", code: int | None = 0) -> str:
        """Return all that the command prints, on one line. Raises LabError for another exit code than `code`."""
        with self._commands:
            done = self.store.safe(*arguments, "--timeout", "120", stdin=stdin)
        text = " ".join((done.stdout + done.stderr).split())
        require(code in (None, done.returncode), f"safe {' '.join(arguments)}: exit code {done.returncode}: {text}")
        return text


def require(condition: object, problem: str) -> None:
    if not condition:
        raise LabError(problem)


class Case(abc.ABC):
    group: ClassVar[str]

    def __init__(self, shared: Shared, label: str, way: Way, program: Program, **spec: Any) -> None:
        self.shared, self.way, self.program = shared, way, program
        label = label.lower().replace(" ", "-")
        self.name = f"{self.group}-{label}"
        self.secret = f"{NAMESPACE}/{label}-token"
        self.manifests = workloads.consumers(self.name, f"{label}-token", way, program, shared.starts, **spec)
        self.outcome = ""
        self.problem = ""
        self._version_before = 0
        """The version before the last put. It is not 1 in a store that has had this name before."""

    @abc.abstractmethod
    def run(self) -> str:
        """Change the secret, and return the outcome. Raises LabError if that is wrong."""

    def declaration(self) -> dict[str, Any]:
        return {"fields": {"value": self.program.value_format.format(OLD_TOKEN)}, "for": [f"{NAMESPACE}/{self.name}"]}

    def put(self, token: str, *options: str) -> str:
        self._version_before = self.shared.secrets[self.secret]["version"]
        return self.shared.safe("put", self.secret, *options, stdin=self.program.value_format.format(token))

    def wait(self, what: str, condition: Callable[[], Any], pause: float = 2) -> Any:
        return until(condition, what, seconds=self.shared.patience_seconds, pause=pause)

    def wait_for_verdict(self) -> Any:
        """Return the secret once its canary has ended, or is blocked."""

        def ended() -> Any:
            secret = self.shared.secrets[self.secret]
            canary = secret["canary"] or {}
            is_advancing = canary.get("state") == "running" and not canary["is_blocked"]
            return secret["version"] > self._version_before and not is_advancing and secret

        return self.wait("the canary ends", ended)

    def pods(self) -> list[Pod]:
        return [pod for pod in self.shared.pods if pod["metadata"]["labels"].get("case") == self.name]

    def wait_until_serving(self, token: str) -> None:
        """Wait until every workload has pods, all are Ready, and the program presents this token to the backend."""

        def is_serving() -> bool:
            pods = self.pods()
            names = {pod["metadata"]["labels"]["app"] for pod in pods}
            if names != {each["metadata"]["name"] for each in self.manifests} or not all(map(is_ready, pods)):
                return False
            addresses = [pod["status"]["podIP"] for pod in pods if pod["metadata"]["labels"]["app"] == self.name]
            try:
                return all(get(address, workloads.PORT).decode() == token for address in addresses)
            except REQUEST_ERRORS as error:
                raise LabError(str(error)) from None

        self.wait(f"all pods are Ready with {token}", is_serving)


class WrongValue(Case):
    """It is undone wherever Kubernetes shows the failure in time. Otherwise, the user must be warned.

    If the pods only get the file, nothing can prove the value, and so its canary waits for a user.
    Of two pods that are restarted for a new value, only one starts with it.
    """

    group = "wrong"

    def __init__(self, shared: Shared, way: Way, program: Program) -> None:
        spec = {"replicas": 2} if way in RESTARTED_WAYS else {}
        super().__init__(shared, f"{way.name}-{program.failure}", way, program, **spec)

    def run(self) -> str:
        advice = self.put(self.program.wrong_token, "--canary")
        secret = self.wait_for_verdict()
        # A busy store makes the plan after the put has ended, and so the warning comes from the command that it names.
        require(f"safe rollout status {self.secret}" in advice, f"the put names no command: {advice}")
        advice += " " + self.shared.safe("rollout", "status", self.secret, code=None)
        if self.way == Way.FILE:
            return self._undo_blocked(secret, advice)
        if canary := secret["canary"]:
            require(canary["state"] == "undone", f"it is blocked: {canary}")
            require(f"{NAMESPACE}/{self.name}" in canary["why"], f"undone for another reason: {canary['why']}")
            self.wait_until_serving(OLD_TOKEN)
            require("undone" in self.shared.safe("rollout", "status", self.secret, code=1), "the undo is not shown")
            if self.way not in RESTARTED_WAYS:
                return "undone"
            count = len(self.shared.starts.pods(self.program.value_format.format(self.program.wrong_token), self.name))
            require(count == 1, f"{count} pods started with the wrong value")
            return "undone after one pod"
        never_loads = self.way == Way.JOB
        looks_healthy = self.way in (Way.SIGNAL, Way.HTTP) and self.program not in (AT_ONCE, NEVER_READY)
        require(never_loads or looks_healthy, f"it was not undone; safe said: {advice}")
        require(secret["untried"] == never_loads, f"untried is {secret['untried']}")
        cause = "Job" if never_loads else "raftsafe.io/verify"
        require(self.name in advice and cause in advice, f"there is no warning: {advice}")
        return "warned"

    def _undo_blocked(self, secret: Any, advice: str) -> str:
        require((secret["canary"] or {}).get("is_blocked"), f"it is not blocked: {secret}")
        require(self.name in advice and "raftsafe.io/notify" in advice, f"there is no warning: {advice}")
        self.shared.safe("rollout", "status", self.secret, code=3)
        self.shared.safe("rollout", "undo", self.secret)
        self.wait_until_serving(OLD_TOKEN)
        return "blocked, and warned"


class GoodValue(Case):
    """It passes, although its pods are drained, scaled or redeployed during the canary."""

    group = "good"

    def __init__(self, shared: Shared, number: int, way: Way, program: Program, disturbance: str) -> None:
        super().__init__(shared, f"{number:02}-{way.name}-{disturbance}", way, program)
        self.disturbance = disturbance
        self.manifests[1]["spec"]["replicas"] = 2 if disturbance in ("drained", "scaled down") else 1

    def run(self) -> str:
        old_pods = {pod["metadata"]["uid"] for pod in self.pods()}
        self.put(NEW_TOKEN, "--canary")
        if self.way in (Way.SIGNAL, Way.HTTP):
            pod = self.pods()[0]
        else:
            pod = self.wait("a pod starts with the value", lambda: self._new_pod(old_pods))
        self._disturb(pod)
        canary = self.shared.store.ask("get", self.secret, "--timeout", "120")["canary"]
        require(canary, f"the canary ended before the pods were {self.disturbance}")
        secret = self.wait_for_verdict()
        require(secret.get("verdict", {}).get("outcome") == "passed", f"it did not pass: {secret}")
        self.wait_until_serving(NEW_TOKEN)
        if self.way not in RESTARTED_WAYS:  # without `verify`, nothing shows that a reload has worked
            status = self.shared.safe("rollout", "status", self.secret, "--wait", code=3)
            require("untried: " in status, status)
            return "passed"
        status = self.shared.safe("rollout", "status", self.secret, "--wait")
        require("safe rollback" not in status, status)
        return "passed"

    def _new_pod(self, old_pods: set[str]) -> Pod | None:
        return next((pod for pod in self.pods() if pod["metadata"]["uid"] not in old_pods and is_ready(pod)), None)

    def _disturb(self, pod: Pod) -> None:
        workload, kubectl = f"{self.manifests[1]['kind']}/{self.name}", self.shared.kubectl
        if self.disturbance == "drained":
            machine, selector = pod["spec"]["nodeName"], f"--pod-selector=case={self.name}"
            try:
                kubectl("drain", machine, selector, "--delete-emptydir-data", "--skip-wait-for-delete-timeout=1")
            finally:
                kubectl("uncordon", machine)
        elif self.disturbance == "redeployed":
            kubectl("set", "env", workload, "RELEASE=2")
        else:
            kubectl("scale", workload, f"--replicas={2 if self.disturbance == 'scaled up' else 1}")


class LateFailure(Case):
    """Without a canary, the only pod is replaced by one that exits late. The printed command must repair that."""

    group = "late"

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared, "failure", Way.VARIABLE, LATE, strategy={"type": "Recreate"})

    def run(self) -> str:
        self.put(self.program.wrong_token)
        command = re.compile(f"`safe (rollback {self.secret} .*?)`")
        events = ("get", "events", "--field-selector=reason=NewVersionCrashes")
        printed = self.wait("an Event names it", lambda: command.search(self.shared.kubectl(*events)), pause=15)
        for text in (self.shared.safe("rollout", "status", self.secret), self.shared.safe("doctor", code=None)):
            require(printed[0] in text, f"{printed[0]} is missing in: {text}")
        self.shared.safe(*printed[1].split())
        self.wait_until_serving(OLD_TOKEN)
        status = self.shared.safe("rollout", "status", self.secret, "--wait")
        require("safe rollback" not in status, status)
        return "named, and repaired by the printed command"
