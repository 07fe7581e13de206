"""The Helm release of one environment: its values, its keys, and which keys its processes saw."""

import enum
import itertools
import secrets
from collections import Counter
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import yaml

from ..applications.pods import Pod
from ..applications.starts import Starts
from ..healing.store import Store
from .environment import Environment, until
from .pipeline import Pipeline
from .provider import Call, Provider

SECRET: Final = "payments"
WEB_REPLICAS: Final = {"staging": 1, "production": 3}
DEPLOYMENTS: Final = ("web", "worker")
INJECTED: Final = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": SECRET, "raftsafe.io/notify": "restart"}
SHORT_FORM: Final = ":8080/checkout"
WITHOUT_HOLD: Final = (
    "http GET http://127.0.0.1:8080/checkout header=Host:shop.example header=X-Forwarded-Proto:https"
    " within=60 timeout=15"
)
"""Without a hold, `within` must cover the warm-up and a slow call."""
HELM_TIMEOUT: Final = "--timeout 15m"
"""What docs/git.md recommends."""


class Source(enum.StrEnum):
    """Where a release's key comes from."""

    PUT = "put"
    SAFESECRET = "safesecret"
    KUBERNETES = "kubernetes"
    """The chart's own Secret. The pods have no annotations, as before `safe move`."""


def verify(*, hold: bool, options: str = "") -> str:
    """Return a value for the annotation raftsafe.io/verify. The options are those of the short form."""
    if not hold:
        return WITHOUT_HOLD
    return f"{SHORT_FORM} {options}".strip()


class Release(Environment):
    def __init__(
        self, store: Store, ci: Pipeline, namespace: str, *, provider: Provider, file: Path, starts: Starts
    ) -> None:
        super().__init__(store, ci, namespace, SECRET)
        self.name = file.stem
        self.account = f"{namespace}/shop"
        self.values: dict[str, Any] = {
            "web": {"replicas": WEB_REPLICAS.get(self.name, 1)},
            "worker": {"replicas": 2},
        }
        """`upgrade` writes them to NAME.yaml."""
        self._provider = provider
        self._file = file
        self._starts = starts
        self._key_numbers = itertools.count(1)
        self.first_key = self.right_key()

    # -- keys --

    def right_key(self) -> str:
        """Return a new key, which the provider accepts from this environment only."""
        key = f"{self.name}-right-{next(self._key_numbers)}"
        self._provider.accounts[key] = self.namespace
        return key

    def wrong_key(self) -> str:
        return f"{self.name}-wrong-{next(self._key_numbers)}"

    # -- what the team does --

    def configure(self, source: Source, verify: str = "") -> None:
        """Provide the first key, and set the values for it. `verify` is the annotation of all workloads."""
        if source == Source.KUBERNETES:
            self.values["apiKey"] = self.first_key
            return
        self.values["existingSecret"] = SECRET
        self.values["podAnnotations"] = dict(INJECTED)
        if verify == WITHOUT_HOLD:
            self.values["web"]["checkWithoutHold"] = verify
        elif verify:
            self.values["podAnnotations"]["raftsafe.io/verify"] = verify
        if source == Source.PUT:
            self.put(self.first_key, f"--for {self.account}")
        else:
            self.seal(self.first_key)

    def put(self, key: str, options: str = "--canary") -> str:
        return self.ci.must(f"safe put {self.secret} {options}", stdin=key)

    def seal(self, key: str, options: str = "--canary") -> str:
        """Make this the key of the chart's SafeSecret at the next upgrade. Return what `safe seal` printed."""
        manifest = self.ci.must(f"safe seal {self.secret} --for {self.account} {options}", stdin=key)
        self.values["safeSecret"] = yaml.safe_load(manifest)["spec"]
        return manifest

    def upgrade(self, options: str = f"--wait --rollback-on-failure {HELM_TIMEOUT}") -> str:
        """Write the values to their file, and return the command that deploys them."""
        self._file.write_text(yaml.safe_dump(self.values))
        return f"helm upgrade --install shop ./chart -n {self.namespace} -f {self._file.name} {options}"

    def run_report(self) -> None:
        """Start the CronJob's Job now, and wait until its process has reported its key."""

        def started() -> int:
            return sum(start.workload == "report" for start in self._starts.all())

        before = started()
        self.kubectl("create", "job", f"report-{secrets.token_hex(3)}", "--from=cronjob/report")
        until(lambda: started() > before, "the report starts")

    # -- what the processes saw --

    def reach(self, key: str) -> Counter[str]:
        """Count, for each workload, the pods in which a process has ever started with this key."""
        return Counter(start.workload for start in set(self._starts.all()) if start.value == key)

    def calls_with(self, key: str) -> list[Call]:
        return [call for call in self._provider.calls if call.key == key]

    def jobs(self) -> list[bool]:
        """A job is a call to the provider by a worker, the report or the migration."""
        own_calls = [call for call in self._provider.calls if call.namespace == self.namespace]
        return [call.status == HTTPStatus.OK for call in own_calls if call.workload != "web"]

    def keys_seen(self, uids: set[str] | None = None) -> set[str]:
        """Return the keys with which processes have started, in all pods or in those with these UIDs."""
        return {start.value for start in self._starts.all() if uids is None or start.uid in uids}

    def pods_with(self, key: str, workload: str = "web") -> list[Pod]:
        """Return a Deployment's existing pods whose process has this key."""
        keys = self._starts.latest()
        pods = [pod for pod in self.pods.existing if pod["metadata"]["labels"]["app"] == workload]
        return [pod for pod in pods if keys.get(pod["metadata"]["uid"]) == key]

    def revisions(self) -> dict[str, int]:
        """Return the revision of each Deployment, which every rollout raises by one."""
        listed = self.store.lab.get("-n", self.namespace, "deployments")["items"]
        metadata = [deployment["metadata"] for deployment in listed]
        return {each["name"]: int(each["annotations"]["deployment.kubernetes.io/revision"]) for each in metadata}

    def wait_until_tried(self, key: str) -> None:
        until(lambda: self.reach(key)["web"], f"a web server starts with {key}")

    def have_all_started(self, key: str) -> bool:
        return all(len(self.pods_with(key, name)) >= self.values[name]["replicas"] for name in DEPLOYMENTS)

    def wait_until_all_have(self, key: str) -> None:
        """Wait until the Deployments have only their replicas, all Ready and with this key."""
        replicas = sum(self.values[name]["replicas"] for name in DEPLOYMENTS)

        def all_have() -> bool:
            holders = sum(len(self.pods_with(key, name)) for name in DEPLOYMENTS)
            return holders == replicas and self.pods.are_ready(replicas)

        until(all_have, f"all pods are Ready with {key}", seconds=300)

    def report(self) -> str:
        starts = [f"{start.workload} started with {start.value}" for start in self._starts.all()]
        return "\n".join([super().report(), *starts])
