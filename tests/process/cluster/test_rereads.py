"""With `verify` and no `notify`, a check counts only once the application has reread the value on trial."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from raftsafe.client.rollouts import rollouts
from raftsafe.dev.harness import CommandResult, DevCluster, Options

from .patience import poll

pytestmark = pytest.mark.slow

UNREAD = "the application has not read the new value"


class Check(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        server = self.server
        if server.file is not None and (server.rereads or not server.key):
            server.key = server.file.read_bytes()
        self.send_response(200 if b"right" in server.key else 500)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Server(HTTPServer):
    """Reads its key once, or for each request if it `rereads`."""

    file: Path | None = None
    key = b""
    rereads = False


@pytest.fixture(scope="module")
def cluster() -> Iterator[DevCluster]:
    with DevCluster(Options(port=0, private=True, restart=False, workloads=0)) as made:
        yield made


@pytest.fixture
def server() -> Iterator[Server]:
    with Server(("127.0.0.1", 0), Check) as made:
        threading.Thread(target=made.serve_forever, daemon=True).start()
        yield made
        made.shutdown()


def start(cluster: DevCluster, server: Server, namespace: str, file: str = "key", **settings: str) -> None:
    """Start a pod that gets the secrets `key` and `unused`, and wait until it is healthy."""
    for name in ("key", "unused"):
        assert cluster.safe("put", f"{namespace}/{name}", "--for", f"{namespace}/*", stdin=b"right").code == 0
    verify = f"http GET http://127.0.0.1:{server.server_port}/ within=2 delay=0 timeout=60 watch=0"
    pod = cluster.add_workload(namespace, namespace=namespace, settings={"SAFE_VERIFY": verify, **settings})
    server.file = pod.mount / file
    assert poll(lambda: any(each.well for each in rollouts.ask(cluster.client(20.0), f"{namespace}/key").pods))


def put(cluster: DevCluster, name: str, value: bytes) -> CommandResult:
    return cluster.safe("put", name, stdin=value)


def test_value_is_undone_each_time_if_the_server_reads_only_at_startup(cluster: DevCluster, server: Server) -> None:
    start(cluster, server, "once")
    for value in (b"wrong", b"wrong again"):
        done = put(cluster, "once/key", value)
        assert done.code == 1 and UNREAD in done.err, done
        assert poll(lambda: any(each.well for each in rollouts.ask(cluster.client(20.0), "once/key").pods))
    assert put(cluster, "once/unused", b"other").code == 0


def test_history_waits_until_the_server_has_read_an_untried_value(cluster: DevCluster, server: Server) -> None:
    def history() -> str:
        return cluster.safe("history", "late/key", "--pods").out

    start(cluster, server, "late")
    assert cluster.safe("put", "late/key", "--no-canary", stdin=b"right too").code == 0
    assert poll(lambda: "is not known to have read version 2" in history()), history()
    assert "you can revoke" not in history()
    assert server.file is not None and server.file.read_bytes() == b"right too"
    assert poll(lambda: "you can revoke" in history()), history()


def test_value_passes_if_the_server_reads_for_each_request(cluster: DevCluster, server: Server) -> None:
    server.rereads = True
    start(cluster, server, "each", "all.json", SAFE_RENDER="all.json=json")
    assert put(cluster, "each/key", b"right too").code == 0
    assert b"right too" in server.key


def test_explicit_notify_is_trusted(cluster: DevCluster, server: Server) -> None:
    start(cluster, server, "trusted", SAFE_NOTIFY="none")
    assert put(cluster, "trusted/key", b"right too").code == 0
