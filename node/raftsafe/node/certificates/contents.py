"""Decodes the certificates and private keys in a secret's fields into their public facts."""

import asyncio
import dataclasses
import enum
import itertools
import json
import re
import warnings
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID

from raftsafe.node.certificates import pem, strict_pem

BLOCKS_PER_TURN: Final = 8
"""Blocks that are decoded before other tasks get the event loop: about a millisecond of work."""
MAX_KEY_BYTES: Final = 16 << 10
"""A larger private key is not decoded. One of RSA with 16,384 bits has 9 KiB."""
MAX_JSON_BYTES: Final = 32 << 10
"""A larger JSON document is searched as text, because parsing it would block the event loop."""
MAX_JSON_PARTS: Final = 64
"""A JSON document with more strings that contain PEM is searched as text too."""
_KEY_ALGORITHMS: Final = tuple(map(bytes.fromhex, ("2a864886f70d0101", "2a8648ce3d0201", "06032b6570", "06032b6571")))
"""The encoded identifiers of RSA, EC, Ed25519 and Ed448. Loading other PKCS#8 keys can involve slow primality tests."""
_ALGORITHM_END: Final = 24
"""The offset before which a PKCS#8 key names its algorithm."""
_UNREADABLE: Final = (
    *(ValueError, TypeError, KeyError, UnsupportedAlgorithm, InternalError),
    *(x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType),
)
_SERVER_USAGES: Final = frozenset({ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE})
_WORD: Final = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+|[0-9]+")


class Half(enum.Enum):
    """One half of a pair."""

    CERTIFICATE = "certificate"
    KEY = "private key"


class Certificate(NamedTuple):
    """The public facts of an X.509 certificate. The key, the subject and the issuer are DER."""

    public_key: bytes
    subject: bytes
    issuer: bytes
    not_before_ms: int
    not_after_ms: int
    is_authority: bool
    """It can sign certificates and names no host. `openssl req -x509` makes such certificates for servers too."""
    key_id: bytes = b""
    issuer_key_id: bytes = b""
    dns_names: frozenset[str] = frozenset()
    is_for_servers: bool = True

    def __repr__(self) -> str:
        return "<Certificate>"  # its names are part of a value

    @property
    def is_self_signed(self) -> bool:
        return self.subject == self.issuer


@dataclasses.dataclass(eq=False, slots=True)
class Part:
    """A field, or one string in a field that is a JSON document."""

    field: str
    name: str = dataclasses.field(repr=False)
    """The name of the field or of the JSON member. The latter is part of a value, so it is never shown."""
    scope: tuple[str | int, ...] = dataclasses.field(default=(), repr=False)
    """The path of the JSON object that it is in. Empty for a field."""
    certificates: list[Certificate] = dataclasses.field(default_factory=list, repr=False)
    public_keys: set[bytes] = dataclasses.field(default_factory=set, repr=False)
    """The public halves of its private keys."""
    is_opaque: bool = False
    """It has a certificate or a key that cannot be compared: encrypted, damaged, or of an unknown kind."""
    is_truncated: bool = False
    is_embedded: bool = False
    """Its blocks are inside another format, which may use them for unrelated purposes."""
    certified_keys: set[bytes] = dataclasses.field(default_factory=set, repr=False)
    """The public keys of its certificates."""
    halves: set[Half] = dataclasses.field(default_factory=set)
    """What it has blocks for, in any condition."""
    first_loaded: dict[Half, bytes] = dataclasses.field(default_factory=dict, repr=False)
    """The public keys of the first certificate and the first key that OpenSSL reads. Empty for an opaque one."""
    is_broken: bool = False
    """OpenSSL fails on one of its blocks."""
    is_binary: bool = False
    is_encrypted: bool = False
    has_escapes: bool = False
    words: frozenset[str] = dataclasses.field(init=False, repr=False)
    """The words of `name`, in lowercase."""

    def __post_init__(self) -> None:
        self.words = frozenset(word.lower() for word in _WORD.findall(self.name))

    @property
    def place(self) -> tuple[str | int, ...]:
        """What identifies the part across versions."""
        return *self.scope, self.name

    @property
    def is_file(self) -> bool:
        """Whether it is a field whose name has an extension."""
        return not self.scope and "." in self.name

    @property
    def may_be_unescaped(self) -> bool:
        """Whether it looks like a variable or a setting, whose line breaks the application may restore itself."""
        return not self.is_file and (self.has_escapes or self.name.isupper() or bool(self.scope))

    def loads(self, half: Half) -> bool:
        """Return whether OpenSSL can read this half.

        Any broken block makes a chain fail. Whether it hides a later key depends on the kind of damage.
        """
        return half in self.first_loaded and not (half is Half.CERTIFICATE and self.is_broken)

    def has_decoded(self, half: Half) -> bool:
        return bool(self.certificates if half is Half.CERTIFICATE else self.public_keys)


async def read(fields: Mapping[str, bytes]) -> list[Part]:
    """Decode the parts that have PEM or DER content. Other tasks run in between, and never wait for long."""
    parts = []
    decoded = 0
    for field, value in fields.items():
        if not pem.may_have_blocks(value):
            continue
        for part, text in _json_parts(field, value) or [(Part(field, field), value)]:
            parts.append(part)
            part.has_escapes = rb"\n" in text
            for _ in _decode_in_steps(part, text):
                decoded += 1
                if decoded % BLOCKS_PER_TURN == 0:
                    await asyncio.sleep(0)
        await asyncio.sleep(0)
    return parts


def _json_parts(field: str, value: bytes) -> list[tuple[Part, bytes]]:
    """Return the strings of a JSON document that contain PEM, or nothing if the value is to be searched as text."""
    if len(value) > MAX_JSON_BYTES or not value.lstrip().startswith((b"{", b"[")):
        return []
    try:
        parts = list(itertools.islice(_strings(field, json.loads(value), (field,), ""), MAX_JSON_PARTS + 1))
    except ValueError, RecursionError:
        return []
    return parts if len(parts) <= MAX_JSON_PARTS else []


def _strings(field: str, node: object, scope: tuple[str | int, ...], name: str) -> Iterator[tuple[Part, bytes]]:
    """Yield a part and the text for every string below a JSON node that may contain PEM.

    `name` is the node's member name, and `scope` is the path of the object that contains it. Each item of a list gets a
    scope of its own.
    """
    if isinstance(node, str) and pem.DASHES.decode() in node:
        yield Part(field, name, scope), node.encode(errors="replace")
    elif isinstance(node, dict):
        for key, member in node.items():
            yield from _strings(field, member, (*scope, name), key)
    elif isinstance(node, list):
        for position, item in enumerate(node):
            yield from _strings(field, item, (*scope, name, position), name)


def _decode_in_steps(part: Part, text: bytes) -> Iterator[None]:
    """Record in `part` what `text` contains, and then what OpenSSL loads of that. Yields after each block."""
    public_keys: dict[bytes, bytes] = {}  # by the content of a certificate or private key
    for block in pem.blocks(text):
        if public_key := _add_block(part, block):
            public_keys[block.der] = public_key
        yield
    for loaded in strict_pem.blocks(text):
        if loaded is None or (loaded.der not in public_keys and _is_damaged_certificate(loaded)):
            part.is_broken = True
        else:
            part.is_encrypted |= loaded.is_encrypted
            for half in _halves(part, loaded):
                part.first_loaded.setdefault(half, public_keys.get(loaded.der, b""))
        yield


def _is_damaged_certificate(block: pem.Block) -> bool:
    return block.label in pem.CERTIFICATES and bool(block.der) and not strict_pem.is_certificate(block.der)


def _add_block(part: Part, block: pem.Block) -> bytes | None:
    """Add a certificate or a key to `part`, and return its public key. If it is unreadable, mark the part as opaque."""
    part.is_truncated |= block.is_truncated
    part.is_embedded |= block.is_embedded
    part.is_binary = block.label == pem.BINARY
    halves = _halves(part, block)
    public_key = None
    if Half.CERTIFICATE in halves and (certificate := _parse_certificate(block.der)):
        public_key = certificate.public_key
        part.certificates.append(certificate)
        part.certified_keys.add(public_key)
    elif Half.KEY in halves and not block.label.startswith("DSA") and (public_key := _public_half(block.der)):
        part.public_keys.add(public_key)
    elif halves and not part.is_binary:
        part.is_opaque = True
    part.halves.update(_halves(part, block))
    return public_key


def _halves(part: Part, block: pem.Block) -> list[Half]:
    """Return what a block of `part` can be. DER has no label, so it can be either half until it is decoded."""
    if part.is_binary:
        return [half for half in Half if part.has_decoded(half)] or list(Half)
    if block.label in pem.CERTIFICATES:
        return [Half.CERTIFICATE]
    return [Half.KEY] if block.label in pem.PRIVATE_KEYS else []


def _parse_certificate(der: bytes) -> Certificate | None:
    """Decode a DER certificate, or return None if it is unreadable."""
    try:
        with warnings.catch_warnings(action="ignore"):  # warnings concern old roots, and can quote the certificate
            loaded = x509.load_der_x509_certificate(der)
            extensions = {type(extension.value): extension.value for extension in loaded.extensions}
            key_id = extensions.get(x509.SubjectKeyIdentifier)
            issuer_key_id = extensions.get(x509.AuthorityKeyIdentifier)
            names = extensions.get(x509.SubjectAlternativeName, ())
            return Certificate(
                public_key=_encode_public_key(loaded.public_key()),
                subject=loaded.subject.public_bytes(),
                issuer=loaded.issuer.public_bytes(),
                not_before_ms=int(loaded.not_valid_before_utc.timestamp()) * 1000,
                not_after_ms=int(loaded.not_valid_after_utc.timestamp()) * 1000,
                is_authority=_is_authority(loaded),
                key_id=key_id.digest if key_id else b"",
                issuer_key_id=(issuer_key_id and issuer_key_id.key_identifier) or b"",
                dns_names=frozenset(name.value.lower().rstrip(".") for name in names if isinstance(name, x509.DNSName)),
                is_for_servers=not _SERVER_USAGES.isdisjoint(extensions.get(x509.ExtendedKeyUsage, _SERVER_USAGES)),
            )
    except _UNREADABLE:
        return None


def _is_authority(certificate: x509.Certificate) -> bool:
    """Return whether the certificate can sign others and names no host. Version 1 counts if it is self-signed."""
    if certificate.version is x509.Version.v1:  # it has no extensions
        return certificate.subject == certificate.issuer
    values = [extension.value for extension in certificate.extensions]
    can_sign = any(isinstance(value, x509.BasicConstraints) and value.ca for value in values)
    names = [name for value in values if isinstance(value, x509.SubjectAlternativeName) for name in value]
    return can_sign and not any(isinstance(name, x509.DNSName | x509.IPAddress) for name in names)


def _public_half(der: bytes) -> bytes | None:
    """Return the public key of a DER private key, or None if it is unreadable, too large, or of another algorithm."""
    if len(der) > MAX_KEY_BYTES or _is_other_algorithm(der[:_ALGORITHM_END]):
        return None
    try:
        # Validating an RSA key takes up to seconds. It protects operations with the key, and none is done here.
        with warnings.catch_warnings(action="ignore"):
            key = serialization.load_der_private_key(der, password=None, unsafe_skip_rsa_key_validation=True)
            return _encode_public_key(key.public_key())
    except _UNREADABLE:
        return None


def _is_other_algorithm(start: bytes) -> bool:
    """Return whether these first bytes are those of a PKCS#8 key whose algorithm is not in _KEY_ALGORITHMS."""
    is_pkcs8 = b"\x02\x01\x00\x30" in start  # version 0, and then the sequence that names the algorithm
    return is_pkcs8 and not any(identifier in start for identifier in _KEY_ALGORITHMS)


def _encode_public_key(key: PublicKeyTypes) -> bytes:
    return key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
