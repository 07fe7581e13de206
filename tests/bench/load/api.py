"""Builds each store's PUT requests as HTTP/1.1 bytes, so that all stores get the same load."""

import base64
import dataclasses
import json
import os
import secrets
import ssl
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Protocol

HOST = "127.0.0.1"
OK = 200


def client_context(ca_file: Path) -> ssl.SSLContext:
    """Verifies the server, speaks HTTP/1.1."""
    context = ssl.create_default_context(cafile=str(ca_file))
    context.set_alpn_protocols(["http/1.1"])
    return context


def request(method: str, path: str, headers: Mapping[str, str], body: bytes) -> bytes:
    lines = [f"{method} {path} HTTP/1.1", f"Host: {HOST}", "Content-Type: application/json"]
    lines += [f"{key}: {text}" for key, text in headers.items()]
    lines += [f"Content-Length: {len(body)}", "", ""]
    return "\r\n".join(lines).encode("ascii") + body


class Api(Protocol):
    """One store: where it listens, its processes (in the order of `ports`), and how a PUT of it looks. `kind` is the
    word for put.lua. `present`: a PUT goes to one of so many keys, which are there; 0 if it makes what is missing."""

    @property
    def kind(self) -> str: ...
    @property
    def ports(self) -> Mapping[str, int]: ...
    @property
    def context(self) -> ssl.SSLContext: ...
    @property
    def token(self) -> str: ...
    @property
    def pids(self) -> tuple[int, ...]: ...
    @property
    def present(self) -> int: ...
    def put(self, key: str, size: int) -> bytes: ...
    def put_value(self, key: str, value: bytes) -> bytes: ...


@dataclasses.dataclass(frozen=True)
class Safe:
    """`ports`: node -> admin port. The token is read anew each time, as it is renewed in its file."""

    ports: Mapping[str, int]
    context: ssl.SSLContext
    token_file: Path
    kind: str = "safe"
    grant: str = "demo/web"
    pids: tuple[int, ...] = ()
    present: int = 0

    @property
    def token(self) -> str:
        return self.token_file.read_text("ascii")

    def put(self, key: str, size: int) -> bytes:
        """A random value under bench/`key`, with an Idempotency-Key of its own."""
        return self.put_value(key, os.urandom(size))

    def put_value(self, key: str, value: bytes) -> bytes:
        body = {"fields": {"value": base64.b64encode(value).decode()}, "grants": [self.grant]}
        headers = {"Authorization": f"Bearer {self.token}", "Idempotency-Key": secrets.token_hex(16)}
        return request("PUT", f"/v1/secrets/bench/{key}", headers, json.dumps(body).encode())


@dataclasses.dataclass(frozen=True)
class Etcd:
    """`ports`: member -> client port."""

    ports: Mapping[str, int]
    context: ssl.SSLContext
    kind: str = "etcd"
    token: str = ""
    pids: tuple[int, ...] = ()
    present: int = 0

    def put(self, key: str, size: int) -> bytes:
        return self.put_value(key, os.urandom(size))

    def put_value(self, key: str, value: bytes) -> bytes:
        coded = base64.b64encode(f"bench/{key}".encode()).decode()
        body = {"key": coded, "value": base64.b64encode(value).decode()}
        return request("POST", "/v3/kv/put", {}, json.dumps(body).encode())


@dataclasses.dataclass(frozen=True)
class Vault:
    """The KV v2 engine at `secret/`. `ports`: node -> API port."""

    ports: Mapping[str, int]
    context: ssl.SSLContext
    token: str = dataclasses.field(repr=False)
    kind: str = "vault"
    pids: tuple[int, ...] = ()
    present: int = 0

    def put(self, key: str, size: int) -> bytes:
        return self.put_value(key, os.urandom(size))

    def put_value(self, key: str, value: bytes) -> bytes:
        body = {"data": {"value": base64.b64encode(value).decode()}}
        headers = {"Authorization": f"Bearer {self.token}"}
        return request("PUT", f"/v1/secret/data/bench/{key}", headers, json.dumps(body).encode())


@dataclasses.dataclass(frozen=True)
class Kube:
    """Secrets of a Kubernetes API server, which replaces by PUT and creates by POST: `create` makes those that are
    replaced."""

    ports: Mapping[str, int]
    context: ssl.SSLContext
    token: str = dataclasses.field(repr=False)
    present: int
    kind: str = "kube"
    pids: tuple[int, ...] = ()

    def put(self, key: str, size: int) -> bytes:
        return self.put_value(key, os.urandom(size))

    def put_value(self, key: str, value: bytes) -> bytes:
        """To that one of the present secrets which `key` falls on."""
        name = self.name(zlib.crc32(key.encode()) % self.present)
        return self._send("PUT", f"/{name}", name, value)

    def create(self, number: int) -> bytes:
        return self._send("POST", "", self.name(number), b"first")

    @staticmethod
    def name(number: int) -> str:
        """As put.lua names them."""
        return f"bench-{number:06}"

    def _send(self, method: str, path: str, name: str, value: bytes) -> bytes:
        data = {"value": base64.b64encode(value).decode()}
        body = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}
        headers = {"Authorization": f"Bearer {self.token}"}
        return request(method, f"/api/v1/namespaces/bench/secrets{path}", headers, json.dumps(body).encode())
