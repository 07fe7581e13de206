"""Faulty plugins on a real socket are rejected quickly, with the cause. tests/process/cluster/test_kms_plugin.py tests
a correct one.
"""

import asyncio
import contextlib
import random
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from grpclib.const import Status
from grpclib.exceptions import GRPCError
from grpclib.server import Server
from hypothesis import given, settings
from hypothesis import strategies as st

from raftsafe.model.errors import Fatal
from raftsafe.node.crypto import encrypted_identity
from raftsafe.node.crypto.encrypted_identity import Label, WrappedKey
from raftsafe.node.keys import kms
from raftsafe.node.keys.kms import KmsError
from raftsafe.node.keys.kms_grpc import GrpcPlugin

from ....lab.kms.plugin import Service


@pytest.fixture
def socket():
    with tempfile.TemporaryDirectory() as folder:  # shorter than tmp_path
        yield Path(folder, "kms.sock")


class Reverse:
    """Its cipher reverses the bytes. `wrong`: method -> fields that replace the right ones, or an exception."""

    def __init__(self, **wrong) -> None:
        self.wrong = wrong

    def _answer(self, method, **fields):
        if isinstance(wrong := self.wrong.get(method, {}), Exception):
            raise wrong
        return fields | wrong

    async def status(self, _):
        return self._answer("status", version="v2", healthz="ok", key_id="one")

    async def encrypt(self, request):
        ciphertext = request.plaintext[:: 1 if "echo" in self.wrong else -1]
        return self._answer("encrypt", ciphertext=ciphertext, key_id="one")

    async def decrypt(self, request):
        return self._answer("decrypt", plaintext=request.ciphertext[::-1])


async def used(socket: Path, backend: Reverse) -> None:
    server, plugin = Server([Service(backend)]), GrpcPlugin(socket, timeout=30)
    await server.start(path=str(socket))
    try:
        await plugin.status()
        assert await kms.decrypt(plugin, await kms.encrypt(plugin, {"a": b"b"}, Label("", 0, ""))) == {"a": b"b"}
    finally:
        server.close()
        await server.wait_closed()


@pytest.mark.parametrize("version", ["v2", "v2beta1"])
async def test_both_versions_of_the_api_work(socket, version):
    await used(socket, Reverse(status={"version": version}))


@pytest.mark.parametrize(
    ("wrong", "cause"),
    [
        ({"status": {"version": "v1beta1"}}, "reports API version 'v1beta1', not v2"),
        ({"status": {"healthz": "no\n\x1b[2J" + "x" * 9999}}, r"is unhealthy: 'no\n\x1b[2Jxxx"),
        ({"status": {"key_id": ""}}, "responded to Status with a key ID of 0 bytes"),
        ({"status": GRPCError(Status.UNIMPLEMENTED)}, "does not implement Status of KMS v2"),
        ({"encrypt": {"key_id": "k" * 1025}}, "responded to Encrypt with a key ID of 1025 bytes"),
        ({"encrypt": {"ciphertext": b""}}, "a ciphertext of 0 bytes"),
        ({"encrypt": {"ciphertext": bytes(1025)}}, "a ciphertext of 1025 bytes"),
        ({"encrypt": {"annotations": [{"key": "a.b", "value": bytes(32 << 10)}]}}, "annotations of 32771 bytes"),
        ({"encrypt": GRPCError(Status.PERMISSION_DENIED, "no role")}, "Encrypt with PERMISSION_DENIED: 'no role'"),
        ({"echo": {}}, "does not encrypt"),
        ({"decrypt": {"plaintext": bytes(32)}}, "cannot decrypt what it encrypted: it returned different bytes"),
        (
            {"decrypt": GRPCError(Status.INTERNAL, "oh")},
            "what it encrypted: it responded to Decrypt with INTERNAL: 'oh'",
        ),
    ],
)
async def test_invalid_plugin_response_is_reported(socket, wrong, cause):
    with pytest.raises(KmsError) as refusal:
        await used(socket, Reverse(**wrong))
    assert cause in refusal.value.message and len(refusal.value.message) < 300 and refusal.value.message.isprintable()


async def refusal_of(socket: Path, answer: bytes | None, timeout: float) -> str:
    """`answer`: the bytes before it closes the connection; None for silence."""

    async def serve(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await reader.read(-1 if answer is None else 1)
            writer.write(answer or b"")

    async with await asyncio.start_unix_server(serve, socket):
        with pytest.raises(KmsError) as refusal:
            await GrpcPlugin(socket, timeout).status()
    return refusal.value.message


async def test_absent_hung_or_malformed_plugin_is_reported(socket):
    with pytest.raises(KmsError, match=r"cannot be reached at .*kms\.sock: No such file"):
        await GrpcPlugin(socket).status()
    assert "did not respond to Status within 0.05 s" in await refusal_of(socket, None, 0.05)
    chance, empty_settings = random.Random(1), b"\0\0\0\4\0\0\0\0\0"
    garbage = [before + chance.randbytes(size) for before in (b"", empty_settings) for size in (0, 9, 99, 99_999)]
    for answer in (b"HTTP/1.1 400 Bad Request\r\n\r\n", *garbage):
        assert "returned an invalid response to Status" in await refusal_of(socket, answer, 30)


async def test_a_plugin_that_exits_during_a_call_does_not_cancel_the_caller(socket):
    """grpclib cancels the task that makes the call, and never takes that back."""

    async def exit_after_the_request(reader, writer):
        await reader.read(1)
        await asyncio.sleep(0.05)
        writer.close()

    async with await asyncio.start_unix_server(exit_after_the_request, socket):
        with pytest.raises(KmsError):
            await GrpcPlugin(socket, timeout=30).status()
    assert asyncio.current_task().cancelling() == 0


@settings(max_examples=25)
@given(st.dictionaries(st.text(max_size=8), st.binary(max_size=8), max_size=3), st.text(max_size=8), st.data())
def test_encrypted_identity_decrypts_to_its_files_or_fails(files, key_id, data):
    key, wrapped = bytes(range(32)), WrappedKey(key_id, b"wrapped", files)
    good = encrypted_identity.encrypt(files, Label("store", 3, "root"), key, wrapped)
    assert encrypted_identity.read(good.file()) == good and good.decrypt(key) == files
    changed = bytearray(good.file())
    changed[data.draw(st.integers(0, len(changed) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    with contextlib.suppress(Fatal, ValueError):
        found = encrypted_identity.read(bytes(changed))
        assert (found.decrypt(key), found.label) == (files, good.label)


@pytest.mark.slow
def test_a_node_without_a_plugin_does_not_load_grpc():
    code = "import sys, raftsafe.node.app; print({'grpclib', 'h2', 'google.protobuf'} & set(sys.modules))"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "set()\n"
