"""Records an Event when the API server refuses a request of safe-control, or the store its token.

Restarts have their own (restarting/api.py).
"""

import logging
import time
from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, Final

from raftsafe.client.errors import ClientError
from raftsafe.control.controller import event_schedule
from raftsafe.control.controller.trouble import Trouble
from raftsafe.install.installation import STATEFULSET
from raftsafe.kube.api import Api, utc_now
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.kube.objects import write_event
from raftsafe.model.kube import kube_paths

log = logging.getLogger("safe-control")

REASON: Final = "RequestRefused"
TOKEN_REASON: Final = "TokenRefused"  # noqa: S105
"""`safe doctor` reads this Event."""
INTERVAL_SECONDS: Final = 60.0
"""The shortest time between two reports of one refused action, whose reason may differ each time."""


class Pace:
    """Limits how often a refused action is reported. `clock` returns monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._reported: dict[Hashable, float] = {}

    def is_due(self, action: Hashable) -> bool:
        if action not in self._reported:
            return True
        return self._clock() - self._reported[action] >= INTERVAL_SECONDS

    def record(self, action: Hashable) -> None:
        # An action that is due again needs no entry, so the table stays small.
        self._reported = {earlier: at for earlier, at in self._reported.items() if not self.is_due(earlier)}
        self._reported[action] = self._clock()


class Refusals:
    """Reports refusals on the objects that they concern. The caller logs them, and no method raises."""

    def __init__(self, api: Api, clock: Callable[[], float] = time.monotonic) -> None:
        self._api = api
        self._pace = Pace(clock)
        self._clock = clock
        self._token_refused_since: float | None = None

    def of_token(self, statefulset: Mapping[str, Any], error: ClientError) -> None:
        """Report that the store refuses the token, once that has lasted. A new signing key causes it for a moment."""
        if self._token_refused_since is None:
            self._token_refused_since = self._clock()
        if self._clock() - self._token_refused_since >= INTERVAL_SECONDS:
            consequence = "the store refuses the token of safe-control, so SafeSecrets and restarts wait"
            self._report(TOKEN_REASON, lambda: [statefulset], consequence, error, reason=TOKEN_REASON)

    def forget_token(self) -> None:
        self._token_refused_since = None

    def on_store(self, namespace: str, consequence: str, error: ForbiddenError) -> None:
        """Report a refusal on the StatefulSet of the store in `namespace`."""
        self.on_object(kube_paths.STATEFUL_SETS.one(namespace, STATEFULSET), consequence, error)

    def on_object(self, path: str, consequence: str, error: ForbiddenError) -> None:
        """Report a refusal on the object at `path`, if that exists."""

        def read() -> list[Mapping[str, Any]]:
            document = self._api.get(path)
            return [document] if document else []

        self._report(path, read, consequence, error)

    def on_pods(self, namespace: str, pods: Iterable[Mapping[str, Any]], consequence: str, error: Exception) -> None:
        """Report a refusal on pods of one namespace, of which only the metadata is needed."""

        def read() -> Iterable[Mapping[str, Any]]:
            # An Event needs its object's kind, which the API server leaves out of the items of a list.
            return ({**pod, "apiVersion": "v1", "kind": "Pod"} for pod in pods)

        self._report(namespace, read, consequence, error)

    def _report(
        self,
        subject: str,
        read: Callable[[], Iterable[Mapping[str, Any]]],
        consequence: str,
        error: Exception,
        reason: str = REASON,
    ) -> None:
        """Write an Event on each object that `read` returns. It is called only if a report is due."""
        if not self._pace.is_due((subject, consequence)):
            return
        self._pace.record((subject, consequence))
        try:
            for document in read():
                metadata = document["metadata"]
                uid = metadata.get("uid") or ""
                trouble = Trouble(metadata["namespace"], metadata["name"], uid, reason, f"{consequence}: {error}")
                event = event_schedule.event(trouble, utc_now(), document["apiVersion"], document["kind"])
                write_event(self._api, event)
        except (ForbiddenError, UnavailableError) as failure:  # as in a namespace that is being deleted
            log.warning("cannot record an Event that %s: %s", consequence, failure)
