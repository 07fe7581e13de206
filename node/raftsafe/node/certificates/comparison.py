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
_CERTIFICATE_FILES: Final = (".crt", ".cer", ".cert", ".pem")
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
        if certificate.place != former.certificate.place and key.place != former.key.place:
            continue  # that two new places replace the former pair is a guess
        found = loading.problems(Pair(certificate, key), former, may_have_passphrase=bool(new.fields - old.fields))
        if certificate.certificates and not found:
            found += _validity_lost(old, former.certificate, new, certificate, times)
        yield found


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
        if not pairs.is_named_for_trust(certificate) and Half.KEY not in certificate.halves:
            yield findings.missing_key(*fields)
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
            yield findings.missing_key(part.field, former.key.field)


def _validity_lost(old: Inventory, former: Part, new: Inventory, part: Part, times: Times) -> Iterator[Finding]:
    """Yield the dates and names for which clients reject `part`, if they accept `former`."""
    old_start_ms = old.start(former).certificate.not_before_ms
    old_end_ms = old.end(former).certificate.not_after_ms
    if old_start_ms > times.delivery_ms + CLOCK_TOLERANCE_MS or old_end_ms < times.now_ms:
        return
    end = new.end(part)
    if end.is_certain and end.certificate.not_after_ms < min(times.delivery_ms, old_end_ms):
        yield findings.expired(part.field, end.issuer_field, end.certificate.not_after_ms, times.now_ms)
    start = new.start(part)
    if start.is_certain and start.certificate.not_before_ms > times.delivery_ms + CLOCK_TOLERANCE_MS:
        yield findings.not_yet_valid(part.field, start.issuer_field, start.certificate.not_before_ms)
    if _has_lost_all_names(old, former, new, part):
        yield findings.names_lost(part.field)


def newly_expired(old: Inventory, new: Inventory, times: Times) -> Iterator[Finding]:
    """Yield a finding for each part that depends on an expired certificate which the old version does not have."""
    known = {certificate for part in old.parts for certificate in part.certificates}
    for part in new.parts:
        if not part.certificates:
            continue
        end = new.end(part)
        end_ms = end.certificate.not_after_ms
        # Several leaves without their keys may be peers to trust, of which one is enough.
        has_choice = sum(not each.is_authority for each in part.certificates) > 1 and not part.certified_keys & new.held
        if end_ms < times.delivery_ms and end.is_certain and not has_choice and end.certificate not in known:
            yield findings.expired(part.field, end.issuer_field, end_ms, times.now_ms)


def unloadable_files(old: Inventory, new: Inventory, fields: Mapping[str, bytes]) -> Iterator[Finding]:
    """Yield a finding for each file whose certificates or key OpenSSL could load, and now cannot."""
    for former in old.parts:
        part = new.at(former)
        if part is None or not former.is_file or not fields[part.field]:
            continue
        if any(former.loads(half) and not part.loads(half) for half in part.halves):
            yield findings.malformed(part.field)
        elif not part.halves and former.loads(Half.CERTIFICATE) and part.field.endswith(_CERTIFICATE_FILES):
            yield findings.not_loadable(part.field, "no certificate")


def _has_lost_all_names(old: Inventory, former: Part, new: Inventory, part: Part) -> bool:
    """Return whether a server's certificate has none of its former DNS names.

    Whole fields are compared, because the items of a JSON list can change places.
    """
    before = {name for leaf in old.leaves(former.field) if leaf.is_for_servers for name in leaf.dns_names}
    after = {name for leaf in new.leaves(part.field) for name in leaf.dns_names}
    if not before or pairs.is_named_for_client(part) or part.is_opaque:
        return False
    return not _covered(before, after) and not _covered(after, before)


def _covered(hosts: Set[str], names: Set[str]) -> set[str]:
    """Return the `hosts` for which a certificate with `names` is valid. A wildcard stands for one label."""
    return {host for host in hosts if host in names or f"*.{host.partition('.')[2]}" in names}


def broken_json(old: Mapping[str, bytes], new: Mapping[str, bytes]) -> Iterator[Finding]:
    """Yield a finding for each field that was a JSON object or array, and starts like one but does not parse."""
    for field, value in new.items():
        before = old.get(field, b"").removeprefix(codecs.BOM_UTF8)
        if _JSON_START.match(before) and is_broken_json(value) and _is_json(before):
            yield findings.invalid_json(field)


def is_broken_json(value: bytes) -> bool:
    value = value.removeprefix(codecs.BOM_UTF8)
    return _JSON_START.match(value) is not None and not _is_json(value)


def _is_json(value: bytes) -> bool:
    try:
        msgspec.json.decode(value.decode(), type=msgspec.Raw)  # Raw checks the syntax without building objects
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return False
    return True
