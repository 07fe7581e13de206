"""Declares the audit lines that record who had which version. Nodes write them, and `safe audit exposure` reads them.

Logs outlive releases, so fields are optional, and none may change its name or meaning.
docs/reference/audit.md lists them.

With `safe install --require-pod-tokens`, every delivery names a pod. But whoever may create a service account's tokens
can request one that names another's pod. Only the client's address then shows that the pod was not the reader.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from node.model.basic import Count, Millis

BEGIN: Final = "audit.begin"
END: Final = "audit.end"
OVERFLOW: Final = "audit.overflow"
SERVING: Final = "node.serving"
CONNECTED: Final = "delivery.connected"
SENT: Final = "delivery.sent"
REPEATED: Final = "delivery.repeated"
DISCONNECTED: Final = "delivery.disconnected"

SERVING_INTERVAL_SECONDS: Final = 600
"""The interval between SERVING lines. They show how far an idle log reaches, even after its start is rotated away."""


class Recipient(Struct, frozen=True, kw_only=True, gc=False):
    """The client of a delivery stream. Fields named `claimed_*` are unverified; the identity comes from its token."""

    peer: str = ""
    """The client's network address."""
    namespace: str = ""
    serviceaccount: str = ""
    pod: str | None = None
    pod_uid: str | None = None
    pod_bound: bool = False
    machine: str | None = None
    """The Kubernetes node that the pod runs on."""
    claimed_pod: str | None = None
    claimed_mode: str = ""


class Line(Recipient, frozen=True, kw_only=True, gc=False):
    """The fields that a reader uses from an audit line of any event."""

    event: str
    at_ms: Millis | None = None
    node: str = ""
    chain: str = ""
    seq: Count = 0

    secret: str | None = None
    version: Count | None = None
    written_ms: Millis | None = None
    """When the version was written. Numbers start again in a restored store, and this time tells them apart."""
    claimed_pinned: bool = False
    claimed_versions: dict[str, Count] | None = None
    claimed_goodbye: bool = False

    subject: str | None = None
    status: Count = 0
    result: str = ""
    index: Count | None = None
    dry_run: bool = False
    fields: tuple[str, ...] | None = None
    fields_set: tuple[str, ...] | None = None
    to: int | str | None = None
    restore: str = ""
    key_id: str | None = None

    deliveries: bool = False
    after: dict[str, str | int] | None = None
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    since_ms: Millis | None = None
    lines_left_out: Count = 0
    left_out_of: dict[str, Count] | None = None
