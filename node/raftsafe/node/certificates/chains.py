"""Follows a certificate's issuers through all fields of a secret, to find when it can be verified.

A *path* leads from a certificate to a root, or to the last issuer that the secret has. Clients need only one valid
path. Issuers are found by name and key identifier; signatures are not verified.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftsafe.node.certificates.contents import Certificate, Part

MAX_DEPTH: Final = 6
"""Issuers that are followed on one path. This also ends a cycle of authorities that have signed each other."""
MAX_ISSUERS: Final = 8
"""Certificates with the same subject that are considered as issuers."""


def by_end(certificate: Certificate) -> int:
    """Rank a certificate higher the later it expires."""
    return certificate.not_after_ms


def by_start(certificate: Certificate) -> int:
    """Rank a certificate higher the earlier it becomes valid."""
    return -certificate.not_before_ms


class Paths:
    """The paths among the certificates of one version. A path ranks as high as its lowest certificate."""

    def __init__(self, parts: Sequence[Part], rank: Callable[[Certificate], int]) -> None:
        self.rank = rank
        self._by_subject: dict[bytes, list[Certificate]] = {}
        self._limits: dict[tuple[Certificate, int], Certificate] = {}
        distinct = dict.fromkeys(certificate for part in parts for certificate in part.certificates)
        for certificate in sorted(distinct, key=rank, reverse=True):
            self._by_subject.setdefault(certificate.subject, []).append(certificate)

    def limit(self, certificate: Certificate, depth: int = MAX_DEPTH) -> Certificate:
        """Return the lowest certificate on the best path from `certificate`, which may be that one itself."""
        if certificate.is_self_signed or depth == 0:
            return certificate
        if (certificate, depth) not in self._limits:
            limits = [self.limit(issuer, depth - 1) for issuer in self.issuers(certificate)]
            best = max(limits, key=self.rank, default=certificate)
            self._limits[certificate, depth] = min(certificate, best, key=self.rank)
        return self._limits[certificate, depth]

    def issuers(self, certificate: Certificate) -> list[Certificate]:
        """Return the certificates in the secret that can have signed this one."""
        named = self._by_subject.get(certificate.issuer, [])[:MAX_ISSUERS]
        key_id = certificate.issuer_key_id
        return [issuer for issuer in named if not key_id or issuer.key_id in (b"", key_id)]
