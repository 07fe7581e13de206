"""Row `restore`: the CPU time of `safe backup restore`, beside that of the last release.

Each release runs its own command against three new nodes of its own. Both restore the same backup, which the old one takes.
Secrets that were written together, by `safe apply`, are restored together, so there are two backups.
"""

import base64
import dataclasses
import json
import os
import subprocess
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import uvloop

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster
from raftsafe.model.basic import MAX_BATCH

from ...process.upgrade import builds
from ..children import BenchError
from ..load import commands, pods
from ..plan import Plan
from ..runner import LeftOut
from ..table import Line, Sample
from . import cluster
from .bulk import SIZE

CURRENT = builds.Build("new", {name: programs.command(name) for name in ("safe", "safe-node")})
WRITERS = 8
"""Threads that fill the store."""


def _content() -> dict[str, Any]:
    """Return one random value and one grant, as the API takes them."""
    return {"fields": {"value": base64.b64encode(os.urandom(SIZE)).decode()}, "grants": ["bench/web"]}


class Store(DevCluster):
    """Three nodes of one release, with their data in a new directory below `parent`."""

    def __init__(self, build: builds.Build, parent: Path) -> None:
        data = Path(tempfile.mkdtemp(dir=parent))
        super().__init__(dataclasses.replace(cluster.OPTIONS, keep=data, settings={"SAFE_ADMIN_RATE": "100000"}))
        self._build = build
        (data / "dev.json").write_text(json.dumps({"nodes": len(self.names)}), "utf-8")
        init_identity = (*build.commands["safe-node"], "init-identity", str(data / "identity"))
        subprocess.run([*init_identity, "--cluster", programs.CLUSTER], check=True, capture_output=True)

    def _program(self, name: str, argv: tuple[str, ...], env: dict[str, str], cwd: Path) -> Any:
        return super()._program(name, self._build.commands["safe-node"], env, cwd)

    def start(self) -> None:
        super().start()
        uvloop.run(cluster.first_puts(cluster.api(self)))

    def run_safe(self, *arguments: str) -> commands.Spent:
        """Run this release's `safe` against the leader. Raises BenchError if it fails."""
        leader = self.servers()[self.names.index(self.leader())]
        env = programs.clean(os.environ) | self.client_env() | {"SAFE_SERVER": leader}
        return commands.run((*self._build.commands["safe"], *arguments), env)

    def apply_all(self, count: int) -> None:
        """Write `count` secrets in the batches of `safe apply`."""
        client = self.client(60.0)
        for first in range(0, count, MAX_BATCH):
            numbers = range(first, min(count, first + MAX_BATCH))
            secrets = [{"name": f"bench/s-{number:06}", **_content()} for number in numbers]
            client.change("POST", "/v1/apply", body={"secrets": secrets})

    def put_each(self, count: int) -> None:
        """Write `count` secrets one by one."""

        def write(first: int) -> None:
            client = self.client(60.0)
            for number in range(first, count, WRITERS):
                client.change("PUT", f"/v1/secrets/bench/s-{number:06}", body=_content())

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(write, range(WRITERS)))

    def restore(self, backup: str, key: str, count: int) -> float:
        """Restore the backup, and return the CPU seconds of the command and the nodes together."""
        pids = cluster.api(self).pids
        before = sum(map(pods.cpu_seconds, pids))
        command = self.run_safe("backup", "restore", backup, "--recovery-key", key).processor / 1000
        self.wait_applied()
        nodes = sum(map(pods.cpu_seconds, pids)) - before
        if (stored := min(status["secrets"] for status in self.status().values())) < count:
            raise BenchError(f"a node has {stored} of {count} secrets after the restore")
        return nodes + command


def run(plan: Plan, said: Callable[[str], None]) -> list[Line]:
    with tempfile.TemporaryDirectory() as name:
        try:
            old = builds.of_revision(builds.LAST_RELEASE, Path(name) / "old")
        except builds.Missing as reason:
            raise LeftOut(str(reason)) from None
        lines = []
        for how, fill in (("applied together", Store.apply_all), ("put one by one", Store.put_each)):
            said(f"restore: {plan.applied} secrets, {how}")
            ours, theirs = _compare(plan, old, Path(tempfile.mkdtemp(dir=name)), fill)
            what = f"restore of {plan.applied} secrets that were {how}, CPU time"
            lines.append(Line("restore", what, "s", ours, theirs, builds.LAST_RELEASE))
        return lines


def _compare(plan: Plan, old: builds.Build, folder: Path, fill: Callable[[Store, int], None]) -> tuple[Sample, Sample]:
    """Take a backup of a filled store, and return what it costs this release and the old one to restore it."""
    key, backup = str(folder / "recovery.key"), str(folder / "store.backup")
    with Store(old, folder) as store:
        fill(store, plan.applied)
        store.run_safe("backup", "keygen", key)
        store.run_safe("backup", "save", backup)
    ours, theirs = [], []
    for _ in range(plan.repetitions):
        for build, costs in ((CURRENT, ours), (old, theirs)):
            with Store(build, folder) as store:
                costs.append(store.restore(backup, key, plan.applied))
    return Sample.of(ours), Sample.of(theirs)
