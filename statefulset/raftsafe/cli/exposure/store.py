"""Asks the store about the secrets in an answer.

The store is optional, because logs may be read years later or elsewhere. No secret value is read, so that the person
investigating does not become another holder.
"""

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftsafe.cli.exposure.verdict import State
from raftsafe.client.errors import ClientError
from raftsafe.client.retries import Failure
from raftsafe.model.api import routes
from raftsafe.model.api.answers import History, Secret
from raftsafe.model.api.queries import MAX_PAGE, HistoryQuery, ListQuery
from raftsafe.sidecar.wire import names

if TYPE_CHECKING:
    from raftsafe.client.http import Client


class StoreLookup:
    """Queries the store, and remembers failures instead of raising them.

    `trouble` says why some or all secrets were not checked. Without a client, every secret is unchecked.
    """

    def __init__(self, client: Client | None, trouble: str = "") -> None:
        self._client = client
        self.trouble = trouble
        self.not_compared = ""
        """Why the store did not compare the values of versions, or ""."""
        self.listed = False
        """Whether `secrets` has yielded every secret."""
        self._refused: set[str] = set()
        """The namespaces in which comparing was refused. It is not retried, because each refusal is an audit line."""

    def members(self) -> set[str]:
        """Return the names of the store's nodes, or an empty set if they are unknown.

        Call this first. It fails quickly if the store is down, and later queries are then skipped, whereas `history`
        would wait for the store.
        """
        if self._client is None:
            return set()
        try:
            status = self._client.get(routes.STATUS).data
        except ClientError as error:
            if error.code != "forbidden":
                self._record_failure(error)
            return set()
        return {member.partition(".")[0] for member in (*status.voters, *status.learners)}

    def last_exposures(self) -> dict[str, int]:
        """Return, for each store node that reports it, the time up to which its log is needed."""
        times = {}
        with contextlib.suppress(ClientError):
            for result in self._client.get_each(routes.STATUS) if self._client else ():
                if not isinstance(result, Failure) and result.data.last_exposure_ms:
                    times[result.data.node] = result.data.last_exposure_ms
        return times

    def secrets(self) -> Iterator[Secret]:
        """Yield every secret, and set `listed` if the list was complete."""
        if self._client is None:
            return
        try:
            for page in self._client.pages(ListQuery(limit=MAX_PAGE)):
                yield from page.data.secrets
            self.listed = True
        except ClientError as error:
            self._record_failure(error)

    def history(self, name: str) -> History | State:
        """Return a secret's history, or if there is none the state of all its versions: deleted or unchecked."""
        if self._client is None:
            return State.UNCHECKED
        # The name comes from a log. The store cannot have a secret with an invalid name.
        if not names.is_secret(name):
            return State.DELETED
        try:
            return self._fetch_history(self._client, name)
        except ClientError as error:
            if error.code == "not_found":
                return State.DELETED
            self._record_failure(error)
            return State.UNCHECKED

    def _fetch_history(self, client: Client, name: str) -> History:
        """Fetch a history with its values compared, or without that if the user may not compare."""
        namespace = name.partition("/")[0]
        try:
            if namespace not in self._refused:
                return client.get(routes.HISTORY, name, HistoryQuery(compare=True), patient=True).data
        except ClientError as error:
            if error.code != "forbidden":
                raise
            self.not_compared = "that requires permission to read them"
            self._refused.add(namespace)
        return client.get(routes.HISTORY, name, patient=True).data

    def _record_failure(self, error: ClientError) -> None:
        """Record why the store was not checked, and stop querying it unless the cause is a missing permission.

        Permissions differ between namespaces, but any other error would recur for every secret.
        """
        self.trouble = error.message
        if error.code != "forbidden":
            self._client = None
