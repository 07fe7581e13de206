"""Decides which private key is meant for which certificate, and which certificates a secret depends on.

A secret does not say what its fields are for, so this goes by their names. The "stem" of a name is its words without
those for "certificate" and "key". `tls.crt` and `tls.key` are a pair because their stems are equal. `ca.crt` and
`tls.key` are not.

`held` is always a set of public keys whose private keys are in the secret, and `certified` the set of those that have a
certificate in it.

A part is *opaque* if it has a key or certificate that cannot be compared, and *embedded* if its PEM blocks are inside
another format. Its *scope* is the secret or the JSON object that it is in. A *spare* key is one without a certificate
in the secret.
"""

import enum
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from raftsafe.node.certificates import chains
from raftsafe.node.certificates.contents import Certificate, Part

_ROLE_WORDS: Final = frozenset(
    {"cer", "cert", "certificate", "crt", "fullchain", "pub", "public"}
    | {"key", "priv", "private", "privatekey", "privkey", "der", "pem"}
)
_PROTOCOL_WORDS: Final = frozenset({"tls", "ssl", "https"})
_OWNER_WORDS: Final = frozenset({"server", "client", "bundle", "chain", "chained", "full"})
"""Words that can be on one half of a pair alone, as in `server.crt` and `key.pem`."""
_TRUST_WORDS: Final = frozenset(
    {"ca", "cas", "cacert", "cacerts", "cabundle", "root", "roots", "rootca", "authority", "anchors"}
    | {"trust", "trusted", "truststore", "issuer", "issuing", "intermediate", "intermediates", "peer", "peers", "idp"}
)
_SIGNING_WORDS: Final = frozenset({"saml", "sso", "oidc", "jwt"})
"""Protocols in which an application has its own key, and the certificate of the other side."""
_KUBERNETES_CERTIFICATE: Final = "tls.crt"
"""Kubernetes requires that the first certificate in this field is the one for the key."""


class Fault(enum.Enum):
    OTHER_KEY = enum.auto()
    WRONG_ORDER = enum.auto()
    """The key is for a certificate that is not the first in its chain."""


class Mismatch(NamedTuple):
    fault: Fault
    certificate: Part
    key: Part


def mismatches(parts: Sequence[Part]) -> Iterator[Mismatch]:
    """Yield at most one mismatch for each part with certificates, and none that is only a guess.

    Only parts in the same scope are paired. Embedded parts are skipped, because their blocks may serve unrelated
    purposes.
    """
    scopes: dict[object, dict[Part, frozenset[str]]] = {}
    for part in parts:
        if not part.is_embedded:
            scopes.setdefault(part.scope, {})[part] = _stem(part)
    certified = {certificate.public_key for part in parts for certificate in part.certificates}
    held = _held_keys(parts)
    for stems in scopes.values():
        yield from _mismatches_in_scope(stems, certified, held)


def _mismatches_in_scope(
    stems: dict[Part, frozenset[str]], certified: set[bytes], held: set[bytes]
) -> Iterator[Mismatch]:
    """Yield the mismatches among the fields of a secret, or among the members of one JSON object.

    Certificates are compared with the keys that have the same stem. If there are none, and the secret has no key for
    the certificates at all, a partner is sought among the spare keys. Parts with several roots are skipped.
    """
    keys = {part: stem for part, stem in stems.items() if part.public_keys or part.is_opaque}
    spare_keys = {part: stem for part, stem in keys.items() if not part.public_keys & certified}
    for part, stem in stems.items():
        if not part.certificates or part.is_opaque or _has_several_roots(part, held):
            continue
        if partners := [key for key in keys if keys[key] == stem and _can_pair(part, key, certified)]:
            yield from _check_pair(part, partners, certified)
        elif not part.certified_keys & held:
            yield from _check_spare_keys(part, stem, spare_keys)


def _can_pair(part: Part, key: Part, certified: set[bytes]) -> bool:
    """Return whether the private key in `key` is meant for the certificates in `part`, whose stem is the same.

    It is, unless both are in one file and the key matches none of its certificates. Such a file may hold a key and the
    authorities to trust. So it counts as a pair only if the key has no certificate elsewhere, and one of the file's
    certificates is not an authority.
    """
    if key is not part or part.public_keys & part.certified_keys:
        return True
    return not part.public_keys & certified and not all(certificate.is_authority for certificate in part.certificates)


def _check_pair(part: Part, partners: list[Part], certified: set[bytes]) -> Iterator[Mismatch]:
    """Yield a mismatch unless one of `partners` has, or may have, the key for the first certificate in `part`."""
    held = _held_keys(partners)
    first = part.certificates[0]
    if first.public_key in held or any(key.is_opaque for key in partners):
        return
    matching = next((certificate for certificate in part.certificates if certificate.public_key in held), None)
    if matching is None:
        if _is_certain_pair(part, partners[0], certified):
            yield Mismatch(Fault.OTHER_KEY, part, partners[0])
    elif part.name == _KUBERNETES_CERTIFICATE:
        key = next(key for key in partners if matching.public_key in key.public_keys)
        yield Mismatch(Fault.WRONG_ORDER, part, key)


def _is_certain_pair(part: Part, key: Part, certified: set[bytes]) -> bool:
    """Return whether similar names leave no doubt that `key` is meant for `part`. SAML_CERT and SAML_KEY leave some."""
    stem = _stem(part)
    if part.name == _KUBERNETES_CERTIFICATE:
        return True
    if key.public_keys & certified or stem & _SIGNING_WORDS:
        return False
    return key is part or part.is_file or stem <= _OWNER_WORDS or bool(stem & _PROTOCOL_WORDS)


def _check_spare_keys(part: Part, stem: frozenset[str], spare_keys: dict[Part, frozenset[str]]) -> Iterator[Mismatch]:
    """Yield a mismatch if the name of a key without a certificate is that of `part`, but for words such as "server".

    Nothing is reported for authorities to trust, or if an opaque key may be the right one.
    """
    if stem & _TRUST_WORDS or any(key.is_opaque for key in spare_keys):
        return
    is_authority = part.certificates[0].is_authority
    # A bundle or chain of authorities has no key of its own.
    if is_authority and stem & {"bundle", "chain"}:
        return
    name = stem - _PROTOCOL_WORDS
    for key, key_stem in spare_keys.items():
        key_name = key_stem - _PROTOCOL_WORDS
        one_contains_other = name <= key_name or key_name <= name
        # `^` gives the words that only one of the two names has.
        if key is not part and one_contains_other and name ^ key_name <= _OWNER_WORDS:
            if _is_certain_pair(part, key, set()):
                yield Mismatch(Fault.OTHER_KEY, part, key)
            return


def limiting_certificates(parts: Sequence[Part]) -> dict[str, Certificate]:
    """Return, by field, the certificate whose expiry makes the field unusable."""
    held = _held_keys(parts)
    paths = chains.Paths(parts, chains.by_end)
    by_field: dict[str, list[Certificate]] = {}
    for part in parts:
        if part.certificates:
            leaf = limiting_leaf(part, held, paths)
            # A trust store lasts as long as any certificate in it.
            limit = paths.limit(leaf) if leaf else max(part.certificates, key=chains.by_end)
            by_field.setdefault(part.field, []).append(limit)
    return {field: min(certificates, key=chains.by_end) for field, certificates in by_field.items()}


def limiting_leaf(part: Part, held: set[bytes], paths: chains.Paths) -> Certificate | None:
    """Return the leaf in `part` whose path ranks lowest, or None if `part` is a trust store."""
    certificates = part.certificates
    # The leaves are the certificates whose keys the secret holds. Reversing makes the first one for each key win.
    leaves = {candidate.public_key: candidate for candidate in reversed(certificates) if candidate.public_key in held}
    # Without a key, every certificate that is not an authority is a leaf, unless this is a trust store.
    if not leaves and not _stem(part) & _TRUST_WORDS and not _has_several_roots(part, held):
        leaves = {candidate.public_key: candidate for candidate in reversed(certificates) if not candidate.is_authority}
    return min(leaves.values(), key=lambda leaf: paths.rank(paths.limit(leaf)), default=None)


def are_named_alike(certificate: Part, key: Part) -> bool:
    return _stem(certificate) == _stem(key)


def is_named_for_trust(part: Part) -> bool:
    return bool(part.words & _TRUST_WORDS)


def is_named_for_client(part: Part) -> bool:
    return "client" in part.words


def _has_several_roots(part: Part, held: set[bytes]) -> bool:
    """Return whether `part` is a trust store by its content: several self-signed certificates, and no key for the
    first.
    """
    first = part.certificates[0]
    roots = sum(certificate.is_self_signed for certificate in part.certificates)
    return roots > 1 and first.is_self_signed and first.public_key not in held


def _stem(part: Part) -> frozenset[str]:
    """Return the lowercase words of the part's name, without those that only mean "certificate" or "key"."""
    return part.words - _ROLE_WORDS


def _held_keys(parts: Sequence[Part]) -> set[bytes]:
    """Return the public halves of all private keys in `parts`."""
    return {key for part in parts for key in part.public_keys}
