"""python plugin.py SOCKET KEY: a Kubernetes KMS v2 plugin for a key of Vault's transit engine, for tests only.

It reads VAULT_ADDR and VAULT_TOKEN, and runs in the node's image. It shares its message types with the node, so a
kube-apiserver that accepts this plugin confirms them too.
"""

import asyncio
import base64
import json
import os
import signal
import sys
import urllib.request
from pathlib import Path

from grpclib.const import Cardinality, Handler, Status
from grpclib.exceptions import GRPCError
from grpclib.server import Server

from raftsafe.node.keys.kms_grpc import MESSAGES

CONTEXT = "context.transit.example.com"
"""An annotation without which Decrypt fails."""


class Service:
    """Serves the coroutines `status`, `encrypt` and `decrypt` of a backend. Each returns the fields of its answer."""

    def __init__(self, backend) -> None:
        self._backend = backend

    def __mapping__(self):
        return {
            f"/v2.KeyManagementService/{method}": Handler(
                self._handler(method),
                Cardinality.UNARY_UNARY,
                MESSAGES[f"{method}Request"],
                MESSAGES[f"{method}Response"],
            )
            for method in ("Status", "Encrypt", "Decrypt")
        }

    def _handler(self, method):
        async def handle(stream):
            try:
                fields = await getattr(self._backend, method.lower())(await stream.recv_message())
            except (OSError, LookupError) as error:
                raise GRPCError(Status.UNAVAILABLE, f"Vault: {error}") from None
            await stream.send_message(MESSAGES[f"{method}Response"](**fields))

        return handle


def ask(address: str, token: str, method: str, path: str, **body):
    """The `data` of Vault's answer. Raises OSError."""
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"{address}/v1/{path}", data, {"X-Vault-Token": token}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as answer:
        return json.loads(answer.read() or b"{}").get("data")


class Transit:
    def __init__(self, address: str, token: str, key: str) -> None:
        self._vault, self._key = (address, token), key

    async def _ask(self, method, what, **body):
        return await asyncio.to_thread(ask, *self._vault, method, f"transit/{what}/{self._key}", **body)

    async def status(self, _):
        try:
            version = (await self._ask("GET", "keys"))["latest_version"]
        except OSError as error:
            return {"version": "v2", "healthz": f"Vault: {error}"}
        return {"version": "v2", "healthz": "ok", "key_id": f"{self._key}/v{version}"}

    async def encrypt(self, request):
        await self._ask("GET", "keys")  # Vault would create a missing key
        context = os.urandom(8)
        found = await self._ask("POST", "encrypt", plaintext=_text(request.plaintext), associated_data=_text(context))
        return {
            "ciphertext": found["ciphertext"].encode(),
            "key_id": f"{self._key}/v{found['key_version']}",
            "annotations": [{"key": CONTEXT, "value": context}],
        }

    async def decrypt(self, request):
        if not request.uid or not request.key_id.startswith(f"{self._key}/"):
            raise GRPCError(Status.INVALID_ARGUMENT, f"unknown key {request.key_id}")
        context = {each.key: each.value for each in request.annotations}[CONTEXT]
        found = await self._ask(
            "POST", "decrypt", ciphertext=request.ciphertext.decode(), associated_data=_text(context)
        )
        return {"plaintext": base64.b64decode(found["plaintext"])}


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


async def main(socket: str, key: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    Path(socket).unlink(missing_ok=True)
    server = Server([Service(Transit(os.environ["VAULT_ADDR"], os.environ["VAULT_TOKEN"], key))])
    await server.start(path=socket)
    await server.wait_closed()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
