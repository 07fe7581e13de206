"""Tells a new spec of a SafeSecret from the other events of its watch. Pure."""

from collections.abc import Mapping
from typing import Any, Final

from raftsafe.kube import pod_status

_NEW_MS: Final = 30_000
"""Until this age, an unknown resource has just been applied. Older ones come with a new watch."""


class Edits:
    """The generation of each SafeSecret, by namespace/name. Only the watch's thread changes it."""

    def __init__(self) -> None:
        self._specs: dict[str, tuple[str, int]] = {}

    def __contains__(self, name: str) -> bool:
        return name in self._specs

    def __bool__(self) -> bool:
        return bool(self._specs)

    def names(self) -> list[str]:
        return list(self._specs)

    def record(self, name: str, metadata: Mapping[str, Any], now_ms: int) -> bool:
        """Remember a resource, and return whether its spec has just been applied."""
        spec = metadata.get("uid", ""), metadata.get("generation", 0)
        known = self._specs.get(name)
        self._specs[name] = spec
        if known is None:
            return now_ms - pod_status.ms(metadata.get("creationTimestamp")) < _NEW_MS
        return spec != known

    def forget(self, name: str) -> None:
        self._specs.pop(name, None)
