"""Decrypts each version into a SECRET frame once, however many sidecars it is sent to.

This is the only place where delivery produces plaintext. A value that cannot be decrypted, because its key has not
arrived or it is damaged, affects only that secret. Nothing is raised, and the error's text is never shown, because it
may quote the data.
"""

from collections import OrderedDict
from typing import Final, NamedTuple

from raftsafe.node.crypto.decryptor import Decryptor
from raftsafe.node.store.records import Record
from raftsafe.sidecar.wire import messages as m

RETRY_INTERVAL_MS: Final = 5_000
MAX_NAMES_PER_RETRY: Final = 64
"""How many undecryptable values are retried in each interval. Their key may have arrived since."""
MAX_IDLE_MS: Final = 10_000
"""A cached frame that was not sent for this long is dropped. A cold start takes seconds, not minutes."""


class FrameFailure(NamedTuple):
    """A version could not be decrypted or encoded."""

    new_error: str | None
    """The type of the error if this version has not failed before, so that it is logged only once."""


class SecretFrames:
    """Builds and caches up to `limit` bytes of SECRET frames, and remembers which versions have failed."""

    __slots__ = ("_cache", "_decryptor", "_failed", "_next_retry_ms", "_retryable", "failures")

    def __init__(self, decryptor: Decryptor, limit: int) -> None:
        self._decryptor = decryptor
        self._cache = FrameCache(limit)
        self._failed: dict[str, int] = {}
        """The version of each secret that could not be decrypted, least recently tried first."""
        self._retryable: set[str] = set()
        """The secrets in `_failed` that the next `get` tries again."""
        self._next_retry_ms = 0
        """When `tick` next returns failed secrets for a retry, in milliseconds since the epoch."""
        self.failures = 0
        """How many attempts to build a frame have failed."""

    @property
    def cached(self) -> int:
        """The bytes of frames in memory, which is about the amount of plaintext."""
        return self._cache.size

    def undecryptable_names(self) -> tuple[str, ...]:
        """Return the secrets that could not be decrypted when last tried."""
        return tuple(sorted(self._failed))

    def invalidate(self, name: str, record: Record | None) -> None:
        """Drop the cached frame of a secret that may have changed, and allow another attempt if it has failed."""
        self._cache.drop(name)
        if not self._failed:
            return
        if record is None or record.deleted:
            self._clear_failure(name)
        elif name in self._failed:
            self._retryable.add(name)

    def tick(self, wall_ms: int) -> list[str]:
        """Drop idle plaintext, and return the undecryptable secrets that are due for a retry."""
        self._cache.expire(wall_ms)
        # A retry that is more than one interval away means that the clock was set back, so it is due now.
        if not self._failed or 0 < self._next_retry_ms - wall_ms <= RETRY_INTERVAL_MS:
            return []
        self._next_retry_ms = wall_ms + RETRY_INTERVAL_MS
        chosen = list(self._failed)[:MAX_NAMES_PER_RETRY]
        for name in chosen:
            # Move it to the end, so that the other failed secrets get their turn.
            self._failed[name] = self._failed.pop(name)
        return chosen

    def get(self, record: Record, wall_ms: int) -> bytes | FrameFailure:
        """Return the SECRET frame of a version. One that has failed is not tried again until `invalidate` is called."""
        frame = self._cache.get(record.name, record.version, wall_ms)
        if frame is not None:
            return frame
        has_failed_before = self._failed.get(record.name) == record.version
        if has_failed_before and record.name not in self._retryable:
            return FrameFailure(None)
        try:
            fields = self._decryptor.open_value(record.name, record.generation, record.write_id, record.sealed)
            frame = m.pack(m.Secret(record.name, record.version, record.index, fields, record.written_ms))
        except Exception as error:  # no failure may delay the other secrets
            self._retryable.discard(record.name)
            self._failed[record.name] = record.version
            self.failures += 1
            return FrameFailure(None if has_failed_before else type(error).__name__)
        self._clear_failure(record.name)
        self._cache.put(record.name, record.version, frame, wall_ms)
        return frame

    def _clear_failure(self, name: str) -> None:
        self._failed.pop(name, None)
        self._retryable.discard(name)


class FrameCache:
    """An in-memory LRU cache of plaintext frames, with one per secret and at most `limit` bytes in total."""

    __slots__ = ("_frames", "_limit", "size")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._frames: OrderedDict[str, tuple[int, bytes, int]] = OrderedDict()
        """The version, frame and time of last use of each secret, least recently used first."""
        self.size = 0
        """The total size of the frames in bytes."""

    def __len__(self) -> int:
        return len(self._frames)

    def get(self, name: str, version: int, wall_ms: int) -> bytes | None:
        """Return the frame of exactly this version and mark it as used, or return None."""
        if name not in self._frames:
            return None
        cached_version, frame, _ = self._frames[name]
        if cached_version != version:
            return None
        self._frames[name] = (version, frame, wall_ms)
        self._frames.move_to_end(name)
        return frame

    def put(self, name: str, version: int, frame: bytes, wall_ms: int) -> None:
        """Replace a secret's frame, and evict others if necessary. A frame larger than the limit is not cached."""
        self.drop(name)
        if len(frame) > self._limit:
            return
        self._frames[name] = (version, frame, wall_ms)
        self.size += len(frame)
        while self.size > self._limit:
            self.drop(next(iter(self._frames)))

    def drop(self, name: str) -> None:
        entry = self._frames.pop(name, None)
        if entry is not None:
            _, frame, _ = entry
            self.size -= len(frame)

    def expire(self, wall_ms: int) -> None:
        """Drop the frames whose last use is over MAX_IDLE_MS ago, or in the future because the clock was set back."""
        while self._frames:
            name, (_, _, used_ms) = next(iter(self._frames.items()))  # least recently used
            if 0 <= wall_ms - used_ms <= MAX_IDLE_MS:
                return
            self.drop(name)
