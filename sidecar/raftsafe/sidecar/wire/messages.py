"""Declares the messages of the protocol, their fields and the allowed values. codec.py derives the encoding from this.

Each received message is validated once, so other code can trust its types, names and sizes. Field names are keys on the
wire, and cannot be renamed.

The *client* is a sidecar.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Annotated, Any, ClassVar, Final, Self

from raftsafe.sidecar.wire import codec, frames, reasons
from raftsafe.sidecar.wire.codec import OMIT_EMPTY, OPTIONAL, Declared

MAX_TOKEN: Final = 16 << 10
"""The maximum characters in a token."""
MAX_WORD: Final = 253
"""The maximum characters in a code, or in the name of a pod, node or agent."""
MAX_TEXT: Final = 2048
"""The maximum characters in a message or a hint."""
MAX_DELAY_MS: Final = 3_600_000
"""No peer may make the other wait for more than an hour."""
MAX_UNRENDERED: Final = 64
"""The maximum names in each of a Report's lists. `placed` may already fill half of the frame."""
MAX_STARTED: Final = 1024
"""The maximum entries in `started`, so that it fits the frame. With more, the key is omitted, which means unknown."""

Flag = Annotated[bool, codec.flag]
Number = Annotated[int, codec.number()]
Version = Annotated[int, codec.number(1)]
Delay = Annotated[int, codec.number(0, MAX_DELAY_MS)]
Word = Annotated[str, codec.text(0, MAX_WORD)]
NonEmptyWord = Annotated[str, codec.text(1, MAX_WORD)]
Text = Annotated[str, codec.text(0, MAX_TEXT)]
Jwt = Annotated[str, codec.text(1, MAX_TOKEN)]
Name = Annotated[str, codec.secret_name]
Names = Annotated[tuple[str, ...], codec.secret_names]
Versions = Annotated[Mapping[str, int], codec.secret_versions(1)]


@dataclass(frozen=True, slots=True)
class Hello(Declared):
    """The client's first message: who it is, what it has, and what it wants."""

    TYPE: ClassVar[int] = 1
    versions: Annotated[tuple[int, ...], codec.protocol_versions]
    """The protocol versions that the client supports."""
    token: Jwt = field(repr=False)
    pod: NonEmptyWord
    instance: NonEmptyWord
    """Identifies the client's process."""
    agent: Word
    index: Number = 0
    """The highest log index that the client has accepted."""
    have: Versions = field(default_factory=dict)
    """The versions in the pod's files."""
    want: Names = ()
    """The requested secrets. Empty requests the granted ones of the pod's namespace, and those in `named`."""
    mode: Annotated[str, codec.one_of(("run", "init"), "neither run nor init")] = "run"
    store: Annotated[Word, OMIT_EMPTY] = ""
    """The identity of the store that `have` and `index` refer to, or "" if unknown."""
    pinned: Annotated[tuple[str, ...], codec.pinned_names, OMIT_EMPTY] = ()
    """The secrets that the application reads only at startup. A name without a namespace is in the pod's."""
    named: Annotated[Names, OMIT_EMPTY] = ()
    """If `want` is empty: the secrets of any namespace that the pod's variables and rendered files name."""
    former: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets that the pod still has from a store before `store`."""
    tries_at_startup: Annotated[Flag, OMIT_EMPTY] = False
    """The pod is replaced if it starts with a version on trial and that version is undone."""
    notify_kind: Annotated[Word, OMIT_EMPTY] = ""
    """How the application is notified: none, signal, http or restart. Empty if the client does not say."""
    verifies: Annotated[Flag, OMIT_EMPTY] = False
    """The application has a health check."""
    optional: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets in `want` or `named` that the pod does not wait for."""
    excluded: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets that the pod does not want, even if they are granted."""
    removed: Annotated[Versions, OMIT_EMPTY] = field(default_factory=dict)
    """The last versions of a few secrets that were removed from the files. The pod accepts no older ones."""
    holds: Annotated[Flag, OMIT_EMPTY] = False
    """The pod is not Ready until its health check passes, if it starts with a version in `Sync.trials`."""
    watches_reads: Annotated[Flag, OMIT_EMPTY] = False
    """The health check fails until the application has reread the files of the versions in `Sync.trials`."""
    written: Mapping[str, int] = field(default_factory=dict)
    """The `Secret.written_ms` of the versions in `have`, where it is known."""

    def to_body(self) -> dict[str, Any]:
        """Encode the message. `written` becomes a list in the sorted order of `have`, so that it fits the frame."""
        body = codec.encode(self)
        if self.written:
            body["written"] = [self.written.get(name) for name in sorted(self.have)]
        return body

    @classmethod
    def from_body(cls, body: codec.Body) -> Self:
        """Decode the message. Raises ProtocolError."""
        hello = cls(*codec.decode(cls, body))
        if "written" not in body:
            return hello
        return replace(hello, written=codec.versions_by_position("written", body["written"], sorted(hello.have)))


@dataclass(frozen=True, slots=True)
class Report(Declared):
    """The part of a RECEIPT that describes rendered files and the application."""

    render: Text = ""
    """Which files could not be rendered and why, without values, or ""."""
    notify: Text = ""
    """Why the last notification failed, or ""."""
    notified: Number = 0
    """Successful notifications since the sidecar started."""
    notify_failed: Number = 0
    """Failed notifications since the sidecar started."""
    staleness_ms: Number = 0
    """The time since the sidecar last knew that its node was in contact with the majority."""
    unrendered: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets that the files in `render` use. Empty if they are unknown or too many."""
    told: Annotated[int | None, codec.number(), OPTIONAL] = None
    """The index of the last change that the application was notified of and, if it has a health check, that has a
    result. It stays behind while an application that was never healthy may still be starting. None if the client
    does not know.
    """
    unwell: Annotated[Text, OPTIONAL] = ""
    """Why the application is unhealthy with the files of the index `told`, or ""."""
    started: Annotated[Mapping[str, int] | None, codec.secret_versions(0), OPTIONAL] = None
    """For each pinned secret whose value in the application may differ from the files, the version at startup, or 0 for
    none. None if nothing is pinned, or if this is unknown.
    """
    missing: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets that a new pod would wait for. Only a pod with pinned or replaced secrets reports them."""
    notify_check: Annotated[Text, OMIT_EMPTY] = ""
    """Why a signal would not reach the application now, and how to fix that. The application may still be starting."""
    held: Annotated[Text, OMIT_EMPTY] = ""
    """While the pod is kept from becoming Ready: the last answer of its health check, or that there is none."""
    held_for: Annotated[Versions, OMIT_EMPTY] = field(default_factory=dict)
    """The versions on trial that it started with, while it is held."""
    verified: Annotated[Versions, OMIT_EMPTY] = field(default_factory=dict)
    """The versions on trial that it started with, once the health check has passed with them."""
    listens: Annotated[Flag, OMIT_EMPTY] = False
    """Whether the application has the port of an optional check, so that the check asks something."""
    unread: Annotated[Names, OMIT_EMPTY] = ()
    """The secrets that have changed a file which the application has opened before, but not since."""

    def to_body(self) -> dict[str, Any]:
        """Encode the report, omitting or truncating lists that would not fit into the RECEIPT's frame."""
        body = codec.encode(self)
        if self.told is None:
            # `unwell` describes the files of the index `told`, so it means nothing without one.
            del body["unwell"]
        if len(self.unrendered) > MAX_UNRENDERED:
            # A truncated `unrendered` or `started` would look complete, whereas an absent one means unknown.
            del body["unrendered"]
        if len(self.started or ()) > MAX_STARTED:
            del body["started"]
        if self.missing:
            del body["missing"][MAX_UNRENDERED:]
        if self.unread:
            del body["unread"][MAX_UNRENDERED:]
        return body


@dataclass(frozen=True, slots=True)
class Receipt(Declared):
    """From the client: what is in the pod's files after a SYNC."""

    TYPE: ClassVar[int] = 2
    index: Number
    placed: Versions
    error: Word
    """The reason code if the files could not be written, or ""."""
    at_ms: Number
    """The client's Unix time."""
    report: Report = Report()
    """Its keys share this message's body."""

    def to_body(self) -> dict[str, Any]:
        """Encode the receipt and its report as one body."""
        return codec.encode(self) | self.report.to_body()

    @classmethod
    def from_body(cls, body: codec.Body) -> Self:
        """Decode a receipt and its report. Raises ProtocolError."""
        index, placed, error, at_ms = codec.decode(cls, body)
        return cls(index, placed, error, at_ms, Report.from_body(body))


@dataclass(frozen=True, slots=True)
class Token(Declared):
    """From the client: a renewed token for the same identity, sent before the previous one expires."""

    TYPE: ClassVar[int] = 3
    token: Jwt = field(repr=False)


@dataclass(frozen=True, slots=True)
class Bye(Declared):
    """From the client: it is closing the stream deliberately."""

    TYPE: ClassVar[int] = 4


@dataclass(frozen=True, slots=True)
class Ping(Declared):
    """From either end: requests a Pong with the same `n`."""

    TYPE: ClassVar[int] = 8
    n: Number


@dataclass(frozen=True, slots=True)
class Pong(Declared):
    """From either end: answers a Ping."""

    TYPE: ClassVar[int] = 9
    n: Number


@dataclass(frozen=True, slots=True)
class Welcome(Declared):
    """The node's first message if it accepts the stream."""

    TYPE: ClassVar[int] = 16
    version: Version
    """The protocol version that the node has chosen."""
    node: Word
    index: Number
    """The log index that the node has applied."""
    heartbeat_ms: Annotated[int, codec.number(10, 60_000)]
    """The idle time after which the node sends a Ping."""
    stale: Flag
    cluster: Word = ""
    """The cluster's name, or ""."""
    store: Annotated[Word, OMIT_EMPTY] = ""
    """The identity of the history that `index` and all versions belong to, or ""."""
    heir: Annotated[Flag, OMIT_EMPTY] = False
    """Whether this store was restored from the one that HELLO names. A secret that the first set lacks is then gone."""


@dataclass(frozen=True, slots=True)
class Refused(Declared):
    """From the node, at any time: it refuses the client, and ends the stream."""

    TYPE: ClassVar[int] = 17
    code: NonEmptyWord
    message: Text
    hint: Text = ""
    retry_ms: Delay = 0
    """When to try again, or 0 if a retry in the near future will fail too."""


@dataclass(frozen=True, slots=True)
class Secret(Declared):
    """From the node: a version of a secret, which the next Sync commits."""

    TYPE: ClassVar[int] = 18
    name: Name
    version: Version
    index: Number
    """The log index of the secret's last change."""
    fields: Annotated[Mapping[str, bytes], codec.secret_fields] = field(repr=False)
    written_ms: Annotated[Number, OMIT_EMPTY] = field(default=0, compare=False)
    """When the version was written, or 0 if unknown. A store on restored volumes reuses version numbers."""

    @property
    def size(self) -> int:
        """The total bytes of all values."""
        return sum(map(len, self.fields.values()))


@dataclass(frozen=True, slots=True)
class Gone(Declared):
    """From the node: the next Sync removes this secret."""

    TYPE: ClassVar[int] = 19
    name: Name
    code: Annotated[str, codec.one_of(reasons.GONE, "not a reason to remove a secret")]


@dataclass(frozen=True, slots=True)
class Sync(Declared):
    """From the node: commits everything since the previous Sync as one change."""

    TYPE: ClassVar[int] = 20
    index: Number
    stale: Flag
    full: Flag
    """Whether the secrets named on this stream are the complete set, so that the client must remove all others."""
    trials: Annotated[Mapping[str, int] | None, codec.secret_versions(1), OPTIONAL] = None
    """The client's versions that have not passed their canary. None without `Hello.holds` or `watches_reads`."""
    rechecks: Annotated[Flag, OMIT_EMPTY] = False
    """A canary needs to know whether the previous value still works. Until the next Sync without this flag, the client
    repeats its health check, even if the application is healthy."""


@dataclass(frozen=True, slots=True)
class Stale(Declared):
    """From the node: whether it has lost contact with the majority, and so may miss newer writes."""

    TYPE: ClassVar[int] = 21
    stale: Flag


@dataclass(frozen=True, slots=True)
class Goaway(Declared):
    """From the node: the client should connect to another one, because this one is stopping or has too many streams."""

    TYPE: ClassVar[int] = 22
    reason: Text
    avoid_ms: Delay
    """How long the client should avoid this node."""
    others: Annotated[tuple[str, ...], codec.addresses, OPTIONAL] = ()
    """The addresses of other nodes, which DNS may not list yet."""


@dataclass(frozen=True, slots=True)
class Denied(Declared):
    """From the node: why a requested secret cannot be delivered now. This does not remove the secret."""

    TYPE: ClassVar[int] = 23
    name: Name
    code: NonEmptyWord
    message: Text


ClientMessage = Hello | Receipt | Token | Bye | Ping | Pong
NodeMessage = Welcome | Refused | Secret | Gone | Sync | Stale | Goaway | Denied | Ping | Pong
Message = ClientMessage | NodeMessage

FROM_CLIENT: Final[dict[int, type[ClientMessage]]] = {
    kind.TYPE: kind for kind in (Hello, Receipt, Token, Bye, Ping, Pong)
}
FROM_NODE: Final[dict[int, type[NodeMessage]]] = {
    kind.TYPE: kind for kind in (Welcome, Refused, Secret, Gone, Sync, Stale, Goaway, Denied, Ping, Pong)
}


def pack(message: Message) -> bytes:
    """Encode a message as a frame, which can be sent on any number of streams. Raises ProtocolError above MAX_FRAME."""
    return frames.encode(message.TYPE, message.to_body())
