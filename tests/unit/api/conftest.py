"""Serves the admin API over TLS, with a real store and keyring, for Schemathesis to call."""

import base64
from collections.abc import Iterator
from typing import Any

import httpx
import pytest
import requests

from raftsafe.node.api import stall_detector

from ...fakes.admin_api import Server
from ..node.api.rig import TOKEN, Tls

NAMES = ("pay/db", "pay/gone", "web/tls")


class Served:
    """A running server: `url`, and what a client needs for it."""

    def __init__(self, url: str, ca: str, node: Any) -> None:
        self.url = url
        self.ca = ca
        self.node = node
        self.session = requests.Session()
        self.headers = {"Authorization": f"Bearer {TOKEN}"}

    def call(self, method: str, path: str, body: Any = None) -> Any:
        answer = httpx.request(method, self.url + path, json=body, headers=self.headers, verify=self.context())
        assert answer.is_success, answer.text
        return answer.json()

    def context(self) -> Any:
        import ssl

        return ssl.create_default_context(cafile=self.ca)

    def fill(self) -> None:
        """Create secrets with several versions, and delete one, so that requests find data."""
        for name in NAMES:
            for number in range(3):
                body = {"fields": {"value": base64.b64encode(b"v%d" % number).decode()}, "grants": ["pay/api"]}
                self.call("PUT", f"/v1/secrets/{name}", body)
        self.call("DELETE", "/v1/secrets/pay/gone")


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    tls = Tls()
    ca = tmp_path_factory.mktemp("tls") / "ca.pem"
    tls.ca.cert_pem.write_to_path(str(ca))
    with pytest.MonkeyPatch.context() as patched:
        # Generating test cases in this process can stall the server's event loop.
        patched.setattr(stall_detector, "STALL_SECONDS", 3600.0)
        server = Server(tls).start()
        served = Served(server.url, str(ca), server.node)
        served.fill()
        yield served
        server.stop()
