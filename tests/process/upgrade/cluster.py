"""The cluster of `safe dev`, in which each process runs the build that was chosen for it."""

import contextlib
import dataclasses
import functools
import json
import shutil
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import httpx

from raftsafe.dev import programs
from raftsafe.dev.chaos.history import Secret
from raftsafe.dev.harness import CommandResult, DevCluster, Options

from ...waiting import poll, until
from .api import Access, Client
from .builds import Build

NEW: Final = Build("new", {name: programs.command(name) for name in ("safe", "safe-node", "safe-sidecar")})
NAME: Final = programs.CLUSTER
SETTINGS: Final = {"SAFE_SNAPSHOT_BYTES": str(1 << 18)}
"""With a log this short every version starts from snapshots of the other, and fills empty disks from them."""
PATIENCE: Final = 300.0
"""Seconds for a process to stop, or for a node to be ready. A machine that is busy needs ten."""
RENDERED: Final = "kept.json=json:kept/history,kept/window"
STARTED: Final = ": term "
INSTALLED: Final = "installed a snapshot "
"""Lines in the log of a node, of every version."""


class Cluster(DevCluster):
    """Nodes of `first` on an identity that it has made too. `folder` is kept: whoever has made it removes it."""

    rendered = RENDERED
    """The SAFE_RENDER of each sidecar."""

    def __init__(self, first: Build, folder: Path, said: Callable[[str], None], nodes: int = 3) -> None:
        options = Options(nodes, workloads=0, port=0, private=True, restart=False, keep=folder, settings=SETTINGS)
        super().__init__(options, said)
        self.builds: dict[str, Build] = {}
        self._first = first
        identity = [*first.commands["safe-node"], "init-identity", str(folder / "identity")]
        (folder / "dev.json").write_text(json.dumps({"nodes": options.nodes}), "utf-8")
        subprocess.run([*identity, "--cluster", NAME], check=True, capture_output=True)

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Any:
        """The harness asks for a process: it gets the one of the chosen build."""
        build = self.builds.setdefault(name, self._first)
        more = {} if name in self.names else {"SAFE_RENDER": self.rendered}
        return super()._program(name, self._argv(name, build), {**env, **more}, cwd)

    def _argv(self, name: str, build: Build) -> tuple[str, ...]:
        return build.commands["safe-node"] if name in self.names else (*build.commands["safe-sidecar"], "run")

    def add_pods(self, names: Sequence[str]) -> None:
        """Sidecars of the first build and of this checkout in turn, each with its first whole set."""
        for number, name in enumerate(names):
            if number % 2:
                self.builds[f"sidecar-{name}"] = NEW
            workload = self.add_workload(name)
            self._wait_complete(workload)

    def access(self, name: str = "") -> Access:
        """To all nodes, or to this one alone."""
        servers = self.servers()
        chosen = servers if not name else (servers[self.names.index(name)],)
        return Access(chosen, self.folders.ca_file, self.folders.admin_token)

    def replace(
        self, name: str, build: Build, number: int = signal.SIGTERM, *, wipe: bool = False, **settings: str
    ) -> None:
        """End a process and start `build` in its place: on the same files, or on an empty disk. It keeps `settings`."""
        program = self.supervisor[name].program
        self.supervisor.end(name, number, PATIENCE)
        if wipe:
            shutil.rmtree(program.cwd)
        self.builds[name] = build
        env = {**program.env, **settings}
        self.supervisor.start(dataclasses.replace(program, argv=self._argv(name, build), env=env))

    def wait_readyz(self, name: str) -> None:
        """Until /readyz says 200. Raises DevError."""
        last = "no answer"

        def is_ready() -> bool:
            nonlocal last
            try:
                answer = client.once("GET", "/readyz")
            except httpx.TransportError:
                return False
            last = answer.text.strip()
            return answer.status_code == 200

        with contextlib.closing(Client(self.access(name))) as client:
            if poll(is_ready, accept=lambda ready: ready or not self.node(name).alive, seconds=PATIENCE):
                return
        raise self.error_with_logs(
            [name], f"{name} ({self.builds[name].name}) {self.node(name).how_it_ended()}: {last}"
        )

    def files(self, pod: str, without: Sequence[Secret] = ()) -> dict[str, bytes]:
        """Path -> content of what an application sees in this pod, all from one moment; not what is the sidecar's."""
        left_out = {secret.name.partition("/")[2] for secret in without}
        while True:
            link = self.workloads[pod].mount / "..data"
            folder, found = link.resolve(), {}
            with contextlib.suppress(FileNotFoundError):
                for path in folder.rglob("*", recurse_symlinks=True):
                    name = str(path.relative_to(folder))
                    if path.is_file() and not name.startswith("..") and name.partition("/")[0] not in left_out:
                        found[name] = path.read_bytes()
                if link.resolve() == folder:  # else it was replaced, and its files may have gone meanwhile
                    return found

    def died(self, but: str = "") -> list[str]:
        """Processes that ended by themselves since the last call, `but` that one."""
        ended = [name for name in self.supervisor.deaths() if name != but]
        return [f"{name} {self.supervisor[name].how_it_ended()} by itself" for name in ended]

    def wait_level(self, level: int) -> None:
        """Wait until every node has the store at that level. Raises DevError."""
        until(
            lambda: all(self.status().get(name, {}).get("level") == level for name in self.names),
            f"the store is at level {level}",
            seconds=PATIENCE,
            pause=0.1,
            error=functools.partial(self.error_with_logs, self.names),
        )

    def stays_out(self, name: str, seconds: float) -> bool:
        """Whether the node was not ready in all that time. It may end by itself."""
        client = Client(self.access(name))

        def is_ready() -> bool:
            try:
                return client.once("GET", "/readyz").status_code == 200
            except httpx.TransportError:
                return False

        return not poll(is_ready, seconds=seconds, pause=0.1)

    def wait_snapshots(self) -> None:
        """Wait until every node has had a snapshot on its disk. Raises DevError."""
        missing = list(self.names)

        def none_is_missing() -> bool:
            missing[:] = [name for name in missing if not any(self.folders.node_data(name).glob("snapshot-*.rss"))]
            return not missing

        if not poll(none_is_missing, seconds=PATIENCE, pause=0.1):
            raise self.error_with_logs(missing, f"{missing[0]} has taken no snapshot within {PATIENCE:g} s")

    def filled(self, name: str) -> bool:
        """Whether the node has taken over a snapshot of another one since it started."""
        return INSTALLED in self.node(name).program.log.read_text("utf-8", "replace").rpartition(STARTED)[2]

    def tool(self, build: Build, *arguments: str, stdin: bytes = b"") -> CommandResult:
        """`safe` of that build against this cluster."""
        argv = (*build.commands["safe"], *arguments, "--timeout", f"{PATIENCE / 2:g}")
        return self._run(argv, self.client_env(), stdin, PATIENCE)

    def try_pod(self, build: Build, name: str) -> dict[str, bytes]:
        """The first set that a sidecar of that build writes into an empty volume. Raises DevError."""
        self.builds[f"sidecar-{name}"] = build
        self._wait_complete(self.add_workload(name))
        found = self.files(name)
        self.end_workload(name)
        return found
