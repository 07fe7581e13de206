"""The part of a RECEIPT that is about rendered files and the application."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Self

from sidecar.wire import checks

MAX_TEXT: Final = 2048
"""One sentence of a message or a hint."""
MAX_UNRENDERED: Final = 64
"""Names beside those of all that is in place, which fill half of a frame at worst."""
MAX_STARTED: Final = 1024
"""Entries of `started` that fit into the same frame. With more the key is left out, which means unknown."""


def is_rejection(error: str) -> bool:
    """Whether an error of sidecar/notify/send.py says that the application answered, and not with 2xx."""
    return ": the answer was " in error


def is_absence(error: str) -> bool:
    """Whether it says that there was no application to reach, as in a pod that is shutting down."""
    return error.endswith(": connection refused") or error.startswith("no process ")


@dataclass(frozen=True, slots=True)
class Report:
    """What a RECEIPT says besides, since version 2: how the pod fares with what is in place.

    `render`, `notify`: "" for fine, else what failed and why, without values. `notified`, `notify_failed`: how often
    since the sidecar started. `staleness_ms`: for how long it has not known itself in touch with the majority.
    `unrendered`: the secrets that the files of `render` are made of; empty if it does not say, or they are too many.

    `told`: the index of the last change of which the application has been notified and, where it can be asked, has said
    how it is; None if the sidecar is too old to say. `unwell`: "" or why it is not well with the files of that index.
    One that has not been well since the sidecar started may still be starting: then `told` stays behind.

    `started`: for each pinned secret of which the application may use another value than the files hold, the version it
    started with, 0 for none. None if nothing is pinned, or if it is not known. `missing`: secrets that a new pod would
    wait for; only a pod with pinned secrets reports them.
    """

    render: str = ""
    notify: str = ""
    notified: int = 0
    notify_failed: int = 0
    staleness_ms: int = 0
    unrendered: tuple[str, ...] = ()
    told: int | None = None
    unwell: str = ""
    started: Mapping[str, int] | None = None
    missing: tuple[str, ...] = ()

    def to_body(self) -> dict[str, Any]:
        body: dict[str, Any] = {
            "render": self.render,
            "notify": self.notify,
            "notified": self.notified,
            "notify_failed": self.notify_failed,
            "staleness_ms": self.staleness_ms,
        }
        if 0 < len(self.unrendered) <= MAX_UNRENDERED:
            body["unrendered"] = list(self.unrendered)
        if self.told is not None:
            body |= {"told": self.told, "unwell": self.unwell}
        if self.started is not None and len(self.started) <= MAX_STARTED:
            body["started"] = dict(self.started)
        if self.missing:
            body["missing"] = list(self.missing[:MAX_UNRENDERED])
        return body

    @classmethod
    def from_body(cls, body: checks.Body) -> Self:
        return cls(
            render=checks.text(body, "render", MAX_TEXT),
            notify=checks.text(body, "notify", MAX_TEXT),
            notified=checks.number(body, "notified"),
            notify_failed=checks.number(body, "notify_failed"),
            staleness_ms=checks.number(body, "staleness_ms"),
            unrendered=checks.secrets(body, "unrendered") if "unrendered" in body else (),
            told=checks.number(body, "told") if "told" in body else None,
            unwell=checks.text(body, "unwell", MAX_TEXT) if "unwell" in body else "",
            started=checks.versions(body, "started", 0) if "started" in body else None,
            missing=checks.secrets(body, "missing") if "missing" in body else (),
        )
