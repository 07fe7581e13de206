"""A fake API server that issues tokens, over HTTPS on loopback. Tests can rotate its keys and alter its responses."""

import base64
import dataclasses
import json
import ssl
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import jwt
import trustme
from aiohttp import web
from cryptography.hazmat.primitives.asymmetric import ec
from jwt.algorithms import ECAlgorithm, RSAAlgorithm

JWKS = "/openid/v1/jwks"
MIME = "application/jwk-set+json"
NOW = 1_800_000_000
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@dataclasses.dataclass(frozen=True)
class Signer:
    """A private key under a key id."""

    kid: str
    algorithm: str
    private: Any

    def jwk(self, **more: object) -> dict[str, object]:
        to_jwk = RSAAlgorithm.to_jwk if self.algorithm == "RS256" else ECAlgorithm.to_jwk
        out = {**to_jwk(self.private.public_key(), as_dict=True), "kid": self.kid, "alg": self.algorithm, "use": "sig"}
        out.pop("key_ops", None)
        return {**out, **more}

    def sign(self, claims: object, **headers: object) -> str:
        """A token, with the header as Kubernetes writes it (no typ) unless `headers` say otherwise."""
        payload = claims if isinstance(claims, bytes) else json.dumps(claims).encode()
        return self.sign_raw({"alg": self.algorithm, "kid": self.kid, **headers}, payload)

    def sign_raw(self, header: object, payload: bytes) -> str:
        """Sign any header correctly. PyJWT refuses to write most invalid ones."""
        signing = b64(json.dumps(header).encode()) + "." + b64(payload)
        algorithm = jwt.PyJWS().get_algorithm_by_name(self.algorithm)
        return signing + "." + b64(algorithm.sign(signing.encode(), self.private))


def b64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Issuer:
    """`token_file`: that of the node that asks. `published`: the entries of the key set. `override`: path -> another handler. `asked`: (path, Authorization) of
    each request so far."""

    def __init__(self, ca: trustme.CA, ca_file: Path) -> None:
        self.ca_file = ca_file
        self.token_file = ca_file.with_name("token")
        self.token_file.write_text("mine")
        self.published: list[dict[str, object]] = []
        self.override: dict[str, Handler] = {}
        self.asked: list[tuple[str, str | None]] = []
        self.url = ""
        self._ca = ca
        self._runner: web.AppRunner | None = None
        self._port = 0

    @property
    def fetches(self) -> int:
        return sum(path == JWKS for path, _ in self.asked)

    async def up(self) -> None:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", self._answer)
        self._runner = web.AppRunner(app)
        await self._runner.setup()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._ca.issue_cert("127.0.0.1").configure_cert(context)
        site = web.TCPSite(self._runner, "127.0.0.1", self._port, ssl_context=context)
        await site.start()
        self._port = self._runner.addresses[0][1]
        self.url = f"https://127.0.0.1:{self._port}"

    async def down(self) -> None:
        if self._runner is not None:
            await self._runner.cleanup()
        self._runner = None

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        self.asked.append((request.path, request.headers.get("Authorization")))
        if request.path in self.override:
            return await self.override[request.path](request)
        if request.path == JWKS:
            # The API server's router refuses a client that does not say it takes this type.
            if not {"*/*", MIME} & {each.strip() for each in request.headers.get("Accept", "*/*").split(",")}:
                return web.Response(status=406)
            return web.json_response({"keys": self.published}, content_type=MIME)
        return web.Response(status=404)

    def bend(self, path: str, body: bytes = b"", status: int = 200, **headers: str) -> None:
        """Replace the response for this path."""

        async def answer(_: web.Request) -> web.Response:
            return web.Response(body=body, status=status, headers=headers)

        self.override[path] = answer

    def claims(self, **more: object) -> dict[str, object]:
        """Return the claims of a projected token for the pod shop/web-0. None omits a claim."""
        claims: dict[str, object] = {
            "iss": self.url,
            "aud": ["raftsafe"],
            "exp": NOW + 600,
            "iat": NOW,
            "nbf": NOW,
            "sub": "system:serviceaccount:shop:web",
            "kubernetes.io": {
                "namespace": "shop",
                "serviceaccount": {"name": "web", "uid": "u1"},
                "pod": {"name": "web-0", "uid": "u2"},
            },
        }
        claims.update(more)
        return {name: value for name, value in claims.items() if value is not None}


CURVES = {"ES256": ec.SECP256R1, "ES384": ec.SECP384R1, "ES512": ec.SECP521R1}
