"""`safe` creates a token from a client certificate, and a node identifies its owner, with the manifests' roles."""

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftsafe.install import manifests
from raftsafe.kube import signing_request
from raftsafe.kube.errors import ForbiddenError
from raftsafe.kube.kubeconfig import KubeconfigUser
from raftsafe.node.kube.kube_api import KubeApi
from raftsafe.node.kube.reviews import User

from ...fakes.apiserver import ApiServer
from ...fakes.cluster import Cluster

ROLE = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "raftsafe-certificate"}
BOUND = {
    "kind": "ClusterRoleBinding",
    "metadata": {"name": "people"},
    "subjects": [{"kind": "ServiceAccount", "namespace": "ops", "name": "jane"}],
    "roleRef": ROLE,
}


@pytest.fixture
def api(tmp_path: Path) -> Iterator[ApiServer]:
    running = ApiServer(tmp_path, Cluster([*(each for each in manifests.load() if "Role" in each["kind"]), BOUND]))
    yield running
    running.stop()


def whose(api: ApiServer, token: str) -> User | None:
    """As a node asks, by its own service account."""
    folder, env = api.account("raftsafe/safe-node")
    address = f"https://{env['KUBERNETES_SERVICE_HOST']}:{env['KUBERNETES_SERVICE_PORT']}"

    async def asked() -> User | None:
        node = KubeApi(address, folder / "ca.crt", folder / "token")
        try:
            return await node.requester(token, time.time())
        finally:
            await node.close()

    return asyncio.run(asked())


def test_a_node_knows_who_made_the_token(api: ApiServer) -> None:
    jane = KubeconfigUser(str(api.kubeconfig("k", api.certificate("ops/jane"))), "")
    token = jane.certified_token()
    assert jane.certified_token() == token and len(api.cluster.history) == 1
    assert whose(api, token) == User("ops/jane", "", ("system:authenticated",))


def test_nobody_else_may_say_so(api: ApiServer) -> None:
    somebody = KubeconfigUser(str(api.kubeconfig("k", api.certificate("ops/joe"))), "")
    with pytest.raises(ForbiddenError):
        somebody.certified_token()
    assert whose(api, "raftsafe-csr.guessed") is None
    api.tokens["t"] = "ops/jane"
    assert KubeconfigUser(str(api.kubeconfig("t", {"token": "t"})), "").certified_token() == "", "has one already"


def test_a_token_is_for_one_key_and_one_hour() -> None:
    first = signing_request.token(b"key", 7200)
    assert first == signing_request.token(b"key", 10799)
    assert len({first, signing_request.token(b"key", 10800), signing_request.token(b"other", 7200)}) == 3


@pytest.mark.parametrize("more", [{}, {"as": "ops/jane"}])
def test_no_token_can_be_computed_from_a_placeholder(api: ApiServer, more: dict[str, str]) -> None:
    """Some proxies identify users by their network, and all kubeconfigs say `token: unused`."""
    for token, different in (("unused", 2), ("s" * 32, 1)):
        api.tokens[token] = "ops/jane"
        users = [KubeconfigUser(str(api.kubeconfig("k", {"token": token, **more})), "") for _ in range(2)]
        hour = time.time() // signing_request.TOKEN_PERIOD_SECONDS
        found = {each.certified_token(proxied=True) for each in users}
        assert len(found) == different or hour != time.time() // signing_request.TOKEN_PERIOD_SECONDS
