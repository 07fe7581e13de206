"""The cluster of `safe dev --demo`: three pods of a sample application whose health check needs its API key.

The store nodes, the sidecars and the canary are the real ones. The application rereads a file, because only Kubernetes
can restart one that reads a variable. Its provider accepts two random keys: the store starts with the old one, and the
new one waits in a file for the user to put it.
"""

import os
import secrets
import shlex
import sys
import time
from pathlib import Path
from typing import Final

from raftsafe.client import discovery
from raftsafe.client.connection import DEV_ADMIN_CONTEXT
from raftsafe.client.rollouts import rollouts
from raftsafe.dev import programs, sample_app, sample_provider, tokens
from raftsafe.dev.harness import READY_TIMEOUT_SECONDS, DevCluster
from raftsafe.dev.ports import HOST
from raftsafe.dev.processes import Program
from raftsafe.model.api import requests, routes
from raftsafe.sidecar.wire.names import PLAIN_FIELD
from raftsafe.terminal.output import counted
from raftsafe.terminal.signals import shield

PODS: Final = ("web-1", "web-2", "web-3")
NAMESPACE: Final = "demo"
SERVICE_ACCOUNT: Final = "web"
KEY_FILE: Final = "payments"
SECRET: Final = f"{NAMESPACE}/{KEY_FILE}"
OLD_KEY_BYTES: Final = 24
NEW_KEY_BYTES: Final = 32
CUT_KEY_BYTES: Final = 10
"""The sizes differ, so that the applications' log tells the keys apart without showing them."""
NEW_KEY_FILE: Final = "new.key"
APPLICATION_LOG: Final = "logs/web.log"
"""Both are relative to the cluster's directory in memory."""
VERIFY_OPTIONS: Final = "within=3 delay=0 watch=5"
"""The health check needs no delay, because the application reads its key for each one. A wrong key fails that check, so
a short watch is enough."""


class DemoCluster(DevCluster):
    """A development cluster whose workloads are the pods of the sample application."""

    application_count = len(PODS)

    def _start_workloads(self) -> None:
        """Start the provider, store the old key, and start the pods. Return when all are healthy. Raise DevError."""
        old_key = secrets.token_hex(OLD_KEY_BYTES // 2)
        new_key = secrets.token_hex(NEW_KEY_BYTES // 2)
        tokens.write(self.folders.path / NEW_KEY_FILE, new_key)
        with shield():
            provider_port = self._closing.enter_context(sample_provider.serving([old_key.encode(), new_key.encode()]))
        first_version = requests.Put(fields={PLAIN_FIELD: old_key.encode()}, grants=(f"{NAMESPACE}/{SERVICE_ACCOUNT}",))
        self.client().send(routes.PUT_SECRET, SECRET, first_version)
        for pod, port in zip(PODS, self.ports.applications, strict=True):
            self._start_pod(pod, port, provider_port)
        self._wait_healthy()

    def _start_pod(self, pod: str, port: int, provider_port: int) -> None:
        """Start a sidecar with the setting of the annotation `raftsafe.io/verify`, and the application beside it."""
        verify = f"http GET http://{HOST}:{port}/healthz {VERIFY_OPTIONS}"
        workload = self.add_workload(
            pod, namespace=NAMESPACE, serviceaccount=SERVICE_ACCOUNT, settings={"SAFE_VERIFY": verify}
        )
        arguments = (pod, str(port), str(workload.mount / KEY_FILE), str(provider_port))
        argv = (sys.executable, "-I", "-S", sample_app.__file__, *arguments)
        log = self.folders.path / APPLICATION_LOG
        self.supervisor.start(Program(f"application-{pod}", argv, self._marked({}), log, self.folders.logs))

    def _wait_healthy(self) -> None:
        """Wait until the store knows every pod as healthy, because a canary learns nothing from one that is not."""
        client = self.client()
        deadline = time.monotonic() + READY_TIMEOUT_SECONDS
        while True:
            healthy = {standing.pod for standing in rollouts.ask(client, SECRET).pods if standing.well}
            waiting = [pod for pod in PODS if pod not in healthy]
            if not waiting:
                return
            if time.monotonic() > deadline:
                processes = [f"application-{waiting[0]}", self.workloads[waiting[0]].process]
                raise self.error_with_logs(processes, f"{waiting[0]} not healthy within {READY_TIMEOUT_SECONDS:g} s")
            time.sleep(0.1)


def how_to(cluster: DevCluster, expected: Path, called: str) -> str:
    """Return the first commands of docs/tutorial.md, after the variables that they need.

    `expected` is the directory that `safe` finds by default, and `called` is the argv[0] of this `safe`.
    """
    variables = [f"DEMO={shlex.quote(str(cluster.folders.path))}"]
    if cluster.folders.path != expected:
        variables.append(f"{discovery.MEMORY_VARIABLE}={shlex.quote(str(cluster.folders.path.parent))}")
    if discovery.kubeconfig(os.environ):
        variables.append(f"SAFE_CONTEXT={DEV_ADMIN_CONTEXT}")
    safe = programs.invocation(called)
    if safe != "safe" and Path(called).name == "safe":
        variables.append(f'PATH={shlex.quote(os.path.dirname(os.path.abspath(called)))}:"$PATH"')
        safe = "safe"
    nodes = counted(len(cluster.names), "node is", "nodes are")
    put = f"{safe} put {SECRET}"
    return "\n".join(
        [
            f"{nodes} ready. {len(PODS)} pods of a sample application use the key {SECRET}.",
            "In another terminal, try a key that is cut short, and see which pods read it:",
            f"  export {' '.join(variables)}",
            f'  head -c {CUT_KEY_BYTES} "$DEMO/{NEW_KEY_FILE}" | {put}',
            f'  cat "$DEMO/{APPLICATION_LOG}"',
            "Then try the whole key, and look again. docs/tutorial.md explains it all.",
            f'  {put} < "$DEMO/{NEW_KEY_FILE}"',
            "Ctrl-C stops it and removes everything.",
        ]
    )
