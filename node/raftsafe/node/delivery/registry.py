"""Lists this node's subscribers, finds those that a secret concerns, and keeps departed ones' receipts. Pure."""

from collections.abc import Iterable, Iterator, Mapping

from raftsafe.node.delivery import policy
from raftsafe.node.delivery.indexes import MultiMap
from raftsafe.node.delivery.orphans import ServedPod
from raftsafe.node.delivery.receipts import Departed, Receipt
from raftsafe.node.delivery.subscriber import Subscriber
from raftsafe.node.delivery.verifiers import Verifiers
from raftsafe.node.store.records import Record
from raftsafe.node.store.store import Store


class SubscriberRegistry:
    """The subscribers by ID, by grant and by secret. The hub extends it with the scheduling of their deliveries."""

    def __init__(self, source: Store, node: str, verifiers: Verifiers) -> None:
        self._source = source
        self._node = node
        self._subscribers: dict[int, Subscriber] = {}
        self._by_key: dict[tuple[str, str, str, str], int] = {}  # subscriber IDs, by sidecar process
        self._by_grant: MultiMap[int] = MultiMap()
        """The subscribers without a list of secrets, by each grant that matches them."""
        self._by_want: MultiMap[int] = MultiMap()
        """The other subscribers, by each secret that they ask for."""
        self._by_kept: MultiMap[int] = MultiMap()
        """The subscribers by each secret that they had from a lost store when they connected."""
        self._kept_at_start: dict[int, frozenset[str]] = {}
        """The keys of each subscriber in `_by_kept`."""
        self._departed = Departed()  # the last receipts of disconnected sidecars
        self._last_id = 0
        self.verifiers = verifiers

    def __len__(self) -> int:
        return len(self._subscribers)

    def subscriber(self, subscriber_id: int) -> Subscriber | None:
        """Return a subscriber that is still connected, or None. The caller must not modify it."""
        return self._subscribers.get(subscriber_id)

    def subscriber_ids(self) -> list[int]:
        return list(self._subscribers)

    @property
    def turnover(self) -> tuple[int, int]:
        """A value that changes whenever a subscriber connects or disconnects."""
        return self._last_id, len(self._subscribers)

    def served_pods(self) -> Iterator[ServedPod]:
        """Yield the connected pods, and the remembered pods that have only an init container."""
        for subscriber in self._subscribers.values():
            if subscriber.mode != "init":
                yield subscriber.namespace, subscriber.serviceaccount, subscriber.pod, "run"
        yield from ((*receipt.key, "init") for receipt in self.init_receipts())

    def departed_receipts(self) -> list[Receipt]:
        """Return the receipts of the sidecars that left within the last ten minutes."""
        return self._departed.all()

    def init_receipts(self) -> list[Receipt]:
        return self._departed.init_receipts()

    def affected_subscribers(self, record: Record) -> set[int]:
        """Return the IDs of the subscribers that a change of the secret may affect."""
        return self._takers(record.name, record.grants)

    def _takers(self, name: str, grants: Iterable[str]) -> set[int]:
        """Return the IDs of the subscribers that list a secret, or that get it through one of these grants."""
        takers = {each for each in self._by_grant.members_of(grants) if self._subscribers[each].takes(name)}
        takers.update(self._by_want.members(name))
        return takers

    def subscribers_keeping(self, name: str) -> set[int]:
        """Return the IDs of the subscribers that connected with the secret's file from a lost store."""
        return self._by_kept.members_of((name,))

    def subscribers_of_pod(self, namespace: str, pod: str) -> list[int]:
        """Return the IDs of a pod's subscribers. This scans all subscribers."""
        return [
            subscriber.id
            for subscriber in self._subscribers.values()
            if subscriber.pod == pod and subscriber.namespace == namespace
        ]

    def receipts_of(self, subscriber_ids: Iterable[int]) -> Iterator[Receipt]:
        """Yield a receipt for each of these subscribers that is still connected."""
        for subscriber_id in subscriber_ids:
            if (subscriber := self._subscribers.get(subscriber_id)) is not None:
                yield subscriber.receipt(self._node)

    def subscribers_wanting(self, namespace: str, serviceaccount: str, name: str) -> list[Subscriber]:
        """Return a workload's subscribers that ask for this secret. The caller must not modify them."""
        ids = self._takers(name, (f"{namespace}/{serviceaccount}",))
        return [
            subscriber
            for subscriber in map(self._subscribers.__getitem__, ids)
            if (subscriber.namespace, subscriber.serviceaccount) == (namespace, serviceaccount)
        ]

    def _register(self, subscriber: Subscriber) -> None:
        """Add a subscriber to every index, and forget that its pod had left."""
        self._departed.forget(subscriber.namespace, subscriber.serviceaccount, subscriber.pod)
        self._subscribers[subscriber.id] = subscriber
        self._by_key[subscriber.key] = subscriber.id
        if subscriber.verifier is not None:
            self.verifiers.add(subscriber.verifier)
        index, keys = self._index_for(subscriber)
        for key in keys:
            index.add(key, subscriber.id)
        if may_keep := subscriber.kept | subscriber.inherited:
            self._kept_at_start[subscriber.id] = may_keep
            for name in may_keep:
                self._by_kept.add(name, subscriber.id)

    def unsubscribe(self, subscriber_id: int, wall_ms: int, left: bool = False) -> None:
        """Remove a subscriber and keep its last receipt. `left` means that it sent BYE. An unknown ID is ignored."""
        subscriber = self._subscribers.pop(subscriber_id, None)
        if subscriber is None:
            return
        if self._by_key.get(subscriber.key) == subscriber_id:
            del self._by_key[subscriber.key]
        index, keys = self._index_for(subscriber)
        for key in keys:
            index.remove(key, subscriber_id)
        for name in self._kept_at_start.pop(subscriber_id, ()):
            self._by_kept.remove(name, subscriber_id)
        if subscriber.verifier is not None:
            self.verifiers.remove(subscriber.verifier)
        self._departed.put(subscriber.receipt(self._node), wall_ms, left)

    def _index_for(self, subscriber: Subscriber) -> tuple[MultiMap[int], Iterable[str]]:
        """Return the index in which a subscriber belongs, and its keys there."""
        if subscriber.want:
            return self._by_want, subscriber.want
        return self._by_grant, set(policy.matching_grants(subscriber.namespace, subscriber.serviceaccount))

    def _with_shared_names(self, versions: Mapping[str, int]) -> dict[str, int]:
        """Return a copy that uses the store's own strings as keys, so that each sidecar does not hold another copy of
        each name.
        """
        records = ((name, self._source.get(name), version) for name, version in versions.items())
        return {name if record is None else record.name: version for name, record, version in records}
