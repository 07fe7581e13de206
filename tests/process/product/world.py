"""The product under test: real nodes, sidecars and `safe`, and what can be seen of them from outside."""

import atexit
import base64
import contextlib
import functools
import json
import os
import sys
from collections import Counter
from pathlib import Path

from raftsafe.dev.harness import DevCluster, Options
from raftsafe.model.api import routes

from ... import waiting
from ...checkout import IMPORT_FROM_ROOT
from ...fakes.forked import Forking
from ...fakes.held import Application
from ...lab.kms.store import KmsCluster
from . import limits

PODS = 4
SETTINGS = {"SAFE_RETIRE_AFTER": "0", "SAFE_SCRUB_EVERY": "0"}
PATIENCE = 30.0
"""Seconds for what takes milliseconds. Only a failure uses them up."""


class Violation(AssertionError):
    """`rule` names the invariant; a shrunk run has to break the same one."""

    def __init__(self, rule, message):
        super().__init__(f"{rule}: {message}")
        self.rule = rule


def require(condition, rule, message):
    if not condition:
        raise Violation(rule, message)


until = functools.partial(waiting.until, seconds=PATIENCE, pause=0.02, error=functools.partial(Violation, "progress"))


@functools.cache
def forking():
    made = Forking((sys.executable, "-m", "tests.process.product.safe_main"))
    atexit.register(made.stop)
    return made


class World(DevCluster):
    def __init__(self, nodes=3, pods=PODS):
        super().__init__(Options(nodes, pods, port=0, private=True, restart=False, settings=SETTINGS))
        self.typed = []
        self._read = {}
        self._lines = []
        self.sent = Counter()  # (pod, secret) -> audit lines of deliveries, never forgotten
        self._client = None

    def add_workload(self, name, **options):
        if name in limits.CHECKED:
            verify = f"http GET http://127.0.0.1:{self._application.port}/ delay=0 timeout=60 watch=0"
            settings = {
                "SAFE_VERIFY": verify,
                "SAFE_NOTIFY": "none",
            }  # the test reads the files, but the check does not
            options = {"serviceaccount": limits.CHECKED[0], "settings": settings}
        return super().add_workload(name, **options)

    def start(self):
        self._application = self._closing.enter_context(contextlib.closing(Application()))
        self._application.status = 200
        self._application.listen()
        super().start()
        if self.workloads:
            self._wait_complete(self.add_workload(limits.CHECKED[1]))
            self.add_workload("stranger", namespace="far", serviceaccount="web-4")
            self.stranger = self.workloads.pop("stranger")

    @property
    def gate(self):
        return self.folders.path / "gate"

    def _program(self, name, argv, env, cwd):
        if name in self.names:
            argv, env = (
                (sys.executable, "-m", "tests.process.product.node_main", str(self.gate)),
                env | IMPORT_FROM_ROOT,
            )
        return super()._program(name, argv, env, cwd)

    def type(self, *words, stdin=None):
        """`safe WORDS`: (exit code, standard output, standard error). `stdin` goes as JSON."""
        words, data = [str(word) for word in words], b"" if stdin is None else json.dumps(stdin).encode()
        code, out, err = forking().run(
            [*words, *["--timeout", "60"] * ("--timeout" not in words)], data, self.client_env()
        )
        shown = " ".join(Path(word).name if word.startswith("/") else word for word in words)
        self.typed.append(f"safe {shown}" + (f" < {_short(data.decode())}" if data else "") + f"  # exit {code}")
        return code, out.decode(), err.decode()

    @property
    def api(self):
        self._client = self._client or self.client(PATIENCE)
        return self._client

    def get(self, path, **params):
        return self.api.read(f"/v1/{path}", params, patient=True).data

    def listed(self):
        return {one["name"]: one for one in self.get("secrets")["secrets"]}

    def written_ms(self, name):
        """When the newest version was written."""
        versions = self.get(f"secrets/{name}/history")["versions"]
        return max(versions, key=lambda version: version["version"])["created_ms"]

    def fields(self, name, version):
        found = self.get(f"secrets/{name}/value", version=str(version))["fields"]
        return tuple(sorted((field, base64.b64decode(text).decode()) for field, text in found.items()))

    def in_canary(self, name):
        def answered():
            """Without any answers if the nodes refuse. Otherwise a slow node's pods must not be missed."""
            found = self.ask(routes.ROLLOUT, name, self.api)
            return (not found or found.keys() >= set(self.running())) and [found]

        (answers,) = until(answered, f"all nodes to list the pods of {name}")
        pods = [pod for found in answers.values() for pod in found.pods]
        return frozenset(f"demo/{pod.pod}" for pod in pods if pod.in_canary and pod.namespace == "demo")

    def files(self):
        """Pod -> secret -> fields. Each value begins with the name of its secret."""
        require(
            not files_in(self.stranger.mount), "names", "a pod got another namespace's secret that it does not name"
        )
        return {f"demo/{name}": files_in(pod.mount) for name, pod in self.workloads.items()}

    def wait_connected(self):
        def connected():
            answers = self.ask(routes.SIDECARS).values()
            return {one.pod for found in answers for one in found if one.connected} >= set(self.workloads)

        until(connected, "all sidecars to connect")

    def wait_placed(self, pod, name):
        def placed():
            receipts = [one for found in self.ask(routes.SIDECARS).values() for one in found]
            return any(f"demo/{one.pod}" == pod and one.at_ms and name in one.placed for one in receipts)

        until(placed, f"{pod} to get {name} from the new store")

    def audit(self):
        """The audit lines of all nodes since forget_audit()."""
        for name in self.names:
            with (self.folders.logs / f"{name}.log").open("rb") as file:
                file.seek(self._read.get(name, 0))
                text = file.read().rpartition(b"\n")
            self._read[name] = self._read.get(name, 0) + len(text[0]) + len(text[1])
            new = [json.loads(line) for line in text[0].splitlines() if line.startswith(b"{")]
            self.sent.update((f"demo/{one['pod']}", one["secret"]) for one in new if one["event"] == "delivery.sent")
            self._lines += new
        return self._lines

    def forget_audit(self):
        self.audit().clear()

    def wipe(self, *names):
        """These nodes come back with empty disks."""
        for name in names:
            self.node(name).should_run = False
        for name in names:
            self.kill(name)
        for name in names:
            for file in self.folders.node_data(name).iterdir():
                file.unlink()
        self.restart(*names)

    def flip(self, name, place):
        """One bit of the node's log or newest snapshot, at `place` (0 to 1) of all their bytes that are in use."""
        folder = self.folders.node_data(name)
        files = [*sorted(folder.glob("*.rss"))[-1:], *sorted(folder.glob("*.seg"))]
        used = [len(file.read_bytes().rstrip(b"\0")) for file in files]
        at = int(place * sum(used))
        while at >= used[0]:
            at, files = at - used.pop(0), files[1:]
        with files[0].open("r+b") as file:
            byte = os.pread(file.fileno(), 1, at)[0]
            os.pwrite(file.fileno(), bytes([byte ^ 1 << at % 8]), at)
        self.typed.append(f"# a bit flips at byte {at} of {files[0].name} on {name}")
        return files[0]

    def revive(self):
        self.restart(*(name for name in self.names if name not in self.running()))
        self.wait_ready(self.names)
        self.wait_applied()


class KmsWorld(KmsCluster, World):
    """Its identity is in a Secret, encrypted with a key of Vault that is rotated whenever nodes restart."""

    def restart(self, *names):
        if names:
            self.vault.rotate()
        super().restart(*names)


def files_in(mount):
    while True:
        folder, found = (mount / "..data").resolve(), {}
        try:
            for place, _, files in os.walk(folder, followlinks=True):
                for file in files:
                    if file in ("x", "y", "x.next", "x.previous"):
                        value = Path(place, file).read_text()
                        found.setdefault(value.partition(":")[0], []).append((file, value))
        except FileNotFoundError:
            continue
        if (mount / "..data").resolve() == folder:
            return {name: tuple(sorted(fields)) for name, fields in found.items()}


def _short(text):
    while "-" * 20 in text:
        text = text.replace("-" * 20, "-" * 10)
    return text
