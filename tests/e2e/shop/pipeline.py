"""The team's CI. It runs shell commands in one folder, as a service account with the roles of docs/access.md."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import textwrap
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ...lab import host
from ...lab.lab import Lab
from ..healing.store import NAMESPACE as STORE_NAMESPACE

ROLES: Final = ("edit", "raftsafe-editor")
"""In each environment. Kubernetes' `edit` is for Helm, and for a check through `pods/exec`."""
AUDIENCES: Final = ("raftsafe-admin", "https://kubernetes.default.svc.cluster.local")
"""Both the store and the API server must accept the token."""


@dataclass(frozen=True)
class Step:
    """A command that has ended."""

    code: int
    stdout: str
    stderr: str
    seconds: float


class Pipeline:
    """`name` is that of its service account, which is in the namespace `default`."""

    def __init__(self, lab: Lab, name: str, folder: Path, home: Path) -> None:
        self._lab = lab
        self._name = name
        self._folder = folder
        self._kubeconfig = home / "kubeconfig"
        self._waiters = ThreadPoolExecutor(16)
        self._processes: list[subprocess.Popen[str]] = []
        self.variables = {
            "PATH": f"{host.HELM[4].parent}:{lab.env['PATH']}",
            "KUBECONFIG": str(self._kubeconfig),
            "HOME": str(home),
            "LANG": "C.UTF-8",
            "SAFE_DEV_MEMORY": str(home),  # a `safe dev` on this host must not get the commands
        }

    def log_in(self) -> None:
        self._lab.kubectl("create", "serviceaccount", self._name)
        self.bind(STORE_NAMESPACE, "raftsafe-connect")
        audiences = [f"--audience={each}" for each in AUDIENCES]
        token = self._lab.kubectl("create", "token", self._name, "--duration=4h", *audiences)
        config = json.loads(Path(self._lab.env["KUBECONFIG"]).read_text())
        config["users"][0]["user"] = {"token": token.strip()}
        self._kubeconfig.touch(0o600)
        self._kubeconfig.write_text(json.dumps(config))

    def bind(self, namespace: str, *roles: str) -> None:
        """Have the cluster's admin give it these ClusterRoles in a namespace."""
        bindings = {"apiVersion": "v1", "kind": "List", "items": [self._binding(role) for role in roles]}
        self._lab.kubectl("-n", namespace, "create", "--validate=false", "-f", "-", stdin=json.dumps(bindings))

    def _binding(self, role: str) -> dict[str, Any]:
        return {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "RoleBinding",
            "metadata": {"name": f"{self._name}-{role}"},
            "roleRef": {"kind": "ClusterRole", "name": role},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": self._name}],
        }

    def start(self, script: str, stdin: str = "") -> Future[Step]:
        """Run a script in the background. As in a CI job, the first command that fails ends it."""
        self.log(f"$ {script}")
        began = time.monotonic()
        process = subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=self._folder,
            env=self.variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        self._processes.append(process)

        def finish() -> Step:
            stdout, stderr = process.communicate(stdin)
            step = Step(process.returncode, stdout, stderr, time.monotonic() - began)
            output = textwrap.indent(stderr + stdout, "    ")
            self.log(f"exit code {step.code} after {step.seconds:.0f} s: {script}\n{output}")
            return step

        return self._waiters.submit(finish)

    def run(self, script: str, stdin: str = "") -> Step:
        return self.start(script, stdin).result()

    def must(self, script: str, stdin: str = "") -> str:
        """Run a script that has to succeed, and return its standard output."""
        step = self.run(script, stdin)
        assert step.code == 0, f"{script}\n{step.stdout}{step.stderr}"
        return step.stdout

    def log(self, text: str) -> None:
        # With -s, pytest's workers pass on only standard error.
        sys.stderr.write(f"[{time.strftime('%T')}] {self._name}: {text.rstrip()}\n")

    def close(self) -> None:
        for process in self._processes:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
        self._waiters.shutdown()
        self._lab.kubectl("delete", "serviceaccount", self._name)
        self._lab.kubectl("-n", STORE_NAMESPACE, "delete", "rolebinding", f"{self._name}-raftsafe-connect")
