"""Tracks orphans: the pods that a lost member served, and that no other member has seen since. Pure.

Each member announces the names of its pods. When it is lost, the others can therefore tell whether all of them have
reconnected elsewhere. They cannot know about a pod that connected after its last announcement.
"""

import zlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from raftsafe.node.delivery.receipts import Receipt

MAX_UNPACKED_BYTES: Final = 32 << 20
"""The limit for a decompressed list: more than the longest names of all pods that a node serves."""
ServedPod = tuple[str, str, str, str]
"""Namespace, service account, pod, and "run" or "init"."""


def pack(pods: Iterable[ServedPod]) -> bytes:
    """Encode a list of pods for an announcement, as compressed lines."""
    return zlib.compress("\n".join(map("/".join, pods)).encode(), 1)


def _unpack_lines(packed: object) -> set[str] | None:
    """Return the lines of an announced list, or None if it is incomplete or missing.

    Lists are compared by their lines, because parsing them takes several times as long.
    """
    if not isinstance(packed, bytes):
        return None
    reader = zlib.decompressobj()
    try:
        text = reader.decompress(packed, MAX_UNPACKED_BYTES).decode()
    except zlib.error, ValueError:
        return None
    return set(text.split("\n")) - {""} if reader.eof else None


def _parse(lines: Iterable[str]) -> Iterator[ServedPod]:
    """Yield the pod of each well-formed line."""
    for line in lines:
        if line.count("/") >= 3:
            namespace, account, rest = line.split("/", 2)
            pod, _, mode = rest.rpartition("/")  # a pod name that the client chose may contain slashes
            yield namespace, account, pod, mode


def has_more_pods(lists: Iterable[object], limit: int) -> bool:
    """Return whether the packed lists name more than `limit` connected pods. One that has just moved counts once."""
    connected: set[str] = set()
    for packed in lists:
        connected.update(line for line in _unpack_lines(packed) or () if not line.endswith("/init"))
        if len(connected) > limit:
            return True
    return False


class Orphans:
    """The orphans of each member that this node has lost contact with."""

    def __init__(self) -> None:
        self._lists: dict[str, object] = {}
        """The packed list of pods of each member that was present at the last update."""
        self._lost: dict[str, tuple[int, set[str]]] = {}
        """For each lost member, when it was lost, and the lines of its pods that have not reconnected."""

    def update(self, announced: Mapping[str, object], present: Collection[str], wall_ms: int) -> None:
        """Record the pods of the members that were just lost, and forget those that another member now serves.

        `announced` has every member's packed list. `present` is this node and the members that it is connected to.
        """
        previous = self._lists
        self._lists = {name: announced[name] for name in announced if name in present}
        if len(self._lists) < 2:  # this node is the isolated one, so its lists of the others are becoming outdated
            self._lost = {}
            return
        self._lost = {
            name: orphans for name, orphans in self._lost.items() if name in announced and name not in present
        }
        for name in previous.keys() & announced.keys() - self._lists.keys():
            if (pods := _unpack_lines(previous[name])) is not None:
                self._lost[name] = wall_ms, pods
        # Unpack the lists only if one has changed and some orphan is still missing.
        if previous != self._lists and any(pods for _, pods in self._lost.values()):
            seen = set[str]().union(*(_unpack_lines(packed) or () for packed in self._lists.values()))
            self._lost = {name: (since_ms, pods - seen) for name, (since_ms, pods) in self._lost.items()}

    def receipts(self) -> dict[str, tuple[int, Iterator[Receipt]]]:
        """Return, for each lost member, when it was lost and a receipt for each of its orphans, built on demand."""
        return {name: (since_ms, _receipts(pods, name, since_ms)) for name, (since_ms, pods) in self._lost.items()}


def _receipts(lines: Iterable[str], node: str, since_ms: int) -> Iterator[Receipt]:
    """Yield receipts as if the pods had disconnected from `node` at `since_ms`, with unknown versions."""
    for namespace, account, pod, mode in sorted(_parse(lines)):
        yield Receipt(pod, namespace, account, node, since_ms, 0, {}, "", mode, "", connected=False, stale=True)
