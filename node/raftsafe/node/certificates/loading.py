"""Decides whether an application can load a certificate and its key from the bytes that it gets."""

from collections.abc import Iterator
from typing import NamedTuple

from raftsafe.node.certificates import findings
from raftsafe.node.certificates.contents import Half, Part
from raftsafe.node.certificates.findings import Finding


class Pair(NamedTuple):
    """The parts from which an application loads a certificate and its key. They can be the same part."""

    certificate: Part
    key: Part

    @property
    def matches(self) -> bool:
        """Whether one of the keys belongs to one of the certificates, in any order and layout."""
        return not self.key.public_keys.isdisjoint(self.certificate.certified_keys)

    @property
    def loads(self) -> bool:
        """Whether OpenSSL loads them: it takes the first certificate and the first key that it finds."""
        public_key = self.certificate.first_loaded.get(Half.CERTIFICATE)
        return bool(public_key) and public_key == self.key.first_loaded.get(Half.KEY) and not self.certificate.is_broken


def problems(pair: Pair, former: Pair, *, may_have_passphrase: bool) -> list[Finding]:
    """Return why an application that could load `former` cannot load `pair`."""
    in_halves = [
        *_half_problems(Half.CERTIFICATE, pair.certificate, former.certificate, may_have_passphrase),
        *_half_problems(Half.KEY, pair.key, former.key, may_have_passphrase),
    ]
    if pair.loads or in_halves:
        return in_halves
    return list(_mismatch(pair, needs_order=former.loads))


def _half_problems(half: Half, part: Part, former: Part, may_have_passphrase: bool) -> Iterator[Finding]:
    """Yield the reason why the certificate or the key cannot be loaded from `part`, if there is one."""
    if part.is_binary and not former.is_binary:
        yield findings.not_loadable(part.field, "DER instead of PEM")
    elif half not in part.halves:
        yield findings.not_loadable(part.field, f"no {half.value}")
    elif not part.loads(half):
        may_work = part.may_be_unescaped and part.has_decoded(half)
        if not may_work:
            yield findings.malformed(part.field)
    elif half is Half.KEY and part.is_encrypted and not part.first_loaded[half]:
        has_passphrase = former.is_encrypted or may_have_passphrase
        if not has_passphrase:
            yield findings.not_loadable(part.field, "a key that needs a passphrase")


def _mismatch(pair: Pair, *, needs_order: bool) -> Iterator[Finding]:
    """Yield a finding if the key is not the certificate's. With `needs_order`, both must be the first of their kind."""
    certificate, key = pair
    first_certificate = certificate.first_loaded.get(Half.CERTIFICATE)
    first_key = key.first_loaded.get(Half.KEY)
    if needs_order and first_certificate and first_key and first_certificate != first_key:
        if first_key == certificate.certificates[0].public_key:  # OpenSSL skips the right certificate
            if not certificate.may_be_unescaped:
                yield findings.malformed(certificate.field)
        elif first_key in certificate.certified_keys:
            yield findings.wrong_order(certificate.field, key.field)
        else:
            yield findings.other_key(certificate.field, key.field)
    elif certificate.certificates and key.public_keys and not (pair.matches or certificate.is_opaque or key.is_opaque):
        yield findings.other_key(certificate.field, key.field)
