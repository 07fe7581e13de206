"""An installed store with a running pod, and what a user can see of it.

These tests do not cover the loss of the namespace or of all machines, zonal, restored or resized volumes, a change of
the API server's address, or the expiry of the cluster's own certificates.
"""

import functools
import itertools
import json
import re
import shutil
import subprocess
from collections.abc import Iterator

from raftsafe.control.injector.pods import FILES_DIRECTORY, VOLUME

from ... import waiting
from ..integrations.programs import PATIENCE, shell
from .host import MEMBERS, Host
from .kubelet import Kubelet
from .plane import Plane
from .pod import Document

MINUTE, HOUR, DAY = 60, 3600, 86400
MONTH = 365 * DAY // 12
PODS = "/api/v1/namespaces/shop/pods"
SAFE_SECRETS = "/apis/raftsafe.io/v1alpha1/namespaces/shop/safesecrets"
RUNNING = "running"
"""The pod that exists before each event."""
until = functools.partial(waiting.until, seconds=PATIENCE, pause=0.5)


class Cluster:
    def __init__(self, host: Host, plane: Plane, kubelet: Kubelet) -> None:
        self.host, self.plane, self.kubelet = host, plane, kubelet
        self._numbers = itertools.count()

    # What an administrator does.
    def type(self, script: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
        return shell(script, self.plane.folder, check=check, KUBECONFIG=self.plane.kubeconfig)

    def retype(self, script: str) -> str:
        """Types a command until it succeeds, and returns its output."""
        return until(lambda: self.type(script), script, ignore=AssertionError).stdout

    def inside(self, script: str) -> str:
        """The same in a member's container, whose clock it has. Returns the output."""

        def attempt() -> subprocess.CompletedProcess[str]:
            (member,) = self.kubelet.pods(MEMBERS[0])
            socket = member.volume("run") / "admin/admin.sock"
            # With a trap, bash does not exec its last command, so libfaketime removes its files from /dev/shm.
            trapped = f"trap : EXIT\n{script}"
            return shell(trapped, self.plane.folder, **self.host.environment(), SAFE_ADMIN_SOCKET=socket)

        return until(attempt, script, ignore=(AssertionError, ValueError)).stdout

    def install(self) -> None:
        self.type("safe install | kubectl apply -f -; kubectl create ns shop; kubectl -n shop create sa web")
        self.wait_ready()
        self.create_pod(RUNNING)
        self.deliver(self.retype)

    def install_again(self, ago: int) -> None:
        """Replaces the store with one that is created this many seconds in the past. The clock stays there."""
        with self.kubelet.powered_off():
            self.type("""kubectl -n raftsafe delete --ignore-not-found secret/raftsafe-{identity,webhook} \
                configmap/raftsafe-identity lease/safe-control; kubectl -n shop delete configmap raftsafe-ca""")
            for member in MEMBERS:
                shutil.rmtree(self.host.disk / f"data-{member}")
            self.host.set_clock(ago)
        self.wait_ready()
        self.deliver(self.inside)

    def create_pod(self, name: str) -> None:
        """Creates a moved pod, and tries again if that is denied, as a workload's controller does."""
        notes = {"raftsafe.io/inject": "true", "raftsafe.io/secrets": "db"}
        spec = {"serviceAccountName": "web", "containers": [{"name": "app", "image": "app:1"}]}
        pod = {"metadata": {"name": name, "annotations": notes}, "spec": spec}
        until(lambda: self.plane.create(PODS, **pod), f"{name} is admitted", ignore=AssertionError, pause=1)

    def get(self, path: str) -> Document | None:
        response = self.plane.http.get(path)
        return None if response.status_code == 404 else response.raise_for_status().json()

    # What a user sees.
    def wait_ready(self) -> None:
        def ready() -> bool:
            return [pod.ready for pod in self.kubelet.pods("safe-")] == [True] * (len(MEMBERS) + 2)

        until(ready, self.logs)

    def reads(self, pod: str, file: str = "db") -> str | None:
        files = [each.volume(VOLUME) / FILES_DIRECTORY / file for each in self.kubelet.pods(pod)]
        return next((each.read_text() for each in files if each.exists()), None)

    def gets(self, pod: str, value: str, file: str = "db") -> None:
        until(lambda: self.reads(pod, file) == value, lambda: f"{pod} gets {value}\n{self.logs()}", ignore=OSError)

    def deliver(self, type_) -> str:
        value = f"value-{next(self._numbers)}"
        type_(f"printf {value} | safe put shop/db --for shop/web")
        self.gets(RUNNING, value)
        return value

    def works(self) -> None:
        """A running pod gets a change, a new pod is admitted and gets its files, and a new SafeSecret is applied.

        In the end, `safe doctor` finds no failure, and no container has logged an internal error.
        """
        self.starts_a_pod(self.deliver(self.retype))
        name = f"generated-{next(self._numbers)}"
        resource = {"apiVersion": "raftsafe.io/v1alpha1", "kind": "SafeSecret", "metadata": {"name": name}}
        self.plane.create(SAFE_SECRETS, **resource, spec={"generate": {"key": "bytes:32"}})
        until(lambda: self.is_applied(name), self.logs)
        self._delete(f"{SAFE_SECRETS}/{name}")
        until(lambda: not self.findings("FAIL"), lambda: self.findings("FAIL"), pause=2)
        errors = [line for line in self._log_lines() if "internal error" in line or "Traceback" in line]
        assert not errors

    def starts_a_pod(self, value: str) -> None:
        """A new pod is admitted, and gets this value."""
        name = f"new-{next(self._numbers)}"
        self.create_pod(name)
        self.gets(name, value)
        self._delete(f"{PODS}/{name}")

    def _delete(self, path: str) -> None:
        self.plane.http.delete(path).raise_for_status()
        until(lambda: not self.get(path), f"{path} is gone")

    def is_applied(self, name: str) -> bool:
        conditions = self.get(f"{SAFE_SECRETS}/{name}").get("status", {}).get("conditions", ())
        return any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)

    def findings(self, *levels: str) -> list[Document]:
        done = self.type("safe doctor --json", check=False)
        assert done.stdout, done.stderr
        return [each for each in json.loads(done.stdout)["checks"] if each["level"] in levels]

    def doctor_names_first(self, check: str, cause: str) -> str:
        """Returns the remedy of that finding."""

        def first() -> Document | None:
            found = self.findings("FAIL", "warn")[:1]
            return next((each for each in found if each["check"] == check and cause in each["what"]), None)

        return until(first, lambda: self.findings("FAIL", "warn"), pause=2)["remedy"]

    def containers(self) -> dict[str, int]:
        """How often each pod's containers have crashed, by UID. It changes if anything is restarted."""
        return {pod.uid: pod.crashes.total() for pod in self.kubelet.pods()}

    def _log_lines(self, last: int = 0) -> Iterator[str]:
        """The containers' logs without audit events, or the `last` lines of each."""
        for log in (each for pod in self.kubelet.pods() for each in self.host.disk.glob(pod.log("*").name)):
            lines = [line for line in log.read_text().splitlines() if not line.startswith("{")]
            yield from (f"{log.stem}: {line}" for line in lines[-last:])

    def logs(self) -> str:
        return "\n".join(self._log_lines(last=4))


def commands(remedy: str) -> list[str]:
    """The commands that a remedy prints."""
    return re.findall("`([^`]+)`", remedy)
