"""Checks whether a certificate in a secret, or a secret's validity window, has ended or ends soon."""

from collections.abc import Iterator
from typing import Final

from raftsafe.cli.doctor.facts import Facts, Unknown
from raftsafe.cli.doctor.finding import Finding
from raftsafe.client import expiries
from raftsafe.model.api.answers import Expiry
from raftsafe.terminal import output

MAX_DETAILED: Final = 5
"""How many secrets get a finding of their own."""
MAX_LISTED: Final = 50
"""How many further secrets are listed by name."""


def expiry(facts: Facts) -> Iterator[Finding]:
    """Warn about each secret that has expired or expires soon, starting with the expiry closest to now."""
    if isinstance(facts.expiring, Unknown):
        yield Finding("expiry", "skipped", facts.expiring.why)
        return
    earliest = {
        secret.name: min(secret.expiring, key=lambda end: end.ends_ms) for secret in facts.expiring if secret.expiring
    }
    names = sorted(earliest, key=lambda name: abs(earliest[name].ends_ms - facts.now_ms))  # long expired ones last
    for name in names[:MAX_DETAILED]:
        yield _finding(name, earliest[name], facts.now_ms)
    if others := names[MAX_DETAILED:]:
        what = f"also expired or expiring: {output.few(others, MAX_LISTED)}"
        yield Finding("expiry", "warn", what, "`safe get NAME` shows when")
    if not names:
        yield Finding("expiry", "ok", "no certificate in a secret and no validity window ends soon")


def _finding(name: str, end: Expiry, now_ms: int) -> Finding:
    """Build the warning for one expiry: a certificate's if it names a field, otherwise the validity window's."""
    when = expiries.describe_expiry(end, now_ms)
    unused = f"if it is no longer used: safe delete {name}"
    if end.field:
        return Finding("expiry", "warn", f"the certificate in {end.field} of {name} {when}", f"renew it; {unused}")
    remedy = f"put a new value, or extend it with `safe patch {name} --expires TIME`; {unused}"
    return Finding("expiry", "warn", f"{name} {when}; no pod gets it after that", remedy)
