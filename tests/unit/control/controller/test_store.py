"""Members are asked at their pod's IP address, and TLS verifies their name."""

import socket
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from raftsafe.client.connection import Connection
from raftsafe.client.errors import ClientError
from raftsafe.control.controller.run import read_pod_ips
from raftsafe.control.controller.store import Store
from raftsafe.install.installation import NODE_LABELS, pod_admin_url
from raftsafe.kube.api import Api
from raftsafe.kube.endpoint import in_cluster

from ...node.api.rig import Tls


@pytest.fixture
def tls():
    """A context of its own, because the test replaces its certificate."""
    return Tls()


@pytest.mark.parametrize(("certified", "responds"), [("safe-0", True), ("safe-1", False)])
def test_member_without_a_dns_record_counts_only_with_its_own_certificate(
    tmp_path, server, tls, monkeypatch, certified, responds
):
    def resolve(host, *more, real=socket.getaddrinfo):
        if host != "127.0.0.1":
            raise socket.gaierror
        return real(host, *more)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    tls.ca.cert_pem.write_to_path(tmp_path / "ca.crt")
    (tmp_path / "token").write_text("good-token")
    connection = Connection((server.url,), tmp_path / "ca.crt", tmp_path / "token")
    template = f"https://{{name}}.invalid:{urlsplit(server.url).port}"
    tls.ca.issue_cert(f"{certified}.invalid").configure_cert(tls.server)
    with Store(connection, template, 5.0, lambda: {"safe-0": "127.0.0.1"}) as store:
        assert bool(store.statuses(["safe-0"])) == responds


@pytest.mark.parametrize(
    ("template", "expected"),
    [(pod_admin_url("{name}", "raftsafe"), {"safe-0": "10.0.0.7"}), ("https://{name}.proxy.example", {})],
)
def test_pod_ips_are_used_unless_other_addresses_are_configured(api, template, expected):
    for name, status in {"safe-0": {"podIP": "10.0.0.7"}, "safe-1": {}}.items():
        pod = {"metadata": {"name": name, "namespace": "raftsafe", "labels": dict(NODE_LABELS)}, "status": status}
        api.cluster.put("", "pods", pod)  # creating a pod drops its status
        api.cluster.put("", "pods", pod)
    settings = SimpleNamespace(each_server=template, namespace="raftsafe")
    assert read_pod_ips(Api(in_cluster(*api.found)), settings) == expected


def test_a_store_without_members_is_unavailable(monkeypatch):
    """A node reports none until the first start has found all of them."""
    answer = SimpleNamespace(data=SimpleNamespace(voters=(), learners=()))
    monkeypatch.setattr(Store, "_client", SimpleNamespace(get=lambda _route: answer))
    with pytest.raises(ClientError, match="has not formed yet"):
        Store(Connection(("https://127.0.0.1:1",), None, None), "https://{name}.invalid", 5.0).sidecars()
