"""Runs safe-control's periodic replacement pass, and reports its results in the log and as Events on the StatefulSet.

The record has a *note* for operators about each member that is being replaced or waits for it.
"""

import logging
import time
from collections.abc import Callable
from typing import Final

from raftsafe.client.errors import ClientError
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.refusals import Refusals
from raftsafe.control.controller.replacement import zones
from raftsafe.control.controller.replacement.act import Replacer
from raftsafe.control.controller.replacement.decide import Decision, DeleteClaim, DeletePod, automatically
from raftsafe.control.controller.replacement.facts import Facts, uid
from raftsafe.control.controller.trouble import Trouble
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import write_event

log = logging.getLogger("safe-control")

IDLE_INTERVAL_SECONDS: Final = 10.0
"""The interval between passes while no member is being replaced."""
ACTIVE_INTERVAL_SECONDS: Final = 3.0
"""The interval between passes during a replacement."""
FORBIDDEN_INTERVAL_SECONDS: Final = 300.0
"""The interval after the API server has denied a request."""
ZONE_CHECK_SECONDS: Final = 300.0
"""The interval between checks of an idle store's zones, which may list all Nodes."""
_VOLUME_CHECK_SECONDS: Final = 60.0


class Replacements:
    """Replaces members whose Kubernetes node has been down for `after` seconds. None disables new replacements."""

    def __init__(
        self, api: Api, replacer: Replacer, after: float | None, now: Callable[[], float] = time.monotonic
    ) -> None:
        # `now` returns monotonic seconds, and `_zones_due` is the time of the next check of the zones.
        self._api = api
        self._replacer = replacer
        self._after = after
        self._now = now
        self._zones_due = self._volumes_due = 0.0
        self._refusals = Refusals(api, now)
        self._reported: dict[str, tuple[str, float]] = {}
        """The last reported note of each member, and when it was reported."""

    def look(self) -> float:
        """Run one pass, and return the seconds until the next. Raises UnavailableError."""
        pause = IDLE_INTERVAL_SECONDS
        try:
            if self._replacer.is_idle():
                self._check_zones()
            else:
                self._zones_due = 0.0
                for facts, decision in self._replacer.steps(lambda facts: automatically(facts, self._after)):
                    pause = ACTIVE_INTERVAL_SECONDS if decision.record.current else IDLE_INTERVAL_SECONDS
                    self._report(facts, decision)
            self._check_volumes()
        except ForbiddenError as error:
            consequence = "members on failed Kubernetes nodes are not replaced"
            log.warning("%s: %s; are the manifests as new as this image?", consequence, error)
            self._refusals.on_store(self._replacer.namespace, consequence, error)
            return FORBIDDEN_INTERVAL_SECONDS
        except ClientError as error:
            raise UnavailableError(error.message) from None
        return pause

    def _check_volumes(self) -> None:
        """Report in the record that a restart would lose the volumes of a quorum, so that an alert fires."""
        if self._now() >= self._volumes_due:
            self._volumes_due = self._now() + _VOLUME_CHECK_SECONDS
            if report := self._replacer.update_volume_report():
                log.error("do not restart the store's pods: %s", report)

    def _check_zones(self) -> None:
        """Report a zone that holds a majority while another is available, in the record and in an Event."""
        if self._now() < self._zones_due:
            return
        self._zones_due = self._now() + ZONE_CHECK_SECONDS
        if not self._replacer.zones_need_check() or (facts := self._replacer.facts(self._replacer.survey())) is None:
            return
        report = ""
        if imbalance := zones.imbalance(facts):
            member = imbalance.member_to_move(facts.store.leader if facts.store else None)
            report = f"{imbalance}. To move one, run `safe replace {member}`"
        if self._replacer.save_zone_report(facts, report) and report and report != facts.record.zones:
            self._record_event(facts, facts.owner["metadata"]["name"], "ZoneHoldsMajority", report)

    def _report(self, facts: Facts, decision: Decision) -> None:
        """Report a step's deletion or completion, and each member's note that has changed or is due to be repeated."""
        record = decision.record
        action = decision.action
        if isinstance(action, DeleteClaim) and facts.write is not None:
            name = action.claim["metadata"]["name"]
            log.warning("deleted %s, after the other voters had committed entry %d", name, facts.write.index)
        elif isinstance(action, DeletePod):
            log.warning("%s pod %s", "force-deleted" if action.force else "deleted", action.pod["metadata"]["name"])
        if name := decision.done:
            text = f"{name} was replaced, and is a voter on Kubernetes node {facts.members[name].machine}"
            crowded = zones.majority(facts)
            self._record_event(facts, name, "Replaced", f"{text}; {crowded}" if crowded else text)
        self._reported = {name: reported for name, reported in self._reported.items() if name in record.notes}
        for name, note in record.notes.items():
            last_note, reported_at = self._reported.get(name, ("", 0.0))
            if note != last_note or facts.now - reported_at >= event_schedule.REPEAT_SECONDS:
                self._reported[name] = note, facts.now
                begun = record.current is not None and record.current.member == name
                self._record_event(facts, name, "Replacing" if begun else "ReplacementWaiting", note)

    def _record_event(self, facts: Facts, member: str, reason: str, message: str) -> None:
        """Log a message, and record it as an Event on the StatefulSet. Each member has one Event for each reason."""
        log.warning("%s", message)
        metadata = facts.owner["metadata"]
        trouble = Trouble(metadata["namespace"], metadata["name"], uid(facts.owner), reason, message)
        event = event_schedule.event(trouble, utc_now(), "apps/v1", "StatefulSet")
        event["metadata"]["name"] = f"{member}.{reason.lower()}"
        try:
            write_event(self._api, event | {"type": "Normal" if reason == "Replaced" else "Warning"})
        except (ForbiddenError, UnavailableError) as error:  # as with a quota for Events
            log.warning("cannot record an Event about %s: %s", member, error)
