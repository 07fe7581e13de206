"""Checks whether the application runs and could be notified, without notifying it."""

from __future__ import annotations

from typing import Final

from sidecar.notify.send import Check, check_signal
from sidecar.settings.notify_rule import NotifyRule, VerifyRule, parse_loopback_url

TCP_LISTEN: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""


def check(rule: NotifyRule | VerifyRule, proc: str = "/proc") -> Check:
    """Look for the process that a signal rule names, or for the port of an HTTP rule."""
    if rule.kind == "signal":
        return check_signal(rule.what, rule.target, proc)
    _, port, _ = parse_loopback_url(rule.target)
    return Check(_is_listening(port, proc))


def _is_listening(port: int, proc: str) -> bool:
    """Whether the pod listens on the port. This reads the kernel's tables, so the application sees no connection.

    Returns True if neither table is readable, because rotations would otherwise wait for this pod forever."""
    is_readable = False
    for table in ("tcp", "tcp6"):
        try:
            with open(f"{proc}/net/{table}", encoding="ascii") as file:
                for line in file:
                    _, local_address, _, state, *_ = line.split()
                    # An address in these tables ends with its port as four hexadecimal digits.
                    if state == TCP_LISTEN and local_address.endswith(f":{port:04X}"):
                        return True
        except OSError:
            continue
        is_readable = True
    return not is_readable
