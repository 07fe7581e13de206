"""Row `control`: the memory of an idle `safe-control`, with a real store and a real API server.

As in a cluster, it has the permissions and objects of the manifests, its service account token, and the Lease.
"""

import contextlib
import os
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from raftsafe.dev import programs
from raftsafe.dev.harness import DevCluster
from raftsafe.dev.processes import bound
from raftsafe.install import installation

from ...process.integrations.control_plane import ControlPlane
from ...waiting import until
from ..children import HOST, BenchError, disk, end
from ..idle_nodes import costs
from ..load.api import client_context
from ..peers import apiserver
from ..plan import FootprintPlan
from ..table import Line, Sample
from ..tools import need
from . import cluster

READY = 60.0


def run(plan: FootprintPlan, said: Callable[[str], None]) -> list[Line]:
    apiserver.command()  # before anything is started for nothing
    kubectl = need("kubectl", "kubernetes-client", said)
    with disk() as folder, apiserver.server(folder, said) as server, cluster.three() as store:
        install(kubectl, server)
        with started(server, store) as pid:
            said(f"control: idle for {plan.settle + plan.idle:g} s")
            time.sleep(plan.settle)
            found = costs([pid], plan.idle)[pid]
    memory = Sample.of([found.pss])
    return [
        Line("control", "safe-control, idle, Pss", "MiB", memory),
        Line("control", "safe-control, idle, processor", "%", Sample.of([found.cpu])),
    ]


def install(kubectl: str, server: apiserver.Server) -> None:
    """The manifests as they are; nobody is there who would start pods of them."""
    printing = [*programs.command("safe"), "install"]
    env = programs.clean(os.environ) | {"KUBECONFIG": os.devnull}
    documents = subprocess.run(printing, env=env, capture_output=True, check=True).stdout
    command = [kubectl, "--kubeconfig", str(server.kubeconfig()), "apply", "-f", "-"]
    done = subprocess.run(command, input=documents, capture_output=True, check=False)
    if done.returncode:
        raise BenchError(f"kubectl apply: {done.stderr.decode('utf-8', 'replace')[-500:]}")


def free_port() -> int:
    """The webhook listens on all addresses, and simulated pods use ports on many loopback addresses."""
    with socket.socket() as probe:
        probe.bind(("", 0))
        return probe.getsockname()[1]


def server_of(plane: ControlPlane) -> apiserver.Server:
    admin = client_context(plane.ca_file)
    admin.load_cert_chain(plane.folder / "admin.pem")
    return apiserver.Server(int(plane.url.rpartition(":")[2]), (), plane.folder, admin)


@contextlib.contextmanager
def started(server: apiserver.Server, store: DevCluster, program: Sequence[str] = (), port: int = 0) -> Iterator[int]:
    """The process id of one that has its certificate. `program` starts another version than this checkout's."""
    account, log = server.folder / "account", server.folder / "control.log"
    account.mkdir(exist_ok=True)
    (account / "token").write_text(server.token(installation.NAMESPACE, installation.CONTROL), "ascii")
    (account / "ca.crt").write_bytes(server.ca_file.read_bytes())
    port = port or free_port()
    programs_here = Path(sys.executable).parent  # it calls safe-node for a certificate
    own = {
        "PATH": f"{programs_here}:{os.environ.get('PATH', os.defpath)}",
        "SAFE_NAME": "safe-control-0", "SAFE_NAMESPACE": installation.NAMESPACE, "SAFE_SIDECAR_IMAGE": "sidecar",
        "SAFE_CA_FILE": str(store.folders.ca_file), "SAFE_TOKEN_FILE": str(store.folders.admin_token),
        "SAFE_SERVER": store.servers()[0], "SAFE_SERVER_TEMPLATE": store.servers()[0],
        "SAFE_WEBHOOK_PORT": str(port), "SAFE_ACCOUNT_DIR": str(account),
        "KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(server.port),
    }  # fmt: skip
    command = bound([*(program or [str(programs_here / "safe-control")]), "run"])
    with log.open("wb") as out:
        process = subprocess.Popen(command, env=programs.clean(os.environ) | own, stdout=out, stderr=out)
    try:
        _wait(process, port, log)
        yield process.pid
    finally:
        end(process)


def _wait(process: subprocess.Popen[bytes], port: int, log: Path) -> None:
    """Wait for the readiness probe. Like the kubelet, this does not verify the certificate."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    def is_ready() -> bool:
        if process.poll() is not None:
            raise BenchError(f"safe-control exited: {tail()}")
        with urllib.request.urlopen(f"https://{HOST}:{port}/readyz", timeout=5, context=context):
            return True

    def tail() -> str:
        return log.read_text("utf-8", "replace")[-1500:]

    until(
        is_ready, lambda: f"safe-control is ready: {tail()}", seconds=READY, pause=0.2, ignore=OSError, error=BenchError
    )
