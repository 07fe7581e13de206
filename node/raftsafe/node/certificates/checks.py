"""Finds what is wrong with the certificates and keys in a secret's fields. Messages name only fields and dates.

Every put, patch and apply is checked, including sealed values, dry runs and the fields that a patch keeps. Missing
lines are found in certificates, requests, revocation lists, and public, private and OpenSSH keys, but not in PGP blocks
or in keys with a Proc-Type header. In a JSON document of more than 32 KiB, keys are not compared.

These changes get a warning, but are no defect: damaged line breaks that the application may restore (in a variable such
as PRIVATE_KEY, in a JSON string, or as a backslash and `n` in a field without a file extension); a key that is newly
encrypted, if the write adds a field, which may be its passphrase; a key that is well-formed PEM but cannot be decoded,
or that follows a damaged block; an expired root or cross-signature, because clients may have another path; a changed
common name; the removal of `ca.key`; and the dates and names of a pair whose fields are both renamed.

The checks read PEM and DER. A response's `warnings` have these codes:

    key_mismatch               a certificate does not match its private key
    pem_truncated              a PEM block lacks its start, its end, or lines in between
    chain_order                the certificate of the private key is not the first in its chain
    not_loadable               OpenSSL cannot load a field
    pair_incomplete            the certificate or the key of a pair is gone
    certificate_expired        a certificate or its issuer has expired when pods get it
    certificate_not_yet_valid  or it is not valid yet
    dns_names_lost             a server certificate lacks DNS names that the previous one had
    json_invalid               a field that held JSON no longer does
"""

import asyncio
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from raftsafe.model.api.answers_changes import NOT_LOADABLE, PEM_TRUNCATED, ContentWarning
from raftsafe.node.certificates import comparison, contents, findings, loading, pairs
from raftsafe.node.certificates.findings import Finding
from raftsafe.node.certificates.inventory import Inventory
from raftsafe.node.store.commands import one_line

__all__ = ["MAX_WARNINGS", "Finding", "check", "defect", "warnings"]

MAX_WARNINGS: Final = 8
"""Warnings about one secret in an answer."""
_PEM_FILES: Final = (".crt", ".cer", ".cert", ".key", ".pem")


async def check(
    fields: Mapping[str, bytes],
    now_ms: int,
    before: Mapping[str, bytes] | None = None,
    not_before_ms: int | None = None,
) -> list[Finding]:
    """Return the findings about a new version, defects first.

    `before` has the fields of the version that it replaces. No pod gets the new one until `not_before_ms`.
    """
    before = before or {}
    parts = await contents.read(fields)
    old_parts = await contents.read(before) if before else []
    found = list(comparison.broken_json(before, fields)) if before else []
    if not parts and not old_parts:
        return found
    new = Inventory(fields, parts)
    old = Inventory(before, old_parts)
    times = comparison.Times(now_ms, max(now_ms, not_before_ms or 0))
    harmless = {finding.topic for finding in (*_own_defects(old), *comparison.harmless_truncations(old, new))}
    await asyncio.sleep(0)
    found += [finding.as_warning() if finding.topic in harmless else finding for finding in _own_defects(new)]
    await asyncio.sleep(0)
    for about_pair in comparison.changes(old, new, times):
        found += about_pair
        await asyncio.sleep(0)
    return _distinct([*found, *_own_warnings(new, times)])


def warnings(findings: Iterable[Finding]) -> tuple[ContentWarning, ...]:
    """Return the first MAX_WARNINGS warnings of these findings, for an API response."""
    return tuple(finding.warning for finding in findings)[:MAX_WARNINGS]


def defect(findings: Iterable[Finding], changed: Collection[str]) -> str:
    """Return the reason to undo a canary that changes these fields, or "" if there is none."""
    for warning, is_defect in findings:
        if is_defect and any(field in changed for field in warning.fields):
            return one_line(warning.message)
    return ""


def _own_defects(version: Inventory) -> Iterator[Finding]:
    """Yield the findings that can be defects even if there is no earlier version."""
    yield from (findings.truncated(part.field) for part in version.parts if part.is_truncated)
    for fault, certificate, key, is_certain in pairs.mismatches(version.parts):
        describe = findings.wrong_order if fault is pairs.Fault.WRONG_ORDER else findings.other_key
        if not loading.Pair(certificate, key).loads:
            yield describe(certificate.field, key.field, is_defect=is_certain)


def _own_warnings(version: Inventory, times: comparison.Times) -> Iterator[Finding]:
    """Yield the findings that only a comparison with a usable version can show to be defects."""
    for part in version.parts:
        if part.certificates:
            yield from comparison.invalid_dates(version, part, times)
        if part.is_malformed and part.is_file and part.name.endswith(_PEM_FILES):
            yield findings.malformed(part.field, is_defect=False)
    for stem in dict.fromkeys(part.field.rpartition(".")[0] for part in version.parts):
        certificate, key = (version.at(contents.Part(name, name)) for name in (f"{stem}.crt", f"{stem}.key"))
        if certificate and key:
            pair = loading.Pair(certificate, key)
            yield from (finding.as_warning() for finding in loading.problems(pair, pair, may_have_passphrase=True))


def _distinct(found: list[Finding]) -> list[Finding]:
    """Return one finding for each problem, defects first. A truncated field is not also reported as not loadable."""
    by_topic: dict[tuple[str, tuple[str, ...]], Finding] = {}
    for finding in sorted(found, key=lambda finding: not finding.is_defect):
        code, fields = finding.topic
        by_topic.setdefault((NOT_LOADABLE if code == PEM_TRUNCATED else code, fields), finding)
    return list(by_topic.values())
