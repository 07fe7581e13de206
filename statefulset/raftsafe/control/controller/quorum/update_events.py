"""Records an Event while a rolling update waits to protect the quorum.

The StatefulSet controller's own FailedDelete Event is not enough: its retries soon use up its rate limit for Events.

Such a wait is a *hold*: the webhook denies the deletion of a running pod until the store can spare it.
"""

import logging
from collections.abc import Iterable, Sequence

from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.quorum.update_hold import pending_deletion
from raftsafe.control.controller.trouble import Trouble
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import write_event
from raftsafe.model.kube.documents import Document

log = logging.getLogger("safe-control")


class HoldReporter:
    """Records the Event UpdateWaiting on the StatefulSet when a hold begins, and repeats it while the hold lasts."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._schedule = event_schedule.EventSchedule()

    def report(
        self, owner: Document, pods: Iterable[Document], now: float, obstacles: Sequence[str] | None = None
    ) -> None:
        """Record the Event if the next deletion must wait and the Event is due. `now` is in monotonic seconds.

        `obstacles` is the result of asking the members. Without it, the pods' readiness decides.
        """
        deletion = pending_deletion(owner, pods)
        metadata = owner["metadata"]
        holds = []
        if deletion is not None and (deletion.blockers if obstacles is None else obstacles):
            message = f"{deletion.describe_hold(obstacles or ())}. It continues automatically; see `safe doctor`"
            about = metadata["namespace"], metadata["name"], metadata["uid"]
            holds.append(Trouble(*about, "UpdateWaiting", message, subject=message))
        for hold in self._schedule.due(holds, now):
            log.warning("%s", hold.message)
            try:
                write_event(self._api, event_schedule.event(hold, utc_now(), "apps/v1", "StatefulSet"))
            except (ForbiddenError, UnavailableError) as error:
                log.warning("cannot record an Event about the update: %s", error)
            self._schedule.record(hold, event_schedule.event_name(hold), 1, now)
