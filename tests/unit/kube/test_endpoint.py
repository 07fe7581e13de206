"""What tests/packaging/manifests/kubeconfig cannot show with one kubectl command, or without resolving names."""

import types

import pytest

from raftsafe.kube import endpoint
from raftsafe.kube.endpoint import Endpoint, _proxy_of
from raftsafe.kube.errors import ForbiddenError


@pytest.mark.parametrize(
    ("host", "rule", "direct"),
    [
        ("api.corp.test", "corp.test", True),
        ("api.corp.test", ".corp.test", True),
        ("API.corp.test", "other, *.Corp.test:6443", True),
        ("corp.test", "corp.test", True),
        ("corp.test", ".corp.test", False),
        ("mycorp.test", "corp.test", False),
        ("api.corp.test", "*corp.test", False),
        ("api.corp.test", "corp.test:443", False),
        ("api.corp.test", ",:6443,/", False),
        ("2001:db8::1", "2001:DB8:0::1", True),
        ("2001:db8::1", "[2001:db8::1]:6443", True),
        ("2001:db8::1", "[2001:db8::1]:443", False),
        ("2001:db8::1", "2001:db8::/32", True),
        ("::ffff:192.0.2.1", "192.0.2.0/24", True),
        ("::1", "", True),
        ("127.8.8.8", "", True),
    ],
)
def test_no_proxy(host, rule, direct):
    assert _proxy_of(host, 6443, True, {"HTTPS_PROXY": "proxy", "NO_PROXY": rule}) == ("" if direct else "proxy")


@pytest.mark.parametrize("url", ["socks5://me:hunter2@proxy.test:1080", "http://me:hunter2@proxy.test:port", "http://"])
def test_an_unusable_proxy_is_refused_by_name(url, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", url)
    monkeypatch.setenv("NO_PROXY", "other")
    for source, proxy in (("proxy-url", url), ("HTTPS_PROXY", "")):
        with pytest.raises(ForbiddenError, match=source) as caught:
            Endpoint("https://api.test", proxy=proxy)
        assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    "url", ["https://", "ftp://h", "https://h:0", "https://h:99999", "https://[::1", "https://a b"]
)
def test_an_invalid_server_is_refused(url):
    with pytest.raises(ForbiddenError, match="https://host:port"):
        Endpoint(url)


@pytest.mark.parametrize(
    ("url", "origin", "port"),
    [("https://[::1]:1/", "https://[::1]:1", 1), ("https://bücher.test", "https://xn--bcher-kva.test", 443)],
)
def test_addresses(url, origin, port):
    found = Endpoint(url)
    assert (found.origin, found.port, found.prefix) == (origin, port, "")


@pytest.mark.parametrize(("patience", "pauses"), [(0, []), (9, [4, 4]), (60, [4] * 10)])
def test_retries_wait_as_asked_and_within_the_limit(patience, pauses, monkeypatch):
    slept = []
    monkeypatch.setattr(endpoint, "time", types.SimpleNamespace(sleep=slept.append))
    busy = types.SimpleNamespace(status=429, headers={"retry-after": "4"}, close=lambda: None)
    assert Endpoint("https://localhost").exchange(lambda *_: busy, "GET", "/", None, patience) is busy
    assert slept == pauses


@pytest.mark.parametrize("error", [ConnectionResetError, BrokenPipeError])
@pytest.mark.parametrize(("method", "max_wait", "expected"), [("GET", 0, [0]), ("GET", 2, [0, 1, 1]), ("POST", 2, [])])
def test_only_a_read_is_repeated_on_a_closed_connection_and_first_at_once(
    monkeypatch, error, method, max_wait, expected
):
    def send(*request):
        requests.append(request)
        raise error

    requests, pauses = [], []
    monkeypatch.setattr(endpoint, "time", types.SimpleNamespace(sleep=pauses.append))
    with pytest.raises(error):
        Endpoint("http://127.0.0.1:1").exchange(send, method, "/api", None, max_wait)
    assert (pauses, len(requests)) == (expected, 1 + len(expected))
