"""Creates the store's two certificate authorities (CAs), short-lived leaf certificates, and TLS 1.3 contexts.

Store nodes connect to each other under the peer CA. Sidecars and admins connect to nodes under the server CA. So a
server certificate is never accepted on the peer port, whatever names it has. Leaf certificates are issued at startup
and renewed in memory. Their private keys never reach a disk (runtime/tls_key.py).

Everything that is issued must be renewed without a person. Renewal follows the wall clock, so it also works after a
machine was suspended. A renewed CA gets a new ID in `safe keys status`, and keeps its dates.

- A store node's certificates last 24 hours, and are renewed after 8: `node/keys/node_keys.py:TlsContexts`.
- So is the webhook's, also while the API server is down: `control/injector/serving/certificate.py:Certificate`.
  A replica whose certificate has expired is not ready.
- The peer CA and the server CA last 10 years. A store node renews them in the Secret a year before the end:
  `node/crypto/identity.py:_write_new_keys`, `node/crypto/rings.py:_generate_key`, `node/crypto/rings.py:Rings`.
- Each replica of safe-control does that for the webhook's CA, in memory and in `caBundle`:
  `node/crypto/certs.py:serving_certificate`.
"""

import dataclasses
import datetime
import ipaddress
import json
import ssl
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftsafe.model.errors import Fatal, Rejected
from raftsafe.runtime import tls_key

# Rotating a CA's key is a planned operation and never an emergency. Only its certificate ends, and that is extended.
AUTHORITY_LIFETIME = datetime.timedelta(days=3650)
# How long before its end a CA's certificate is extended. Clients have this long to get the new one.
_EXTEND_BEFORE = datetime.timedelta(days=365)
# A stolen leaf is valid for a day at most. raftsafe.node.app renews it after a third of its lifetime, which leaves time
# to retry.
LEAF_LIFETIME = datetime.timedelta(hours=24)
# OpenSSL checks certificates against the host's clock. A node must reach its peers to learn that this clock is wrong.
BACKDATE = datetime.timedelta(hours=24)
# The backdating of certificates from versions before 0.3.0.
_LEGACY_BACKDATE = datetime.timedelta(minutes=5)
# The limit of X.520. A longer name is truncated, which is harmless because only subject alternative names are verified.
_MAX_COMMON_NAME_CHARS = 64


@dataclasses.dataclass(frozen=True)
class Leaf:
    """A certificate with its private key, in memory only."""

    key_pem: bytes = dataclasses.field(repr=False)
    cert_pem: bytes = dataclasses.field(repr=False)
    not_after: datetime.datetime


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _certificate_builder(
    subject: str, issuer: x509.Name, public: ec.EllipticCurvePublicKey, lifetime: datetime.timedelta, now_ms: int | None
) -> x509.CertificateBuilder:
    """Start a certificate that is valid from BACKDATE before `now_ms` (by default, the host's time) until `lifetime`
    after.
    """
    now = datetime.datetime.fromtimestamp(time.time() if now_ms is None else now_ms / 1000, datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(_x509_name(subject))
        .issuer_name(issuer)
        .public_key(public)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - BACKDATE)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
    )


def _x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name[:_MAX_COMMON_NAME_CHARS])])


def _key_usage(*, authority: bool) -> x509.KeyUsage:
    """Return the key usage of a CA, which only signs certificates, or of a leaf, which only signs handshakes."""
    return x509.KeyUsage(
        digital_signature=not authority,
        key_cert_sign=authority,
        crl_sign=authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def new_authority(name: str, now_ms: int | None = None) -> tuple[bytes, bytes]:
    """Create a self-signed CA, and return its private key and certificate as PEM.

    All keys here are ECDSA P-256, which is fast, small and supported by every TLS 1.3 peer.
    """
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = (
        _certificate_builder(name, _x509_name(name), key.public_key(), AUTHORITY_LIFETIME, now_ms)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(authority=True), critical=True)
        .sign(key, hashes.SHA256())
    )
    return _key_pem(key), certificate.public_bytes(serialization.Encoding.PEM)


def ends_ms(cert_pem: bytes) -> int:
    """Return when a certificate ends, in milliseconds since the epoch."""
    return int(x509.load_pem_x509_certificate(cert_pem).not_valid_after_utc.timestamp()) * 1000


def extended_authority(key_pem: bytes, cert_pem: bytes, now_ms: int) -> bytes:
    """Return a CA's certificate, or a new one for the same key and name if it ends within a year or has ended.

    Both certificates verify the same leaves, so nobody has to switch at the same moment (RFC 4210, 4.4, is needed only
    for a new key). The start stays as it was, so that a clock that is ahead cannot make the CA invalid for others.
    """
    old = x509.load_pem_x509_certificate(cert_pem)
    now = datetime.datetime.fromtimestamp(now_ms / 1000, datetime.UTC)
    if old.not_valid_after_utc - now > _EXTEND_BEFORE or old.issuer != old.subject:
        return cert_pem  # Only its issuer can extend an intermediate CA.
    key = serialization.load_pem_private_key(key_pem, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)  # `Authority` accepts no other
    builder = (
        x509.CertificateBuilder()
        .subject_name(old.subject)
        .issuer_name(old.subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(old.not_valid_before_utc)
        .not_valid_after(now + AUTHORITY_LIFETIME)
    )
    for extension in old.extensions:
        if not isinstance(extension.value, x509.AuthorityKeyIdentifier):  # It may name the old serial number.
            builder = builder.add_extension(extension.value, extension.critical)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def authority_created_ms(authority: x509.Certificate) -> int:
    """Return when a CA was created, by undoing the backdating of the release that created it."""
    begins = authority.not_valid_before_utc
    ends = authority.not_valid_after_utc
    backdate = BACKDATE if ends - begins == AUTHORITY_LIFETIME + BACKDATE else _LEGACY_BACKDATE
    return int((begins + backdate).timestamp() * 1000)


class Authority:
    """A CA that issues leaf certificates for one role: "peer" (between nodes) or "server" (for sidecars and admins).

    After a rotation, the `former` CA cross-signs this one. That certificate is sent with each leaf, so that clients
    that trust only the former CA still connect. Both CAs must have the same name, or the chain would exceed the path
    length limit (RFC 5280, 4.2.1.9: a self-issued certificate does not count).
    """

    def __init__(self, role: str, key_pem: bytes, cert_pem: bytes, former: Authority | None = None) -> None:
        """Raises Fatal if the key does not match the certificate, and ValueError if either cannot be parsed."""
        self.role = role
        self.cert_pem = cert_pem
        self._former = former
        key = serialization.load_pem_private_key(key_pem, None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise Fatal(f"the {role} CA's key is not an EC key")
        self._key = key
        self._certificate = x509.load_pem_x509_certificate(cert_pem)
        if self._certificate.public_key() != key.public_key():
            raise Fatal(
                f"the {role} CA's key does not match its certificate",
                hint="restore both from the same backup of the store's identity",
            )

    @classmethod
    def load(cls, folder: Path, role: str) -> Authority:
        """Read a CA from `<folder>/<role>-ca.key` and `.crt`. Raises Fatal if they are missing or invalid."""
        try:
            key = (folder / f"{role}-ca.key").read_bytes()
            certificate = (folder / f"{role}-ca.crt").read_bytes()
        except OSError as error:
            raise Fatal(
                f"the {role} CA in {folder} cannot be read: {error.strerror}",
                hint="restore the store's identity Secret",
            ) from None
        try:
            return cls(role, key, certificate)
        except ValueError, TypeError, UnsupportedAlgorithm:  # TypeError: the key is encrypted with a passphrase
            raise Fatal(
                f"the {role} CA in {folder} is not a PEM key and certificate",
                hint="restore the store's identity Secret",
            ) from None

    def issue(
        self, names: Sequence[str], lifetime: datetime.timedelta = LEAF_LIFETIME, now_ms: int | None = None
    ) -> Leaf:
        """Issue a leaf certificate for DNS names and IP addresses, of which the first is the common name.

        A peer certificate is valid for clients and servers, and a server certificate only for servers.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        usages = [ExtendedKeyUsageOID.SERVER_AUTH]
        if self.role == "peer":
            usages.append(ExtendedKeyUsageOID.CLIENT_AUTH)
        certificate = (
            _certificate_builder(names[0], self._certificate.subject, key.public_key(), lifetime, now_ms)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(authority=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
            .add_extension(x509.SubjectAlternativeName([_general_name(name) for name in names]), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        chain = certificate.public_bytes(serialization.Encoding.PEM)
        if self._former is not None:
            chain += self._former._cross_sign(self._key.public_key(), lifetime, now_ms)
        return Leaf(_key_pem(key), chain, certificate.not_valid_after_utc)

    def _cross_sign(
        self, successor: ec.EllipticCurvePublicKey, lifetime: datetime.timedelta, now_ms: int | None
    ) -> bytes:
        """Return a PEM certificate, signed by this CA, for the public key of its successor (RFC 4210, 4.4:
        NewWithOld).
        """
        return (
            _certificate_builder(self.name, self._certificate.subject, successor, lifetime, now_ms)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(authority=True), critical=True)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()), critical=False)
            .sign(self._key, hashes.SHA256())
            .public_bytes(serialization.Encoding.PEM)
        )

    @property
    def name(self) -> str:
        return str(self._certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)[0].value)

    def __repr__(self) -> str:
        return f"Authority({self.role})"


def _general_name(name: str) -> x509.GeneralName:
    """Return a subject alternative name for an IP address or a DNS name."""
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def renew(context: ssl.SSLContext, leaf: Leaf) -> None:
    """Load a leaf certificate into a context that may be in use. New handshakes use it, and open connections
    continue.
    """
    tls_key.load(context, leaf.key_pem + leaf.cert_pem)


def server_context(leaf: Leaf, client_ca: bytes | None = None) -> ssl.SSLContext:
    """Return a TLS 1.3 server context. With `client_ca` (PEM), clients must present a certificate from that CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # Long-lived streams gain nothing from resumption, and each ticket costs memory in every client.
    context.num_tickets = 0
    renew(context, leaf)
    if client_ca is not None:
        context.load_verify_locations(cadata=client_ca.decode())
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def client_context(server_ca: bytes, leaf: Leaf | None = None) -> ssl.SSLContext:
    """Return a TLS 1.3 client context that verifies the server's certificate and name against `server_ca` (PEM)."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_verify_locations(cadata=server_ca.decode())
    if leaf is not None:
        renew(context, leaf)
    return context


# The admission webhook's certificate. statefulset cannot import node, so it runs `safe-node serving-certificate` and
# exchanges JSON with it. No file is written: the caller stores the CA.
WEBHOOK_CA_ROLE = "server"


def serving_certificate(request: Mapping[str, Any]) -> dict[str, Any]:
    """Issue a server certificate for `request["names"]`, signed by `request["authority"]` or by a new CA.

    The result has the CA, the key and the certificate as PEM, and `not_after` in seconds since the epoch. The CA's
    certificate is extended if that is due. Raises Rejected for an invalid request, and Fatal if the CA's key does not
    match its certificate.
    """
    names = request.get("names")
    ca_pems = request.get("authority")
    if not isinstance(names, list) or not names or not all(isinstance(name, str) and name for name in names):
        raise Rejected("names is not a list of at least one name")
    if ca_pems is None:
        # The caller has no CA yet. It stores the new one, and passes it with later requests.
        key, certificate = (pem.decode() for pem in new_authority(f"{names[0]} CA"))
        ca_pems = {"key": key, "certificate": certificate}
    try:
        authority = Authority(WEBHOOK_CA_ROLE, ca_pems["key"].encode(), ca_pems["certificate"].encode())
    except ValueError, TypeError, KeyError, AttributeError:
        raise Rejected("authority does not contain a PEM key and certificate") from None
    leaf = authority.issue(names)
    extended = extended_authority(ca_pems["key"].encode(), authority.cert_pem, int(time.time() * 1000))
    return {
        "authority": {**ca_pems, "certificate": extended.decode()},
        "key": leaf.key_pem.decode(),
        "certificate": leaf.cert_pem.decode(),
        "not_after": int(leaf.not_after.timestamp()),
    }


def serving_certificate_json(text: str) -> str:
    """Run `serving_certificate` on JSON text. No error message quotes the input, because it may contain a key."""
    try:
        request = json.loads(text)
    except ValueError:
        request = None
    if not isinstance(request, dict):
        raise Rejected("standard input is not a JSON object", hint='for example, {"names": ["localhost"]}')
    return json.dumps(serving_certificate(request))
