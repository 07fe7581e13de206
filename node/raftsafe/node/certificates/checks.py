"""Finds what makes the certificates and keys in a secret's fields unusable. Messages name only fields and dates.

The checks read PEM and DER. Missing lines are found in certificates, requests, revocation lists, and public, private
and OpenSSH keys, but not in PGP blocks or in keys with a Proc-Type header. In a JSON document of more than 32 KiB, keys
are not compared.

Each finding refuses a write, so there is none for what may work: damaged line breaks that the application may restore
(in a variable such as PRIVATE_KEY, in a JSON string, or as a backslash and `n` in a field without a file extension); a
key that is newly encrypted, if the write adds a field, which may be its passphrase; a key that is well-formed PEM but
cannot be decoded, or that follows a damaged block; an expired root or cross-signature, because clients may have another
path; the loss of some DNS names; the removal of `ca.key`; and a pair that is only guessed from the names of its fields.
"""

import asyncio
from collections.abc import Iterator, Mapping

from raftsafe.node.certificates import comparison, contents, findings, loading, pairs
from raftsafe.node.certificates.findings import Finding
from raftsafe.node.certificates.inventory import Inventory


async def check(fields: Mapping[str, bytes], before: Mapping[str, bytes], times: comparison.Times) -> list[Finding]:
    """Return the findings about a new version, the most specific first. `before` is the version that it replaces."""
    parts = await contents.read(fields)
    old_parts = await contents.read(before)
    broken_json = list(comparison.broken_json(before, fields))
    if not parts and not old_parts:
        return broken_json
    new = Inventory(fields, parts)
    old = Inventory(before, old_parts)
    found = list(_own_defects(new))
    await asyncio.sleep(0)
    for about_pair in comparison.changes(old, new, times):
        found += about_pair
        await asyncio.sleep(0)
    found += _unloadable_tls_pair(new, fields)
    found += comparison.newly_expired(old, new, times)
    return [*found, *comparison.unloadable_files(old, new, fields), *broken_json]


def _own_defects(version: Inventory) -> Iterator[Finding]:
    """Yield the truncated blocks, and the keys that do not match the certificates of the same name."""
    yield from (findings.truncated(part.field) for part in version.parts if part.is_truncated)
    for fault, certificate, key in pairs.mismatches(version.parts):
        describe = findings.wrong_order if fault is pairs.Fault.WRONG_ORDER else findings.other_key
        if not loading.Pair(certificate, key).loads:
            yield describe(certificate.field, key.field)


def _unloadable_tls_pair(version: Inventory, fields: Mapping[str, bytes]) -> list[Finding]:
    """Check the two fields whose content Kubernetes defines. A Secret that only has a CA leaves one of them empty."""
    names = ("tls.crt", "tls.key")
    certificate, key = (version.at(contents.Part(name, name)) for name in names)
    if certificate is None or key is None or not all(fields[name] for name in names):
        return []
    if not certificate.halves and not key.halves:
        return []  # both are in some other format
    pair = loading.Pair(certificate, key)
    return loading.problems(pair, pair, may_have_passphrase=True)
