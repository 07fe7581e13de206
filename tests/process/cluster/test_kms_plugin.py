"""Checks the test plugin and the node's client, each against an independent Go implementation."""

import base64
import json
import secrets
from pathlib import Path

import httpx
import pytest

from raftsafe.node.keys import kms
from raftsafe.node.keys.kms_grpc import GrpcPlugin

from ...fakes.reserved_port import reserved_port
from ...lab.kms import vault as vaults
from ..integrations.control_plane import ControlPlane, api_command, etcd_command
from ..integrations.programs import HOST, need, serving, until

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(not vaults.PROGRAM, reason=vaults.MISSING)]
SECRETS = "/api/v1/namespaces/default/secrets"


@pytest.fixture
def etcd(memory: Path):
    """Its URL. It also listens on the socket `etcd:1`."""
    need("etcd", "kube-apiserver")
    url, peer = (f"http://{HOST}:{reserved_port()}" for _ in range(2))
    command = [*etcd_command(url, peer), f"--listen-client-urls={url},unix://etcd:1"]
    with serving(memory, command, (memory / "etcd:1").exists):
        yield url


def api_server(plane: ControlPlane, etcd: str, port: int):
    folder = plane.folder
    provider = {"kms": {"apiVersion": "v2", "name": "test", "endpoint": f"unix://{folder}/kms.sock"}}
    config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    config["resources"] = [{"resources": ["secrets"], "providers": [provider]}]
    (folder / "encryption.json").write_text(json.dumps(config))
    return serving(folder, [*api_command(etcd, port), "--encryption-provider-config=encryption.json"], plane.ready)


def test_vault_runs_with_its_cloud_metadata_queries_turned_off(memory: Path) -> None:
    with vaults.running(memory) as vault:
        variables = Path(f"/proc/{vault.process.pid}/environ").read_bytes().split(b"\0")
    assert b"SNOWFLAKE_DISABLE_PLATFORM_DETECTION=true" in variables


async def test_kube_apiserver_accepts_the_plugin_as_its_kms_provider(memory: Path, etcd: str) -> None:
    port, value = reserved_port(), secrets.token_hex(16).encode()
    plane, data = ControlPlane(memory, port), {"value": base64.b64encode(value).decode()}
    with plane.http as api, vaults.running(memory) as vault, vault.plugin(memory / "kms.sock"):
        with api_server(plane, etcd, port):
            until(lambda: api.get("/healthz/kms-providers").is_success)
            until(lambda: api.post(SECRETS, json={"metadata": {"name": "one"}, "data": data}).is_success)
        key = base64.b64encode(b"/registry/secrets/default/one").decode()
        (found,) = httpx.post(f"{etcd}/v3/kv/range", json={"key": key}, trust_env=False).json()["kvs"]
        stored = base64.b64decode(found["value"])
        assert stored.startswith(b"k8s:enc:kms:v2:test:") and b"vault:v1:" in stored and value not in stored
        with api_server(plane, etcd, port):  # a new process has to call Decrypt
            assert until(lambda: api.get(f"{SECRETS}/one").json().get("data")) == data
        plugin = GrpcPlugin(memory / "kms.sock")
        assert (await kms.new_key(plugin))[1].key_id == await plugin.status() == "raftsafe/v1"


async def test_the_client_is_understood_by_a_grpc_server_in_go(memory: Path, etcd: str) -> None:
    with pytest.raises(kms.KmsError, match="does not implement Status of KMS v2"):
        await GrpcPlugin(memory / "etcd:1", timeout=30).status()
