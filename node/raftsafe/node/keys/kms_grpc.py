"""Calls a Kubernetes KMS v2 plugin over gRPC on a Unix socket. This module is imported only if a plugin is configured.

https://kubernetes.io/docs/tasks/administer-cluster/kms-provider/#developing-a-kms-plugin-gRPC-server-kms-v2
"""

import asyncio
import os
import uuid
from pathlib import Path
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.const import Status
from grpclib.exceptions import GRPCError

from raftsafe.node.crypto.encrypted_identity import WrappedKey
from raftsafe.node.keys.kms import KmsError, quoted

CALL_TIMEOUT_SECONDS: Final = 3.0
"""The timeout of one call, which is also the API server's default."""
VERSIONS: Final = ("v2", "v2beta1")
MAX_KEY_ID_BYTES: Final = 1 << 10
MAX_CIPHERTEXT_BYTES: Final = 1 << 10
MAX_ANNOTATIONS_BYTES: Final = 32 << 10
"""The versions and size limits above are the ones that the API server accepts from a plugin."""
FIELDS: Final[dict[str, dict[str, type]]] = {
    "StatusRequest": {},
    "StatusResponse": {"version": str, "healthz": str, "key_id": str},
    "EncryptRequest": {"plaintext": bytes, "uid": str},
    "EncryptResponse": {"ciphertext": bytes, "key_id": str, "annotations": dict},
    "DecryptRequest": {"ciphertext": bytes, "uid": str, "key_id": str, "annotations": dict},
    "DecryptResponse": {"plaintext": bytes},
    "Annotation": {"key": str, "value": bytes},
}
"""The protocol's messages, with fields numbered from 1. On the wire, a map is a list of key-value messages."""


def _message_types() -> dict[str, Any]:
    """Build the protobuf message classes from FIELDS, so that no generated code has to match the protobuf version."""
    file = descriptor_pb2.FileDescriptorProto(name="kms", syntax="proto3")
    field = descriptor_pb2.FieldDescriptorProto
    types: dict[type, dict[str, Any]] = {
        str: {"type": field.TYPE_STRING, "label": field.LABEL_OPTIONAL},
        bytes: {"type": field.TYPE_BYTES, "label": field.LABEL_OPTIONAL},
        dict: {"type": field.TYPE_MESSAGE, "label": field.LABEL_REPEATED, "type_name": ".Annotation"},
    }
    for name, fields in FIELDS.items():
        message = file.message_type.add(name=name)
        for number, (field_name, kind) in enumerate(fields.items(), start=1):
            message.field.add(name=field_name, number=number, **types[kind])
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return {name: message_factory.GetMessageClass(pool.FindMessageTypeByName(name)) for name in FIELDS}


MESSAGES: Final = _message_types()


class GrpcPlugin:
    """Implements kms.Plugin. Each call opens its own connection, because calls are rare and the plugin may restart."""

    def __init__(self, socket: Path, timeout: float = CALL_TIMEOUT_SECONDS) -> None:
        self._socket = socket
        self._timeout = timeout

    async def status(self) -> str:
        """Verify the plugin's API version and health, and return the ID of its current KMS key."""
        response = await self._call("Status")
        if response.version not in VERSIONS:
            raise KmsError(f"the KMS plugin reports API version {quoted(response.version)}, not v2")
        if response.healthz != "ok":
            raise KmsError(f"the KMS plugin is unhealthy: {quoted(response.healthz)}")
        _check_size("Status", "key ID", len(response.key_id.encode()), 1, MAX_KEY_ID_BYTES)
        return str(response.key_id)

    async def encrypt(self, key: bytes) -> WrappedKey:
        """Have the plugin wrap a key, and check its response against the API server's size limits."""
        response = await self._call("Encrypt", plaintext=key, uid=str(uuid.uuid4()))
        _check_size("Encrypt", "key ID", len(response.key_id.encode()), 1, MAX_KEY_ID_BYTES)
        _check_size("Encrypt", "ciphertext", len(response.ciphertext), 1, MAX_CIPHERTEXT_BYTES)
        annotations = {annotation.key: annotation.value for annotation in response.annotations}
        size = sum(len(name.encode()) + len(value) for name, value in annotations.items())
        _check_size("Encrypt", "set of annotations", size, 0, MAX_ANNOTATIONS_BYTES)
        return WrappedKey(response.key_id, response.ciphertext, annotations)

    async def decrypt(self, wrapped: WrappedKey) -> bytes:
        annotations = [{"key": name, "value": value} for name, value in wrapped.annotations.items()]
        fields = {"key_id": wrapped.key_id, "annotations": annotations, "uid": str(uuid.uuid4())}
        return bytes((await self._call("Decrypt", ciphertext=wrapped.ciphertext, **fields)).plaintext)

    async def _call(self, method: str, **fields: Any) -> Any:
        """Make one gRPC call and return its response. Every failure is raised as a KmsError that describes it."""
        request = MESSAGES[f"{method}Request"]
        response = MESSAGES[f"{method}Response"]
        try:
            async with asyncio.timeout(self._timeout), Channel(path=str(self._socket)) as channel:
                call = UnaryUnaryMethod(channel, f"/v2.KeyManagementService/{method}", request, response)
                # If the connection is lost, grpclib cancels the calling task and never takes that back. The call
                # gets a task of its own, so that the caller's does not count as being cancelled from then on.
                return await asyncio.create_task(call(request(**fields)))
        except TimeoutError:
            cause = f"did not respond to {method} within {self._timeout:g} s"
        except GRPCError as error:
            cause = f"responded to {method} with {error.status.name}: {quoted(error.message or '')}"
            if error.status is Status.UNIMPLEMENTED:
                cause = f"does not implement {method} of KMS v2"
        except OSError as error:
            cause = f"cannot be reached at {self._socket}: {os.strerror(error.errno) if error.errno else error}"
        # HTTP/2, gRPC and protobuf errors may quote the response, so only the type is reported.
        except Exception as error:
            cause = f"returned an invalid response to {method} ({type(error).__name__})"
        raise KmsError(f"the KMS plugin {cause}")


def _check_size(method: str, what: str, size: int, minimum: int, maximum: int) -> None:
    """Raise KmsError unless the size in bytes of a part of the response is within the limits."""
    if not minimum <= size <= maximum:
        raise KmsError(
            f"the KMS plugin responded to {method} with a {what} of {size} bytes, not {minimum} to {maximum}"
        )
