"""The Helm release of one environment: its values, its keys, and which keys its processes saw."""

import enum
import itertools
import secrets
from collections import Counter
from concurrent.futures import Future
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import yaml

from ..applications.pods import Pod, is_ready
from ..applications.starts import Start, Starts
from ..healing.store import Store
from . import recipe
from .environment import Environment, until
from .pipeline import Pipeline, Step
from .provider import Call, Provider, without_random_end

SECRET: Final = "payments"
DEPLOYMENTS: Final = ("web", "worker")
INJECTED: Final = {"raftsafe.io/inject": "true", "raftsafe.io/replace-secrets": SECRET}
RESTARTED: Final = INJECTED | {"raftsafe.io/notify": "restart"}
"""The annotations of a pod without `verify`."""
VERIFY: Final = "raftsafe.io/verify"
CHECK: Final = ":8080/checkout"
QUICK_CHECK: Final = f"{CHECK} watch=0"
"""For the tests that are not about the watch."""


class Source(enum.StrEnum):
    """Where a release's key comes from."""

    PUT = "put"
    SAFESECRET = "safesecret"
    """The chart has the SafeSecret of docs/git.md."""
    KUBERNETES = "kubernetes"
    """The chart's own Secret. The pods have no annotations, as before `safe move`."""


class Release(Environment):
    def __init__(
        self, store: Store, ci: Pipeline, namespace: str, *, provider: Provider, file: Path, starts: Starts
    ) -> None:
        super().__init__(store, ci, namespace, SECRET)
        self.name = file.stem
        self.account = f"{namespace}/shop"
        self.values: dict[str, Any] = {
            "web": {"replicas": 1},
            "worker": {"replicas": 1},
            "podAnnotations": INJECTED | {VERIFY: QUICK_CHECK},
            "existingSecret": SECRET,
        }
        """`upgrade` writes them to NAME.yaml."""
        self._provider = provider
        self._file = file
        self._starts = starts
        self._key_numbers = itertools.count(1)
        self.first_key = self.right_key()
        self.key = self.first_key
        """The last key that has reached all pods."""

    # -- keys --

    def right_key(self) -> str:
        """Return a new key, which the provider accepts from this environment only."""
        key = self._new_key("right")
        self._provider.accounts[key] = self.namespace
        return key

    def wrong_key(self) -> str:
        return self._new_key("wrong")

    def _new_key(self, kind: str) -> str:
        """Both halves are new, because a test keeps them in two secrets."""
        number = next(self._key_numbers)
        return f"{self.name}{number}-{kind}{number}"

    # -- what the team does --

    def set_check(self, check: str) -> None:
        self.values["podAnnotations"][VERIFY] = check

    def keep_only_worker(self) -> None:
        """Make it a chart with only a worker, which is protected as docs/canary.md says."""
        self.values["web"]["replicas"] = 0
        self.values["worker"]["checksKey"] = True
        self.values["migration"] = {"enabled": False}
        self.values["report"] = {"enabled": False}
        self.set_check("container check-key watch=0")

    @property
    def has_web(self) -> bool:
        return bool(self.values["web"]["replicas"])

    def provide_first_key(self, source: Source) -> None:
        match source:
            case Source.KUBERNETES:
                self.values |= {"apiKey": self.first_key, "existingSecret": "", "podAnnotations": {}}
            case Source.PUT:
                self.ci.must(f"safe put {self.secret} --for {self.account}", stdin=self.first_key)
            case Source.SAFESECRET:
                self.add_safesecret(SECRET)
                self.seal(self.first_key)

    def add_safesecret(self, name: str) -> None:
        migration = self.values.setdefault("migration", {})
        migration["preInstall"] = True
        template = recipe.template(name, has_migration=migration.get("enabled", True))
        (self._file.parent / f"chart/templates/safesecret-{name}.yaml").write_text(template)

    def install(self, source: Source = Source.PUT) -> None:
        self.provide_first_key(source)
        self.start()

    def start(self) -> None:
        """Deploy the chart for the first time, and start the requests."""
        self.ci.must(self.upgrade())
        self.wait_until_all_have(self.key)
        if self.has_web:
            self.send_requests()

    def start_put(self, key: str, options: str = "") -> Future[Step]:
        return self.ci.start(f"safe put {self.secret} {options}", stdin=key)

    def put(self, key: str, options: str = "") -> Step:
        return self.start_put(key, options).result()

    def seal(self, value: str, field: str = "value", name: str = SECRET) -> None:
        """Make this the value of a field in one of the chart's SafeSecrets, at the next upgrade."""
        manifest = self.ci.must(f"safe seal {self.namespace}/{name} --field {field}", stdin=value)
        sealed = self.values.setdefault("sealed", {}).setdefault(name, {})
        sealed |= yaml.safe_load(manifest)["spec"]["sealed"]

    def upgrade(self, options: str = recipe.HELM_OPTIONS) -> str:
        """Write the values to their file, and return the command that deploys them."""
        self._file.write_text(yaml.safe_dump(self.values))
        return f"helm upgrade --install shop ./chart -n {self.namespace} -f {self._file.name} {options}"

    def deploy(self) -> Step:
        """Run the whole pipeline of docs/git.md."""
        return self.ci.run(self.upgrade())

    def scale_up(self, workload: str) -> None:
        """Add a replica, and wait until it is Ready with the key that the other pods have."""

        def ready() -> set[str]:
            return {pod["metadata"]["uid"] for pod in self.pods_with(self.key, workload) if is_ready(pod)}

        before = ready()
        self.values[workload]["replicas"] += 1
        replicas = self.values[workload]["replicas"]
        self.ci.must(f"kubectl -n {self.namespace} scale deployment/{workload} --replicas {replicas}")
        until(lambda: ready() - before, f"the new pod of {workload} is Ready", seconds=180)

    def run_report(self) -> None:
        """Start the CronJob's Job now, and wait until its process has reported its key."""

        def started() -> int:
            return sum(start.workload == "report" for start in self._starts.all())

        before = started()
        self.kubectl("create", "job", f"report-{secrets.token_hex(3)}", "--from=cronjob/report")
        until(lambda: started() > before, "the report starts")

    # -- what the processes saw --

    def _all_starts(self) -> list[Start]:
        return [start._replace(value=without_random_end(start.value)) for start in self._starts.all()]

    def reach(self, key: str) -> Counter[str]:
        """Count, for each workload, the pods in which a process has ever started with this key."""
        return Counter(start.workload for start in set(self._all_starts()) if start.value == key)

    def calls_with(self, key: str) -> list[Call]:
        return [call for call in self._provider.calls if call.key == key]

    def jobs(self) -> list[bool]:
        """A job is a call to the provider by a worker, the report or the migration."""
        own_calls = [call for call in self._provider.calls if call.namespace == self.namespace]
        return [call.status == HTTPStatus.OK for call in own_calls if call.workload not in ("web", "check")]

    def keys_seen(self, uids: set[str] | None = None) -> set[str]:
        """Return the keys with which processes have started, in all pods or in those with these UIDs."""
        return {start.value for start in self._all_starts() if uids is None or start.uid in uids}

    def pods_with(self, key: str, workload: str = "web") -> list[Pod]:
        """Return a Deployment's existing pods whose process has this key."""
        keys = {start.uid: start.value for start in self._all_starts()}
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
