"""A cluster of real processes on loopback: store nodes, a token issuer and sidecars.

The issuer stands in for the Kubernetes API server: it signs and reviews tokens. The supervisor stands in for the
kubelet: it starts, restarts and stops the processes.

`safe dev`, its check, the process tests and the benchmarks all use it. It runs the same programs as a real cluster,
with no more privileges than a pod has. It uses threads, so tests need no event loop.
"""

import contextlib
import dataclasses
import functools
import os
import random
import signal
import subprocess
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftsafe.client.connection import Connection
from raftsafe.client.decoding import to_json
from raftsafe.client.errors import ClientError
from raftsafe.client.http import Answer, Client
from raftsafe.dev import claims, folders, ports, programs, reviews
from raftsafe.dev.errors import DevError
from raftsafe.dev.issuer import ADMIN, ROLE_ACCOUNTS, Issuer
from raftsafe.dev.processes import Process, Program, Supervisor, bound, check_descriptors
from raftsafe.dev.tokens import TokenFiles
from raftsafe.install import installation
from raftsafe.model.api import queries, routes
from raftsafe.model.api.answers import Page
from raftsafe.model.api.requests import Nothing
from raftsafe.terminal.output import counted
from raftsafe.terminal.signals import shield

TOKEN_LIFETIME_SECONDS: Final = 600.0
"""The shortest token lifetime that Kubernetes allows."""
READY_TIMEOUT_SECONDS: Final = 60.0
"""Time for all nodes to become ready. An idle host needs about 2 s."""
STATUS_AUDIT_MARKER: Final = '"admin.cluster.'
"""Identifies audit lines about this harness's own status requests, which are noise in an error report."""
MIN_OPEN_FILES: Final = 256
"""Open files that a node may need, for connections and log segments."""


@dataclasses.dataclass(frozen=True)
class Options:
    """The shape and behavior of a development cluster."""

    nodes: int = 3
    workloads: int = 1
    keep: Path | None = None
    """A directory for the data, which is kept afterwards."""
    port: int = 17400
    """The first port, or 0 for any free ports."""
    private: bool = False
    """Use a unique directory in memory, so that the cluster can run beside others."""
    restart: bool = True
    """Restart a process that exits unexpectedly."""
    settings: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """Further settings for every node (programs.TUNABLE). `{name}` in a value becomes the node's name."""


@dataclasses.dataclass(frozen=True)
class Workload:
    """A simulated pod: its identity, and the directory that its sidecar writes to."""

    name: str
    namespace: str
    serviceaccount: str
    mount: Path
    token_file: Path
    process: str
    """The supervisor's name for the sidecar's process."""


@dataclasses.dataclass(frozen=True)
class CommandResult:
    """The exit code and output of a finished command."""

    code: int
    out: str
    err: str


def silent(_: str) -> None:
    """Discard a log line."""


def kill_marked(pid: int, marker: bytes, sessions: Collection[int] = ()) -> bool:
    """Kill the process if its environment has the entry `marker`, or its session is in `sessions`. Return whether it
    did.

    Linux assigns PIDs in a cycle, so this one is not reused in the moment between the check and the signal.
    """
    with contextlib.suppress(OSError):  # gone, or another user's
        if session_of(pid) in sessions or marker in _environment(pid):
            os.kill(pid, signal.SIGKILL)
            return True
    return False


def session_of(pid: int) -> int:
    """Return the session ID of a process, or 0 if it has exited. Raise OSError."""
    # The fields after the command name are state, parent, process group and session (proc_pid_stat(5)). The states Z
    # and X mean that the process has exited.
    fields = Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()
    return 0 if fields[0] in "ZX" else int(fields[3])


def _environment(pid: int) -> list[bytes]:
    """Return a process's environment. It is empty for nodes and sidecars, which are not dumpable, unless we are
    root.
    """
    try:
        return Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return []


class DevCluster:
    """A development cluster. Use it as a context manager. stop() may be called at any time, and repeatedly."""

    application_count = 0
    """How many applications a subclass runs. Each gets a port."""

    def __init__(self, options: Options, log: Callable[[str], None] = silent) -> None:
        self.options = options
        self.log = log
        self.names = installation.pod_names(options.nodes)
        self.workloads: dict[str, Workload] = {}
        self.supervisor = Supervisor(log, restart=options.restart)
        self.tokens = TokenFiles()
        # start() sets these three.
        self.folders: folders.Folders
        self.ports: ports.Ports
        self.issuer: Issuer
        self._closing = contextlib.ExitStack()
        """What stop() must close after the processes have exited."""
        self._opened = False
        """Whether start() got as far as creating the directories."""
        self._stopped = False
        self._status_client: Client | None = None

    def __enter__(self) -> DevCluster:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    # -- start and stop ----------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start all processes, and wait until the nodes are ready and each sidecar has its files. Raise DevError."""
        options = self.options
        check_descriptors(MIN_OPEN_FILES)
        memory = claims.find_memory(claims.candidates(os.environ), chosen=bool(os.environ.get(claims.MEMORY_VARIABLE)))
        # shield() defers Ctrl-C, so that nothing is created without being registered for cleanup.
        with shield():
            self.folders = folders.open_(memory, private=options.private, keep=options.keep, nodes=options.nodes)
            self._closing.callback(self.folders.close)
            self._opened = True
        self.ports = ports.select(
            options.port, options.nodes, random.SystemRandom(), self._closing, self.application_count
        )
        self.log(f"starting {counted(options.nodes, 'node')} and {counted(options.workloads, 'workload')}")
        self.folders.make_identity()
        with shield():
            self.issuer = Issuer(self.folders.issuer, self.ports.issuer)
            self._closing.callback(self.issuer.stop)
            self.issuer.start()
        # Create the tokens of the administrator and of each built-in role. Each file is named after its account.
        for file in (self.folders.admin_token, *(self.folders.contexts / name for name in ROLE_ACCOUNTS)):
            self.tokens.add(file, TOKEN_LIFETIME_SECONDS, functools.partial(self._admin_token, file.name))
        self.supervisor.every_second(self.tokens.tick)
        for name in self.names:
            self._start_node(name)
        self.wait_ready(self.names)
        self.supervisor.watch()
        self._start_workloads()
        self.folders.write_client_file(self.servers())

    def _start_workloads(self) -> None:
        for number in range(self.options.workloads):
            self.add_workload("web" if number == 0 else f"web-{number + 1}")
        for workload in self.workloads.values():
            self._wait_complete(workload)

    def _admin_token(self, person: str, lifetime: float) -> str:
        """Sign an admin API token for one of the built-in service accounts."""
        return self.issuer.token(ADMIN[0], person, audience=installation.ADMIN_AUDIENCE, lifetime=lifetime)

    def _start_node(self, name: str) -> None:
        data = self.folders.node_data(name)
        env = programs.node_env(name, self.ports, data, self.folders.identity, self.issuer.url, self.issuer.ca_file)
        env |= {key: text.replace("{name}", name) for key, text in self.options.settings.items()}
        env |= self.settings_of(name)
        self.supervisor.start(self._program(name, programs.command("safe-node"), env, data))

    def settings_of(self, name: str) -> dict[str, str]:
        """Return further settings for one node. A subclass overrides this, for example to put relays between nodes."""
        return {}

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Program:
        """Describe a child process for the supervisor, with a log file of its own."""
        return Program(name, argv, self._marked(env), self.folders.logs / f"{name}.log", cwd)

    def _marked(self, env: dict[str, str]) -> dict[str, str]:
        """Return a child's environment, with a marker that its own children inherit, so that stop() can find them."""
        return programs.clean(os.environ) | env | {programs.MARK: str(self.folders.path)}

    def stop(self) -> list[str]:
        """Stop all processes and remove all files. Return descriptions of what was left behind, normally nothing."""
        if self._stopped:
            return []
        self._stopped = True
        sidecars = [name for name in self.supervisor.names() if name not in self.names]
        self.supervisor.stop([sidecars, self.names])
        self._closing.close()
        if not self._opened:
            return []
        return [*self.folders.leftovers(), *(f"process {pid}" for pid in self._kill_leftovers())]

    def _kill_leftovers(self) -> list[int]:
        """Kill processes that a child started and left running, and return their PIDs."""
        marker = os.fsencode(f"{programs.MARK}={self.folders.path}")
        killed = []
        sessions = self.supervisor.sessions()
        for entry in Path("/proc").iterdir():
            pid = int(entry.name) if entry.name.isdigit() else 0
            if pid not in (0, os.getpid()) and kill_marked(pid, marker, sessions):
                killed.append(pid)
        return killed

    # -- nodes -------------------------------------------------------------------------------------------------------

    def node(self, name: str) -> Process:
        return self.supervisor[name]

    def running(self) -> list[str]:
        return [name for name in self.names if self.node(name).alive]

    def kill(self, name: str) -> float:
        """Kill a node without restarting it, and return the monotonic time of the signal."""
        return self.supervisor.end(name, signal.SIGKILL)

    def kill_all(self) -> None:
        """Kill all nodes at the same time."""
        # Mark all exits as expected, and signal all nodes before waiting for any.
        for name in self.names:
            self.node(name).should_run = False
        for name in self.names:
            self.node(name).signal(signal.SIGKILL)
        for name in self.names:
            self.kill(name)

    def restart(self, *names: str) -> None:
        """Start nodes that were stopped."""
        for name in names:
            self.supervisor.restart(name)

    def wait_ready(self, names: Sequence[str], timeout: float = READY_TIMEOUT_SECONDS) -> None:
        """Wait until each of these nodes reports that it is ready. Raise DevError if one exits or times out."""
        deadline = time.monotonic() + timeout
        waiting = list(names)
        while True:
            dead = [name for name in names if not self.node(name).alive]
            if dead:
                raise self.error_with_logs(dead, f"{dead[0]} {self.node(dead[0]).how_it_ended()} before it was ready")
            ready = {name for name, status in self.ask(routes.STATUS).items() if status.ready}
            waiting = [name for name in names if name not in ready]
            if not waiting:
                return
            if time.monotonic() > deadline:
                raise self.error_with_logs(waiting, f"{', '.join(waiting)} not ready within {timeout:g} s")
            time.sleep(0.1)

    def error_with_logs(self, names: Sequence[str], message: str) -> DevError:
        """Build an error that includes the last log lines of these processes."""
        details = [
            line
            for name in names
            for line in (f"--- log of {name}", *self.supervisor[name].tail(without=STATUS_AUDIT_MARKER))
        ]
        return DevError(message, code="not_ready", details=tuple(details))

    # -- asking ------------------------------------------------------------------------------------------------------

    def sockets(self) -> tuple[Path, ...]:
        """Return the Unix sockets of the nodes' admin API."""
        return tuple(programs.admin_socket(self.issuer.ca_file, name) for name in self.names)

    def servers(self) -> tuple[str, ...]:
        """Return the URLs of the nodes' admin API."""
        return tuple(programs.server(node) for node in self.ports.nodes)

    def client(self, timeout: float = 10.0, nodes: Sequence[str] = ()) -> Client:
        """Return an admin API client that tries `nodes` in order (default: all). stop() closes it."""
        chosen = nodes or self.names
        servers = tuple(programs.server(self.ports.nodes[self.names.index(name)]) for name in chosen)
        client = Client(Connection(servers, self.folders.ca_file, self.folders.admin_token), timeout)
        self._closing.callback(client.__exit__)
        return client

    def ask[Data](
        self, route: routes.Route[Nothing, Nothing, Data], name: str = "", client: Client | None = None
    ) -> dict[str, Data]:
        """Send a GET request to every node, and return the responses by node name. Unreachable nodes are left out.

        The result is empty while our token is rejected, as after a laptop wakes up. The token is renewed within a
        second.
        """
        using = client or self._get_status_client()
        by_server = dict(zip(self.servers(), self.names, strict=True))
        try:
            answers = [answer for answer in using.get_each(route, name) if isinstance(answer, Answer)]
        except ClientError:
            return {}
        return {by_server[answer.server]: answer.data for answer in answers}

    def _get_status_client(self) -> Client:
        """Return the shared client for status requests, which has a short timeout."""
        if self._status_client is None:
            self._status_client = self.client(1.0)
        return self._status_client

    def status(self) -> dict[str, dict[str, Any]]:
        """Return each node's status as JSON, for scripts."""
        return {name: to_json(status) for name, status in self.ask(routes.STATUS).items()}

    def wait_applied(self, timeout: float = 20.0) -> None:
        """Wait until every running node has applied the highest commit index of any node. Raise DevError."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            statuses = self.ask(routes.STATUS)
            committed = max((status.commit_index for status in statuses.values()), default=0)
            if statuses and all(name in statuses and statuses[name].applied >= committed for name in self.running()):
                return
            time.sleep(0.02)
        raise self.error_with_logs(self.running(), f"the nodes did not catch up with each other within {timeout:g} s")

    def first_secrets(self, limit: int) -> Page | None:
        """Return the first page of secrets from a node's local state, or None if no node responds."""
        try:
            return next(self._get_status_client().pages(queries.ListQuery(consistency="local", limit=limit))).data
        except ClientError:
            return None

    def leader(self, timeout: float = 20.0) -> str:
        """Wait for a node that reports itself as leader with a quorum, and return its name. Raise DevError."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            leaders = [
                (status.term, name)
                for name, status in self.ask(routes.STATUS).items()
                if status.state == "leader" and status.quorum
            ]
            if leaders:
                # A former leader may not have noticed its successor yet, so take the one with the highest term.
                return max(leaders)[1]
            time.sleep(0.05)
        raise self.error_with_logs(self.names, f"no leader within {timeout:g} s")

    # -- workloads and commands --------------------------------------------------------------------------------------

    def client_env(self) -> dict[str, str]:
        """Return the environment variables that point `safe` at this cluster."""
        return {
            "SAFE_SERVER": ",".join(self.servers()),
            "SAFE_CA_FILE": str(self.folders.ca_file),
            "SAFE_TOKEN_FILE": str(self.folders.admin_token),
        }

    def add_workload(
        self,
        name: str,
        *,
        namespace: str = "demo",
        serviceaccount: str = "",
        machine: str = "dev",
        settings: Mapping[str, str] | None = None,
    ) -> Workload:
        """Simulate a pod: create its token and its directory, and start its sidecar. `machine` is the name of its
        Kubernetes node. The service account has the pod's name by default. `settings` are further ones for the sidecar.
        """
        account = serviceaccount or name
        token_file = self.folders.tokens / name
        workload = Workload(name, namespace, account, self.folders.mount(name), token_file, f"sidecar-{name}")

        def sign_token(lifetime: float) -> str:
            return self.issuer.token(
                namespace,
                account,
                audience=installation.DELIVERY_AUDIENCE,
                pod=name,
                machine=machine,
                lifetime=lifetime,
            )

        self.tokens.add(token_file, TOKEN_LIFETIME_SECONDS, sign_token)
        self.workloads[name] = workload
        env = programs.sidecar_env(self.ports, self.folders.ca_file, token_file, workload.mount, name)
        env |= settings or {}
        uid = self.issuer.pod_uid(namespace, account, name)
        self.issuer.api.pods[name] = reviews.pod(namespace, account, name, machine, env, uid)
        argv = (*programs.command("safe-sidecar"), "run")
        self.supervisor.start(self._program(workload.process, argv, env, self.folders.logs))
        return workload

    def _wait_complete(self, workload: Workload) -> None:
        """Wait until the sidecar's startup check passes, which is when a pod's containers would start. Raise
        DevError.
        """
        process = self.supervisor[workload.process]
        check = (*programs.command("safe-sidecar"), "check")
        env = {"SAFE_TARGET": str(workload.mount)}
        deadline = time.monotonic() + READY_TIMEOUT_SECONDS
        while self._run(check, env, b"", READY_TIMEOUT_SECONDS).code != 0:
            if time.monotonic() > deadline:
                raise self.error_with_logs(
                    [workload.process],
                    f"the sidecar of {workload.name} received nothing in {READY_TIMEOUT_SECONDS:g} s",
                )
            if not process.alive and not self.options.restart:
                raise self.error_with_logs([workload.process], f"{workload.process} {process.how_it_ended()}")
            time.sleep(0.05)

    def end_workload(self, name: str) -> None:
        """Stop a workload's sidecar. Its files remain."""
        workload = self.workloads.pop(name)
        self.supervisor.end(workload.process, signal.SIGTERM)
        self.tokens.remove(workload.token_file)
        self.issuer.api.pods.pop(name, None)

    def init_sidecar(
        self, name: str, token: str, target: Path, *, want: Sequence[str] = (), deadline: float = 20.0
    ) -> CommandResult:
        """Run `safe-sidecar init`, which fetches the secrets into `target` once and exits, with this token. `want`
        names the secrets to ask for. Raise TimeoutExpired if it runs far beyond `deadline`, which is in seconds.
        """
        token_file = self.folders.tokens / f"once-{name}"
        token_file.touch(0o600)
        token_file.write_text(token, "ascii")
        env = programs.sidecar_env(self.ports, self.folders.ca_file, token_file, target, name, want)
        env["SAFE_DEADLINE"] = str(deadline)
        return self._run((*programs.command("safe-sidecar"), "init"), env, b"", deadline + 30)

    def safe(self, *arguments: str, stdin: bytes = b"", env: Mapping[str, str] | None = None) -> CommandResult:
        """Run a `safe` command against this cluster, with `stdin` as its piped input."""
        return self._run((*programs.command("safe"), *arguments), {**self.client_env(), **(env or {})}, stdin, 60)

    def _run(self, argv: tuple[str, ...], env: dict[str, str], stdin: bytes, timeout: float) -> CommandResult:
        """Run a command that dies with this process, and capture its output."""
        result = subprocess.run(
            bound(argv),
            input=stdin,
            capture_output=True,
            env=self._marked(env),
            cwd=self.folders.logs,
            timeout=timeout,
            check=False,
        )
        return CommandResult(
            result.returncode, result.stdout.decode("utf-8", "replace"), result.stderr.decode("utf-8", "replace")
        )
