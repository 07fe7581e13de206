"""Parses lists and watch events of object metadata (PartialObjectMetadata). This module does no I/O.

Only an object's UID, resourceVersion and deletionTimestamp are decoded. The parser skips names, labels and annotations,
which may be sensitive, and no error quotes a response.
"""

import datetime
from typing import Annotated, Final, Literal

import msgspec

from raftsafe.node.kube.reviews import Malformed, decode

LIST_MEDIA_TYPE: Final = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
WATCH_MEDIA_TYPE: Final = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
MAX_EVENT_BYTES: Final = 4 << 20
"""The size limit of one event with metadata. By default, etcd stores no object above 1.5 MiB."""


class ObjectMeta(msgspec.Struct, rename="camel", gc=False):
    uid: str = ""
    """Empty in a bookmark or an error."""
    resource_version: str = ""
    deletion_timestamp: Annotated[datetime.datetime, msgspec.Meta(tz=True)] | None = None
    """When the grace period of an object that is being deleted ends."""


class Object(msgspec.Struct, gc=False):
    metadata: ObjectMeta = msgspec.field(default_factory=ObjectMeta)
    code: int = 0
    """The HTTP status, if this is the Status object of an error."""


class ListMeta(msgspec.Struct, rename="camel"):
    resource_version: Annotated[str, msgspec.Meta(min_length=1)]
    continue_token: str | None = msgspec.field(default=None, name="continue")
    remaining_item_count: int | None = None
    """The server's estimate of the objects on later pages."""


class Page(msgspec.Struct):
    kind: Literal["PartialObjectMetadataList"]
    metadata: ListMeta
    items: list[Object] | None


class Event(msgspec.Struct, gc=False):
    type: Literal["ADDED", "MODIFIED", "DELETED", "BOOKMARK", "ERROR"]
    object: Object


def parse_page(body: bytes) -> Page:
    """Parse one page of a list. Raises Malformed."""
    page = decode(body, Page)
    if not all(item.metadata.uid for item in page.items or ()):
        raise Malformed("an object has no UID")
    return page


class EventLines:
    """Splits the body of a watch into its events, of which each is one line."""

    def __init__(self, max_bytes: int = MAX_EVENT_BYTES) -> None:
        self._partial_line = bytearray()
        self._max_bytes = max_bytes

    @property
    def is_between_events(self) -> bool:
        """Whether the body so far ends with a complete event."""
        return not self._partial_line

    def split(self, chunk: bytes) -> list[bytes]:
        """Return the lines that the next part of the body completes. Raises Malformed."""
        *lines, rest = chunk.split(b"\n")
        if lines:
            lines[0] = bytes(self._partial_line) + lines[0]
            self._partial_line.clear()
        self._partial_line += rest
        if len(self._partial_line) > self._max_bytes:
            raise Malformed(f"an event is longer than {self._max_bytes} bytes")
        return [line for line in lines if line]


class EventParser(EventLines):
    """Also parses the metadata in each event."""

    def feed(self, chunk: bytes) -> list[Event]:
        """Return the events that the next part of the body completes. Raises Malformed."""
        return [_parse_event(line) for line in self.split(chunk)]


def _parse_event(line: bytes) -> Event:
    event = decode(line, Event)
    if event.type != "ERROR" and not event.object.metadata.resource_version:
        raise Malformed("an event has no resourceVersion")
    if event.type not in ("ERROR", "BOOKMARK") and not event.object.metadata.uid:
        raise Malformed("an object has no UID")
    return event
