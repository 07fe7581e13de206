"""A store in the lab, accessed only through `safe` and `kubectl`."""

import json
import os
import subprocess
import sys
from typing import Any, Final

import yaml

from ...lab.host import LabError, run, until
from ...lab.lab import Lab
from ...lab.volume import Volume

NAMESPACE: Final = "raftsafe"
NODES: Final = ("safe-0", "safe-1", "safe-2")
SAFE: Final = (sys.executable, "-m", "raftsafe.cli")


class Store:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._env = {name: value for name, value in os.environ.items() if not name.startswith("SAFE_")} | lab.env
        # With another directory for `safe dev`, one that runs on this host does not get the commands.
        self._env |= {"HOME": str(lab.folder), "SAFE_DEV_MEMORY": str(lab.folder)}

    def safe(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*SAFE, *arguments], input=stdin, env=self._env, capture_output=True, text=True, check=False
        )

    def ask(self, *arguments: str, stdin: str = "") -> Any:
        """What it prints with --json. Raises LabError if that is nothing."""
        done = self.safe(*arguments, "--json", stdin=stdin)
        if not done.stdout:
            raise LabError(f"safe {' '.join(arguments)}: exit code {done.returncode}: {done.stderr.strip()}")
        return json.loads(done.stdout)

    def install(self, *options: str, **settings: str) -> None:
        """`options`: of `safe install`. `settings`: of the nodes."""
        documents = list(yaml.safe_load_all(run(*SAFE, "install", *options, env=self.lab.env)))
        (nodes,) = (each for each in documents if each["kind"] == "StatefulSet")
        variables = nodes["spec"]["template"]["spec"]["containers"][0]["env"]
        variables += [{"name": name, "value": value} for name, value in settings.items()]
        self.lab.kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(documents))
        for each in ("statefulset/safe", "deployment/safe-control"):
            self.lab.kubectl("-n", NAMESPACE, "rollout", "status", each, "--timeout=10m")
        until(self.healthy, "three healthy voters", pause=2)

    def healthy(self) -> dict[str, Any]:
        """The status of each node by its name, if all three are ready, can write and vote; otherwise empty."""
        nodes = {each["node"]: each for each in self.ask("status", "--timeout", "3")["nodes"]}
        voting = all(
            each["ready"] and each["disk_ok"] and each["state"] in ("leader", "follower")
            and sorted(each["voters"]) == list(NODES) and not each["learners"]
            for each in nodes.values()
        )  # fmt: skip
        leaders = [each for each in nodes.values() if each["state"] == "leader"]
        return nodes if voting and sorted(nodes) == list(NODES) and len(leaders) == 1 else {}

    def member(self, role: str) -> str:
        """The name of the leader or of a follower, once the store is healthy."""
        nodes = until(self.healthy, "three healthy voters", pause=2)
        return next(name for name in NODES if nodes[name]["state"] == role)

    def diagnosis(self) -> str:
        """The first finding of `safe doctor`; empty if nothing is wrong but that there is no backup."""
        found = (each for each in self.ask("doctor")["checks"] if each["check"] != "backups")
        return next((each["what"] for each in found if each["level"] in ("FAIL", "warn")), "")

    def pod(self, name: str) -> Any:
        return self.lab.get("-n", NAMESPACE, "pod", name)

    def machine(self, name: str) -> str:
        return self.pod(name)["spec"].get("nodeName", "")

    def volume(self, name: str) -> Volume:
        return self.lab.volume(NAMESPACE, f"data-{name}")

    def copy(self, name: str, secret: str) -> Any:
        """A secret with its values, from this node's own copy."""
        command = ["safe", "get", secret, "--local", "--reveal", "--json"]
        return json.loads(self.lab.kubectl("-n", NAMESPACE, "exec", name, "-c", "node", "--", *command))

    def report(self) -> str:
        """For whoever has only the output of a failed run."""
        out = [done.stdout + done.stderr for done in (self.safe("doctor"), self.safe("status"))]
        logs = ["-n", NAMESPACE, "logs", "--tail=-1", "--request-timeout=10s"]
        asked = [["get", "nodes,pods,pvc", "-A", "-o", "wide"], ["-n", NAMESPACE, "events"]]
        asked.append([*logs, "--prefix", "--selector", "app.kubernetes.io/component=control"])
        for each in (*asked, *([*logs, name, "-c", "node"] for name in NODES)):
            try:
                lines = [line[:300] for line in self.lab.kubectl(*each).splitlines() if not line.startswith('{"event')]
            except LabError as error:
                lines = [str(error)]
            out += [f"--- kubectl {' '.join(each)}", *lines[-30:]]
        return "\n".join(out)
