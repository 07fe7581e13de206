"""Compares a new version with the one that it replaces.

A certificate and a key that matched are known to be a pair, whatever their fields are called. So what has become of
them is judged without a guess.
"""

import codecs
import re
from collections.abc import Iterator, Mapping, Set
from typing import Final, NamedTuple

import msgspec

from raftsafe.node.certificates import findings, loading, pairs
from raftsafe.node.certificates.contents import Half, Part
from raftsafe.node.certificates.findings import Finding
from raftsafe.node.certificates.inventory import Inventory
from raftsafe.node.certificates.loading import Pair

CLOCK_TOLERANCE_MS: Final = 10_000
"""A certificate that becomes valid this soon counts as valid, because its issuer's clock may be ahead."""
_JSON_START: Final = re.compile(rb"\s*+[{\[]")


class Times(NamedTuple):
    now_ms: int
    delivery_ms: int
    """When the first pod may get the new version."""


def changes(old: Inventory, new: Inventory, times: Times) -> Iterator[list[Finding]]:
    """Yield, for each usable pair of the old version, what is wrong with it in the new one."""
    added = [pair for pair in new.usable_pairs() if None in map(old.at, pair)]
    for former in old.usable_pairs():
        certificate, key = _successors(former, new, added)
        if certificate is None and key is None:
            yield list(_moved_without_key(former, old, new))
            continue
        if certificate is None or key is None:
            yield list(_missing_half(former, certificate, key, new))
            continue
        pair = Pair(certificate, key)
        found = loading.problems(pair, former, may_have_passphrase=bool(new.fields - old.fields))
        if certificate.certificates and not any(finding.is_defect for finding in found):
            found += _validity_lost(old, former.certificate, new, certificate, times)
        # If both halves are in new places, it is a guess that they replace the former pair.
        is_guess = certificate.place != former.certificate.place and key.place != former.key.place
        yield [finding.as_warning() for finding in found] if is_guess else found


def _successors(former: Pair, new: Inventory, added: list[Pair]) -> tuple[Part | None, Part | None]:
    """Return the parts that replace a pair: those in its places, or one of the `added` pairs if it has moved."""
    certificate = new.at(former.certificate)
    key = new.at(former.key)
    if certificate and key:
        has_own_fields = certificate.place != key.place and pairs.are_named_alike(certificate, key)
        if has_own_fields or Pair(certificate, key).matches:
            return certificate, key
    remaining = {part for part in (certificate, key) if part and part.halves}
    return next((pair for pair in added if not remaining or remaining & set(pair)), (certificate, key))


def _missing_half(former: Pair, certificate: Part | None, key: Part | None, new: Inventory) -> Iterator[Finding]:
    """Yield a finding if one half of a pair remains, and the other is nowhere in the secret."""
    fields = former.certificate.field, former.key.field
    if certificate and not certificate.certified_keys & new.held:
        # An authority's certificate can be trusted without its key.
        needs_key = not pairs.is_named_for_trust(certificate) and Half.KEY not in certificate.halves
        yield findings.missing_key(*fields, is_defect=needs_key)
    elif key:
        presented = (part for part in new.parts if not pairs.is_named_for_trust(part))
        if not any(Pair(part, key).matches for part in presented):
            yield findings.missing_certificate(*fields)


def _moved_without_key(former: Pair, old: Inventory, new: Inventory) -> Iterator[Finding]:
    """Yield a finding if both fields of a pair are gone, no key is left, and a new field has the certificate."""
    if any(Half.KEY in part.halves for part in new.parts):
        return
    subjects = {leaf.subject for leaf in old.leaves(former.certificate.field)}
    for part in new.parts:
        is_new = part.field not in old.fields and not pairs.is_named_for_trust(part)
        if is_new and part.certificates and part.certificates[0].subject in subjects:
            yield findings.missing_key(part.field, former.key.field, is_defect=True)


def _validity_lost(old: Inventory, former: Part, new: Inventory, part: Part, times: Times) -> Iterator[Finding]:
    """Yield the dates and names for which clients reject `part`. They are defects if clients accept `former`."""
    old_start_ms = old.start(former).certificate.not_before_ms
    old_end_ms = old.end(former).certificate.not_after_ms
    was_valid = old_start_ms <= times.delivery_ms + CLOCK_TOLERANCE_MS and times.now_ms <= old_end_ms
    if was_valid:
        yield from invalid_dates(new, part, times, former_end_ms=old_end_ms)
    yield from _names_lost(old, former, new, part, was_valid)


def invalid_dates(version: Inventory, part: Part, times: Times, former_end_ms: int | None = None) -> Iterator[Finding]:
    """Yield a finding if `part` is not valid when it is delivered.

    `former_end_ms` is when the valid certificate that it replaces expires. Without one, the finding is no defect.
    """
    end = version.end(part)
    start = version.start(part)
    end_ms = end.certificate.not_after_ms
    start_ms = start.certificate.not_before_ms
    if end_ms < times.delivery_ms:
        is_defect = end.is_certain and former_end_ms is not None and end_ms < former_end_ms
        yield findings.expired(part.field, end.issuer_field, end_ms, times.now_ms, is_defect=is_defect)
    if start_ms > times.delivery_ms + CLOCK_TOLERANCE_MS:
        is_defect = start.is_certain and former_end_ms is not None
        yield findings.not_yet_valid(part.field, start.issuer_field, start_ms, is_defect=is_defect)


def _names_lost(old: Inventory, former: Part, new: Inventory, part: Part, was_valid: bool) -> Iterator[Finding]:
    """Yield a finding if a server's certificate lacks former DNS names.

    Whole fields are compared, because the items of a JSON list can change places.
    """
    servers = [leaf for leaf in old.leaves(former.field) if leaf.is_for_servers]
    leaves = new.leaves(part.field)
    before = {name for leaf in servers for name in leaf.dns_names}
    after = {name for leaf in leaves for name in leaf.dns_names}
    is_certain = was_valid and bool(before) and not pairs.is_named_for_client(part) and not part.is_opaque
    if not before:  # some clients then accept the common name, which need not be that of a host
        before = {name for leaf in servers for name in leaf.common_names}
        after |= {name for leaf in leaves for name in leaf.common_names}
    kept = _covered(before, after)
    if kept != before:
        keeps_some = bool(kept or _covered(after, before))
        yield findings.names_lost(part.field, keeps_some=keeps_some, is_defect=is_certain and not keeps_some)


def _covered(hosts: Set[str], names: Set[str]) -> set[str]:
    """Return the `hosts` for which a certificate with `names` is valid. A wildcard stands for one label."""
    return {host for host in hosts if host in names or f"*.{host.partition('.')[2]}" in names}


def harmless_truncations(old: Inventory, new: Inventory) -> Iterator[Finding]:
    """Yield the truncations after which a pair still loads, and has lost at most a root, which clients have."""
    truncated = [part for part in new.parts if part.is_truncated]
    loaded = {part for pair in new.usable_pairs() if pair.loads for part in pair} if truncated else set()
    damaged = {part.field for part in truncated if part not in loaded or _has_lost_blocks(part, old.at(part))}
    yield from (findings.truncated(part.field) for part in truncated if part.field not in damaged)


def _has_lost_blocks(part: Part, former: Part | None) -> bool:
    """Return whether a part has fewer keys than before, or a shorter chain without its root."""
    if former is None:
        return False
    now, before = (sum(not each.is_self_signed for each in version.certificates) for version in (part, former))
    return now < before or len(part.public_keys) < len(former.public_keys)


def broken_json(old: Mapping[str, bytes], new: Mapping[str, bytes]) -> Iterator[Finding]:
    """Yield a finding for each field that was a JSON object or array, and no longer parses."""
    for field, value in new.items():
        before = old.get(field, b"")
        # An application that accepted a byte order mark still does.
        mark = codecs.BOM_UTF8 if before.startswith(codecs.BOM_UTF8) else b""
        before = before.removeprefix(mark)
        after = value.removeprefix(mark)
        if _JSON_START.match(before) and not _is_json(after) and _is_json(before):
            yield findings.invalid_json(field)


def _is_json(value: bytes) -> bool:
    try:
        msgspec.json.decode(value.decode(), type=msgspec.Raw)  # Raw checks the syntax without building objects
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return False
    return True
