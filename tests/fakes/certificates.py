"""Makes certificates and private keys in the forms that users store."""

import dataclasses
import functools
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat

NOW = datetime.now(UTC).replace(microsecond=0)
NOW_MS = int(NOW.timestamp()) * 1000
DAY_MS = 86_400_000
_GENERATORS = {
    "ec": lambda: ec.generate_private_key(ec.SECP256R1()),
    "rsa": lambda: rsa.generate_private_key(65537, 2048),
    "ed25519": ed25519.Ed25519PrivateKey.generate,
}


@dataclasses.dataclass(frozen=True, eq=False)
class Pair:
    certificate: Any
    private_key: Any

    @property
    def crt(self) -> bytes:
        return self.certificate.public_bytes(Encoding.PEM)

    @property
    def key(self) -> bytes:
        return self.key_as(PrivateFormat.PKCS8)

    def key_as(self, form: PrivateFormat, password: bytes = b"", encoding: Encoding = Encoding.PEM) -> bytes:
        encryption = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
        return self.private_key.private_bytes(encoding, form, encryption)


@functools.cache
def issue(
    name: str,
    issuer: Pair | None = None,
    *,
    kind: str = "ec",
    ca: bool = False,
    age: float = 1,
    days: float = 90,
    hosts: tuple[str, ...] = (),
    client_only: bool = False,
    key_of: Pair | None = None,
) -> Pair:
    """Return a pair whose certificate was issued `age` days ago for `days` days. Equal arguments give the same pair."""
    key = key_of.private_key if key_of else _GENERATORS[kind]()
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    signer = issuer.private_key if issuer else key
    start = NOW - timedelta(days=age)
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject, subject, key.public_key(), 1, start, start + timedelta(days)
    ).add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
    if hosts:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
    if client_only:
        builder = builder.add_extension(x509.ExtendedKeyUsage([x509.OID_CLIENT_AUTH]), critical=False)
    return Pair(builder.sign(signer, None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()), key)
