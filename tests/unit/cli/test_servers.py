"""Which servers `safe` tries, for how long, and its error when all of them fail."""

import contextlib
import signal
import socket
import ssl
import subprocess
import threading

import pytest

from ...fakes.safe_command import INSTALLED
from ...waiting import until, with_growing_timeout


def test_command_fails_if_no_server_listens(make_safe, nowhere):
    safe = make_safe(nowhere)
    for args in (["put", "a/b", "--timeout", "0.5"], ["list"], ["get", "a/b"], ["status"], ["sidecars"]):
        result = safe(*args, stdin=b"1")
        assert result.code == 3 and "(unavailable)" in result.error and "hint: " in result.error
        assert nowhere in result.error


def test_command_reports_a_missing_quorum(safe, server):
    server.node.raft.quorum = False
    for args in (["put", "a/b"], ["delete", "a/b"], ["grant", "a/b", "a/x"], ["list"], ["get", "a/b"]):
        result = safe(*args, "--timeout", "60", stdin=b"1")
        assert result.code == 3 and "(no_quorum)" in result.error and "hint: " in result.error
    assert "--local" in result.error
    result = safe("list", "--local")
    assert result.code == 0 and "out of date" in result.error
    result = safe("status")
    assert result.code == 0 and "no quorum" in result.error


def test_command_waits_for_the_first_data_key(make_server, make_safe):
    server = make_server(with_key=False)
    safe = make_safe(server.url)
    assert safe("put", "a/b", "--timeout", "0.5", stdin=b"1").code == 3
    timer = threading.Timer(0.7, server.node.add_key)
    timer.start()
    assert safe("put", "a/b", "--timeout", "60", stdin=b"1").code == 0
    timer.join()


def test_a_node_that_cannot_be_reached_is_skipped(make_safe, server, nowhere):
    safe = make_safe(nowhere, server.url)
    assert safe("put", "a/b", stdin=b"1").code == 0
    assert safe("list").code == 0
    result = safe("status")
    assert result.code == 0 and nowhere in result.error and "safe-0" in result.text


def test_node_that_accepts_and_hangs_is_skipped(make_safe, server):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        safe = make_safe(f"https://localhost:{silent.getsockname()[1]}", server.url)
        assert safe("put", "a/b", "--timeout", "30", stdin=b"1").code == 0
    assert server.node.store.get("a/b").version == 1


@pytest.mark.slow
def test_a_change_without_an_answer_may_have_been_made(safe, server):
    """The leader has it in its log and hears from nobody: what it sends later is carried out."""
    server.node.raft.hang = 30.0
    result = with_growing_timeout(
        lambda seconds: safe("put", "a/b", "--from-env-file", "-", "--timeout", str(seconds), stdin=b"a=1"),
        lambda _: server.node.raft.hanging,
    )
    assert result.code == 3 and "may have been made" in result.error and "could be reached" not in result.error
    server.node.raft.hang = 0.0
    command = result.error.partition("hint: `safe ")[2].partition("`")[0]
    assert command == "get a/b" and safe(*command.split()).code in (0, 1)


@pytest.mark.slow
def test_a_change_that_is_interrupted_may_have_been_made(safe, server):
    server.node.raft.hang = 30.0
    line = [INSTALLED, "put", "a/b", "--from-env-file", "-", "--timeout", "60"]
    running = subprocess.Popen(
        line, env=safe.env, stdin=subprocess.PIPE, stderr=subprocess.PIPE, preexec_fn=interruptible
    )
    assert running.stdin is not None
    running.stdin.write(b"a=1")
    running.stdin.close()
    until(lambda: server.node.raft.hanging, "the put is in flight")
    running.send_signal(signal.SIGINT)
    assert running.wait(60) == 130
    assert running.stderr is not None and b"may have been made" in running.stderr.read()


def interruptible() -> None:
    """What runs in the background of a script inherits an ignored Ctrl-C."""
    signal.signal(signal.SIGINT, signal.default_int_handler)


def test_untrusted_certificate_fails_immediately(make_safe, server, tmp_path):
    import trustme

    safe = make_safe(server.url)
    trustme.CA().cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    result = safe("put", "a/b", "--timeout", "60", stdin=b"1")
    assert result.code == 3 and "certificate" in result.error and "SAFE_CA_FILE" in result.error
    assert len(server.node.store) == 0


class Cutter(threading.Thread):
    """A TCP proxy that lets the request of the first `cut` connections through and cuts them before the answer."""

    def __init__(self, port: int, cut: int, wait_for) -> None:
        super().__init__(daemon=True)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"https://localhost:{self.listener.getsockname()[1]}"
        self.cut, self.target, self.wait_for, self.seen = cut, port, wait_for, 0

    def run(self) -> None:
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:
                return
            self.seen += 1
            threading.Thread(target=self.serve, args=(client, self.seen <= self.cut), daemon=True).start()

    def serve(self, client: socket.socket, cut: bool) -> None:
        upstream = socket.create_connection(("127.0.0.1", self.target))
        applied = self.wait_for()

        def back() -> None:
            while data := self.receive(upstream):
                if cut and self.wait_for() > applied:
                    break
                client.sendall(data)
            with contextlib.suppress(OSError):  # it may be gone already
                client.shutdown(socket.SHUT_RDWR)  # a close alone would wait for the thread that reads
            client.close()

        threading.Thread(target=back, daemon=True).start()
        while data := self.receive(client):
            upstream.sendall(data)
        upstream.close()

    def receive(self, one: socket.socket) -> bytes:
        try:
            return one.recv(65536)
        except OSError:
            return b""


def test_lost_response_does_not_create_two_versions(make_safe, server):
    port = int(server.url.rsplit(":", 1)[1])
    cutter = Cutter(port, 2, lambda: server.node.store.index)
    cutter.start()
    result = make_safe(cutter.url)("put", "a/b", "--timeout", "60", stdin=b"once")
    cutter.listener.close()
    assert result.code == 0, result.error
    assert cutter.seen >= 2, "the answer was never lost, so nothing was tried"
    assert len(server.node.raft.proposed) >= 2
    assert server.node.store.get("a/b").version == 1 and server.node.value("a/b") == {"value": b"once"}


def test_temporary_failure_is_retried(safe, server):
    from raftsafe.model.errors import Retry

    server.node.raft.broken = Retry("the leader is changing", code="unavailable", after=0.1)
    timer = threading.Timer(0.7, lambda: setattr(server.node.raft, "broken", None))
    timer.start()
    assert safe("put", "a/b", "--timeout", "60", stdin=b"1").code == 0
    timer.join()


def test_server_that_is_not_the_store_is_reported(make_safe, tls):
    listener = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        for _ in range(50):
            try:
                client = tls.server.wrap_socket(listener.accept()[0], server_side=True)
                client.recv(65536)
                client.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\nConnection: close\r\n\r\n<html>")
                client.close()
            except OSError, ssl.SSLError:
                return

    threading.Thread(target=serve, daemon=True).start()
    result = make_safe(f"https://localhost:{listener.getsockname()[1]}")("put", "a/b", "--timeout", "0.5", stdin=b"1")
    listener.close()
    assert result.code == 3 and "hint: " in result.error
