"""Completes withdrawals for the sidecars of releases before 0.6.0. Pure.

Such a sidecar forgets a GONE when the next version follows it. If it then fails to write or render that version, the
withdrawn value stays. So the node reads its receipts, and after such a failure repeats the GONE alone. It sends the
version again once the removal is written. A pod whose write succeeds is never without its files.
"""

from typing import Final

from raftsafe.node.delivery.subscriber import Subscriber, Withdrawal
from raftsafe.sidecar.wire import names, reasons

_AGENTS: Final = tuple(f"safe-sidecar/0.{minor}." for minor in range(1, 6))


def is_old(subscriber: Subscriber) -> bool:
    return subscriber.agent.startswith(_AGENTS)


def follow(subscriber: Subscriber, name: str, withdrawal: Withdrawal) -> None:
    """Remember a withdrawal until a receipt confirms it, if the sidecar is old."""
    if not is_old(subscriber):
        return
    followed = subscriber.unconfirmed = subscriber.unconfirmed or {}
    if earlier := followed.get(name):
        earlier.index = withdrawal.index
        earlier.is_whole = earlier.is_whole or withdrawal.is_whole
    elif len(followed) < 2 * names.MAX_SECRETS:  # those in the files, and those of a write in progress
        followed[name] = withdrawal


def apply_receipt(subscriber: Subscriber) -> bool:
    """Compare the unconfirmed withdrawals with the latest receipt, and return whether the subscriber needs a pass."""
    followed = subscriber.unconfirmed or {}
    needs_pass = False
    for name, withdrawal in list(followed.items()):
        if name not in subscriber.versions:
            is_done = name not in subscriber.placed
        else:
            withdrawal.has_failed = withdrawal.has_failed or _has_failed(subscriber, name, withdrawal)
            is_done = not withdrawal.has_failed and _is_written(subscriber, name, withdrawal)
        if is_done:
            del followed[name]
        if withdrawal.has_failed:
            subscriber.mark_pending(name)
            needs_pass = True
    return needs_pass


def _is_written(subscriber: Subscriber, name: str, withdrawal: Withdrawal) -> bool:
    """Return whether the next version is in the files. A receipt omits a secret that a rendered file hides."""
    return subscriber.index >= withdrawal.index and subscriber.placed.get(name) in (None, subscriber.versions[name])


def _has_failed(subscriber: Subscriber, name: str, withdrawal: Withdrawal) -> bool:
    """Return whether a failure may have left the withdrawn value in a file.

    A removed field does not count for rendered files: the sidecar would empty a replaced volume that lacks one key.
    """
    if not _is_written(subscriber, name, withdrawal):
        return subscriber.error in (reasons.NO_SPACE, reasons.WRITE_FAILED)
    unrendered = subscriber.report.unrendered if subscriber.report else ()  # empty if they are unknown
    return withdrawal.is_whole and subscriber.error == reasons.RENDER_FAILED and (not unrendered or name in unrendered)
