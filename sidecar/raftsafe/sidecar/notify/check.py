"""Checks whether the application runs and could be notified, without notifying it."""

from raftsafe.sidecar.notify import listeners
from raftsafe.sidecar.notify.send import Check, check_signal
from raftsafe.sidecar.settings.notify_rule import NotifyRule, VerifyRule, parse_loopback_url


def check(rule: NotifyRule | VerifyRule, proc: str = "/proc") -> Check:
    """Look for the process that a signal rule names, or for the port of an HTTP rule."""
    if rule.kind == "signal":
        return check_signal(rule.what, rule.target, proc)
    _, port, _ = parse_loopback_url(rule.target)
    addresses = listeners.addresses(port, proc)
    # If that is unknown, it counts as running, because rotations would otherwise wait for this pod forever.
    return Check(addresses is None or bool(addresses))
