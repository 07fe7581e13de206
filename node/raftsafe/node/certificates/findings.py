"""Words the results of the content checks.

A writer may lack the permission to read the secret. So messages name only fields and dates, and never a DNS name, a
JSON member, or a position in a value.
"""

from datetime import UTC, datetime
from typing import Final, NamedTuple

from raftsafe.model.api import answers_changes as codes

_TOGETHER: Final = (
    "write the certificate and its key together, as in `safe patch NAME --from-file FIELD=PATH --from-file FIELD=PATH`"
)


class Finding(NamedTuple):
    """A reason why these fields are unusable."""

    code: str
    fields: tuple[str, ...]
    cause: str
    remedy: str


def truncated(field: str) -> Finding:
    return Finding(
        codes.PEM_TRUNCATED, (field,), f"the field {field} has a truncated PEM block", "write the whole file"
    )


def malformed(field: str) -> Finding:
    cause = f"the field {field} has a PEM block that OpenSSL cannot load"
    return Finding(codes.NOT_LOADABLE, (field,), cause, "check its line breaks, indentation and content")


def not_loadable(field: str, content: str) -> Finding:
    """`content` is what the field has instead, such as "no certificate"."""
    remedy = "write the content of the PEM file that the application loads"
    return Finding(codes.NOT_LOADABLE, (field,), f"the field {field} has {content}", remedy)


def missing_key(certificate: str, key: str) -> Finding:
    cause = f"the certificate in {certificate} would lose its private key in {key}"
    return Finding(codes.PAIR_INCOMPLETE, (certificate, key), cause, _TOGETHER)


def missing_certificate(certificate: str, key: str) -> Finding:
    cause = f"the private key in {key} would lose its certificate in {certificate}"
    return Finding(codes.PAIR_INCOMPLETE, (certificate, key), cause, _TOGETHER)


def other_key(certificate: str, key: str) -> Finding:
    cause = f"the private key in {key} does not match the certificate in {certificate}"
    return Finding(codes.KEY_MISMATCH, (certificate, key), cause, _TOGETHER)


def wrong_order(certificate: str, key: str) -> Finding:
    cause = f"the private key in {key} does not match the first certificate in {certificate}, but a later one"
    return Finding(codes.CHAIN_ORDER, (certificate, key), cause, "put the key's own certificate first")


def expired(field: str, issuer_field: str, end_ms: int, now_ms: int) -> Finding:
    """`issuer_field` is the field with the issuer that expires, or "" if the certificate itself does."""
    when = f"expired at {_time(end_ms)}" if end_ms < now_ms else f"expires at {_time(end_ms)}, before it is delivered"
    cause = f"{_certificate(field, issuer_field)} {when}"
    return Finding(codes.CERTIFICATE_EXPIRED, (field, issuer_field or field), cause, "write a renewed certificate")


def not_yet_valid(field: str, issuer_field: str, start_ms: int) -> Finding:
    cause = f"{_certificate(field, issuer_field)} is not valid until {_time(start_ms)}, but is delivered earlier"
    return Finding(codes.CERTIFICATE_NOT_YET_VALID, (field, issuer_field or field), cause, "write it after that time")


def names_lost(field: str) -> Finding:
    cause = f"the certificate in {field} has none of the DNS names of the one that it replaces"
    return Finding(codes.DNS_NAMES_LOST, (field,), cause, "check that it is meant for this secret")


def invalid_json(field: str) -> Finding:
    cause = f"the field {field} is not valid JSON, unlike the value that it replaces"
    return Finding(codes.JSON_INVALID, (field,), cause, "check that the document is complete, for example with `jq`")


def _certificate(field: str, issuer_field: str) -> str:
    if not issuer_field:
        return f"the certificate in {field}"
    return f"an issuer of the certificate in {field}" + ("" if issuer_field == field else f" (in {issuer_field})")


def _time(wall_ms: int) -> str:
    return f"{datetime.fromtimestamp(wall_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
