"""Refuses a put, a patch or an apply whose values are certain to be unusable. Pure.

The node decides this, because a user who may write a secret often may not read it, and safe-control sees no value. A
rollback, an undo and a restore are not checked, and neither is an entry of the log.

What a delivered version has already is not judged again, so a write that repeats it succeeds. A first version is judged
too, except for an empty value, which is usual for an optional setting.
"""

import hmac
import itertools
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from raftsafe.model import blank, suspicious
from raftsafe.model.api.answers_changes import DNS_NAMES_LOST
from raftsafe.model.api.requests import Declared, Patch, Put
from raftsafe.model.errors import EMPTY_VALUE, SUSPICIOUS_VALUE, Rejected
from raftsafe.node.certificates import checks, comparison, pem

type Fields = Mapping[str, bytes]
type Request = Put | Patch | Declared


class Stored(NamedTuple):
    """The values that pods get. A version that is missing, deleted or damaged has no fields."""

    settled: Fields
    newest: Fields
    """Those on trial during a canary, and otherwise the settled ones."""
    may_compare: bool = True
    """False in a dry run by a user who may not read the secret, to whom the result must not confirm a guess."""

    def has_already(self, fields: Fields, names: Iterable[str]) -> bool:
        """Return whether one version agrees with `fields` in all these fields, or also lacks them."""
        return any(
            all(self._is_same(version.get(name), fields.get(name)) for name in names)
            for version in (self.settled, self.newest)
        )

    def has_value(self, field: str) -> bool:
        return bool(self.settled.get(field) or self.newest.get(field))

    def _is_same(self, old: bytes | None, new: bytes | None) -> bool:
        if old is None or new is None:
            return old is new
        return hmac.compare_digest(old, new) if self.may_compare else len(old) == len(new)


def may_refuse(request: Request) -> bool:
    """Return whether a value is worth comparing with the current version, and not only with the local copy."""
    return bool(request.blank_fields) or any(itertools.starmap(_may_be_unusable, request.fields.items()))


def _may_be_unusable(field: str, value: bytes | None) -> bool:
    if value is None:  # a patch removes the field
        return False
    if not value or pem.may_have_blocks(value) or comparison.is_broken_json(value):
        return True
    return suspicious.find_mistake(field, value) is not None


async def check(name: str, request: Request, fields: Fields, stored: Stored, times: comparison.Times) -> None:
    """Raise Rejected unless the secret may get these `fields`, which include those that a patch keeps."""
    # The common write has only ordinary values, and replaces no certificate.
    if not may_refuse(request) and not any(map(pem.may_have_blocks, (*stored.settled.values(), *fields.values()))):
        return
    changed = {
        field: value
        for field, value in sorted(fields.items())
        if field in request.fields and field not in request.patterns and not stored.has_already(fields, [field])
    }
    if not request.allow_suspicious:
        await _check_contents(name, request, fields, changed, stored, times)
    # These come last, so that EMPTY_VALUE tells `safe put --allow-empty` that nothing else is wrong.
    for field, value in changed.items():
        if field in request.blank_fields and stored.has_value(field):
            raise blank.refusal(name, field, value)
        if request.allow_suspicious:
            continue
        if not value and stored.has_value(field):
            cause = f"{suspicious.describe_field(field)} is empty, and would replace a stored value"
            mistake = suspicious.Mistake(cause, suspicious.UNSET_VARIABLE)
            raise _refusal(name, request, mistake, EMPTY_VALUE)
        if value.isspace():
            raise _refusal(name, request, suspicious.only_white_space(field), EMPTY_VALUE)


async def _check_contents(
    name: str, request: Request, fields: Fields, changed: Fields, stored: Stored, times: comparison.Times
) -> None:
    for field, value in changed.items():
        if value.strip() and (mistake := suspicious.find_mistake(field, value)):
            raise _refusal(name, request, mistake, SUSPICIOUS_VALUE)
    if stored.has_already(fields, {*fields, *stored.newest, *stored.settled}):
        return
    for finding in await checks.check(fields, stored.settled, times):
        would_confirm_name = finding.code == DNS_NAMES_LOST and not stored.may_compare
        if not would_confirm_name and not stored.has_already(fields, finding.fields):
            raise _refusal(name, request, suspicious.Mistake(finding.cause, finding.remedy), SUSPICIOUS_VALUE)


def _refusal(name: str, request: Request, mistake: suspicious.Mistake, subcode: str) -> Rejected:
    # An apply gets no subcode, because safe-control takes a refusal with one for temporary, and would not set Stalled.
    return suspicious.refusal(name, mistake.cause, mistake.remedy, "" if isinstance(request, Declared) else subcode)
