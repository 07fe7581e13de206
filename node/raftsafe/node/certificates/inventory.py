"""Describes the certificates and keys of one version: where they are, which belong together, and when they are valid.

A *part* is a field, or one string in a JSON document. A *leaf* is a certificate that is presented, not one to trust.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from raftsafe.node.certificates import chains, pairs
from raftsafe.node.certificates.contents import Certificate, Half, Part
from raftsafe.node.certificates.loading import Pair


class Bound(NamedTuple):
    """The certificate that determines when a part begins or ceases to be valid."""

    certificate: Certificate
    issuer_field: str = ""
    """The field that has it, if it is an issuer of the part's leaf."""
    is_certain: bool = True
    """False if clients may have a path without it."""


class Inventory:
    """The public facts of one version. It holds no value."""

    def __init__(self, fields: Collection[str], parts: Sequence[Part]) -> None:
        self.fields = frozenset(fields)
        self.parts = parts
        self.held = {key for part in parts for key in part.public_keys}
        """The public keys whose private keys it has."""
        self._by_place = {part.place: part for part in parts}
        self._ends = chains.Paths(parts, chains.by_end)
        self._starts = chains.Paths(parts, chains.by_start)
        self._field_of = {certificate: part.field for part in parts for certificate in part.certificates}

    def at(self, other: Part) -> Part | None:
        """Return the part in the same place as `other`. It is empty for a field without PEM, and None for no field."""
        empty = Part(other.field, other.name) if other.field in self.fields and not other.scope else None
        return self._by_place.get(other.place, empty)

    def usable_pairs(self) -> Iterator[Pair]:
        """Yield the certificates and keys that match and that an application can load, whatever their dates.

        A key that has a certificate of its own name is paired with no other: `ca.crt` may be a copy of `tls.crt`.
        """
        matching = list(self._matching_pairs())
        named_alike = {pair for pair in matching if pairs.are_named_alike(*pair)}
        taken = {pair.key for pair in named_alike}
        for pair in matching:
            is_meant = pair in named_alike or not (pair.key in taken or pairs.is_named_for_trust(pair.certificate))
            if is_meant and (pair.loads or all(map(_is_readable, pair, (Half.CERTIFICATE, Half.KEY), strict=True))):
                yield pair

    def _matching_pairs(self) -> Iterator[Pair]:
        """Yield each part that has certificates with the most likely part in its scope that has a key for them."""
        keys_by_scope: dict[object, list[Part]] = {}
        for part in self.parts:
            if Half.KEY in part.halves:
                keys_by_scope.setdefault(part.scope, []).append(part)
        for part in self.parts:
            candidates = [Pair(part, key) for key in keys_by_scope.get(part.scope, ())]
            if matching := [pair for pair in candidates if pair.matches or _may_match(pair)]:
                yield max(
                    matching, key=lambda pair: (pair.matches, pairs.are_named_alike(*pair), not pair.key.certificates)
                )

    def end(self, part: Part) -> Bound:
        """Return the certificate with which `part` expires. The part must have certificates."""
        return self._bound(part, self._ends)

    def start(self, part: Part) -> Bound:
        """Return the certificate with which `part` becomes valid. The part must have certificates."""
        return self._bound(part, self._starts)

    def _bound(self, part: Part, paths: chains.Paths) -> Bound:
        leaf = pairs.limiting_leaf(part, self.held, paths)
        if leaf is None:
            return Bound(max(part.certificates, key=paths.rank))
        limit = paths.limit(leaf)
        if limit == leaf:
            return Bound(leaf)
        # Clients use their own copy of a root. The top of a chain may be a cross-signature of a root that they have.
        is_needed = not limit.is_self_signed and (limit.subject == leaf.issuer or bool(paths.issuers(limit)))
        return Bound(limit, part.field if limit in part.certificates else self._field_of[limit], is_needed)

    def leaves(self, field: str) -> list[Certificate]:
        """Return the certificates in a field whose keys the secret has, or else the first one."""
        certificates = [each for part in self.parts if part.field == field for each in part.certificates]
        return [each for each in certificates if each.public_key in self.held] or certificates[:1]


def _may_match(pair: Pair) -> bool:
    """Return whether an encrypted key, which cannot be compared, is a file with the name of the certificate's."""
    certificate, key = pair
    return key.is_encrypted and key.is_file and bool(certificate.certificates) and pairs.are_named_alike(*pair)


def _is_readable(part: Part, half: Half) -> bool:
    return not part.is_embedded and (part.loads(half) or part.may_be_unescaped)
