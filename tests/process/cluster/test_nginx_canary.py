"""Types the nginx example of docs/canary.md against a real store, four sidecars and four nginx servers.

The annotations and nginx's configuration come from that page too. The pods share one host here, so each gets
its own port and directory, and its sidecar finds nginx by a PID file instead of by name.
"""

import base64
import contextlib
import os
import re
import shlex
import shutil
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import yaml

from raftsafe.control.injector.merge import merge_options
from raftsafe.dev.harness import DevCluster, Options
from raftsafe.dev.processes import bound
from raftsafe.node.canaries.driver import FIRST_REPORT_DELAY_SECONDS

from ...fakes.reserved_port import reserved_ports
from ..integrations.programs import CACHE, HOST, ROOT, blocks
from .pages import steps
from .patience import poll

NGINX = shutil.which("nginx", path=f"{CACHE}/applications/nginx/sbin:{os.environ['PATH']}")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not NGINX, reason="nginx not found: run tests/process/cluster/install-nginx"),
]

PAGE = ROOT / "docs" / "canary.md"
MARKER = "<!-- typed by tests/process/cluster/test_nginx_canary.py -->"
POD_TEMPLATE, SERVER_BLOCK, _ = blocks("canary.md", "If the application rereads a file")
PODS = ("web-1", "web-2", "web-3", "web-4")
PASSWORD, TYPO = b"correct-horse", b"correct-house"
OK, UNAUTHORIZED, NO_RESPONSE = 200, 401, 0
REQUEST_PAUSE_SECONDS = 0.05


class Backend(BaseHTTPRequestHandler):
    """The service behind nginx, which accepts only PASSWORD."""

    def do_GET(self) -> None:
        expected = "Basic " + base64.b64encode(b"web:" + PASSWORD).decode()
        self.send_response(OK if self.headers["Authorization"] == expected else UNAUTHORIZED)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Pod:
    """One nginx, and the settings of its sidecar."""

    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.port = directory, port
        directory.mkdir()

    def sidecar_settings(self) -> dict[str, str]:
        template = yaml.safe_load(POD_TEMPLATE.replace("8080", str(self.port)))
        options, _ = merge_options(template, template["metadata"]["annotations"], {}, "demo")
        notify = options.environment["SAFE_NOTIFY"].replace("nginx", f"{self.directory}/nginx.pid")
        return {**options.environment, "SAFE_NOTIFY": notify, "SAFE_POD_IP": HOST}

    @contextlib.contextmanager
    def running(self, mount: Path, backend_port: int) -> Iterator[None]:
        server = SERVER_BLOCK.replace("listen 8080", f"listen {HOST}:{self.port}")
        server = server.replace("/run/secrets/raftsafe", str(mount)).replace("//api", f"//{HOST}:{backend_port}")
        temporary = " ".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi"))
        user = "user root root;" if os.getuid() == 0 else ""  # Debian lacks the default group, `nobody`
        http = f"http {{ access_log off; {temporary}\n{server} }}"
        (self.directory / "nginx.conf").write_text(f"daemon off; pid nginx.pid; {user} events {{}} {http}")
        command = [str(NGINX), "-e", "stderr", "-p", f"{self.directory}/", "-c", "nginx.conf"]
        with subprocess.Popen(bound(command)) as process:
            try:
                yield
            finally:
                process.terminate()

    def request(self) -> int:
        """Return the HTTP status of one request through this nginx."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with direct.open(f"http://{HOST}:{self.port}/", timeout=60) as response:
                return response.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code
        except OSError:
            return NO_RESPONSE


@pytest.fixture
def backend_port() -> Iterator[int]:
    with ThreadingHTTPServer((HOST, 0), Backend) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_address[1]
        server.shutdown()


@pytest.fixture
def pods(tmp_path: Path) -> dict[str, Pod]:
    return {name: Pod(tmp_path / name, port) for name, port in zip(PODS, reserved_ports(len(PODS)), strict=True)}


@pytest.fixture
def cluster(pods: dict[str, Pod], backend_port: int) -> Iterator[DevCluster]:
    """A store with the right password, and pods that serve requests with it."""
    options = Options(port=0, private=True, restart=False, workloads=0)
    with DevCluster(options) as store, contextlib.ExitStack() as servers:
        assert store.safe("put", "demo/password", "--for", "demo/web", stdin=PASSWORD).code == 0
        for name, pod in pods.items():
            mount = store.add_workload(name, serviceaccount="web", settings=pod.sidecar_settings()).mount
            assert poll((mount / "login.conf").exists)
            servers.enter_context(pod.running(mount, backend_port))
        assert poll(lambda: all(pod.request() == OK for pod in pods.values()))
        assert poll(lambda: "you can revoke" in store.safe("history", "demo/password", "--pods").out)
        time.sleep(FIRST_REPORT_DELAY_SECONDS)  # until then the store makes no plan
        yield store


@contextlib.contextmanager
def continuous_requests(pods: dict[str, Pod]) -> Iterator[dict[str, set[int]]]:
    """Send requests to every pod during the block, and collect the statuses by pod."""
    statuses: dict[str, set[int]] = {name: set() for name in pods}
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(REQUEST_PAUSE_SECONDS):
            for name, pod in pods.items():
                statuses[name].add(pod.request())

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            yield statuses
        finally:
            stop.set()
        sending.result()


def normalized(lines: list[str]) -> list[str]:
    """Remove what differs between runs: the pod that goes first, and its port."""
    return [re.sub(r"(?<=demo/web-)\d|(?<=GET :)\d+", "N", line) for line in lines]


def type_command(cluster: DevCluster, line: str) -> list[str]:
    """Run the failing command of the transcript, and return its output. The only input file has the wrong password."""
    command, _, input_file = line.partition(" < ")
    result = cluster.safe(*shlex.split(command, comments=True)[1:], stdin=TYPO if input_file else b"")
    print(f"$ {line}\n{result.out}{result.err}", end="")
    assert result.code == 1
    return (result.out + result.err).splitlines()


def test_wrong_password_reaches_one_nginx_and_is_undone(cluster: DevCluster, pods: dict[str, Pod]) -> None:
    ((put, shown),) = steps(PAGE.read_text("utf-8"), MARKER)

    with continuous_requests(pods) as statuses:
        printed = type_command(cluster, put)
        assert poll(lambda: all(pod.request() == OK for pod in pods.values()))

    expected = normalized([line for line in shown if line != "..."])
    # The lines about the canary's progress depend on when the command polls.
    assert [line for line in normalized(printed) if line in expected] == expected
    (first,) = (name for name, seen in statuses.items() if seen != {OK})
    assert UNAUTHORIZED in statuses[first]
    assert any(f"undone: demo/{first}: " in line for line in printed)
