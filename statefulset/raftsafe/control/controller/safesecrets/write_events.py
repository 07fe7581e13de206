"""Gives a SafeSecret the warnings that `safe apply` prints, as the messages of Events by reason.

Of a team's objects, safe-control may list only pods. So it does not see a workload that has none, or an unused service
account. It looks only in the SafeSecret's namespace, where the Events are.
"""

import dataclasses
import functools
import logging
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Any, Final

from raftsafe.client.advice import field_notes, note, workload_notes, write_notes
from raftsafe.client.advice.note import Note
from raftsafe.client.advice.write import Write
from raftsafe.control.controller.safesecrets import reconcile
from raftsafe.control.controller.store import Store
from raftsafe.kube.api import Api
from raftsafe.kube.errors import ForbiddenError, UnavailableError
from raftsafe.model.api.answers_changes import AppliedSecret
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.kube import kube_paths

log = logging.getLogger("safe-control")

_REUSE_SECONDS: Final = 5
"""The SafeSecrets of one deployment arrive together, and share a list of pods for at most this long."""


@dataclasses.dataclass
class _Pods:
    """What the pods of one namespace show."""

    users: dict[str, set[str]] = dataclasses.field(default_factory=dict)
    accounts: set[str] = dataclasses.field(default_factory=set)


def expected(resource: reconcile.Resource) -> set[str]:
    """Return the reasons that are no news for this write, and so get no Event."""
    if reconcile.is_stored(resource):
        # The spec is unchanged, so the write reverts somebody else's change, which has its own Event.
        return {note.GRANT_REVOKED, note.FIELDS_CHANGED}
    status = resource.get("status") or {}
    if status.get("version"):
        # Once a SafeSecret has written its secret, editing `grants` is the way to revoke.
        return {note.GRANT_REVOKED}
    return set()


class WriteEvents:
    """Looks up what the warnings need. Each public method returns the messages of Events by reason."""

    def __init__(self, api: Api, store: Store, store_namespace: str) -> None:
        self._api = api
        self._store = store
        self._store_namespace = store_namespace
        self._recent_pods = functools.lru_cache(maxsize=16)(self._list_pods)

    def before(self, write: Write) -> dict[str, str]:
        notes = [*write_notes.before(write), *self._about_unread_fields(write)]
        return note.by_reason(notes)

    def _about_unread_fields(self, write: Write) -> Iterator[Note]:
        stored = write.stored
        if stored is None:
            return
        canary = write.has_canary
        changes = field_notes.maybe_unread(stored, write.sizes, canary=canary)
        if not changes.written:
            return
        consumers = Consumers()
        if stored.grants:  # otherwise no pod can have it
            consumers = self._store.consumers(write.name)
        yield from field_notes.about_unread_fields(stored, changes, consumers, canary=canary)

    def after(self, write: Write, answer: AppliedSecret, now: str) -> dict[str, str]:
        now_ms = round(datetime.fromisoformat(now).timestamp() * 1000)
        messages = note.by_reason(write_notes.after(write, answer, now_ms))
        if answer.undone:  # the canary's own Event has this reason, and gives the cause
            messages[reconcile.UNDONE] = f"the canary of version {answer.version} was undone: {answer.undone.why}"
        return messages

    def about_pods(self, write: Write, answer: AppliedSecret) -> dict[str, str]:
        if answer.result == "unchanged" or not (write.grants or write.may_be_missed(answer)):
            return {}
        name = write.name
        namespace = write.name.partition("/")[0]
        period = int(time.monotonic() / _REUSE_SECONDS)
        pods = self._recent_pods(namespace, period)

        notes = list(workload_notes.about_accounts(name, write.added_grants, {namespace: pods.accounts}, are_all=False))
        if write.may_be_missed(answer):
            users = pods.users.get(name, ())
            notes += workload_notes.about_secret_users(name, users, has_applier=bool(write.attributes.applier))
        return note.by_reason(notes)

    def _list_pods(self, namespace: str, _period: int) -> _Pods:
        """Summarize the pods in one pass, so that they are never all in memory.

        `_period` is only a part of the cache's key, which makes a result expire.
        """
        found = _Pods()

        def pods() -> Iterator[tuple[str, dict[str, Any]]]:
            for pod in self._api.items(kube_paths.PODS.within(namespace)):
                found.accounts.add(pod.get("spec", {}).get("serviceAccountName") or "default")
                yield "Pod", pod

        try:
            found.users = workload_notes.secret_users(pods())
        except (ForbiddenError, UnavailableError) as error:  # the write has succeeded
            log.warning("cannot list the pods of %s for the warnings about a write: %s", namespace, error)
            return _Pods()
        return found
