"""The controller's client for the store. Most requests go to any node, but those about sidecars go to all, because each
node knows only its own.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import urlsplit

from raftsafe.client import canaries, login_risks, merge, old_store, rotations
from raftsafe.client.connection import Connection
from raftsafe.client.errors import UNAVAILABLE, ClientError
from raftsafe.client.http import Answer, Client
from raftsafe.client.links import tls
from raftsafe.client.retries import Failure
from raftsafe.client.rollouts import evidence, present_value
from raftsafe.model.api import routes
from raftsafe.model.api.answers import Canary, LoginRisks, Secret, Sidecar
from raftsafe.model.api.answers_cluster import Status
from raftsafe.model.api.answers_consumers import Consumers
from raftsafe.model.api.queries import MAX_PAGE, ApplyQuery, ListQuery
from raftsafe.model.api.requests import Apply, Declared, Nothing, Request
from raftsafe.model.api.routes import Route


@dataclasses.dataclass(frozen=True, slots=True)
class Sidecars:
    """What the store's nodes report about their sidecars."""

    receipts: Sequence[Sidecar]
    """One receipt for each sidecar."""
    stale: frozenset[str]
    """The nodes that are out of contact with the majority, or lag behind it."""
    whole: bool
    """Whether every node has responded."""


class Store:
    """A connection to the store, used as a context manager. `each_server` is the URL of a single node, with {name} in
    place of its pod's name. Methods raise ClientError.

    `pod_ips` returns the IP address of each pod by name, and its errors are passed on. `statuses` and `send_to` connect
    to these addresses, because cluster DNS keeps the old one of a recreated pod for 30 s.
    """

    def __init__(
        self,
        connection: Connection,
        each_server: str,
        timeout: float,
        pod_ips: Callable[[], Mapping[str, str]] = dict,
    ) -> None:
        self._connection = connection
        self._node_url_template = each_server
        self._timeout = timeout
        self._pod_ips = pod_ips
        # The client, or None until `_client` first creates it.
        self._opened: Client | None = None
        # The names of the store's nodes, as they were last reported.
        self._members: tuple[str, ...] = ()

    def __enter__(self) -> Store:
        return self

    def __exit__(self, *_: object) -> None:
        if self._opened is not None:
            self._opened.__exit__()
            self._opened = None

    def trust(self, authority: str) -> bool:
        """Trusts this CA (PEM) from now on. Returns whether it changed."""
        if authority == self._connection.ca:
            return False
        connection = dataclasses.replace(self._connection, ca_file=None, ca=authority)
        # Validate the CA before the working connection is closed. This raises ClientError if it is invalid.
        tls(connection)
        self.__exit__()
        self._connection = connection
        return True

    @property
    def _client(self) -> Client:
        """The client, which is created on first use because a new store has no CA certificate yet."""
        if self._opened is None:
            try:
                self._opened = Client(self._connection, self._timeout)
            except ClientError as error:
                raise ClientError(error.message, code="unavailable", exit_code=UNAVAILABLE) from None
        return self._opened

    def get[Query: Request, Data](
        self, route: Route[Nothing, Query, Data], name: str = "", query: Query | None = None
    ) -> Data:
        """Read from any node, retrying while the store is unavailable."""
        return self._client.get(route, name, query, patient=True).data

    def send[Body, Data](self, route: Route[Body, Any, Data], name: str = "", body: Body | None = None) -> Data:
        return self._client.send(route, name, body)

    def predict(self, secret: Declared) -> str:
        """Return the result that applying this secret would have, such as "unchanged", or raise its error."""
        return self._client.dry_run(routes.APPLY, Apply(secrets=(secret,)), ApplyQuery(dry_run=True)).secrets[0].result

    def check_patterns(self, secret: Declared) -> None:
        """Raise ClientError if the store's data format is too old for a pattern from which this secret generates
        values.
        """
        old_store.refuse_for_patterns(self._client, secret.patterns.values())

    def send_to[Body, Data](self, node: str, route: Route[Body, Any, Data], body: Body) -> Data:
        """Send a request to one particular node."""
        with self._client_for([node], self._pod_ips()) as client:
            return client.send(route, body=body)

    def statuses(self, nodes: Sequence[str]) -> dict[str, Status]:
        """Return the status of each of these nodes that responds, by name."""
        if not nodes:
            return {}
        with self._client_for(nodes, self._pod_ips()) as client:
            return {
                result.data.name: result.data for result in client.get_each(routes.STATUS) if isinstance(result, Answer)
            }

    def _client_for(self, nodes: Sequence[str], pod_ips: Mapping[str, str]) -> Client:
        """Return a new client for exactly these nodes. The caller must close it."""
        urls = {node: self._node_url_template.replace("{name}", node) for node in nodes}
        addresses = {urlsplit(url).hostname or "": pod_ips[node] for node, url in urls.items() if node in pod_ips}
        servers = tuple(dict.fromkeys(urls.values()))
        return Client(dataclasses.replace(self._connection, servers=servers, addresses=addresses), self._timeout)

    def secrets(self) -> Iterator[Secret]:
        """Yield every secret, also the deleted ones. This does not wait for an unavailable store."""
        for page in self._client.pages(ListQuery(limit=MAX_PAGE)):
            yield from page.data.secrets

    def applied_index(self) -> int:
        """Return the log index that one node has reached. This does not wait for an unavailable store."""
        return self._client.get(routes.STATUS).data.applied

    def changed_after(self, index: int) -> list[str]:
        """Name the secrets that a later log entry has changed. This does not wait for an unavailable store."""
        query = ListQuery(changed_after=index, consistency="local", limit=MAX_PAGE)
        return [secret.name for page in self._client.pages(query) for secret in page.data.secrets]

    def canaries(self) -> dict[str, Canary]:
        """Return the canaries by secret. This does not wait for an unavailable store, so that other tasks can run."""
        return canaries.list_canaries(self._client)

    def with_canary(self) -> dict[str, Secret]:
        """Return the secrets that have a canary, by name. This does not wait for an unavailable store."""
        return canaries.list_secrets(self._client)

    def generated(self) -> list[Secret]:
        """Return the secrets with generated fields. This does not wait for an unavailable store."""
        return rotations.list_secrets(self._client)

    def login_risks(self) -> dict[str, LoginRisks]:
        """Return the logins that rotations will break, by secret. This does not wait for an unavailable store."""
        return login_risks.list_risks(self._client)

    def rollout(self, name: str) -> merge.Rollout:
        """Return the rollout of a secret, merged from all nodes."""
        answers, failures = self._get_from_all(routes.ROLLOUT, name)
        return merge.rollout([answer.data for answer in answers], failures)

    def consumers(self, name: str) -> Consumers:
        """Return the consumers of a secret. A failure is returned as their `error`."""
        return evidence.ask_consumers(self._client, name)

    def canary_gaps(self, name: str) -> list[str]:
        """Describe how a wrong value of a secret could pass a canary, without naming other namespaces' workloads."""
        return evidence.describe_gaps(self.rollout(name), self.consumers(name), name.partition("/")[0])

    def failing_checks(self, name: str) -> list[str]:
        """Describe the checks that fail with a secret's present value, without naming other namespaces' workloads."""
        return present_value.describe_failing_checks(self.rollout(name), self.consumers(name), name.partition("/")[0])

    def sidecars(self) -> Sidecars:
        """Return the receipts from all nodes. This also works without a quorum."""
        answers, failures = self._get_from_all(routes.SIDECARS)
        return Sidecars(
            merge.sidecars([item for answer in answers for item in answer.data]),
            frozenset(item.node for answer in answers if answer.stale for item in answer.data),
            not failures,
        )

    def _get_from_all[Data](
        self, route: Route[Nothing, Nothing, Data], name: str = ""
    ) -> tuple[list[Answer[Data]], list[Failure]]:
        """Send a request to every member, and return the responses and the failures."""
        try:
            status = self._client.get(routes.STATUS).data
            self._members = (*status.voters, *status.learners)
        except ClientError:
            # Without a quorum no node is ready, so the Service has no endpoints. Use the members that were last known.
            if not self._members:
                raise
        if not self._members:
            raise ClientError("the store has not formed yet", code="unavailable", exit_code=UNAVAILABLE)
        with self._client_for(self._members, {}) as client:
            return merge.split(client.get_each(route, name))
