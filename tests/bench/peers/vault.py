"""Three Vault nodes on loopback with production settings. SETTINGS describes them for the table."""

import contextlib
import json
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import httpx

from raftsafe.dev.processes import bound

from ... import waiting
from ...fakes.reserved_port import reserved_ports
from ...lab.kms.vault import MISSING, OFFLINE, PROGRAM
from ..children import HOST, TAIL, BenchError, disk
from ..load import pods
from ..load.api import Vault, client_context
from ..runner import LeftOut
from .etcd import certificates

NAMES = ("vault-0", "vault-1", "vault-2")
READY = 60.0
RAFT = {"performance_multiplier": 1, "autopilot_reconcile_interval": "3s"}
AUTOPILOT = {"server_stabilization_time": "1s"}
POLICY = 'path "secret/data/bench/*" { capabilities = ["create", "update", "read"] }'
SETTINGS = (
    "integrated storage, KV v2, a file audit device, a Shamir seal, disable_mlock true, "
    + ", ".join(f"{name} {value}" for name, value in (RAFT | AUTOPILOT).items())
    + " (the last two only make nodes join sooner); defaults otherwise"
)


def version() -> str:
    """Empty if Vault is not installed."""
    if PROGRAM is None:
        return ""
    done = subprocess.run([PROGRAM, "version"], env=OFFLINE, capture_output=True, text=True, check=True)
    return " ".join(done.stdout.replace(",", " ").split()[:2])


class Process:
    """`vault server` or `vault agent`. It inherits no environment, so no VAULT_* or proxy variable affects it."""

    def __init__(self, command: str, folder: Path, config: dict[str, Any]) -> None:
        self._command, self._folder = command, folder
        self._config, self._log = folder / "config.json", folder / "log"
        self._config.write_text(json.dumps(config), "utf-8")
        self.start()

    def start(self) -> None:
        argv = bound([str(PROGRAM), self._command, f"-config={self._config}"])
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(argv, env={"HOME": str(self._folder), **OFFLINE}, stdout=log, stderr=log)

    @property
    def pid(self) -> int:
        return self._process.pid

    def kill(self) -> float:
        """Sends SIGKILL without waiting, and returns the monotonic time of the signal."""
        at = time.monotonic()
        self._process.kill()
        return at

    def stop(self) -> None:
        self.kill()
        self._process.wait()

    def until(self, condition: Callable[[], Any], what: str) -> Any:
        """Return the first true result, ignoring failed requests. Raises BenchError with the end of the log."""

        def attempt() -> Any:
            if self._process.poll() is not None:
                raise BenchError(f"exited while waiting until {what}\n{self.tail()}")
            return condition()

        return waiting.until(
            attempt,
            lambda: f"{what}\n{self.tail()}",
            seconds=READY,
            pause=0.1,
            ignore=httpx.HTTPError,
            error=BenchError,
        )

    def tail(self) -> str:
        return "\n".join(
            [f"--- log of {self._folder.name}", *self._log.read_text("utf-8", "replace").splitlines()[-TAIL:]]
        )


class Cluster:
    """Use `cluster()` to create one. Everything it starts ends with `stack`."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.folder, self._audit = stack.enter_context(disk()), stack.enter_context(pods.memory())
        self.ca_file, self._certificate = certificates(self.folder)
        self._context = client_context(self.ca_file)
        self._http = stack.enter_context(httpx.Client(verify=self._context, trust_env=False, timeout=READY))
        free = reserved_ports(2 * len(NAMES))
        self.ports = dict(zip(NAMES, free[::2], strict=True))
        self.nodes: dict[str, Process] = {}
        for name, peer_port in zip(NAMES, free[1::2], strict=True):
            (self.folder / name).mkdir()
            self.nodes[name] = Process("server", self.folder / name, self._config(name, peer_port))
            stack.callback(self.nodes[name].stop)
        self._key = self.root_token = self.token = ""

    def url(self, name: str) -> str:
        return f"https://{HOST}:{self.ports[name]}"

    def _config(self, name: str, peer_port: int) -> dict[str, Any]:
        listener = {
            "address": f"{HOST}:{self.ports[name]}",
            "cluster_address": f"{HOST}:{peer_port}",
            "tls_cert_file": str(self._certificate),
            "tls_key_file": str(self._certificate),
        }
        return {
            "api_addr": self.url(name),
            "cluster_addr": f"https://{HOST}:{peer_port}",
            "disable_mlock": True,  # recommended with integrated storage
            "listener": [{"tcp": listener}],
            "storage": {"raft": {"path": str(self.folder / name), "node_id": name, **RAFT}},
        }

    def _ask(self, name: str, path: str, **body: Any) -> Any:
        """A GET, or a POST if there is a body, with the root token. Raises httpx.HTTPError."""
        url, headers = f"{self.url(name)}/v1/{path}", {"X-Vault-Token": self.root_token}
        answer = self._http.request("POST" if body else "GET", url, json=body or None, headers=headers)
        return answer.raise_for_status().json() if answer.status_code != httpx.codes.NO_CONTENT else None

    def set_up(self) -> None:
        first, *others = NAMES
        for name in NAMES:
            self._wait_listening(name)
        keys = self._ask(first, "sys/init", secret_shares=1, secret_threshold=1)
        self._key, self.root_token = keys["keys"][0], keys["root_token"]
        self._ask(first, "sys/unseal", key=self._key)
        self.leader()
        self._ask(first, "sys/storage/raft/autopilot/configuration", **AUTOPILOT)
        self._ask(first, "sys/mounts/secret", type="kv", options={"version": "2"})
        self._ask(first, "sys/audit/file", type="file", options={"file_path": str(self._audit / "audit.log")})
        self._ask(first, "sys/policies/acl/bench", policy=POLICY)
        self.token = self._ask(first, "auth/token/create", policies=["bench"], ttl="1h")["auth"]["client_token"]
        ca = self.ca_file.read_text("ascii")
        for name in others:
            self._ask(name, "sys/storage/raft/join", leader_api_addr=self.url(first), leader_ca_cert=ca)
            self._ask(name, "sys/unseal", key=self._key)
        self._wait_healthy()

    def restart(self, name: str) -> None:
        """Starts a killed node again, and waits until the cluster is healthy."""
        self.nodes[name].stop()
        self.nodes[name].start()
        self._wait_listening(name)
        self._ask(name, "sys/unseal", key=self._key)
        self._wait_healthy()

    def _wait_listening(self, name: str) -> None:
        self.nodes[name].until(lambda: self._ask(name, "sys/seal-status"), "it listens")

    def _wait_healthy(self) -> None:
        """Until every node is a voter, has caught up and accepts a write."""
        for name, node in self.nodes.items():
            node.until(lambda name=name: self._caught_up(name), "it has caught up as a voter")
            node.until(lambda name=name: self._ask(name, "secret/data/bench/first", data={"value": ""}), "it writes")

    def _caught_up(self, name: str) -> bool:
        leader = self.leader()
        servers = self._ask(leader, "sys/storage/raft/configuration")["data"]["config"]["servers"]
        committed = self._ask(leader, "sys/leader")["raft_committed_index"]
        applied = self._ask(name, "sys/leader").get("raft_applied_index", 0)
        return applied >= committed and any(each["node_id"] == name and each["voter"] for each in servers)

    def leader(self) -> str:
        """The active node."""

        def active() -> str:
            return next((name for name in NAMES if self._http.get(f"{self.url(name)}/v1/sys/health").is_success), "")

        return str(self.nodes[NAMES[0]].until(active, "a node is active"))

    def api(self) -> Vault:
        return Vault(self.ports, self._context, self.token, pids=tuple(node.pid for node in self.nodes.values()))


@contextlib.contextmanager
def cluster() -> Iterator[Cluster]:
    """A new, healthy cluster. Raises LeftOut if Vault is not installed."""
    if PROGRAM is None:
        raise LeftOut(MISSING)
    with contextlib.ExitStack() as stack:
        made = Cluster(stack)
        made.set_up()
        try:
            yield made
        except BenchError as error:
            error.add_note("\n".join(node.tail() for node in made.nodes.values()))
            raise
