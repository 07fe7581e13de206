"""The real hub with fake neighbors."""

from typing import Any

from raftsafe.node.delivery.actions import Close, DecryptionFailed, Send, Withheld
from raftsafe.node.delivery.hub import Hub
from raftsafe.node.delivery.receipts import Receipt
from raftsafe.node.delivery.subscription import Subscription
from raftsafe.node.tokens.verify import Workload
from raftsafe.sidecar.wire import messages as m
from raftsafe.sidecar.wire.frames import FrameReader

from ....fakes.records import ClearOpener, DictSource


class World:
    """A hub, its store, a wall clock, and what every subscriber was sent, decoded."""

    def __init__(self, **limits: int) -> None:
        self.source = DictSource()
        self.opener = ClearOpener()
        self.hub = Hub(self.source, self.opener, "safe-0", **limits)
        self.wall_ms = 1_000_000
        self.inbox: dict[int, list[m.NodeMessage]] = {}
        self.frames: dict[int, list[bytes]] = {}
        self.closed: list[int] = []
        self.withheld: list[tuple[int, str, str]] = []
        self.unopened: list[DecryptionFailed] = []
        self.slow: set[int] = set()

    def join(self, identity: str = "shop/web", **asked: object) -> int:
        namespace, _, serviceaccount = identity.partition("/")
        asked = {"pod": f"pod-{len(self.inbox)}", "instance": f"i-{len(self.inbox)}"} | asked
        asked["want"] = frozenset(asked.get("want", ()))  # type: ignore[call-overload]
        number, actions = self.hub.subscribe(
            Subscription(namespace, serviceaccount, **asked),  # type: ignore[arg-type]
            self.wall_ms,
        )
        self.inbox[number], self.frames[number] = [], []
        self._do(actions)
        return number

    def receipts(self) -> list[Receipt]:
        """Return the receipts of the connected sidecars, and then those of the departed ones."""
        return [*self.hub.receipts_of(self.hub.subscriber_ids()), *self.hub.departed_receipts()]

    def rebuild(self) -> None:
        after = self.hub.rebuild()
        while after:
            after = self.hub.rebuild(after)

    def run(self, budget: int = 512) -> int:
        """Run the hub until it is idle, and return the number of slices. Readers consume everything unless they are
        `slow`."""
        self.hub.collect_changes()
        slices = 0
        while self.hub.busy:
            self._do(self.hub.work(self.wall_ms, budget=budget))
            slices += 1
            assert slices < 10_000
        return slices

    def drain(self, number: int) -> None:
        """Let a slow reader consume everything that was sent."""
        self.hub.drained(number, 0)
        self.run()

    def take(self, number: int) -> list[m.NodeMessage]:
        self.run()
        messages, self.inbox[number] = self.inbox[number], []
        return messages

    @staticmethod
    def said(messages: list[m.NodeMessage]) -> list[Any]:
        """Summarize a batch: (name, version) for secrets, (name, code) for other messages, and the syncs."""
        short: list[Any] = []
        for message in messages:
            match message:
                case m.Secret():
                    short.append((message.name, message.version))
                case m.Gone() | m.Denied():
                    short.append((type(message).__name__, message.name, message.code))
                case m.Sync():
                    short.append("FULL" if message.full else "SYNC")
                case m.Stale():
                    short.append(("Stale", message.stale))
        return short

    def later(self, ms: int) -> None:
        self.wall_ms += ms
        self.hub.tick(self.wall_ms)

    def _do(self, actions: list[object]) -> None:
        sent = set()
        for action in actions:
            if isinstance(action, Send):
                self.frames[action.subscriber].append(action.frame)
                ((kind, body),) = FrameReader().feed(action.frame)
                self.inbox[action.subscriber].append(m.FROM_NODE[kind].from_body(body))
                sent.add(action.subscriber)
            elif isinstance(action, Close):
                self.closed.append(action.subscriber)
            elif isinstance(action, Withheld):
                self.withheld.append(tuple(action))
            elif isinstance(action, DecryptionFailed):
                self.unopened.append(action)
        for number in sent - self.slow:
            self.hub.drained(number, 0)


def identity(namespace: str, serviceaccount: str, pod: str | None, expires: float) -> Workload:
    uid, machine = (f"uid-{pod}", "worker-1") if pod else (None, None)
    return Workload(namespace, serviceaccount, pod, expires, "", pod_uid=uid, machine=machine)
