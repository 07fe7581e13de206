"""`safe` as a process with only a kubeconfig. An in-memory API server forwards it to a store over WebSockets."""

import itertools
import json
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.model.errors import Rejected
from raftsafe.node.kube import reviews
from raftsafe.node.kube.reviews import User

from ...fakes import streams
from ...fakes.apiserver import ApiServer
from ...fakes.auth_proxy import RANCHER, AuthProxy
from ...fakes.cluster import Cluster

NODE = {"app.kubernetes.io/name": "raftsafe", "app.kubernetes.io/component": "node"}


def rights(*rules: tuple[str, str, str]) -> list[dict[str, Any]]:
    """RBAC in namespace raftsafe of ops/admin: (group, resource, verbs)."""
    role = {
        "kind": "Role",
        "metadata": {"name": "r", "namespace": "raftsafe"},
        "rules": [{"apiGroups": [g], "resources": [r], "verbs": v.split()} for g, r, v in rules],
    }
    subject = {"kind": "ServiceAccount", "namespace": "ops", "name": "admin"}
    binding = {
        "kind": "RoleBinding",
        "metadata": {"name": "r", "namespace": "raftsafe"},
        "subjects": [subject],
        "roleRef": {"kind": "Role", "name": "r"},
    }
    return [role, binding]


NEEDED = (("", "configmaps", "get"), ("", "pods", "list"), ("", "pods/portforward", "get create"))


def pod(name: str, ready: bool = True) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": "raftsafe", "labels": NODE},
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }


@pytest.fixture
def api(tmp_path: Path, tls: Any, make_server: Any) -> Iterator[ApiServer]:
    """A cluster with two safe pods, of which the first is not ready and takes no connection."""
    cluster = Cluster(rights(*NEEDED))
    running = ApiServer(tmp_path, cluster)
    running.tokens["good-token"] = "ops/admin"
    running.store = make_server()
    published = {"ca.crt": tls.ca.cert_pem.bytes().decode()}
    cluster.put(
        "", "configmaps", {"metadata": {"name": "raftsafe-identity", "namespace": "raftsafe"}, "data": published}
    )
    for name, ready in (("safe-0", False), ("safe-1", True)):
        document = pod(name, ready)
        cluster.put("", "pods", document)
        cluster.patch(("", "pods", "raftsafe", name), document, "status")
    running.ports["raftsafe/safe-1", 8500] = int(running.store.url.rpartition(":")[2])
    yield running
    running.stop()


@pytest.fixture
def laptop(api: ApiServer, make_safe: Any, tmp_path: Path) -> Any:
    """`safe` with a kubeconfig and no setting of ours."""

    def run(*args: str, user: dict[str, Any] | None = None, stdin: bytes = b"", **env: str) -> Any:
        safe = make_safe()
        path = api.kubeconfig("kubeconfig", user or {"token": "good-token"})
        safe.env = {"PATH": safe.env["PATH"], "KUBECONFIG": str(path), **safe.alone, **env}
        return safe(*args, stdin=stdin)

    return run


def test_a_secret_goes_through_the_api_server_as_the_user(laptop: Any, api: ApiServer) -> None:
    value = bytes(range(32, 127)) * 2000
    done = laptop("put", "payments/db", "--for", "payments/api", stdin=value)
    assert done.code == 0, done.error
    assert api.store.node.store.get("payments/db") is not None
    assert laptop("get", "payments/db", "--reveal").out == value, "190 kB, both ways, byte for byte"
    assert set(api.forwarded) == {("ops/admin", "raftsafe/safe-1")}, "the pod that is ready"


def test_port_forward_is_repeated_if_its_connection_is_closed_unanswered(laptop: Any, monkeypatch: Any) -> None:
    """A load balancer may close an idle connection just as it is reused."""
    answer, attempts = streams.answer, itertools.count()
    monkeypatch.setattr(streams, "answer", lambda *request: answer(*request) if next(attempts) else None)
    done = laptop("list")
    assert done.code == 0, done.error


def test_every_pod_is_queried_and_an_unreachable_one_is_named(laptop: Any) -> None:
    done = laptop("status")
    assert done.code == 0, done.error
    assert "yes" in done.text and "safe-1" not in done.error
    assert "pod safe-0 did not respond: the pod does not accept the connection" in done.error


def test_tokens_from_a_file_and_from_a_plugin_are_accepted(laptop: Any, tmp_path: Path) -> None:
    (tmp_path / "token").write_text("good-token")
    assert laptop("list", user={"tokenFile": str(tmp_path / "token")}).code == 0
    plugin = tmp_path / "plugin"
    plugin.write_text(
        '#!/bin/sh\necho \'{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", '
        '"status": {"token": "good-token"}}\'\n'
    )
    plugin.chmod(0o700)
    user = {
        "exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": str(plugin), "interactiveMode": "Never"}
    }
    assert laptop("list", user=user).code == 0


REQUESTS = ("certificates.k8s.io", "certificatesigningrequests", "")


@pytest.fixture
def certified(api: ApiServer, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The user ops/admin of a certificate; the store asks this API server whose a token is, as nodes do."""

    async def authenticate(token: str) -> User:
        if not token.startswith(reviews.REQUEST_PREFIX):
            raise Rejected("the cluster does not accept this token", code="token_rejected", hint="get a new one")
        found = api.cluster.read(*REQUESTS, reviews.signing_request_path(token).rpartition("/")[2])
        assert found is not None and token not in json.dumps(found), "its hash alone is there for others to see"
        user = reviews.parse_requester(json.dumps(found).encode(), time.time())
        assert user is not None
        return user

    monkeypatch.setattr(api.store.node.authorizer, "authenticate", authenticate)
    api.store.node.authorizer.rights["ops/admin"] = {("*", "*", "*", "*")}
    return api.certificate("ops/admin")


def test_a_client_certificate_is_enough(laptop: Any, api: ApiServer, certified: Any, audited: Any) -> None:
    api.cluster.rights = None
    for _ in range(3):
        done = laptop("put", "payments/db", user=certified, stdin=b"x")
        assert done.code == 0, done.error
    assert len(api.cluster.list(*REQUESTS)) <= 2, "one an hour, and an hour may end meanwhile"
    assert {line["subject"] for line in audited} == {"ops/admin"}, "who it is, by name"


@pytest.mark.parametrize("pair", [("/configmaps/", "/pods?"), ("/portforward?", "/certificatesigningrequests")])
def test_independent_requests_do_not_wait_for_each_other(laptop, api, certified, monkeypatch, pair) -> None:
    """The API server answers neither of the two before it has both."""
    api.cluster.rights = None
    answer, both = api.answer, threading.Barrier(2, timeout=8)

    def answer_together(method: str, target: str, *rest: Any) -> Any:
        if any(part in target for part in pair) and "/safe-0/" not in target:
            both.wait()
        return answer(method, target, *rest)

    monkeypatch.setattr(api, "answer", answer_together)
    done = laptop("list", user=certified)
    assert done.code == 0, done.error
    assert not both.broken


def test_a_plugin_that_fails_runs_only_once(laptop: Any, tmp_path: Path) -> None:
    plugin, runs = tmp_path / "plugin", tmp_path / "runs"
    plugin.write_text(f"#!/bin/sh\necho run >> {runs}\nexit 1\n")
    plugin.chmod(0o700)
    spec = {"apiVersion": "client.authentication.k8s.io/v1", "command": str(plugin), "interactiveMode": "Never"}
    done = laptop("list", user={"exec": spec})
    assert done.code == 1 and "failed with exit code 1" in done.error
    assert runs.read_text() == "run\n"


def test_client_certificate_without_signing_request_permission_is_refused(laptop: Any, certified: Any) -> None:
    done = laptop("list", user=certified)
    assert done.code == 1 and "somebody cannot authenticate" in done.error
    assert "raftsafe-certificate" in done.error and "--as-service-account" in done.error


@pytest.mark.parametrize("by", ["token", "certificate"])
def test_the_store_sees_the_impersonated_user(laptop: Any, api: ApiServer, certified: Any, by: str) -> None:
    api.cluster.rights = None
    admin = certified if by == "certificate" else {"token": "good-token"}
    assert laptop("put", "payments/db", user={**admin, "as": "ops/admin"}, stdin=b"x").code == 0
    api.store.node.authorizer.rights["ops/reader"] = set()
    done = laptop("put", "payments/db", user={**admin, "as": "ops/reader"}, stdin=b"y")
    assert done.code == 1 and "ops/reader" in done.error


PROXY_TOKEN = "kubeconfig-u-abc:" + "x" * 54


@pytest.mark.parametrize("prefix", [RANCHER, ""])
def test_user_behind_an_authenticating_proxy_can_authenticate(laptop, api, certified, audited, tmp_path, prefix):
    upstream = KubeconfigUser(str(api.kubeconfig("upstream", {"token": "good-token"})), "")
    with AuthProxy(upstream, {PROXY_TOKEN: "ops/admin"}, prefix) as proxy:
        config = proxy.kubeconfig(tmp_path / "proxied", PROXY_TOKEN)
        done = laptop("list", KUBECONFIG=config)
        assert done.code == 1 and "--clusterrole raftsafe-certificate" in done.error and PROXY_TOKEN not in done.error
        api.cluster.rights = None
        audited.clear()
        done = laptop("put", "payments/db", stdin=b"x", KUBECONFIG=config)
        assert done.code == 0, done.error
    assert api.store.node.store.get("payments/db").version == 1
    assert {line["subject"] for line in audited} == ({"ops/admin"} if prefix else {"ops/admin", None})


def test_a_rancher_token_that_the_api_server_knows_needs_no_signing_request(laptop, api, tmp_path):
    """As with Rancher's authorized cluster endpoint."""
    upstream = KubeconfigUser(str(api.kubeconfig("upstream", {"token": "good-token"})), "")
    with AuthProxy(upstream, {"good-token": "ops/admin"}, RANCHER) as proxy:
        done = laptop("list", KUBECONFIG=proxy.kubeconfig(tmp_path / "proxied", "good-token"))
    assert done.code == 0, done.error


def test_rejected_credentials_are_not_blamed_on_a_role(laptop: Any) -> None:
    done = laptop("list", user={"token": "expired"})
    assert done.code == 1 and "401" in done.error and "sign in" in done.error and "raftsafe-connect" not in done.error


def test_user_can_act_as_a_service_account(laptop: Any, api: ApiServer) -> None:
    user = api.certificate("ops/admin")
    denied = laptop("--as-service-account", "ops/robot", "list", user=user)
    assert denied.code == 1 and "serviceaccounts/token for ops/robot" in denied.error

    api.cluster.rights = None
    api.issued["ops/robot"] = "good-token"
    done = laptop("--as-service-account", "ops/robot", "list", user=user)
    assert done.code == 0, done.error
    assert api.requested == [["raftsafe-admin"]], "one token, for the admin API only"
    assert "acting as the service account ops/robot" in done.error


def test_missing_permission_is_reported_with_a_remedy(laptop: Any, api: ApiServer) -> None:
    api.cluster.rights = rights(*NEEDED[:2])
    done = laptop("list")
    assert done.code == 3 and "status 403" in done.error and "raftsafe-connect" in done.error
    api.cluster.rights = []
    done = laptop("list")
    assert done.code == 1 and "raftsafe-connect" in done.error


def test_ca_other_than_the_published_one_is_not_trusted(laptop: Any, api: ApiServer) -> None:
    other = api._authority.cert_pem.bytes().decode()
    api.cluster.patch(("", "configmaps", "raftsafe", "raftsafe-identity"), {"data": {"ca.crt": other}})
    done = laptop("list")
    assert done.code == 3 and "certificate not accepted" in done.error


def test_context_and_namespace_select_the_store(laptop: Any) -> None:
    assert laptop("--context", "test", "list").code == 0
    done = laptop("--context", "nowhere", "list")
    assert done.code == 2 and "nowhere" in done.error
    done = laptop("list", SAFE_NAMESPACE="elsewhere")
    assert done.code == 1 and "elsewhere" in done.error
    done = laptop("--store-namespace", "raftsafe", "list", SAFE_SERVER="https://other:8500", SAFE_TOKEN_FILE="/x")
    assert done.code == 2 and "SAFE_SERVER" in done.error, "two stores are meant"


def test_unreachable_api_server_is_reported(laptop: Any, api: ApiServer) -> None:
    api.away = True
    done = laptop("list")
    assert done.code == 3 and "503" in done.error


def test_token_never_appears_in_output(laptop: Any, api: ApiServer) -> None:
    api.cluster.rights = []
    for args in (("list",), ("status",), ("--as-service-account", "ops/robot", "list")):
        done = laptop(*args)
        assert b"good-token" not in done.out + done.err
