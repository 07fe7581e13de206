"""The token issuer of a development cluster, which stands in for the Kubernetes API server.

It serves its key set (RFC 7517) and the review endpoints over HTTPS at the API server's paths, so nodes verify its
tokens with the same code as in a cluster. Tokens are created only in this process, and never handed out over the
network.
"""

import base64
import hashlib
import json
import ssl
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import jwt
import trustme
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from jwt.algorithms import RSAAlgorithm

from raftsafe.dev.errors import DevError
from raftsafe.dev.ports import HOST
from raftsafe.dev.reviews import ACCESS, AUDIENCE, NODE, PODS, TOKENS, WORKLOADS, ReviewApi
from raftsafe.dev.tokens import write
from raftsafe.runtime import tls_key

ALGORITHM: Final = "RS256"
"""The API server's default signature algorithm."""
BACKDATE_SECONDS: Final = 5
"""How far `iat` and `nbf` are set in the past."""
REQUEST_TIMEOUT_SECONDS: Final = 20.0
"""Time that a client may take for its handshake or its next request. A node reuses an idle connection for 15 s."""
NODE_TOKEN: Final = "node-token"  # noqa: S105
"""Name of the file, beside the CA, with the token that nodes use for their own requests."""
NODE_TOKEN_LIFETIME_SECONDS: Final = 365 * 86400.0
"""It can be long, because the token gives access only to this process."""
ADMIN: Final = ("raftsafe", "admin")
"""Namespace and service account of the administrator, who has every role."""
ROLE_ACCOUNTS: Final = ("viewer", "editor", "revealer", "operator")
"""Further service accounts. Each has the built-in role of the same name in all namespaces."""
KEYS_PATH: Final = "/openid/v1/jwks"
"""Where an API server publishes its keys."""
KEYS_TYPE: Final = "application/jwk-set+json"
"""The media type of the keys. An API server refuses clients that do not accept it."""
MAX_REVIEW_BYTES: Final = 64 << 10
"""Size limit of a review request."""


class SigningKey:
    """An RSA key and its ID, which tokens carry in their header."""

    def __init__(self, key_id: str = "") -> None:
        self.private = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.signing = jwt.Key.load(self.private, ALGORITHM)
        self.verifying = jwt.Key.load(self.private.public_key(), ALGORITHM)
        der = self.private.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        self.id = key_id or base64.urlsafe_b64encode(hashlib.sha256(der).digest()).rstrip(b"=").decode()
        """By default, the hash of the public key, as an API server derives it."""

    def public(self) -> dict[str, Any]:
        """Return the public key as an entry of a JSON Web Key Set."""
        entry = RSAAlgorithm.to_jwk(self.private.public_key(), as_dict=True)
        return {**entry, "kid": self.id, "use": "sig", "alg": ALGORITHM}


class Issuer:
    """Signs service account tokens, and serves the endpoints that verify them. It can be started only once."""

    def __init__(self, folder: Path, port: int, now: Callable[[], float] = time.time) -> None:
        self.url = f"https://{HOST}:{port}"
        self.ca_file = folder / "ca.crt"
        """The CA of the server's certificate."""
        self.names = [self.url]
        """Accepted issuer names, like an API server's --service-account-issuer. New tokens use the first."""
        self.key = SigningKey()
        self._folder = folder
        self._port = port
        self._now = now
        self.api = ReviewApi(self.claims_of)
        """Answers TokenReviews, SubjectAccessReviews, lists and watches."""
        # The administrator gets every role, and each of the other accounts gets the role that it is named after.
        for role in self.api.roles:
            self.api.bind(role, f"system:serviceaccount:{ADMIN[0]}:{ADMIN[1]}")
        for name in ROLE_ACCOUNTS:
            self.api.bind(f"raftsafe-{name}", f"system:serviceaccount:{ADMIN[0]}:{name}")
        self._server: _Server | None = None
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Create a certificate and start serving. Raise DevError if the port is in use."""
        self._folder.mkdir(mode=0o700, exist_ok=True)
        authority = trustme.CA(organization_name="raftsafe dev issuer")
        authority.cert_pem.write_to_path(str(self.ca_file))
        leaf = authority.issue_cert(HOST, "localhost")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        tls_key.load(context, leaf.private_key_and_cert_chain_pem.bytes())
        keys = json.dumps({"keys": [self.key.public()]}).encode()
        try:
            self._server = _Server((HOST, self._port), keys, self.api, context)
        except OSError as error:
            raise DevError(
                f"the token issuer cannot listen on port {self._port}: {error.strerror}", code="port"
            ) from None
        self.renew_node_token()
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.1,), name="issuer", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        if self._server is not None and self._thread is not None:
            self._server.shutdown()
            self._thread.join()
            self._server.server_close()
        self._server = self._thread = None

    def renew_node_token(self) -> None:
        """Write a new token for the nodes, as the kubelet does periodically."""
        write(self._folder / NODE_TOKEN, self.token(*NODE, audience=AUDIENCE, lifetime=NODE_TOKEN_LIFETIME_SECONDS))

    def token(
        self,
        namespace: str,
        serviceaccount: str,
        *,
        audience: str,
        pod: str = "",
        machine: str = "",
        lifetime: float = 600,
        key: SigningKey | None = None,
    ) -> str:
        """Sign a token like those that the kubelet projects. It is bound to `pod` and to the Kubernetes node `machine`,
        if they are given. A negative `lifetime` (seconds) gives an expired token, and another `key` gives a forged one.

        The service account and the pod exist from then on, unless they were deleted.
        """
        now = int(self._now())
        bound: dict[str, Any] = {
            "namespace": namespace,
            "serviceaccount": {"name": serviceaccount, "uid": _uid(self.url, namespace, serviceaccount)},
        }
        self.api.metadata["serviceaccounts"].add(namespace, serviceaccount, bound["serviceaccount"]["uid"])
        if pod:
            bound["pod"] = {"name": pod, "uid": self.pod_uid(namespace, serviceaccount, pod)}
            self.api.metadata["pods"].add(namespace, pod, bound["pod"]["uid"])
        if machine:
            bound["node"] = {"name": machine, "uid": _uid(self.url, machine)}
        claims = {
            "iss": self.names[0],
            "aud": [audience],
            "sub": f"system:serviceaccount:{namespace}:{serviceaccount}",
            # An expired token must have been issued before it expired.
            "iat": now - BACKDATE_SECONDS - max(0, -int(lifetime)),
            "nbf": now - BACKDATE_SECONDS - max(0, -int(lifetime)),
            "exp": now + int(lifetime),
            "kubernetes.io": bound,
        }
        signer = key or self.key
        return jwt.encode(claims, signer.signing, headers={"kid": signer.id})

    def claims_of(self, token: str) -> dict[str, Any] | None:
        """Return the claims of a token that this issuer signed and that is valid now, or None. The times are checked
        against the issuer's own clock, which tests can set. The audience is left to the caller.
        """
        try:
            claims = jwt.decode(
                token,
                self.key.verifying,
                options={"verify_aud": False, "verify_exp": False, "verify_nbf": False, "verify_iat": False},
            )
        except jwt.PyJWTError:
            return None
        return claims if claims["iss"] in self.names and claims["nbf"] <= self._now() < claims["exp"] else None

    def pod_uid(self, namespace: str, serviceaccount: str, pod: str) -> str:
        """Return the UID to which this pod's tokens are bound."""
        return _uid(self.url, namespace, serviceaccount, pod)


def _uid(*words: str) -> str:
    """Derive a stable UID from the given names."""
    return str(uuid.uuid5(uuid.NAMESPACE_URL, "/".join(words)))


class _Server(ThreadingHTTPServer):
    """An HTTPS server with one thread for each connection. A timeout ends the thread of a silent client."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, address: tuple[str, int], keys: bytes, api: ReviewApi, context: ssl.SSLContext) -> None:
        self.keys = keys
        self.api = api
        super().__init__(address, _Handler)
        # Each handshake runs in its connection's thread, so that a slow client cannot block accept().
        self.socket = context.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore the error, which is usually a client that disconnected."""


class _Handler(BaseHTTPRequestHandler):
    server: _Server
    timeout = REQUEST_TIMEOUT_SECONDS
    protocol_version = "HTTP/1.1"
    wbufsize = -1
    """Buffer each response into one segment. A second one would wait 40 ms for the client's delayed ACK."""

    def do_GET(self) -> None:
        """Serve metadata, the list of pods or the key set."""
        if "as=PartialObjectMetadata" in self.headers.get("Accept", ""):
            self._send_answer(*self.server.api.answer_metadata(self.path, self._bearer()))
        elif PODS.fullmatch(self.path) or WORKLOADS.fullmatch(self.path):
            self._forward_to_api({})
        # With the switch `away`, a test simulates an unavailable API server.
        elif self.path != KEYS_PATH or self.server.api.switches.away:
            self._respond(404, b"")
        elif not {"*/*", KEYS_TYPE} & {
            media_type.strip() for media_type in self.headers.get("Accept", "*/*").split(",")
        }:
            self._respond(406, b"")  # as an API server's router does
        else:
            self._respond(200, self.server.keys, KEYS_TYPE)

    def do_POST(self) -> None:
        """Serve a TokenReview or a SubjectAccessReview."""
        size = self.headers.get("Content-Length", "")
        if self.path not in (TOKENS, ACCESS) or not size.isdigit() or int(size) > MAX_REVIEW_BYTES:
            self.close_connection = True
            return self._respond(404, b"{}")
        try:
            body = json.loads(self.rfile.read(int(size)))
        except ValueError:
            return self._respond(400, b"{}")
        self._forward_to_api(body)

    def _forward_to_api(self, body: dict[str, Any]) -> None:
        self._send_answer(*self.server.api.answer(self.path, self._bearer(), body))

    def _bearer(self) -> str:
        return self.headers.get("Authorization", "").removeprefix("Bearer ")

    def _send_answer(self, status: int, answer: dict[str, Any] | Iterator[list[dict[str, Any]]]) -> None:
        """Send a document or a watch's events. With status 0, drop the connection."""
        if not status:
            self.close_connection = True
        elif isinstance(answer, dict):
            self._respond(status, json.dumps(answer).encode())
        else:
            self._send_events(answer)

    def _send_events(self, batches: Iterator[list[dict[str, Any]]]) -> None:
        """Send each batch of events as a chunk, with one event on each line."""
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        self.wfile.flush()
        for events in batches:
            if self.server.api.switches.away:
                break
            chunk = "".join(f"{json.dumps(event)}\n" for event in events).encode()
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            self.wfile.flush()
        if self.server.api.switches.away:
            self.close_connection = True
        else:
            self.wfile.write(b"0\r\n\r\n")
            self.wfile.flush()

    def _respond(self, status: int, body: bytes, kind: str = "application/json") -> None:
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        if status == 429:
            self.send_header("Retry-After", "1")
        self.end_headers()
        self.wfile.write(body)
        self.wfile.flush()

    def log_message(self, *_: object) -> None:
        """Do not log requests."""
