"""Where our client differs from the `kubernetes` package's defaults: each test shows the package's behaviour too."""

import contextlib
import logging
import socket
import tempfile
import traceback

import pytest
import urllib3
from kubernetes import client, config

from raftsafe.kube import api as verbs
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import Endpoint, Login, in_cluster
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.kubeconfig import KubeconfigUser

from .scripted_server import DROP, EXPIRED, HANG, response, scripted

__all__ = ["scripted"]  # fixtures

SECRET = "/api/v1/namespaces/raftsafe/secrets/raftsafe-identity"


def test_a_read_is_repeated_when_its_connection_breaks(scripted):
    scripted.script = [DROP, response(200, b'{"kind": "Secret"}')]
    assert scripted.api.get(SECRET) == {"kind": "Secret"}
    scripted.script = [DROP]
    with pytest.raises(UnavailableError, match="cannot be reached"):
        scripted.api.get(SECRET)


def test_a_write_is_not_repeated_when_its_connection_breaks(scripted):
    """A second DELETE may hit the pod that has replaced the first."""
    scripted.script = [DROP]
    with pytest.raises(urllib3.exceptions.MaxRetryError):
        scripted.plain.call_api("DELETE", scripted.url + SECRET)
    assert len(scripted.methods) > 1
    scripted.methods.clear()
    for write in (scripted.api.create, scripted.api.replace, scripted.api.patch, lambda p, _: scripted.api.delete(p)):
        with pytest.raises(UnavailableError, match="cannot be reached"):
            write(SECRET, {"data": {}})
    assert scripted.methods == ["POST", "PUT", "PATCH", "DELETE"]


def test_a_busy_server_is_waited_for_but_not_for_long(scripted):
    scripted.script = [response(429, b"{}", "Retry-After: 0"), response(200, b'{"kind": "Secret"}')]
    assert scripted.api.get(SECRET) == {"kind": "Secret"}
    scripted.script = [response(429, b"{}", "Retry-After: 3600")]
    with pytest.raises(UnavailableError, match="429"):
        scripted.api.get(SECRET)


def test_a_request_that_hangs_ends_and_is_not_repeated(scripted, monkeypatch):
    scripted.script = [HANG]
    monkeypatch.setattr(verbs, "TIMEOUTS_SECONDS", (3.0, 0.2))
    with pytest.raises(UnavailableError, match="timed out"):
        scripted.api.get(SECRET)
    assert len(scripted.methods) <= 1


def test_the_packages_own_calls_get_a_timeout_too(scripted, monkeypatch):
    """LeaseLock passes none, and the package then waits for ever."""
    scripted.script = [HANG]
    monkeypatch.setattr("raftsafe.kube.api_client.TIMEOUTS_SECONDS", (3.0, 0.2))
    with pytest.raises(UnavailableError, match="timed out"):
        client.CoordinationV1Api(scripted.api.client).read_namespaced_lease("safe-control", "raftsafe")


def test_a_watch_that_falls_silent_ends(scripted, monkeypatch):
    scripted.script = [b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"]
    monkeypatch.setattr(verbs, "WATCH_MARGIN_SECONDS", 0.2)
    with pytest.raises(UnavailableError, match="timed out"):
        list(scripted.api.watch("/api/v1/pods", 0))


@pytest.mark.parametrize(
    "answer",
    [
        *(response(status, b'{"message": "canary"}') for status in (400, 403, 422, 500)),
        response(200, b"canary"),
        response(200, b'["canary"]'),
        response(500, b"{}", "canary without a colon"),
        b'{"data": "canary"}\r\n\r\n',
    ],
)
def test_neither_errors_nor_debug_logs_quote_a_response_or_the_token(scripted, caplog, capsys, answer):
    scripted.script = [answer]
    caplog.set_level(logging.DEBUG)
    with pytest.raises((UnavailableError, ForbiddenError)) as caught:
        scripted.api.get(SECRET)
    assert "canary" not in "".join([*traceback.format_exception(caught.value), caplog.text, *capsys.readouterr()])


def test_the_packages_errors_quote_the_response(scripted):
    scripted.script = [response(422, b'{"message": "canary"}'), response(200, EXPIRED)]
    with pytest.raises(client.ApiException, match="canary"):
        client.CoordinationV1Api(scripted.plain).read_namespaced_lease("safe-control", "raftsafe")
    with pytest.raises(UnavailableError, match="410") as caught:
        list(scripted.api.watch("/api/v1/pods", 1))
    assert "canary" not in "".join(traceback.format_exception(caught.value))


def test_a_rotated_token_is_used_by_the_next_request(api):
    """The package's loader keeps a token for a minute, even after it has been refused."""
    theirs = client.Configuration()
    files = str(api.folder / "token"), str(api.folder / "ca.crt")
    config.incluster_config.InClusterConfigLoader(*files, environ=api.env).load_and_set(theirs)
    ours = Api(in_cluster(api.folder, api.env))
    assert ours.get(SECRET) is None
    api.tokens = {"rotated": "raftsafe/safe-node"}
    (api.folder / "token").write_text("rotated")
    assert ours.get(SECRET) is None
    assert "rotated" not in theirs.get_api_key_with_prefix("BearerToken")


def test_a_client_key_is_not_written_to_disk(api, tmp_path, monkeypatch):
    path = str(api.kubeconfig("config", api.certificate("raftsafe/safe-node")))
    (temporary := tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    assert Api(KubeconfigUser(path, "").endpoint).get(SECRET) is None
    assert list(temporary.iterdir()) == []
    with contextlib.closing(config.new_client_from_config(path)):
        assert any(b"PRIVATE KEY" in each.read_bytes() for each in temporary.iterdir())


def test_the_cause_of_a_failed_connection_is_named(api):
    import trustme

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(UnavailableError, match=r"cannot be reached: Connection refused$"):
            Api(Endpoint(f"https://127.0.0.1:{closed.getsockname()[1]}", Login)).get(SECRET)
    trustme.CA().cert_pem.write_to_path(str(api.folder / "ca.crt"))
    with pytest.raises(UnavailableError, match="its certificate was rejected"):
        Api(in_cluster(api.folder, api.env)).get(SECRET)
