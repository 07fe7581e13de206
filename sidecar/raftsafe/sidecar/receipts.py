"""Builds what a sidecar reports about its files and its application: receipts for the node, and the status file.

A *receipt* tells the store node which versions are in the pod's files (*placed*), and how the application is doing. In
a report, `told` is the log index of the last change that the application was notified of, and `unwell` says why it is
unhealthy.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from raftsafe.sidecar.files.in_use import Usage
from raftsafe.sidecar.files.inventory import Inventory
from raftsafe.sidecar.files.schedule import WriteSchedule
from raftsafe.sidecar.wire import messages as m


class Receipts:
    """Combines the inventory, the last write's outcome and the application's state. It does no I/O."""

    def __init__(self, inventory: Inventory, writes: WriteSchedule) -> None:
        self._inventory = inventory
        self._writes = writes
        self.report: m.Report | None = None
        """The application's state, or None if the pod has no notify or verify rule."""
        self.hidden: Mapping[str, str] = {}
        """The secrets that have no file because a rendered file uses their path, each with an explanation."""
        self.unrendered: frozenset[str] = frozenset()
        """The secrets whose current value is missing from a rendered file that should contain it."""
        self.usage = Usage()
        """The versions that the application started with, and the secrets that are missing."""

    def record_write(
        self, hidden: Mapping[str, str], unrendered: frozenset[str], usage: Usage, *, partial: bool
    ) -> None:
        """Record the outcome of a write.

        A `partial` write only removes secrets and does not render the other files again, so the secrets that were
        unrendered before it stay so.
        """
        self.hidden = hidden
        self.usage = usage
        self.unrendered = self.unrendered | unrendered if partial else unrendered

    def record_report(self, report: m.Report | None) -> None:
        self.report = report

    @property
    def _application_state(self) -> m.Report:
        """Return the application's state. A render failure also counts as unhealthy.

        Without a notify or verify rule, the application counts as notified as soon as the files are written.
        """
        report = self.report or m.Report(told=self._inventory.written_index)
        return replace(report, unwell=report.unwell or (self._writes.render if self._writes.failure else ""))

    def receipt(self, wall_ms: int, staleness_ms: int) -> m.Receipt:
        """Build the RECEIPT for the current files. Hidden secrets do not count as placed."""
        report = replace(
            self._application_state,
            render=self._writes.render,
            staleness_ms=staleness_ms,
            unrendered=tuple(sorted(self.unrendered)),
            started=self.usage.started,
            missing=self.usage.missing,
        )
        versions = self._inventory.current_store_versions()
        placed = {name: version for name, version in versions.items() if name not in self.hidden}
        return m.Receipt(self._inventory.written_index, placed, self._writes.error, wall_ms, report)

    def status(self) -> dict[str, Any]:
        """Return the entries of the status file that describe the files and the application.

        An entry with the name of a receipt's field has its meaning (docs/internals/wire.md). `former` lists the secrets
        from a replaced store, which are kept until the new store delivers them.
        """
        inventory = self._inventory
        application = self._application_state
        hold = {"held_for": dict(application.held_for), "held": application.held} if application.held else {}
        return {
            "complete": inventory.complete,
            "index": inventory.written_index,
            "secrets": dict(sorted(inventory.held.items())),
            "started": dict(sorted((self.usage.started or {}).items())),
            "store": inventory.store,
            "former": sorted(inventory.former),
            "missing": {name: inventory.reason_for(name) for name in inventory.missing()},
            "render": "; ".join(filter(None, (self._writes.render, *self.hidden.values()))),
            "notify": application.notify,
            "notify_check": application.notify_check,
            "notified": application.notified,
            "notify_failed": application.notify_failed,
            "told": application.told,
            "unwell": application.unwell,
            **hold,
        }
