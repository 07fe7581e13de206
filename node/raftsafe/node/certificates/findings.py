"""Words the results of the content checks.

A writer may lack the permission to read the secret. So messages name only fields and dates, and never a DNS name, a
JSON member, or a position in a value.

A write is warned about if a private key does not match its certificate, a chain is truncated or in the wrong order, a
certificate has expired, a new certificate lacks DNS names that the previous one had, or valid JSON became invalid.

These findings undo a canary: `key_mismatch`, unless the pair was only guessed; `pem_truncated`, unless the pair still
loads and no intermediate certificate or key is lost; and `chain_order`, for `tls.crt` or if the order was right before.
If the previous pair was usable, so do `not_loadable`, `pair_incomplete`, a certificate that is expired or becomes valid
over 10 s later, and `dns_names_lost` if no name is left. A wildcard covers a name. `json_invalid` never does.

If there was no earlier value, a secret whose canary is undone for a finding counts as deleted until the next write.
"""

from datetime import UTC, datetime
from typing import NamedTuple

from raftsafe.model.api import answers_changes as codes
from raftsafe.model.api.answers_changes import ContentWarning


class Finding(NamedTuple):
    warning: ContentWarning
    is_defect: bool
    """The write makes the fields unusable, so a canary of them is undone."""

    @property
    def topic(self) -> tuple[str, tuple[str, ...]]:
        """What two findings about the same problem have in common."""
        return self.warning.code, self.warning.fields

    def as_warning(self) -> Finding:
        return Finding(self.warning, is_defect=False)


def truncated(field: str) -> Finding:
    return _finding(codes.PEM_TRUNCATED, f"the field {field} has a truncated PEM block", True, field)


def malformed(field: str, *, is_defect: bool) -> Finding:
    message = (
        f"the field {field} has a PEM block that OpenSSL cannot load; check its line breaks, indentation and content"
    )
    return _finding(codes.NOT_LOADABLE, message, is_defect, field)


def not_loadable(field: str, content: str, *, is_defect: bool) -> Finding:
    """`content` is what the field has instead, such as "no certificate"."""
    return _finding(codes.NOT_LOADABLE, f"the field {field} has {content}", is_defect, field)


def missing_key(certificate: str, key: str, *, is_defect: bool) -> Finding:
    message = f"the certificate in {certificate} no longer has a private key in {key}"
    return _finding(codes.PAIR_INCOMPLETE, message, is_defect, certificate, key)


def missing_certificate(certificate: str, key: str) -> Finding:
    message = f"the private key in {key} no longer has a certificate in {certificate}"
    return _finding(codes.PAIR_INCOMPLETE, message, True, certificate, key)


def other_key(certificate: str, key: str, *, is_defect: bool) -> Finding:
    message = f"the private key in {key} does not match the certificate in {certificate}"
    return _finding(codes.KEY_MISMATCH, message, is_defect, certificate, key)


def wrong_order(certificate: str, key: str, *, is_defect: bool) -> Finding:
    message = f"the private key in {key} does not match the first certificate in {certificate}, but a later one"
    message += "; most servers need their own certificate first"
    return _finding(codes.CHAIN_ORDER, message, is_defect, certificate, key)


def expired(field: str, issuer_field: str, end_ms: int, now_ms: int, *, is_defect: bool) -> Finding:
    """`issuer_field` is the field with the issuer that expires, or "" if the certificate itself does."""
    when = f"expired at {_time(end_ms)}" if end_ms < now_ms else f"expires at {_time(end_ms)}, before it is delivered"
    message = f"{_certificate(field, issuer_field)} {when}"
    return _finding(codes.CERTIFICATE_EXPIRED, message, is_defect, field, issuer_field or field)


def not_yet_valid(field: str, issuer_field: str, start_ms: int, *, is_defect: bool) -> Finding:
    message = f"{_certificate(field, issuer_field)} is not valid until {_time(start_ms)}, but is delivered earlier"
    return _finding(codes.CERTIFICATE_NOT_YET_VALID, message, is_defect, field, issuer_field or field)


def names_lost(field: str, *, keeps_some: bool, is_defect: bool) -> Finding:
    message = f"the certificate in {field} has {'only some' if keeps_some else 'none'} of the former DNS names"
    return _finding(codes.DNS_NAMES_LOST, message, is_defect, field)


def invalid_json(field: str) -> Finding:
    return _finding(codes.JSON_INVALID, f"the field {field} is no longer valid JSON", False, field)


def _finding(code: str, message: str, is_defect: bool, *fields: str) -> Finding:
    return Finding(ContentWarning(code=code, fields=tuple(dict.fromkeys(fields)), message=message), is_defect)


def _certificate(field: str, issuer_field: str) -> str:
    if not issuer_field:
        return f"the certificate in {field}"
    return f"an issuer of the certificate in {field}" + ("" if issuer_field == field else f" (in {issuer_field})")


def _time(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(wall_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
