"""Which responses to an HTTP notification count as success."""

import contextlib
import http.server
import socket
import ssl
import threading
from http import HTTPStatus

import pytest
import trustme

from raftsafe.sidecar.notify.send import Outcome, http_request, probe
from raftsafe.sidecar.settings.notify_rule import VerifyRule
from raftsafe.sidecar.settings.route import Route
from raftsafe.sidecar.wire.reasons import is_absence, is_rejection

from ....waiting import with_growing_timeout

POD_ADDRESS = "127.0.0.9"


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        self.server.asked.append((self.command, self.path, self.headers["Host"], self.headers["Content-Length"]))
        self.server.headers = self.headers
        if self.path.startswith("/hints/"):
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\nHTTP/1.1 102 Processing\r\n\r\n")
        path = self.path.partition("?")[0]
        self.send_response(self.server.status_after_slash if path.endswith("/") else int(path.rpartition("/")[2]))
        self.send_header("Location", getattr(self.server, "location", "http://127.0.0.1:1/"))
        if self.path.startswith("/recheck/"):
            self.send_header("raftsafe-recheck", self.path.split("/")[2])
        self.end_headers()
        if self.path.startswith("/endless/"):
            self.rfile.read(1)  # the body does not end until the client disconnects

    do_GET = do_POST = answer

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    made = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    made.asked = []
    thread = threading.Thread(target=made.serve_forever, args=(0.01,))
    thread.start()
    yield made
    made.shutdown()
    thread.join()
    made.server_close()


@pytest.mark.parametrize("status", [HTTPStatus.OK, HTTPStatus.NO_CONTENT])
def test_response_2xx_is_a_success(server, status):
    port = server.server_address[1]
    assert http_request("POST", f"http://localhost:{port}/a/{status}", 5.0).error == ""
    assert server.asked == [("POST", f"/a/{status}", f"localhost:{port}", "0")]


@pytest.mark.parametrize("status", [301, 404, 503])
def test_other_status_is_an_error_and_redirects_are_not_followed(server, status):
    url = f"http://127.0.0.1:{server.server_address[1]}/{status}"
    said = http_request("GET", url, 5.0).error
    assert said == f"GET {url}: the answer was {status}" and is_rejection(said)
    assert len(server.asked) == 1


@pytest.mark.parametrize(("status", "passes"), [(200, True), (500, False)])
def test_interim_responses_are_skipped(server, status, passes):
    error = http_request("GET", f"http://127.0.0.1:{server.server_port}/hints/{status}", 5.0).error
    assert error == "" if passes else error.endswith("500")


@pytest.mark.parametrize(("given", "sent"), [(None, ["*/*"]), ("text/plain", ["text/plain"]), ("", None)])
def test_headers_are_the_kubelets_except_for_its_user_agent(server, given, sent):
    route = Route(headers=() if given is None else (("accept", given),))
    assert not http_request("GET", f"http://127.0.0.1:{server.server_port}/200", 5.0, route).error
    assert server.headers.get_all("Accept") == sent
    assert "Accept-Encoding" not in server.headers
    assert "kube-probe" not in server.headers["User-Agent"]


@pytest.mark.parametrize("location", ["/301/?a=1", "http://shop.example/301/?a=1"])
@pytest.mark.parametrize("status", [200, 301, 500])
def test_redirect_that_only_adds_a_slash_is_followed_once(server, location, status):
    server.location, server.status_after_slash = location, status
    error = http_request("GET", f"http://127.0.0.1:{server.server_port}/301?a=1", 5.0).error
    assert error == "" if status == 200 else error.endswith(str(status))
    assert [path for _, path, _, _ in server.asked] == ["/301?a=1", "/301/?a=1"]


@pytest.mark.parametrize("location", ["/login/200", "/302/login/", "https://localhost/302", "/302/?next=1", ""])
def test_redirect_to_a_login_page_or_to_https_fails(server, location):
    server.location, server.status_after_slash = location, 200
    assert http_request("GET", f"http://127.0.0.1:{server.server_port}/302", 5.0).error.endswith("302")
    assert len(server.asked) == 1


def test_url_outside_the_pod_is_refused():
    with pytest.raises(ValueError, match="not this pod"):
        http_request("GET", "http://10.0.0.1/", 1.0)


def test_response_with_an_endless_body_counts(server):
    url = f"http://127.0.0.1:{server.server_address[1]}/endless/200"
    assert with_growing_timeout(lambda seconds: http_request("POST", url, seconds).error, lambda error: not error) == ""


def test_missing_response_returns_a_readable_error():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/mute"
        assert http_request("POST", url, 0.3).error == f"POST {url}: timed out"


@pytest.mark.parametrize(("header", "seconds"), [("60", 60), ("86400", 3600), ("-1", 0), ("soon", 0)])
async def test_healthy_response_can_ask_for_another_check(server, header, seconds):
    url = f"http://127.0.0.1:{server.server_address[1]}/recheck/{header}/204"
    assert await probe(VerifyRule("http", "POST", url, timeout=30)) == Outcome("", seconds)


@contextlib.contextmanager
def serving(host, context=None):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    made = type("Server", (http.server.ThreadingHTTPServer,), {"address_family": family})((host, 0), Handler)
    made.asked = []
    if context is not None:
        made.socket = context.wrap_socket(made.socket, server_side=True)
    thread = threading.Thread(target=made.serve_forever, args=(0.01,))
    thread.start()
    with made:
        try:
            yield made
        finally:
            made.shutdown()
            thread.join()


def rule_for(server, status=200):
    return VerifyRule("http", "GET", f"http://127.0.0.1:{server.server_port}/{status}", timeout=30)


async def test_server_on_the_pods_address_is_reached_only_by_that_route():
    with serving(POD_ADDRESS) as server:
        rule = rule_for(server)
        refusal = (await probe(rule)).error
        assert f"listens only on {POD_ADDRESS}" in refusal and is_absence(refusal)
        assert await probe(rule, Route(POD_ADDRESS)) == Outcome("")
        assert server.asked == [("GET", "/200", f"{POD_ADDRESS}:{server.server_port}", None)]


async def test_refusal_at_the_pods_address_names_loopback(server):
    refusal = (await probe(rule_for(server), Route(POD_ADDRESS))).error
    assert refusal == f"GET :{server.server_port}/200 (the application listens only on 127.0.0.1): connection refused"


async def test_ipv6_address_is_in_brackets():
    with contextlib.ExitStack() as closing:
        try:
            server = closing.enter_context(serving("::1"))
        except OSError:
            pytest.skip("this host has no IPv6")
        assert "listens only on ::1" in (await probe(rule_for(server))).error
        assert await probe(rule_for(server), Route("::1")) == Outcome("")
        assert server.asked[0][2] == f"[::1]:{server.server_port}"


async def test_https_with_any_certificate_and_the_given_host():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    trustme.CA().issue_cert("elsewhere.example").configure_cert(context)
    route = Route(POD_ADDRESS, is_https=True, headers=(("host", "shop.example"), ("X-Name", "日本")))
    with serving(POD_ADDRESS, context) as server:
        assert await probe(rule_for(server), route) == Outcome("")
        assert (await probe(rule_for(server, 302), route)).error.endswith("the answer was 302")
        assert [host for _, _, host, _ in server.asked] == ["shop.example"] * 2
