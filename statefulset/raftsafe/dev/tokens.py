"""Keep token files valid by renewing them, as the kubelet does in a pod.

Each file is replaced atomically, so that no reader gets a partial token.
"""

import os
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

RENEWAL_FRACTION: Final = 0.8
"""The fraction of its lifetime after which a token is renewed. The kubelet uses the same value."""


def write(path: Path, text: str) -> None:
    """Replace `path` atomically with a private file. Raise OSError."""
    temporary = path.with_name(f"{path.name}.new")
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600)
    with open(descriptor, "w", encoding="ascii") as file:
        file.write(text)
    temporary.rename(path)


class TokenFiles:
    """A set of token files. It uses the wall clock, so that tokens are renewed when a laptop wakes up."""

    def __init__(self, now: Callable[[], float] = time.time) -> None:
        self._now = now
        self._lock = threading.Lock()
        self._due: dict[Path, tuple[float, float, Callable[[float], str]]] = {}
        """For each file: when to renew it, the token's lifetime, and the function that signs the token."""

    def add(self, path: Path, lifetime: float, make: Callable[[float], str]) -> None:
        """Write a token file, and keep it renewed. `make` signs a token with the given lifetime in seconds."""
        with self._lock:
            write(path, make(lifetime))
            self._due[path] = (self._now() + RENEWAL_FRACTION * lifetime, lifetime, make)

    def remove(self, path: Path) -> None:
        """Stop renewing a file."""
        with self._lock:
            self._due.pop(path, None)

    def tick(self) -> list[Path]:
        """Renew the files that are due, and return them. Raise OSError."""
        with self._lock:
            renewed = [path for path, (at, _, _) in self._due.items() if self._now() >= at]
            for path in renewed:
                _, lifetime, make = self._due[path]
                write(path, make(lifetime))
                self._due[path] = (self._now() + RENEWAL_FRACTION * lifetime, lifetime, make)
        return renewed
