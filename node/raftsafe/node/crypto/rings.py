"""The keys of a store's identity, as immutable values, and their file format.

Each kind of key has a *ring*: the current key, older keys that still decrypt, and at most one next key. A new key is
`next` until every node has it, and then becomes `current`. Its predecessor is kept as long as anything needs it. Each
change returns a new value with a higher revision, so an interrupted rotation continues from what is stored
(node/keys/rotator.py).

An identity has six files with the current keys. After the first change it also has `keys.json`, which contains all keys
and takes precedence.

The kinds are the *root* key, which encrypts all other keys, the *sealing* key, which decrypts values that are kept in
Git, and the two certificate authorities (CAs). To *retire* an older key is to delete it. A key is *exposed* if it was
stored in plaintext before a key management service (KMS) was turned on.
"""

import base64
import binascii
import dataclasses
import hashlib
import json
import ssl
from collections.abc import Callable, Mapping
from typing import Any, Final

from cryptography import x509

from raftsafe.model.errors import NEWER, Fatal, Rejected
from raftsafe.node.crypto import certs, rootkey, sealing
from raftsafe.node.crypto.certs import Authority, new_authority
from raftsafe.node.crypto.rootkey import RootKey
from raftsafe.node.crypto.sealing import SealKey

ROOT: Final = "root"
SEALING: Final = "sealing"
PEER_CA: Final = "peer-ca"
SERVER_CA: Final = "server-ca"
KINDS: Final = (ROOT, SEALING, PEER_CA, SERVER_CA)
FILE: Final = "keys.json"
FORMAT: Final = 2
"""The newest format of keys.json. Format 2 adds `kms`, and is only written when that is set.

Nodes compare the file's bytes, so every release must write the same ones. A new format needs its own number and a new
storage level (node/store/levels.py).
"""
FILES: Final = (
    rootkey.FILE, sealing.FILE, f"{PEER_CA}.key", f"{PEER_CA}.crt", f"{SERVER_CA}.key", f"{SERVER_CA}.crt",
)  # fmt: skip
"""The files that every identity has. A .crt file has the certificates of the whole ring, so that clients trust all."""
MAX_OLDER_KEYS: Final = 100
"""The number of old sealing keys that are kept: eight years of monthly rotations. They must fit into a Secret."""
_RESTORE_HINT: Final = "restore the store's identity Secret"


@dataclasses.dataclass(frozen=True, slots=True)
class Key:
    id: str
    """Eight hexadecimal digits that reveal nothing about the key."""
    made_ms: int
    """When the key was created."""
    since_ms: int
    """When the key became current."""
    private: bytes = dataclasses.field(repr=False)
    certificate: bytes = dataclasses.field(default=b"", repr=False)
    """The PEM certificate, if the key belongs to a CA."""


@dataclasses.dataclass(frozen=True, slots=True)
class Ring:
    """All keys of one kind."""

    current: Key
    older: tuple[Key, ...] = ()
    """Former current keys that are not retired yet, newest first."""
    next: Key | None = None
    """A new key that becomes current once every node has it."""

    @property
    def keys(self) -> tuple[Key, ...]:
        """All keys, starting with the current one."""
        return (self.current, *((self.next,) if self.next else ()), *self.older)

    @property
    def certificates(self) -> bytes:
        """The PEM bundle of the certificates of all keys."""
        return b"".join(key.certificate for key in self.keys)


@dataclasses.dataclass(frozen=True, slots=True)
class KmsUse:
    """Records that a KMS encrypts the identity, and which keys were stored before it did."""

    since_ms: int
    """When the KMS was turned on, and later when the last exposed root key stopped being current.

    Every data key from before this time was wrapped by an exposed root key.
    """
    exposed: tuple[str, ...] = ()
    """The IDs of the keys that were stored in plaintext."""


@dataclasses.dataclass(frozen=True, slots=True)
class Rings:
    """One revision of the store's identity."""

    revision: int
    rings: Mapping[str, Ring]
    audit_key: bytes = dataclasses.field(repr=False)
    """Derived from the first root key, and kept when that is retired. It decrypts nothing."""
    request_key: bytes = dataclasses.field(repr=False)
    """Derived and kept like `audit_key`. It decrypts nothing."""
    kms: KmsUse | None = None
    """If set, this identity is only ever stored encrypted (encrypted_identity.py)."""

    def __getitem__(self, kind: str) -> Ring:
        return self.rings[kind]

    def private(self, kind: str) -> tuple[bytes, ...]:
        """Return the private keys of one kind, starting with the current one."""
        return tuple(key.private for key in self[kind].keys)

    def _with_ring(self, kind: str, ring: Ring) -> Rings:
        """Return the next revision, with one ring replaced."""
        return dataclasses.replace(self, revision=self.revision + 1, rings={**self.rings, kind: ring})

    # The three steps of a rotation.
    def with_next_key(self, kind: str, now_ms: int) -> Rings:
        """Start a rotation: return the identity with a new next key, or unchanged if it already has one.

        Raises Rejected if the previous rotation is not finished.
        """
        ring = self[kind]
        if ring.next is not None:
            return self
        # Old sealing keys may accumulate, because values in Git may still be sealed with them.
        if ring.older and kind != SEALING:
            raise Rejected(
                f"the last rotation of the {kind} key is not finished: the old key is not retired",
                code="conflict",
                hint=f"run `safe keys retire {kind}` first",
            )
        return self._with_ring(kind, dataclasses.replace(ring, next=_generate_key(kind, ring.current, now_ms)))

    def with_next_key_current(self, kind: str, now_ms: int) -> Rings:
        """Return the identity with the next key made current, or unchanged if there is no next key."""
        ring = self[kind]
        if ring.next is None:
            return self
        current = dataclasses.replace(ring.next, since_ms=now_ms)
        rotated = self._with_ring(kind, Ring(current, (ring.current, *ring.older)[:MAX_OLDER_KEYS]))
        # An exposed root key stops wrapping new data keys now, so record the time (see KmsUse.since_ms).
        if kind == ROOT and self.kms is not None and ring.current.id in self.kms.exposed:
            return dataclasses.replace(rotated, kms=KmsUse(now_ms, self.kms.exposed))
        return rotated

    def retired(self, kind: str) -> Rings:
        """Finish a rotation: return the identity without the older keys of this kind."""
        return self._with_ring(kind, dataclasses.replace(self[kind], older=())) if self[kind].older else self

    def with_extended_authorities(self, now_ms: int) -> Rings:
        """Return the identity with a new certificate for each current CA that ends soon, or unchanged if none does.

        The keys and their dates stay. A CA that was rotated and is not retired yet is left to end.
        """
        rings = dict(self.rings)
        new_ids = {}
        for kind in (PEER_CA, SERVER_CA):
            old = self[kind].current
            certificate = certs.extended_authority(old.private, old.certificate, now_ms)
            if certificate != old.certificate:
                new = _validated_key(kind, old.private, certificate, old.made_ms, old.since_ms)
                rings[kind] = dataclasses.replace(self[kind], current=new)
                new_ids[old.id] = new.id
        if not new_ids:
            return self
        # A CA's ID is that of its certificate, and its key is as exposed as before.
        kms = self.kms and KmsUse(self.kms.since_ms, tuple(new_ids.get(each, each) for each in self.kms.exposed))
        return dataclasses.replace(self, revision=self.revision + 1, rings=rings, kms=kms)

    # Turning the KMS on or off creates a revision, so that a copy in the other form is recognized as outdated.
    def with_kms(self, now_ms: int, *, ever_stored: bool = True) -> Rings:
        """Return the identity with the KMS turned on. If it was `ever_stored` in plaintext, its keys count as
        exposed.
        """
        if self.kms is not None:
            return self
        exposed = tuple(key.id for ring in self.rings.values() for key in ring.keys) if ever_stored else ()
        return dataclasses.replace(self, revision=self.revision + 1, kms=KmsUse(now_ms, exposed))

    def without_kms(self) -> Rings:
        return self if self.kms is None else dataclasses.replace(self, revision=self.revision + 1, kms=None)

    # Serialization.
    def files(self) -> dict[str, bytes]:
        """Return the content of each file of the identity, by file name."""
        root = self[ROOT].current.private
        seal = self[SEALING].current.private
        files = {rootkey.FILE: root, sealing.FILE: seal}
        for kind in (PEER_CA, SERVER_CA):
            files[f"{kind}.key"] = self[kind].current.private
            files[f"{kind}.crt"] = self[kind].certificates
        # Revision 0 is the identity as it was created, which has no keys.json.
        if self.revision:
            files[FILE] = self._keys_json()
        return files

    def _keys_json(self) -> bytes:
        """Return the content of keys.json."""
        body: dict[str, Any] = {"format": FORMAT if self.kms else 1, "revision": self.revision}
        body |= {"audit": self.audit_key.hex(), "requests": self.request_key.hex()}
        for kind, ring in self.rings.items():
            body[kind] = {
                "current": _encode_key(ring.current),
                "older": [_encode_key(key) for key in ring.older],
                "next": _encode_key(ring.next) if ring.next else None,
            }
        if self.kms is not None:
            body["kms"] = dataclasses.asdict(self.kms)
        return json.dumps(body, indent=1).encode()


def _encode_key(key: Key) -> dict[str, Any]:
    text = {"key": base64.b64encode(key.private).decode(), "certificate": key.certificate.decode()}
    return {"id": key.id, "made_ms": key.made_ms, "since_ms": key.since_ms, **text}


def read(files: Mapping[str, bytes]) -> Rings:
    """Parse an identity from its files, which must all be present. Raises Fatal if they are invalid."""
    if FILE not in files:
        return _read_first_revision(files)
    try:
        body = json.loads(files[FILE])
        if int(body["format"]) > FORMAT:
            raise Fatal(f"{FILE} of the identity has a format that this version does not support", hint=NEWER)
        rings = {kind: _decode_ring(kind, body[kind]) for kind in KINDS}
        kms = KmsUse(int(body["kms"]["since_ms"]), tuple(body["kms"]["exposed"])) if "kms" in body else None
        return Rings(int(body["revision"]), rings, bytes.fromhex(body["audit"]), bytes.fromhex(body["requests"]), kms)
    except ValueError, KeyError, TypeError, AttributeError, binascii.Error:
        pass
    raise Fatal(f"{FILE} of the identity is damaged", hint=_RESTORE_HINT)


def _decode_ring(kind: str, body: Any) -> Ring:
    next_key = body["next"]
    return Ring(
        _decode_key(kind, body["current"]),
        tuple(_decode_key(kind, older) for older in body["older"]),
        _decode_key(kind, next_key) if next_key is not None else None,
    )


def _decode_key(kind: str, body: Any) -> Key:
    private = base64.b64decode(body["key"], validate=True)
    certificate = body["certificate"].encode()
    return _validated_key(kind, private, certificate, int(body["made_ms"]), int(body["since_ms"]))


def _read_first_revision(files: Mapping[str, bytes]) -> Rings:
    """Parse an identity without keys.json. All its keys were created together, so the peer CA gives their date."""
    try:
        made_ms = certs.authority_created_ms(x509.load_pem_x509_certificate(files[f"{PEER_CA}.crt"]))
    except ValueError:
        raise Fatal(f"{PEER_CA}.crt of the identity is not a certificate", hint=_RESTORE_HINT) from None
    root = RootKey(files[rootkey.FILE])
    key_and_certificate = {ROOT: (files[rootkey.FILE], b""), SEALING: (files[sealing.FILE], b"")}
    key_and_certificate |= {kind: (files[f"{kind}.key"], files[f"{kind}.crt"]) for kind in (PEER_CA, SERVER_CA)}
    rings = {kind: Ring(_validated_key(kind, *key_and_certificate[kind], made_ms, made_ms)) for kind in KINDS}
    return Rings(0, rings, root.audit_key, root.request_key)


def _validated_key(kind: str, private: bytes, certificate: bytes, made_ms: int, since_ms: int) -> Key:
    """Validate a key and compute its ID. Raises Fatal if it is invalid."""
    return Key(_ID_OF[kind](private, certificate), made_ms, since_ms, private, certificate)


def _authority_id_function(role: str) -> Callable[[bytes, bytes], str]:
    """Return a function that validates a CA's key and certificate, and computes its ID from the certificate."""

    def compute_id(private: bytes, certificate: bytes) -> str:
        try:
            Authority(role, private, certificate)
            return hashlib.sha256(ssl.PEM_cert_to_DER_cert(certificate.decode("ascii").strip())).hexdigest()[:8]
        except ValueError, TypeError:
            raise Fatal(f"the {role} CA is not a PEM key and certificate", hint=_RESTORE_HINT) from None

    return compute_id


_ID_OF: Final[dict[str, Callable[[bytes, bytes], str]]] = {
    ROOT: lambda private, _: RootKey(private).id,
    SEALING: lambda private, _: SealKey(private).id.hex(),
    PEER_CA: _authority_id_function("peer"),
    SERVER_CA: _authority_id_function("server"),
}
"""For each kind, the function that validates a private key and its certificate, and returns the key's ID."""


def _generate_key(kind: str, current: Key, now_ms: int) -> Key:
    """Generate the successor of the key `current`. Its `since_ms` is 0 until it becomes current."""
    if kind == ROOT:
        return _validated_key(kind, rootkey.new_root_key(), b"", now_ms, 0)
    if kind == SEALING:
        return _validated_key(kind, sealing.new_seal_key(), b"", now_ms, 0)
    # The new CA has the same name as the old one, which cross-signs it (see Authority).
    return _validated_key(
        kind, *new_authority(Authority("", current.private, current.certificate).name, now_ms), now_ms, 0
    )
