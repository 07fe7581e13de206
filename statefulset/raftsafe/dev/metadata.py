"""Lists and watches the metadata of one resource, as the API server does, for a development cluster."""

import threading
import time
from collections import deque
from collections.abc import Iterator
from typing import Final

from raftsafe.model.kube.documents import MutableDocument

API_VERSION: Final = "meta.k8s.io/v1"
KEPT_EVENTS: Final = 20_000
"""How many events are kept. A watch that starts before the oldest one gets 410 Gone."""


class MetadataStore:
    """The objects of one resource as PartialObjectMetadata, and their recent changes. It is thread-safe."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._objects: dict[str, MutableDocument] = {}
        """The objects that exist, by UID. A change replaces an object, and never modifies it."""
        self._deleted: set[str] = set()
        """The UIDs of deleted objects, which are never used again."""
        self._version = 1
        """The resourceVersion of the last change."""
        self._events: deque[MutableDocument] = deque(maxlen=KEPT_EVENTS)
        """One event for each resourceVersion up to `_version`."""

    def add(self, namespace: str, name: str, uid: str) -> None:
        """Create an object, unless it exists or was deleted."""
        with self._changed:
            if uid not in self._objects and uid not in self._deleted:
                self._objects[uid] = self._record("ADDED", {"namespace": namespace, "name": name, "uid": uid})

    def terminate(self, uid: str, deadline: float) -> None:
        """Set an object's deletionTimestamp to `deadline`, in seconds since the epoch, as a graceful deletion does."""
        timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(deadline))
        with self._changed:
            metadata = {**self._objects[uid]["metadata"], "deletionTimestamp": timestamp}
            self._objects[uid] = self._record("MODIFIED", metadata)

    def delete(self, uid: str) -> None:
        with self._changed:
            self._deleted.add(uid)
            if uid in self._objects:
                self._record("DELETED", self._objects.pop(uid)["metadata"])

    def is_deleted(self, uid: str) -> bool:
        """Return whether the object was deleted, or its deletionTimestamp passed over a minute ago."""
        a_minute_ago = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 60))
        with self._changed:
            metadata = self._objects[uid]["metadata"] if uid in self._objects else {}
            return uid in self._deleted or metadata.get("deletionTimestamp", a_minute_ago) < a_minute_ago

    def compact(self) -> None:
        """Forget all events, so that every watch gets 410 Gone."""
        with self._changed:
            self._version += 1
            self._events.clear()
            self._changed.notify_all()

    def page(self, limit: int, continue_token: str) -> MutableDocument:
        """Return one page of the list. The continue token has the list's resourceVersion and the last UID so far.

        Later pages may show later changes. A watch from the list's resourceVersion repeats them, which does no harm.
        """
        version, _, after = continue_token.partition("/")
        with self._changed:
            remaining = sorted(uid for uid in self._objects if uid > after)
            items = [self._objects[uid] for uid in remaining[:limit]]
            metadata: MutableDocument = {"resourceVersion": version or str(self._version)}
        if len(remaining) > limit:
            metadata["continue"] = f"{metadata['resourceVersion']}/{remaining[limit - 1]}"
            metadata["remainingItemCount"] = len(remaining) - limit
        return {"kind": "PartialObjectMetadataList", "apiVersion": API_VERSION, "metadata": metadata, "items": items}

    def watch(self, version: int, seconds: float) -> Iterator[list[MutableDocument]]:
        """Yield batches of the events after a resourceVersion, for the given time."""
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            with self._changed:
                if version == self._version:
                    self._changed.wait(left)
                missed = self._version - version
                version = self._version
                is_kept = 0 <= missed <= len(self._events)
                events = [self._events[index] for index in range(-missed, 0)] if is_kept else []
            if not is_kept:
                yield [{"type": "ERROR", "object": {"kind": "Status", "reason": "Expired", "code": 410}}]
                return
            if events:
                yield events

    def _record(self, kind: str, metadata: MutableDocument) -> MutableDocument:
        """Add an event of this kind, and return its object. The caller holds the lock."""
        self._version += 1
        metadata = {**metadata, "resourceVersion": str(self._version)}
        document = {"kind": "PartialObjectMetadata", "apiVersion": API_VERSION, "metadata": metadata}
        self._events.append({"type": kind, "object": document})
        self._changed.notify_all()
        return document
