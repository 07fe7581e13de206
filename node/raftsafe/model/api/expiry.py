"""Decides when the end of a certificate or of a validity window is near enough for a warning.

The notice depends on the lifetime. It is shorter than what renewal tools leave, so timely renewal never causes a
warning: cert-manager and certbot renew when a third of the lifetime is left.

It is 2 hours for a 24-hour certificate, 22 days for a 90-day one, and 30 days for a one-year one.
"""

from typing import Final, Literal

from raftsafe.model.api.answers import Expiry

DAY_MS: Final = 86_400_000
MAX_NOTICE_MS: Final = 30 * DAY_MS
SHORT_LIFETIME_MS: Final = 7 * DAY_MS
"""Up to this lifetime, renewal is taken to be automatic, and may come late."""
LIFETIME_PER_NOTICE: Final = 4
SHORT_LIFETIME_PER_NOTICE: Final = 12

State = Literal["valid", "expiring", "expired"]


def notice_ms(lifetime_ms: int) -> int:
    """Return how long before the end the warning starts."""
    if lifetime_ms <= SHORT_LIFETIME_MS:
        return lifetime_ms // SHORT_LIFETIME_PER_NOTICE
    return min(lifetime_ms // LIFETIME_PER_NOTICE, MAX_NOTICE_MS)


def state(expiry: Expiry, now_ms: int) -> State:
    """Return whether a certificate or a window has expired, is within its notice period, or is still valid."""
    if expiry.ends_ms <= now_ms:
        return "expired"
    return "expiring" if expiry.ends_ms - now_ms <= notice_ms(expiry.ends_ms - expiry.starts_ms) else "valid"
